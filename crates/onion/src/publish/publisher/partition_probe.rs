//! The partition probe, which runs while machines of the cluster do not answer. They may be dead,
//! or cut off and serving. So this machine asks the HSDirs what clients find, about once a minute.
//!
//! | the HSDirs have | this machine |
//! |---|---|
//! | no descriptor, or one that is about to expire | publishes |
//! | its side's *own* descriptor | publishes its changes, and closes the absent machines' points |
//! | absent machines' points | visits them, and may [take over](crate::probe::take_over) |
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
//! published and then died.

mod findings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{CryptoRng, RngExt as _};
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::NetDir;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use self::findings::{HsdirFinding, HsdirFindings};
use super::Publisher;
use super::action::PublisherAction;
use super::network_view::NetworkView;
use super::now::Now;
use super::probe_request::{ProbeRequest, ProbeResult};
use super::round::Round;
use super::timetable::Urgency;
use crate::descriptor::hash_ring::ring_position;
use crate::descriptor::short_point_id;
use crate::limits;
use crate::probe::take_over::{ContestedPoints, VisitRequest, VisitResult, VisitVerdict};
use crate::publish::fence::{Partition, PartitionRole};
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
    /// The earliest time of further visits after a take-over, and the pause after the next one.
    back_off: (Instant, Duration),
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
    /// The descriptor with this revision counter is being visited.
    Visiting(u64),
}

#[derive(Clone, Copy)]
struct FailedVisits {
    revision: u64,
    are_owners_dead: bool,
}

const TAKE_OVER_PAUSE: Duration = Duration::from_secs(limits::TAKE_OVER_PAUSE_SECONDS.start);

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
            None => self.watch.as_ref().map(|watch| watch.due),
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
            back_off: (now, TAKE_OVER_PAUSE),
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
        let Some((partition, netdir)) = self.partition().zip(view.netdir.as_ref()) else {
            self.partition_probe.watch = None;
            self.service.own_descriptors.set_at_hsdirs(false);
            return Vec::new();
        };
        let rank = self.rank();
        let is_prober = partition.role == PartitionRole::Prober;
        let has_change = self.has_unpublished_change();
        let may_close = self.may_close_own_points(partition);
        let probe = &mut self.partition_probe;
        let watch = probe.watch.get_or_insert_with(|| PartitionWatch::new(now));
        // A probe that runs is left to end, so that frequent changes cannot keep all from ending.
        if matches!(watch.stage, ProbeStage::Idle) {
            let role_before = std::mem::replace(&mut watch.role, partition.role);
            let has_new_change = std::mem::take(&mut probe.has_new_change);
            if is_prober && role_before != partition.role {
                watch.want_full_probe(now + first_wait(rank, rng));
            } else if is_prober && has_new_change && has_change {
                let pause = Duration::from_secs(limits::PARTITION_CHANGE_SECONDS);
                watch.want_full_probe(watch.began_at + pause);
            } else if may_close {
                let pause = Duration::from_secs(limits::PARTITION_CHANGE_SECONDS);
                watch.due = watch.due.min(watch.began_at + pause);
            }
        }
        if now < watch.due {
            return Vec::new();
        }
        self.begin_probe(partition, netdir, now, rng)
    }

    /// Handles the result of a request, and returns the request that follows from it, if any.
    pub(super) fn note_probe_result(
        &mut self,
        result: ProbeResult,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Option<PublisherAction> {
        let (ProbeResult::Hsdir { number, .. } | ProbeResult::Visits { number, .. }) = result;
        let partition = self.partition().filter(|_| number == self.partition_probe.number)?;
        let mut watch = self.partition_probe.watch.take()?;
        let mut request = None;
        let pause = Duration::from_secs(rng.random_range(limits::PARTITION_WATCH_SECONDS));
        match (std::mem::replace(&mut watch.stage, ProbeStage::Idle), result) {
            (
                ProbeStage::Fetching { pending, is_full, mut findings, failed },
                ProbeResult::Hsdir { key, held, .. },
            ) => {
                findings.0.extend(self.note_held(key, held, now));
                if pending > 1 {
                    let pending = pending - 1;
                    watch.stage = ProbeStage::Fetching { pending, is_full, findings, failed };
                } else {
                    watch.due = now.instant + pause;
                    let now = now.instant;
                    if !self.judge(&mut watch, partition, &findings, is_full, failed, now) {
                        request = self.begin_visits(&mut watch, partition, &findings, now, rng);
                    }
                }
            }
            (ProbeStage::Visiting(revision), ProbeResult::Visits { result, .. }) => {
                watch.due = now.instant + pause;
                self.note_visits(&mut watch, revision, result, now.instant);
            }
            (stage, _) => watch.stage = stage,
        }
        self.partition_probe.watch = Some(watch);
        request.map(|request| PublisherAction::Probe(ProbeRequest::Visits { number, request }))
    }

    /// Returns this machine's situation, unless it has nothing to probe for.
    fn partition(&self) -> Option<Partition> {
        let permit = &self.service.permit;
        // A program's own fence says only through the permit that the machine is alone.
        let alone = Partition { role: PartitionRole::Prober, can_serve: true, port: None };
        let partition = self.fence.as_ref().and_then(|fence| fence.partition());
        let has_successor =
            permit.is_withheld(Reason::HandedOver) || permit.is_withheld(Reason::Replaced);
        partition.or(permit.is_withheld(Reason::Alone).then_some(alone)).filter(|_| !has_successor)
    }

    /// Whether clients can still come to this machine, although its side cannot serve them.
    fn may_close_own_points(&self, partition: Partition) -> bool {
        !partition.can_serve && self.service.has_open_points()
    }

    fn rank(&self) -> u64 {
        self.fence.as_ref().map_or(0, |fence| fence.rank())
    }

    /// Follows the round that a probe has called for, and returns whether it still goes on. The
    /// permit ends once the round is uploaded, or has taken too long.
    fn poll_probe_round(&mut self, now: Instant) -> bool {
        let is_overdue = self.partition_probe.next_due().is_some_and(|at| at <= now);
        let Some(mut round) = self.partition_probe.publishing.take() else { return false };
        if round.closes_points && self.have_rounds(round.since, |new| new.status().is_accepted()) {
            round.closes_points = false;
            self.fence.iter().for_each(|fence| fence.close_absent_points());
        }
        if is_overdue || self.have_rounds(round.since, Round::is_done) {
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

    /// Acts on the answers of all HSDirs that a probe has asked. Returns whether that ends the
    /// probe.
    fn judge(
        &mut self,
        watch: &mut PartitionWatch,
        partition: Partition,
        findings: &HsdirFindings,
        is_full: bool,
        failed: Option<FailedVisits>,
        now: Instant,
    ) -> bool {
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
            return true;
        }
        watch.unanswered = 0;
        let is_no_worse = partition.can_serve || !findings.list_others();
        let may_replace = findings.are_own() && is_no_worse;
        self.service.own_descriptors.set_at_hsdirs(is_prober && may_replace);
        // Returning visitors may still have descriptors with the absent machines' points.
        if is_prober && partition.can_serve && findings.are_own() {
            if now < watch.may_close_from {
                watch.due = watch.due.min(watch.may_close_from);
            } else if let Some(fence) = &self.fence {
                fence.close_absent_points();
            }
        }
        let failed =
            failed.filter(|failed| newest.is_some_and(|new| new.revision <= failed.revision));
        let reason = if let Some(failed) = failed {
            let (_, pause) = watch.back_off;
            let pause_max = Duration::from_secs(limits::TAKE_OVER_PAUSE_SECONDS.end);
            watch.back_off = (now + pause, (2 * pause).min(pause_max));
            if failed.are_owners_dead { "they give no sign of life" } else { "they refuse clients" }
        } else if is_prober && is_no_worse && findings.lack_descriptor() {
            "clients find no descriptor"
        } else if is_prober && may_replace && self.has_unpublished_change() {
            "the HSDirs have this node's own descriptor, without its last change"
        } else {
            if !partition.can_serve && newest.is_some_and(HsdirFinding::is_of_other_side) {
                // A client whose stream is refused here would not fetch the other side's
                // descriptor.
                self.service.table.retire_points(now);
                self.service.table.close_circuits();
            }
            return false;
        };
        if !is_full {
            watch.want_full_probe(now);
            return true;
        }
        tracing::warn!(
            service = self.service.settings.name,
            "the other nodes do not answer, and {reason}: this node publishes"
        );
        let closes_points = failed.is_some();
        self.partition_probe.publishing = Some(ProbeRound { since: now, closes_points });
        self.service.own_descriptors.set_at_hsdirs(true);
        self.service.permit.set_unpublished(true);
        if partition.role == PartitionRole::Publisher {
            self.periods.request_rounds(Urgency::Takeover, now);
        }
        true
    }

    /// Returns the request for visits, if the descriptor that clients get calls for them.
    fn begin_visits(
        &self,
        watch: &mut PartitionWatch,
        partition: Partition,
        findings: &HsdirFindings,
        now: Instant,
        rng: &mut dyn CryptoRng,
    ) -> Option<Box<VisitRequest>> {
        let live = self.periods.current()?;
        let newest = findings.newest(live.period.blinded_id())?;
        let is_foreign = match partition.role {
            PartitionRole::Publisher => !newest.is_known && !newest.is_own,
            PartitionRole::Prober => !newest.is_own,
            PartitionRole::Follower => false,
        };
        let (not_before, _) = watch.back_off;
        if !is_foreign || newest.others.is_empty() || !partition.can_serve || now < not_before {
            return None;
        }
        let contested = self.choose_contested(&newest.others, now);
        let mut first = newest.others.clone();
        first.shuffle(rng);
        let mut second = Vec::from_iter(first.iter().rev().cloned());
        // Our own circuit would swallow a visit to a contested point.
        if let ContestedPoints::Ready(points) = &contested
            && second.len() > points.len()
        {
            second.retain(|one| {
                points.iter().all(|(id, _)| short_point_id(one.ipt_sid_key()) != *id)
            });
        }
        let own = self.service.table.points_to_publish();
        let has_share = own.iter().any(|entry| entry.share > 0 && !entry.points.is_empty());
        let own = own.iter().filter(|entry| entry.share > 0 || !has_share);
        let mut own_points = Vec::from_iter(own.flat_map(|entry| entry.points.iter().cloned()));
        own_points.shuffle(rng);
        for points in [&mut first, &mut second, &mut own_points] {
            points.truncate(limits::VISIT_POINTS_MAX);
        }
        self.service.table.expect_own_visits(&own_points);
        watch.stage = ProbeStage::Visiting(newest.revision);
        watch.due = now + Duration::from_secs(limits::PARTITION_POLL_SECONDS);
        Some(Box::new(VisitRequest {
            keys: live.period.keys.read_keys(),
            descriptor: newest.decrypted.clone(),
            port: partition.port,
            rounds: [first, second],
            own_points,
            // All nodes of a cluster have the same `intro_dos`.
            is_rate_limited: self.service.settings.intro_dos.is_some(),
            contested,
        }))
    }

    /// Chooses one point of each owner to contest. Machines choose by their ranks, or each would
    /// take the other for the owner.
    fn choose_contested(&self, points: &[IntroPointDesc], now: Instant) -> ContestedPoints {
        let mut by_owner = BTreeMap::<_, BTreeMap<_, _>>::new();
        for id in points.iter().map(|point| short_point_id(point.ipt_sid_key())) {
            if let Some((owner, text)) = self.fence.as_ref().and_then(|all| all.shared_point(id)) {
                by_owner.entry(owner).or_default().insert(id, text);
            }
        }
        let rest = Duration::from_secs(limits::CONTEST_REPEAT_SECONDS);
        let contested_at = &self.partition_probe.contested_at;
        let has_rested = |id: &u32, time| contested_at.get(id).is_none_or(|at| *at + time <= now);
        let rank = usize::try_from(self.rank()).unwrap_or(0);
        let mut chosen = Vec::new();
        for shared in by_owner.values() {
            // Even gaps bound the time in which a death during a flood is seen.
            let gap = rest / u32::try_from(shared.len()).unwrap_or(u32::MAX);
            let mut in_turn = shared.iter().cycle().skip(rank % shared.len()).take(shared.len());
            match in_turn.find(|(id, _)| has_rested(id, rest)) {
                Some((id, text)) if shared.keys().all(|id| has_rested(id, gap)) => {
                    chosen.push((*id, Arc::clone(text)));
                }
                _ => return ContestedPoints::Resting,
            }
        }
        ContestedPoints::Ready(chosen)
    }

    fn note_visits(
        &mut self,
        watch: &mut PartitionWatch,
        revision: u64,
        result: VisitResult,
        now: Instant,
    ) {
        let contested_at = &mut self.partition_probe.contested_at;
        contested_at
            .retain(|_, at| now < *at + Duration::from_secs(limits::CONTEST_REPEAT_SECONDS));
        contested_at.extend(result.contested.into_iter().map(|id| (id, now)));
        match result.verdict {
            VisitVerdict::Served => watch.back_off = (now, TAKE_OVER_PAUSE),
            VisitVerdict::Wait => {}
            VisitVerdict::Unable | VisitVerdict::Dead => {
                let are_owners_dead = result.verdict == VisitVerdict::Dead;
                watch.stage = ProbeStage::Failed(FailedVisits { revision, are_owners_dead });
                watch.due = now;
            }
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
