//! The partition probe, which runs while this machine is *alone*: more than half of the cluster
//! does not answer. The other nodes may still publish, so this machine does not replace their
//! descriptor for as long as the HSDirs show that clients find a working one.
//!
//! 1. After a wait that depends on its rank among the machines, this machine downloads each
//!    period's descriptor from two of the HSDirs that clients use.
//! 2. If a period has no descriptor, or only one that is about to expire, this machine publishes.
//! 3. Otherwise it asks the relays of the other machines' points in those descriptors. If all these
//!    points are gone, it publishes. If one exists or its relay is silent, it probes again later.
//!
//! It publishes a single round, with a revision counter above all that it has seen, and then gives
//! up the permit again. The limits of the probe are called `ISLAND_*`.
//!
//! Two machines that cannot reach each other therefore publish in turns, and never compete. When
//! they reconnect, the cluster chooses one publisher.

use std::time::{Duration, Instant};

use rand::seq::IndexedRandom as _;
use rand::{CryptoRng, RngExt as _};
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::Publisher;
use super::action::PublisherAction;
use super::live_periods::LivePeriod;
use super::network_view::NetworkView;
use super::now::Now;
use super::probe_request::{ProbeRequest, ProbeResult};
use super::round::Round;
use crate::descriptor::hash_ring::RingPosition;
use crate::limits;
use crate::publish::hsdir::Held;
use crate::service::permit::Reason;

/// The state of the probes while this machine is alone.
#[derive(Default)]
pub(super) struct PartitionProbe {
    /// The number of the last probe.
    number: u64,
    /// When the next probe is due.
    due: Option<Instant>,
    /// Answers that the last probe still waits for.
    waiting: usize,
    /// For each HSDir that has answered: the blinded key, and whether its descriptor is recent.
    found: Vec<(HsBlindId, bool)>,
    /// Other machines' points in the descriptors found, whose relays are to be asked.
    other_points: Vec<IntroPointDesc>,
    /// How often the relays of `other_points` were asked, and when they may be asked again.
    asked: (u32, Option<Instant>),
    /// Probes in a row that no HSDir has answered.
    unanswered: u32,
    /// When this machine began to publish because clients found no working descriptor.
    publishes_since: Option<Instant>,
    /// When this machine last published because the points of all other machines were gone.
    others_gone_at: Option<Instant>,
}

impl PartitionProbe {
    pub(super) fn next_due(&self) -> Option<Instant> {
        if let Some(since) = self.publishes_since {
            return Some(since + Duration::from_secs(limits::ISLAND_ROUND_SECONDS_MAX));
        }
        let (_, again) = self.asked;
        let again = again.filter(|_| !self.other_points.is_empty() && self.waiting == 0);
        self.due.into_iter().chain(again).min()
    }
}

fn between(rng: &mut dyn CryptoRng, [least, most]: [u64; 2]) -> Duration {
    Duration::from_secs(rng.random_range(least..=most))
}

/// Returns the pause after `unanswered` probes in a row. It doubles each time, up to the regular
/// interval between probes.
fn pause_after(unanswered: u32) -> Duration {
    let doubled = 1_u64.checked_shl(unanswered).unwrap_or(u64::MAX).saturating_sub(1);
    let seconds = doubled.saturating_mul(limits::ISLAND_PROBE_SECONDS);
    Duration::from_secs(seconds.min(limits::ISLAND_POLL_SECONDS))
}

impl Publisher {
    /// Probes the HSDirs if that is due, and stops publishing once the round is uploaded.
    pub(super) fn poll_partition_probe(
        &mut self,
        view: &NetworkView,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Vec<PublisherAction> {
        let permit = &self.service.publish_right;
        // An earlier probe has found that no node publishes, so this one does.
        if permit.is_unpublished() {
            let since = *self.partition_probe.publishes_since.get_or_insert(now.instant);
            if self.is_uploaded(since)
                || self.partition_probe.next_due().is_some_and(|at| at <= now.instant)
            {
                permit.note_unpublished(false);
                self.partition_probe.publishes_since = None;
            }
            return Vec::new();
        }
        let netdir = view.netdir.as_ref().filter(|_| permit.is_withheld(Reason::Alone));
        let Some(netdir) = netdir else {
            let PartitionProbe { number, others_gone_at, .. } = self.partition_probe;
            self.partition_probe =
                PartitionProbe { number, others_gone_at, ..PartitionProbe::default() };
            return Vec::new();
        };
        let (times, again) = self.partition_probe.asked;
        if self.partition_probe.waiting == 0
            && !self.partition_probe.other_points.is_empty()
            && again.is_none_or(|at| at <= now.instant)
        {
            self.partition_probe.asked = (times + 1, None);
            self.partition_probe.waiting = 1;
            let number = self.partition_probe.number;
            let points = self.partition_probe.other_points.clone();
            return vec![PublisherAction::Probe(ProbeRequest::Points { number, points })];
        }
        let fence = &self.fence;
        let unanswered = self.partition_probe.unanswered;
        let due = *self.partition_probe.due.get_or_insert_with(|| {
            let rank = fence.as_ref().map_or(0, |fence| fence.rank());
            let wait = [rank, rank + 1].map(|rank| rank * limits::ISLAND_RANK_SECONDS);
            now.instant + between(rng, wait) + pause_after(unanswered)
        });
        if due > now.instant {
            return Vec::new();
        }
        let pause = [limits::ISLAND_POLL_SECONDS, limits::ISLAND_POLL_SECONDS * 3 / 2];
        self.partition_probe.due = Some(now.instant + between(rng, pause));
        self.partition_probe.number += 1;
        self.partition_probe.found.clear();
        self.partition_probe.other_points.clear();
        self.partition_probe.asked = (0, None);
        let number = self.partition_probe.number;
        let mut actions = Vec::new();
        let publishable =
            self.periods.live.iter().filter(|live| live.period.keys.credentials.is_ok());
        for live in publishable {
            let Ok(hsdirs) = live.period.hsdirs(netdir) else { continue };
            // Keep the HSDirs that clients ask.
            let asked = hsdirs.into_iter().enumerate();
            let asked = asked.filter(|(index, _)| RingPosition::of(*index, netdir).asked);
            let asked: Vec<OwnedCircTarget> = asked.map(|(_, hsdir)| hsdir).collect();
            let keys = live.period.keys.read_keys();
            let chosen = asked.sample(rng, limits::ISLAND_HSDIRS_ASKED).cloned();
            actions.extend(
                chosen.map(|hsdir| {
                    PublisherAction::Probe(ProbeRequest::Hsdir { number, hsdir, keys })
                }),
            );
        }
        self.partition_probe.waiting = actions.len();
        actions
    }

    /// Whether every live period has a round that began at `since` or later, and that all HSDirs
    /// have accepted.
    fn is_uploaded(&self, since: Instant) -> bool {
        let is_uploaded = |live: &LivePeriod| {
            let round = live.round.as_ref();
            round.is_some_and(|round: &Round| round.began_at() >= since && round.is_done())
        };
        let publishable =
            self.periods.live.iter().filter(|live| live.period.keys.credentials.is_ok());
        publishable.into_iter().all(is_uploaded)
    }

    /// Handles the answer of an HSDir, or of the relays of the introduction points.
    pub(super) fn note_probe_result(&mut self, probe_result: &ProbeResult, now: Now) {
        let (ProbeResult::Hsdir { number, .. } | ProbeResult::Points { number, .. }) = probe_result;
        if *number != self.partition_probe.number
            || !self.service.publish_right.is_withheld(Reason::Alone)
        {
            return;
        }
        self.partition_probe.waiting = self.partition_probe.waiting.saturating_sub(1);
        let reason = match probe_result {
            ProbeResult::Hsdir { key, held, .. } => {
                self.note_held(*key, held, now);
                match (self.partition_probe.waiting, self.partition_probe.found.is_empty()) {
                    // No HSDir was reachable: probe again soon, with other HSDirs.
                    (0, true) => {
                        self.partition_probe.unanswered =
                            self.partition_probe.unanswered.saturating_add(1);
                        self.partition_probe.due = None;
                    }
                    (_, false) => self.partition_probe.unanswered = 0,
                    _ => {}
                }
                let found = &self.partition_probe.found;
                let has_recent =
                    |key: &HsBlindId| found.iter().any(|(other, recent)| other == key && *recent);
                let is_lost = found.iter().any(|(key, _)| !has_recent(key));
                (is_lost && self.partition_probe.waiting == 0)
                    .then_some("clients find no descriptor")
            }
            ProbeResult::Points { are_gone, .. } => {
                let (times, _) = self.partition_probe.asked;
                let pause = Duration::from_secs(limits::ISLAND_PROBE_SECONDS) * times;
                self.partition_probe.asked = (times, Some(now.instant + pause));
                self.partition_probe.others_gone_at = are_gone.then_some(now.instant);
                are_gone.then_some("their introduction points are gone")
            }
        };
        if let Some(reason) = reason {
            tracing::warn!(
                service = self.service.settings.name,
                "the other nodes do not answer, and {reason}: this node publishes"
            );
            self.partition_probe.other_points.clear();
            self.service.publish_right.note_unpublished(true);
        }
    }

    fn note_held(&mut self, key: HsBlindId, held: &Held, now: Now) {
        let is_recent = match held {
            Held::Unreachable(_) => None,
            Held::Nothing | Held::Unreadable(_) => Some(false),
            Held::Descriptor(descriptor) => {
                let revision = descriptor.revision.unwrap_or_default();
                self.revisions.note_seen(key, revision, now.seconds());
                self.queue_other_points(&descriptor.points, now.instant);
                Some(!self.is_old(key, revision, now))
            }
        };
        self.partition_probe.found.extend(is_recent.map(|is_recent| (key, is_recent)));
    }

    /// Queues the points of other machines among `points` for a probe. Queues nothing if this
    /// machine has recently published because such points were gone, and one of `points` is ours.
    fn queue_other_points(&mut self, points: &[IntroPointDesc], now: Instant) {
        let is_among = |point: &IntroPointDesc, list: &[IntroPointDesc]| {
            list.iter().any(|other| other.ipt_sid_key() == point.ipt_sid_key())
        };
        // Includes the points of all nodes that this machine still reaches.
        let instance_points = self.service.instance_points();
        let is_ours = |point: &IntroPointDesc| {
            instance_points.iter().any(|entry| is_among(point, &entry.points))
        };
        let pause = Duration::from_secs(limits::ISLAND_LEFT_OUT_SECONDS);
        let has_just_published =
            self.partition_probe.others_gone_at.is_some_and(|at| now - at < pause);
        if has_just_published && points.iter().any(is_ours) {
            return;
        }
        for point in points {
            if !is_ours(point) && !is_among(point, &self.partition_probe.other_points) {
                self.partition_probe.other_points.push(point.clone());
            }
        }
    }

    /// Whether a descriptor with this counter was published so long ago that it is about to expire.
    pub(super) fn is_old(&self, key: HsBlindId, revision: u64, now: Now) -> bool {
        let age = Duration::from_secs(limits::ISLAND_DESCRIPTOR_AGE_SECONDS);
        let live = self.periods.live.iter().find(|live| live.period.blinded_id() == key);
        live.is_some_and(|live| {
            let credentials = live.period.keys.credentials.as_ref();
            let then =
                credentials.ok().and_then(|keys| live.period.counter_at(now.wall - age, keys));
            then.is_some_and(|then| revision < then)
        })
    }
}
