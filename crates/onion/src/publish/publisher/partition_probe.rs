//! The partition probe, which runs while machines of the cluster do not answer. They may be dead,
//! or cut off and serving. So this machine asks the HSDirs what clients find, about once a minute.
//!
//! | the HSDirs have | this machine |
//! |---|---|
//! | no descriptor, or one that is about to expire | publishes |
//! | its side's *own* descriptor | publishes its changes, and closes the absent machines' points |
//! | absent machines' points | [visits] them, and may [take over](crate::probe::take_over) |
//!
//! A descriptor is its side's own if it lists only points of machines that this one reaches, or was
//! built here and has no point that an absent machine has shared. A side that cannot serve replaces
//! no descriptor that lists an absent machine.
//!
//! Most probes ask one HSDir of the time period that clients use. A *full* probe asks two of each
//! period, and is needed before any upload. A change of the points, the clients or the puzzle
//! brings one forward. To publish, this machine calls `set_unpublished(true)` on its publish
//! permit, and then gets the permit for one round.
//!
//! A publisher that has the permit anyway uses only the last row. It so notices a minority that has
//! published and then died. A publisher that watches for an evicted machine visits no one, and
//! replaces that machine's descriptor at once.

mod findings;
mod visits;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::seq::IndexedRandom as _;
use rand::{CryptoRng, RngExt as _};
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::NetDir;

use self::findings::{HsdirFinding, HsdirFindings};
use self::visits::{FailedVisits, VisitSchedule, VisitingMachine};
use super::Publisher;
use super::action::PublisherAction;
use super::network_view::NetworkView;
use super::now::Now;
use super::probe_request::{ProbeRequest, ProbeResult};
use super::round::Round;
use super::timetable::Urgency;
use crate::descriptor::hash_ring::ring_position;
use crate::limits;
use crate::probe::take_over::VisitResult;
use crate::publish::fence::{Partition, PartitionRole, SideAbility};
use crate::publish::hsdir::Held;
use crate::service::permit::Reason;

/// The state of the probes.
#[derive(Default)]
pub(super) struct PartitionProbe {
    /// The number of the last probe.
    number: u64,
    /// When the content of this machine's descriptors last changed.
    changed_at: Option<Instant>,
    /// Whether that change has not caused a probe yet.
    has_new_change: bool,
    /// When each point of another machine was last contested in vain, by its short ID.
    contested_at: BTreeMap<u32, Instant>,
    /// The round that a probe has called for.
    publishing: Option<ProbeRound>,
    /// `None` while all machines answer.
    watch: Option<PartitionWatch>,
}

struct ProbeRound {
    since: Instant,
    /// Whether the absent machines' points are still to be closed, once HSDirs have the round.
    closes_points: bool,
}

/// The state of the probes during one absence of other machines.
struct PartitionWatch {
    /// When the absent machines have had their time to publish.
    may_close_from: Instant,
    role: PartitionRole,
    stage: ProbeStage,
    /// When the next probe is due. During a probe: when that probe is given up.
    due: Instant,
    /// A probe from this time on is full.
    full_due: Instant,
    /// When the last probe began.
    began_at: Instant,
    /// The number of consecutive probes that no HSDir has answered.
    unanswered: u32,
    /// The number of descriptors that a watcher has replaced.
    replaced: u32,
    /// The descriptor for which this machine has closed its points. No client knows the points that
    /// it has had since.
    gave_up_for: Option<HsdirFinding>,
    visits: VisitSchedule,
}

enum ProbeStage {
    Idle,
    /// The next probe is to confirm that the descriptor which has failed is still the newest.
    Failed(FailedVisits),
    Fetching {
        pending: usize,
        is_full: bool,
        findings: HsdirFindings,
        failed: Option<FailedVisits>,
    },
}

const CHANGE_PAUSE: Duration = Duration::from_secs(limits::PARTITION_CHANGE_SECONDS);

impl PartitionProbe {
    /// Records that the descriptors should change.
    pub(super) fn note_change(&mut self, now: Instant) {
        self.changed_at = Some(now);
        self.has_new_change = true;
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        match &self.publishing {
            Some(round) => {
                Some(round.since + Duration::from_secs(limits::PARTITION_ROUND_SECONDS_MAX))
            }
            None => {
                let watch = self.watch.as_ref()?;
                Some(watch.visits.due.map_or(watch.due, |due| due.min(watch.due)))
            }
        }
    }
}

impl PartitionWatch {
    fn new(now: Instant) -> PartitionWatch {
        PartitionWatch {
            may_close_from: now + Duration::from_secs(limits::PARTITION_CLOSE_SECONDS),
            role: PartitionRole::Follower,
            stage: ProbeStage::Idle,
            due: now + Duration::from_secs(*limits::PARTITION_WATCH_SECONDS.end()),
            full_due: now,
            began_at: now,
            unanswered: 0,
            replaced: 0,
            gave_up_for: None,
            visits: VisitSchedule::new(now),
        }
    }

    /// Makes the next probe a full one, which begins by `at`.
    fn want_full_probe(&mut self, at: Instant) {
        self.due = self.due.min(at);
        self.full_due = self.full_due.min(self.due);
    }
}

/// Returns the wait before the first probe of a machine with this `rank`.
fn first_wait(rank: u64, rng: &mut dyn CryptoRng) -> Duration {
    let least = rank.min(limits::PARTITION_RANK_MAX) * limits::PARTITION_RANK_SECONDS;
    Duration::from_secs(rng.random_range(least..=least + limits::PARTITION_RANK_SECONDS))
}

impl Publisher {
    /// Returns the requests of the probe that is due, if any.
    pub(super) fn poll_partition_probe(
        &mut self,
        view: &NetworkView,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Vec<PublisherAction> {
        let now = now.instant;
        if self.poll_probe_round(now) {
            return Vec::new();
        }
        let partition = self.partition();
        let Some((partition, netdir)) = partition.zip(view.netdir.as_ref()) else {
            // Without a directory, this machine can neither serve nor ask an HSDir.
            let is_unable = |side: &Partition| side.ability == SideAbility::Unable;
            if partition.filter(is_unable).is_some_and(|side| self.may_close_own_points(side)) {
                self.service.table.give_up_clients(now);
            }
            self.partition_probe.watch = None;
            self.service.own_descriptors.set_at_hsdirs(false);
            return Vec::new();
        };
        let rank = self.rank();
        let is_prober = partition.role == PartitionRole::Prober;
        let has_change = self.has_unpublished_change();
        let may_close = self.may_close_own_points(partition);
        // The watch for an evicted machine is no part of the absence before or after it.
        let is_watcher = |role| role == PartitionRole::Watcher;
        let watch = self.partition_probe.watch.take();
        let watch = watch.filter(|watch| is_watcher(watch.role) == is_watcher(partition.role));
        let mut watch = watch.unwrap_or_else(|| PartitionWatch::new(now));
        let visits = self.poll_visits(&mut watch, partition, now, rng);
        let mut actions = Vec::from_iter(visits.map(PublisherAction::Probe));
        let probe = &mut self.partition_probe;
        let watch = probe.watch.insert(watch);
        // A probe that runs is left to end, so that frequent changes cannot keep all from ending.
        if matches!(watch.stage, ProbeStage::Idle) {
            let is_new_role = std::mem::replace(&mut watch.role, partition.role) != partition.role;
            let has_new_change = std::mem::take(&mut probe.has_new_change);
            if is_prober && is_new_role {
                watch.want_full_probe(now + first_wait(rank, rng));
            } else if partition.role == PartitionRole::Watcher && is_new_role {
                self.service.own_descriptors.set_at_hsdirs(false);
                watch.due = now;
            } else if is_prober && has_new_change && has_change {
                watch.want_full_probe(watch.began_at + CHANGE_PAUSE);
            } else if may_close {
                watch.due = watch.due.min(watch.began_at + CHANGE_PAUSE);
            }
        }
        if watch.due <= now {
            actions.extend(self.begin_probe(partition, netdir, now, rng));
        }
        actions
    }

    /// Returns the request for the visits that are due, if any.
    fn poll_visits(
        &self,
        watch: &mut PartitionWatch,
        partition: Partition,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) -> Option<ProbeRequest> {
        watch.visits.due.filter(|due| *due <= now)?;
        let machine = VisitingMachine {
            service: &self.service,
            fence: self.fence.as_deref(),
            partition,
            period: self.periods.current().map(|live| &live.period),
            contested_at: &self.partition_probe.contested_at,
        };
        let request = watch.visits.take_due(&machine, self.partition_probe.number, now, rng);
        if matches!(watch.stage, ProbeStage::Idle) {
            watch.due = watch.visits.probe_due().unwrap_or(watch.due);
        }
        request
    }

    /// Handles the result of a request.
    pub(super) fn note_probe_result(
        &mut self,
        result: ProbeResult,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) {
        let Some(partition) = self.partition() else { return };
        let Some(mut watch) = self.partition_probe.watch.take() else { return };
        match result {
            ProbeResult::Hsdir { number, key, held } => {
                if number == self.partition_probe.number {
                    let found = self.note_held(key, held, now);
                    self.note_finding(&mut watch, partition, found, now.instant, rng);
                }
            }
            ProbeResult::Visits { number, result } => {
                self.note_visits(&mut watch, number, result, now.instant);
            }
        }
        self.partition_probe.watch = Some(watch);
    }

    fn note_visits(
        &mut self,
        watch: &mut PartitionWatch,
        number: u64,
        result: VisitResult,
        now: Instant,
    ) {
        let contested_at = &mut self.partition_probe.contested_at;
        contested_at
            .retain(|_, at| now < *at + Duration::from_secs(limits::CONTEST_REPEAT_SECONDS));
        contested_at.extend(result.contested.into_iter().map(|id| (id, now)));
        if let Some(failed) = watch.visits.note_verdict(number, result.verdict, now) {
            watch.stage = ProbeStage::Failed(failed);
            watch.due = now;
        }
    }

    /// Adds the answer of one HSDir to the probe that runs, and ends the probe after the last one.
    fn note_finding(
        &mut self,
        watch: &mut PartitionWatch,
        partition: Partition,
        found: Option<HsdirFinding>,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) {
        let ProbeStage::Fetching { pending, findings, .. } = &mut watch.stage else { return };
        findings.0.extend(found);
        *pending -= 1;
        if *pending == 0
            && let ProbeStage::Fetching { is_full, findings, failed, .. } =
                std::mem::replace(&mut watch.stage, ProbeStage::Idle)
        {
            watch.due =
                now + Duration::from_secs(rng.random_range(limits::PARTITION_WATCH_SECONDS));
            if partition.role == PartitionRole::Watcher {
                self.replace_unannounced(watch, &findings, now);
            } else {
                self.judge(watch, partition, &findings, is_full, failed, now);
            }
        }
    }

    /// Publishes at once if a descriptor that no node has announced has displaced the cluster's.
    fn replace_unannounced(
        &mut self,
        watch: &mut PartitionWatch,
        findings: &HsdirFindings,
        now: Instant,
    ) {
        let Some(live) = self.periods.current() else { return };
        let Some(newest) = findings.newest(live.period.blinded_id()) else {
            watch.due = now + CHANGE_PAUSE;
            return;
        };
        let is_replaced = live.round.as_ref().is_some_and(|round| round.revision > newest.revision);
        if newest.is_known || is_replaced {
            return;
        }
        tracing::warn!(
            service = self.service.settings.name,
            "an HSDir has a descriptor that no node of the cluster has announced: from an evicted \
             node that still runs, or else the key was stolen; this node publishes again"
        );
        self.periods.request_rounds(Urgency::Takeover, now);
        // The other machine may still be uploading. One that never stops is followed less closely.
        watch.due = now + CHANGE_PAUSE * (1 << watch.replaced.min(2));
        watch.replaced += 1;
    }

    /// Returns this machine's situation, unless it has nothing to probe for.
    fn partition(&self) -> Option<Partition> {
        let permit = &self.service.permit;
        let has_successor =
            permit.is_withheld(Reason::HandedOver) || permit.is_withheld(Reason::Replaced);
        let partition = self.fence.as_ref()?.partition().filter(|_| !has_successor);
        partition.filter(|side| side.role != PartitionRole::Watcher || side.can_serve())
    }

    /// Whether clients can still come to this machine, although its side cannot serve them.
    fn may_close_own_points(&self, partition: Partition) -> bool {
        partition.role != PartitionRole::Watcher
            && partition.loses_clients()
            && self.service.has_open_points()
    }

    fn rank(&self) -> u64 {
        self.fence.as_ref().map_or(0, |fence| fence.rank())
    }

    /// Follows the round that a probe has called for, and returns whether it still goes on. The
    /// permit ends once the round is uploaded or has taken too long, or when this machine no longer
    /// acts for its side. Otherwise it would publish without a probe when it is next cut off.
    fn poll_probe_round(&mut self, now: Instant) -> bool {
        let is_overdue = self.partition_probe.next_due().is_some_and(|at| at <= now);
        let Some(mut round) = self.partition_probe.publishing.take() else { return false };
        if round.closes_points && self.have_rounds(round.since, |new| new.status().is_accepted()) {
            round.closes_points = false;
            self.fence.iter().for_each(|fence| fence.close_absent_points());
        }
        let role = self.partition().map(|side| side.role);
        let acts_for_side = matches!(role, Some(PartitionRole::Prober | PartitionRole::Publisher));
        if is_overdue || !acts_for_side || self.have_rounds(round.since, Round::is_done) {
            self.service.permit.set_unpublished(false);
            // The uploads may have failed.
            self.partition_probe.has_new_change = true;
            return false;
        }
        self.partition_probe.publishing = Some(round);
        true
    }

    fn begin_probe(
        &mut self,
        partition: Partition,
        netdir: &Arc<NetDir>,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) -> Vec<PublisherAction> {
        let may_close = self.may_close_own_points(partition);
        let probe = &mut self.partition_probe;
        let Some(watch) = &mut probe.watch else { return Vec::new() };
        let failed = match std::mem::replace(&mut watch.stage, ProbeStage::Idle) {
            ProbeStage::Failed(failed) => Some(failed),
            _ => None,
        };
        watch.due = now + Duration::from_secs(rng.random_range(limits::PARTITION_WATCH_SECONDS));
        watch.began_at = now;
        // A follower probes only to learn whether it should close its own points.
        if partition.role == PartitionRole::Follower && !may_close && failed.is_none() {
            return Vec::new();
        }
        let is_prober = partition.role == PartitionRole::Prober;
        let is_full = failed.is_some() || (is_prober && watch.full_due <= now);
        probe.number += 1;
        let current = self.periods.current().map(|live| live.period.blinded_id());
        let mut actions = Vec::new();
        for live in self.periods.publishable() {
            let is_asked = is_full || Some(live.period.blinded_id()) == current;
            let Some(hsdirs) = live.period.hsdirs(netdir).ok().filter(|_| is_asked) else {
                continue;
            };
            // Keep the HSDirs that clients ask.
            let hsdirs = hsdirs.into_iter().enumerate();
            let hsdirs = hsdirs.filter(|(index, hsdir)| ring_position(*index, hsdir, netdir).asked);
            let hsdirs: Vec<OwnedCircTarget> = hsdirs.map(|(_, hsdir)| hsdir).collect();
            let keys = live.period.keys.read_keys();
            let count = if is_full { limits::PARTITION_HSDIRS_ASKED } else { 1 };
            actions.extend(hsdirs.sample(rng, count).cloned().map(|hsdir| {
                let number = probe.number;
                PublisherAction::Probe(ProbeRequest::Hsdir { number, hsdir, keys: keys.clone() })
            }));
        }
        if !actions.is_empty() {
            let findings = HsdirFindings::default();
            watch.stage =
                ProbeStage::Fetching { pending: actions.len(), is_full, findings, failed };
            watch.due = now + Duration::from_secs(limits::PARTITION_POLL_SECONDS);
            if is_full {
                watch.full_due = watch.due;
                probe.has_new_change = false;
            }
        }
        actions
    }

    /// Classifies `held`, an HSDir's response to the request for the descriptor of `key`, and
    /// raises our next revision counter above its counter. Returns `None` without a response.
    fn note_held(&mut self, key: HsBlindId, held: Held, now: Now) -> Option<HsdirFinding> {
        let descriptor = match held {
            Held::Unreachable(_) => return None,
            Held::Nothing | Held::Unreadable(_) => return Some(HsdirFinding::empty(key)),
            Held::Descriptor(descriptor) => descriptor,
        };
        let revision = descriptor.revision.unwrap_or_default();
        self.revisions.note_seen(key, revision, now.seconds());
        let is_older = |age| self.is_counter_older_than(age, key, revision, now);
        let fence = self.fence.as_deref();
        Some(HsdirFinding::new(key, descriptor, is_older, &self.service, &self.published, fence))
    }

    /// Acts on the answers of all HSDirs that a probe has asked.
    fn judge(
        &mut self,
        watch: &mut PartitionWatch,
        partition: Partition,
        findings: &HsdirFindings,
        is_full: bool,
        failed: Option<FailedVisits>,
        now: Instant,
    ) {
        let is_prober = partition.role == PartitionRole::Prober;
        let newest =
            self.periods.current().and_then(|live| findings.newest(live.period.blinded_id()));
        if findings.0.is_empty() || (newest.is_none() && !findings.lack_descriptor()) {
            // Try other HSDirs soon.
            let pause = limits::PARTITION_PROBE_SECONDS << watch.unanswered.min(8);
            watch.unanswered += 1;
            watch.due = watch.due.min(now + Duration::from_secs(pause));
            watch.full_due = if is_full { now } else { watch.full_due };
            watch.stage = failed.map_or(ProbeStage::Idle, ProbeStage::Failed);
            return;
        }
        watch.unanswered = 0;
        let is_no_worse = partition.can_serve() || !findings.list_others();
        let may_replace = findings.are_own() && is_no_worse;
        self.service.own_descriptors.set_at_hsdirs(is_prober && may_replace);
        // Returning visitors may still have descriptors with the absent machines' points.
        if is_prober && partition.can_serve() && findings.are_own() {
            if now < watch.may_close_from {
                watch.due = watch.due.min(watch.may_close_from);
            } else if let Some(fence) = &self.fence {
                fence.close_absent_points();
            }
        }
        let is_newest =
            |failed: &FailedVisits| newest.is_some_and(|new| new.revision <= failed.revision);
        let failed = failed.filter(|failed| partition.can_serve() && is_newest(failed));
        let reason = if let Some(failed) = failed {
            watch.visits.note_take_over(now);
            if failed.are_owners_dead { "they give no sign of life" } else { "they refuse clients" }
        } else if is_prober && is_no_worse && findings.lack_descriptor() {
            "clients find no descriptor"
        } else if is_prober && may_replace && self.has_unpublished_change() {
            "the HSDirs have this node's own descriptor, without its last change"
        } else {
            let Some(newest) = newest else { return };
            if !newest.takes_clients_of(partition) {
                watch.gave_up_for = None;
            } else if watch.gave_up_for.as_ref().is_none_or(|earlier| newest.may_follow(earlier)) {
                watch.gave_up_for = Some(newest.clone());
                self.service.table.give_up_clients(now);
            }
            return watch.visits.note_found(newest, partition.role, watch.began_at);
        };
        if !is_full {
            return watch.want_full_probe(now);
        }
        watch.visits.stop();
        self.begin_probe_round(partition.role, reason, failed.is_some(), now);
    }

    /// Calls for a round, and logs the `reason`.
    fn begin_probe_round(
        &mut self,
        role: PartitionRole,
        reason: &str,
        closes_points: bool,
        now: Instant,
    ) {
        tracing::warn!(
            service = self.service.settings.name,
            "the other nodes do not answer, and {reason}: this node publishes"
        );
        self.partition_probe.publishing = Some(ProbeRound { since: now, closes_points });
        self.service.own_descriptors.set_at_hsdirs(true);
        self.service.permit.set_unpublished(true);
        if role == PartitionRole::Publisher {
            self.periods.request_rounds(Urgency::Takeover, now);
        }
    }

    /// Whether the last change has not reached the HSDirs of some period. It has reached them once
    /// half of them have accepted a round that was built after the change.
    fn has_unpublished_change(&self) -> bool {
        let changed_at = self.partition_probe.changed_at;
        changed_at.is_some_and(|at| !self.have_rounds(at, |round| round.status().is_accepted()))
    }

    /// Whether every time period that can be published has a round that began at `since` or later,
    /// and passes `is_far_enough`.
    fn have_rounds(&self, since: Instant, is_far_enough: impl Fn(&Round) -> bool) -> bool {
        let passes = |round: &Round| round.built_at >= since && is_far_enough(round);
        self.periods.publishable().all(|live| live.round.as_ref().is_some_and(passes))
    }

    /// Whether a descriptor with this counter was published so long ago that it is about to expire.
    pub(super) fn is_counter_expiring(&self, key: HsBlindId, revision: u64, now: Now) -> bool {
        let age = Duration::from_secs(limits::PARTITION_DESCRIPTOR_AGE_SECONDS);
        self.is_counter_older_than(age, key, revision, now)
    }

    fn is_counter_older_than(
        &self,
        age: Duration,
        key: HsBlindId,
        revision: u64,
        now: Now,
    ) -> bool {
        let live = self.periods.live.iter().find(|live| live.period.blinded_id() == key);
        live.is_some_and(|live| {
            let credentials = live.period.keys.credentials.as_ref();
            let oldest_fresh =
                credentials.ok().and_then(|keys| live.period.counter_at(now.wall - age, keys));
            oldest_fresh.is_some_and(|oldest_fresh| revision < oldest_fresh)
        })
    }
}
