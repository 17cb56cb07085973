//! The partition probe, which runs while this machine is *alone*: more than half of the cluster
//! does not answer. The other nodes may still publish, so this machine does not replace their
//! descriptor for as long as the HSDirs show that clients find a working one.
//!
//! 1. This machine waits for a time that grows with its index (*rank*) among the machines. It then
//!    downloads each time period's descriptor from two of the HSDirs that clients use.
//! 2. If a period has no descriptor, or only one that is about to expire, this machine publishes.
//!    It also publishes if the descriptors are its *own* and lack its latest change. A descriptor
//!    counts as its own if it was built here, or lists only points of machines that this one
//!    reaches.
//! 3. Otherwise it takes the other machines' introduction points from those descriptors, and asks
//!    their relays whether the points still exist. If all are gone, this machine publishes. If one
//!    exists or its relay is silent, it probes again later.
//!
//! A change of the points, the clients or the puzzle brings the next probe forward.
//!
//! To publish, this machine calls `set_unpublished(true)` on its publish permit. It then gets the
//! permit for a single *round* (one build and upload of the descriptors), with a revision counter
//! above all that it has seen. Two machines that cannot reach each other therefore publish
//! alternately, and never compete. When they reconnect, the cluster chooses one publisher.
//!
//! A *live* period is a time period for which descriptors are published now.

use std::time::{Duration, Instant};

use rand::seq::IndexedRandom as _;
use rand::{CryptoRng, RngExt as _};
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::Publisher;
use super::action::PublisherAction;
use super::network_view::NetworkView;
use super::now::Now;
use super::probe_request::{ProbeRequest, ProbeResult};
use super::round::Round;
use crate::descriptor::hash_ring::ring_position;
use crate::limits;
use crate::publish::fence::Fence;
use crate::publish::hsdir::Held;
use crate::service::permit::Reason;

/// The state of the probes while this machine is alone.
#[derive(Default)]
pub(super) struct PartitionProbe {
    /// The number of the last probe.
    number: u64,
    /// When the next probe is due.
    due: Option<Instant>,
    /// The number of answers that the last probe still waits for.
    pending_answers: usize,
    /// When the last probe began.
    began_at: Option<Instant>,
    /// When the content of this machine's descriptors last changed.
    changed_at: Option<Instant>,
    /// Whether that change has not caused a probe yet.
    has_new_change: bool,
    /// An entry for each HSDir that has answered.
    hsdir_results: Vec<HsdirFinding>,
    /// Other machines' points in the downloaded descriptors. Their relays are asked next.
    other_points: Vec<IntroPointDesc>,
    /// How many times the relays of `other_points` were asked.
    point_requests: u32,
    /// When those relays may be asked again.
    ask_points_at: Option<Instant>,
    /// The number of consecutive probes that no HSDir has answered.
    unanswered: u32,
    /// When this machine began to publish because clients found no working descriptor.
    publishes_since: Option<Instant>,
    /// When this machine decided to publish because the points of all other machines were gone.
    /// Cleared if a later request does not find all points gone.
    others_gone_at: Option<Instant>,
}

/// The answer of one HSDir.
struct HsdirFinding {
    /// The blinded key that was requested.
    key: HsBlindId,
    /// The descriptor's revision counter; 0 without a descriptor.
    revision: u64,
    /// Whether there is a descriptor, and it is not about to expire.
    is_recent: bool,
    /// Whether there is a descriptor, and it is this machine's own.
    is_own: bool,
}

impl PartitionProbe {
    /// Records that the descriptors should change.
    pub(super) fn note_change(&mut self, now: Instant) {
        self.changed_at = Some(now);
        self.has_new_change = true;
    }

    /// Whether there is a period for which HSDirs have answered, but none with a recent descriptor.
    fn lacks_descriptor(&self) -> bool {
        let findings = &self.hsdir_results;
        let has_recent =
            |key: HsBlindId| findings.iter().any(|found| found.key == key && found.is_recent);
        !findings.iter().all(|found| has_recent(found.key))
    }

    /// Whether, for each period, the newest descriptor that was found is this machine's own.
    fn has_found_own(&self) -> bool {
        let findings = &self.hsdir_results;
        let has_newer_own = |found: &HsdirFinding| {
            findings
                .iter()
                .any(|own| own.is_own && own.key == found.key && own.revision > found.revision)
        };
        !findings.is_empty() && findings.iter().all(|found| found.is_own || has_newer_own(found))
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        if let Some(since) = self.publishes_since {
            return Some(since + Duration::from_secs(limits::PARTITION_ROUND_SECONDS_MAX));
        }
        let ask_points_at = self.ask_points_at.filter(|_| self.has_points_to_ask());
        self.due.into_iter().chain(ask_points_at).min()
    }

    /// Whether all HSDirs have answered, and their descriptors list points of other machines.
    fn has_points_to_ask(&self) -> bool {
        self.pending_answers == 0 && !self.other_points.is_empty()
    }

    /// Step 1: begins a probe if its time has come, and returns whether it has begun. The first
    /// probe waits according to this machine's rank in the cluster.
    fn begin_if_due(
        &mut self,
        fence: Option<&dyn Fence>,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) -> bool {
        let due = *self.due.get_or_insert_with(|| {
            let rank = fence.map_or(0, |fence| fence.rank());
            let wait = [rank, rank + 1].map(|rank| rank * limits::PARTITION_RANK_SECONDS);
            now + random_seconds(rng, wait) + pause_after(self.unanswered)
        });
        if due > now {
            return false;
        }
        let pause = [limits::PARTITION_POLL_SECONDS, limits::PARTITION_POLL_SECONDS * 3 / 2];
        self.due = Some(now + random_seconds(rng, pause));
        self.number += 1;
        self.began_at = Some(now);
        self.has_new_change = false;
        self.hsdir_results.clear();
        self.other_points.clear();
        self.point_requests = 0;
        self.ask_points_at = None;
        true
    }

    /// Step 3: returns the request to the relays of the other machines' points, if it is due.
    fn take_points_request(&mut self, now: Instant) -> Option<ProbeRequest> {
        if !self.has_points_to_ask() || self.ask_points_at.is_some_and(|at| now < at) {
            return None;
        }
        self.point_requests += 1;
        self.ask_points_at = None;
        self.pending_answers = 1;
        Some(ProbeRequest::Points { number: self.number, points: self.other_points.clone() })
    }
}

fn is_among(point: &IntroPointDesc, list: &[IntroPointDesc]) -> bool {
    list.iter().any(|other| other.ipt_sid_key() == point.ipt_sid_key())
}

fn random_seconds(rng: &mut dyn CryptoRng, [least, most]: [u64; 2]) -> Duration {
    Duration::from_secs(rng.random_range(least..=most))
}

/// Returns the extra pause after `unanswered` consecutive probes that no HSDir has answered. The
/// pause starts at zero, and roughly doubles each time, up to the regular interval between probes.
fn pause_after(unanswered: u32) -> Duration {
    let doubled = 1_u64.checked_shl(unanswered).unwrap_or(u64::MAX).saturating_sub(1);
    let seconds = doubled.saturating_mul(limits::PARTITION_PROBE_SECONDS);
    Duration::from_secs(seconds.min(limits::PARTITION_POLL_SECONDS))
}

impl Publisher {
    /// Returns the probe's requests that are due, to HSDirs or to the relays of introduction
    /// points. If an earlier probe has made this machine publish, returns no request. This machine
    /// then stops publishing once the round is uploaded, or has taken too long.
    pub(super) fn poll_partition_probe(
        &mut self,
        view: &NetworkView,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Vec<PublisherAction> {
        let permit = &self.service.publish_right;
        // An earlier probe has found that no node publishes, so this machine is publishing.
        if permit.is_unpublished() {
            let since = *self.partition_probe.publishes_since.get_or_insert(now.instant);
            if self.is_uploaded(since)
                || self.partition_probe.next_due().is_some_and(|at| at <= now.instant)
            {
                permit.set_unpublished(false);
                self.partition_probe.publishes_since = None;
                // The uploads may have failed. If so, `hasten_probe` brings the next probe forward.
                self.partition_probe.has_new_change = true;
            }
            return Vec::new();
        }
        let netdir = view.netdir.as_ref().filter(|_| permit.is_withheld(Reason::Alone));
        let Some(netdir) = netdir else {
            // This machine is not alone, or has no Tor directory, so the probe ends.
            let PartitionProbe { number, changed_at, others_gone_at, .. } = self.partition_probe;
            self.partition_probe =
                PartitionProbe { number, changed_at, others_gone_at, ..PartitionProbe::default() };
            self.service.own_descriptors.set_at_hsdirs(false);
            return Vec::new();
        };
        if let Some(request) = self.partition_probe.take_points_request(now.instant) {
            return vec![PublisherAction::Probe(request)];
        }
        self.hasten_probe();
        if !self.partition_probe.begin_if_due(self.fence.as_deref(), now.instant, rng) {
            return Vec::new();
        }
        let number = self.partition_probe.number;
        let mut actions = Vec::new();
        for live in self.periods.publishable() {
            let Ok(hsdirs) = live.period.hsdirs(netdir) else { continue };
            // Keep the HSDirs that clients ask.
            let hsdirs = hsdirs.into_iter().enumerate();
            let hsdirs = hsdirs.filter(|(index, hsdir)| ring_position(*index, hsdir, netdir).asked);
            let hsdirs: Vec<OwnedCircTarget> = hsdirs.map(|(_, hsdir)| hsdir).collect();
            let keys = live.period.keys.read_keys();
            let chosen = hsdirs.sample(rng, limits::PARTITION_HSDIRS_ASKED).cloned();
            actions.extend(chosen.map(|hsdir| {
                PublisherAction::Probe(ProbeRequest::Hsdir { number, hsdir, keys: keys.clone() })
            }));
        }
        self.partition_probe.pending_answers = actions.len();
        actions
    }

    /// Brings the next probe forward after a change that the HSDirs lack. Lets a running probe end
    /// first, so that frequent changes cannot keep every probe from ending.
    fn hasten_probe(&mut self) {
        if self.partition_probe.pending_answers > 0
            || !std::mem::take(&mut self.partition_probe.has_new_change)
            || !self.has_unpublished_change()
        {
            return;
        }
        let probe = &mut self.partition_probe;
        if let Some((due, began_at)) = probe.due.zip(probe.began_at) {
            probe.due =
                Some(due.min(began_at + Duration::from_secs(limits::PARTITION_CHANGE_SECONDS)));
        }
    }

    /// Whether the last change has not reached the HSDirs of some period. It has reached them once
    /// half of them have accepted a round that was built after the change.
    fn has_unpublished_change(&self) -> bool {
        let Some(changed_at) = self.partition_probe.changed_at else { return false };
        let has_change =
            |round: &Round| round.built_at >= changed_at && round.status().is_accepted();
        self.periods.publishable().any(|live| !live.round.as_ref().is_some_and(has_change))
    }

    /// Whether every time period that can be published has a round that began at `since` or later,
    /// and that all HSDirs have accepted.
    fn is_uploaded(&self, since: Instant) -> bool {
        let is_uploaded = |round: &Round| round.built_at >= since && round.is_done();
        self.periods.publishable().all(|live| live.round.as_ref().is_some_and(is_uploaded))
    }

    /// Handles the answer of an HSDir, or of the relays of the introduction points.
    pub(super) fn note_probe_result(&mut self, probe_result: &ProbeResult, now: Now) {
        let (ProbeResult::Hsdir { number, .. } | ProbeResult::Points { number, .. }) = probe_result;
        if *number != self.partition_probe.number
            || !self.service.publish_right.is_withheld(Reason::Alone)
        {
            return;
        }
        self.partition_probe.pending_answers =
            self.partition_probe.pending_answers.saturating_sub(1);
        let reason = match probe_result {
            ProbeResult::Hsdir { key, held, .. } => {
                self.note_hsdir_response(*key, held, now);
                let probe = &mut self.partition_probe;
                if !probe.hsdir_results.is_empty() {
                    probe.unanswered = 0;
                } else if probe.pending_answers == 0 {
                    // No HSDir was reachable: probe again soon, with other HSDirs.
                    probe.unanswered = probe.unanswered.saturating_add(1);
                    probe.due = None;
                }
                self.judge_hsdirs()
            }
            ProbeResult::Points { are_gone, .. } => {
                let probe = &mut self.partition_probe;
                let pause =
                    Duration::from_secs(limits::PARTITION_PROBE_SECONDS) * probe.point_requests;
                probe.ask_points_at = Some(now.instant + pause);
                probe.others_gone_at = are_gone.then_some(now.instant);
                are_gone.then_some("their introduction points are gone")
            }
        };
        if let Some(reason) = reason {
            tracing::warn!(
                service = self.service.settings.name,
                "the other nodes do not answer, and {reason}: this node publishes"
            );
            self.partition_probe.other_points.clear();
            self.service.own_descriptors.set_at_hsdirs(true);
            self.service.publish_right.set_unpublished(true);
        }
    }

    /// Step 2: returns why this machine has to publish, once all HSDirs have answered.
    fn judge_hsdirs(&self) -> Option<&'static str> {
        let probe = &self.partition_probe;
        if probe.pending_answers > 0 || probe.hsdir_results.is_empty() {
            return None;
        }
        if probe.lacks_descriptor() {
            return Some("clients find no descriptor");
        }
        // The other machines may be serving. Keep their points if this machine cannot serve.
        let would_harm = self.service.referrals.prefers_others() && !probe.other_points.is_empty();
        // A publisher that has handed the service over has left its cluster, and so counts as
        // alone. It finds its own descriptors too, but must not replace them.
        let permit = &self.service.publish_right;
        let has_successor =
            permit.is_withheld(Reason::HandedOver) || permit.is_withheld(Reason::Replaced);
        let may_replace = probe.has_found_own() && !would_harm && !has_successor;
        self.service.own_descriptors.set_at_hsdirs(may_replace);
        let is_outdated = may_replace && self.has_unpublished_change();
        is_outdated.then_some("the HSDirs have this node's own descriptor, without its last change")
    }

    /// Records `held`, an HSDir's response to the request for the descriptor of `key`.
    fn note_hsdir_response(&mut self, key: HsBlindId, held: &Held, now: Now) {
        let finding = match held {
            Held::Unreachable(_) => return,
            Held::Nothing | Held::Unreadable(_) => {
                HsdirFinding { key, revision: 0, is_recent: false, is_own: false }
            }
            Held::Descriptor(descriptor) => {
                let revision = descriptor.revision.unwrap_or_default();
                self.revisions.note_seen(key, revision, now.seconds());
                let others = self.points_of_others(&descriptor.points);
                let lists_ours = others.len() < descriptor.points.len();
                let is_own = (lists_ours && others.is_empty())
                    || self.service.own_descriptors.contains(u128::from(descriptor.digest));
                self.queue_other_points(others, lists_ours, now.instant);
                let is_recent = !self.is_counter_expiring(key, revision, now);
                HsdirFinding { key, revision, is_recent, is_own }
            }
        };
        self.partition_probe.hsdir_results.push(finding);
    }

    /// Returns the `points` that belong neither to this machine nor to one that it reaches.
    fn points_of_others(&self, points: &[IntroPointDesc]) -> Vec<IntroPointDesc> {
        let instance_points = self.service.instance_points();
        let is_ours = |point: &IntroPointDesc| {
            instance_points.iter().any(|entry| is_among(point, &entry.points))
        };
        points.iter().filter(|point| !is_ours(point)).cloned().collect()
    }

    /// Queues `others`, the points of other machines in one descriptor, so that their relays are
    /// asked.
    ///
    /// Queues nothing if both of these hold:
    /// * This machine has recently published because the other machines' points were gone.
    /// * The descriptor also lists one of our points (`lists_ours`).
    fn queue_other_points(&mut self, others: Vec<IntroPointDesc>, lists_ours: bool, now: Instant) {
        let pause = Duration::from_secs(limits::PARTITION_LEFT_OUT_SECONDS);
        let has_just_published =
            self.partition_probe.others_gone_at.is_some_and(|at| now - at < pause);
        if has_just_published && lists_ours {
            return;
        }
        for point in others {
            if !is_among(&point, &self.partition_probe.other_points) {
                self.partition_probe.other_points.push(point);
            }
        }
    }

    /// Whether a descriptor with this counter was published so long ago that it is about to expire.
    pub(super) fn is_counter_expiring(&self, key: HsBlindId, revision: u64, now: Now) -> bool {
        let age = Duration::from_secs(limits::PARTITION_DESCRIPTOR_AGE_SECONDS);
        let live = self.periods.live.iter().find(|live| live.period.blinded_id() == key);
        live.is_some_and(|live| {
            let credentials = live.period.keys.credentials.as_ref();
            let oldest_fresh =
                credentials.ok().and_then(|keys| live.period.counter_at(now.wall - age, keys));
            oldest_fresh.is_some_and(|oldest_fresh| revision < oldest_fresh)
        })
    }
}
