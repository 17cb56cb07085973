//! Judges guards and vanguards by the circuits that are built through them, for
//! [`super::StackHealth`].
//!
//! * If a circuit cannot be extended from one relay to the next, the failure counts against both,
//!   because either may be the cause. A relay's count is reset when it extends a circuit.
//! * A build is *slow* if it takes 1.5 times the *usual time*: the median of the builds through its
//!   guard. A slow build counts against its vanguards. A build that is not slow resets their
//!   counts. The wait in the guard's queue of handshakes is no part of a build's time.
//! * An answer that takes too long counts as a failure. If it still comes, a vanguard that was
//!   judged to fail is known to *delay*. Its further delays count as slow builds, so an attacker
//!   who delays several vanguards has only one of them passed over.
//!
//! A good relay is on other paths too, which reset its counts. So only a bad relay collects several
//! bad builds in a row, and gets a verdict.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::build_timeout::BuildTimeout;
use super::verdict::{HopPosition, RelayFinding, RelayVerdict, back_off};
use crate::limits::health as limits;

/// The counts of consecutive bad builds through one relay.
#[derive(Debug)]
struct HopRecord {
    failed_builds: u32,
    slow_builds: u32,
    /// Whether the answer to an extension is late, and may yet come.
    is_overdue: bool,
    /// When the relay became the slow vanguard of its layer.
    slow_since: Option<Instant>,
    /// When the relay began to count as failing.
    failing_since: Option<Instant>,
    /// When a build last counted against the relay.
    noted_at: Instant,
    /// When the first *trial*, a test circuit through the relay, began.
    first_trial_at: Option<Instant>,
    /// The earliest time of the next trial.
    next_trial_at: Instant,
}

/// The relays whose last builds were bad, and the usual time of a build through each guard.
#[derive(Debug)]
pub(super) struct HopRecords {
    /// How many hops of a path are guard or vanguard.
    fixed_hops: usize,
    records: BTreeMap<HopPosition, HopRecord>,
    /// The vanguards that are known to delay, each with the time of its last late answer.
    delaying: BTreeMap<HopPosition, Instant>,
    /// The times of the latest builds through each guard, the oldest first.
    build_times: BTreeMap<Ed25519Identity, GuardBuildTimes>,
    /// Draws the times of trials.
    rng: StdRng,
}

#[derive(Debug)]
struct GuardBuildTimes {
    latest: VecDeque<Duration>,
    /// The median of `latest`, once there are enough.
    usual: Option<Duration>,
    timeout: BuildTimeout,
    noted_at: Instant,
}

impl HopRecord {
    /// Returns the verdict and, for `Failing` and `Slow`, the time at which the verdict began.
    fn verdict(&self) -> (RelayVerdict, Option<Instant>) {
        let is_suspected = self.is_overdue
            || self.failed_builds > 0
            || self.slow_builds >= limits::SLOW_BUILDS_SUSPECTED;
        match (self.failing_since, self.slow_since) {
            (since @ Some(_), _) => (RelayVerdict::Failing, since),
            (None, since @ Some(_)) => (RelayVerdict::Slow, since),
            (None, None) if is_suspected => (RelayVerdict::Suspected, None),
            (None, None) => (RelayVerdict::Good, None),
        }
    }

    fn note_extended(&mut self) {
        self.failed_builds = 0;
        self.failing_since = None;
        self.is_overdue = false;
    }
}

impl GuardBuildTimes {
    fn note(&mut self, time: Duration, now: Instant) {
        if self.latest.len() >= limits::BUILD_TIMES_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back(time);
        self.noted_at = now;
        let mut times = [Duration::ZERO; limits::BUILD_TIMES_MAX];
        let times = &mut times[..self.latest.len()];
        times.copy_from_slice(self.latest.make_contiguous());
        let middle = (times.len() - 1) / 2;
        let is_enough = times.len() >= limits::BUILD_TIMES_MIN;
        self.usual = is_enough.then(|| *times.select_nth_unstable(middle).1);
    }
}

impl HopRecords {
    /// Creates the record for paths with this number of vanguard layers.
    pub(super) fn new(vanguard_layers: usize, seed: [u8; 32]) -> HopRecords {
        HopRecords {
            fixed_hops: 1 + vanguard_layers,
            records: BTreeMap::new(),
            delaying: BTreeMap::new(),
            build_times: BTreeMap::new(),
            rng: StdRng::from_seed(seed),
        }
    }

    /// Returns the index of the last hop that is judged: the one after the last vanguard.
    pub(super) fn last_judged_hop(&self) -> usize {
        self.fixed_hops
    }

    /// Records that the answer of `hop` is late.
    pub(super) fn note_overdue(&mut self, path: &[Ed25519Identity], hop: usize, now: Instant) {
        for position in self.blamed(path, hop) {
            self.record(position, now).is_overdue = true;
        }
    }

    /// Records that a circuit on `path` has not reached `hop`.
    pub(super) fn note_failed(&mut self, path: &[Ed25519Identity], hop: usize, now: Instant) {
        let blamed = self.blamed(path, hop);
        // The relays before the two blamed ones have extended the circuit.
        self.note_extended(&path[..hop.saturating_sub(1).min(path.len())]);
        for position in blamed {
            let record = self.record(position, now);
            record.failed_builds += 1;
            if record.failed_builds >= limits::FAILED_BUILDS_MAX {
                record.failing_since.get_or_insert(now);
            }
        }
    }

    /// Records that `hop` has not answered within `HOP_MS_MAX`. Returns whether that has counted as
    /// a failure; if not, the caller reports a failure if no answer comes at all.
    pub(super) fn note_timed_out(
        &mut self,
        path: &[Ed25519Identity],
        hop: usize,
        now: Instant,
    ) -> bool {
        let mut delaying = self.blamed(path, hop);
        delaying.retain(|position| self.delaying.contains_key(position));
        if delaying.is_empty() {
            self.note_failed(path, hop, now);
            return true;
        }
        delaying.into_iter().for_each(|position| self.note_slow(position, now));
        false
    }

    /// Records that `hop` has answered after `HOP_MS_MAX`.
    pub(super) fn note_late_answer(&mut self, path: &[Ed25519Identity], hop: usize, now: Instant) {
        for position in self.blamed(path, hop) {
            if position.0 > 0
                && (self.is_failing(position) || self.delaying.contains_key(&position))
            {
                self.delaying.insert(position, now);
                self.records.entry(position).and_modify(HopRecord::note_extended);
            }
        }
    }

    /// Records that these first relays of a path have extended a circuit, in whatever time.
    pub(super) fn note_extended(&mut self, relays: &[Ed25519Identity]) {
        for position in self.positions(relays) {
            self.records.entry(position).and_modify(HopRecord::note_extended);
        }
    }

    /// Records that a circuit on `path` has reached its last judged hop after `time`. Returns
    /// whether the circuit is among the slowest through its guard, and should be given up.
    pub(super) fn note_built(
        &mut self,
        path: &[Ed25519Identity],
        time: Duration,
        is_trial: bool,
        now: Instant,
    ) -> bool {
        let usual = self.build_times.get(&path[0]).and_then(|times| times.usual);
        let excess_min = Duration::from_millis(limits::SLOW_EXCESS_MS_MIN);
        let is_slow = usual.is_some_and(|usual| time > usual + (usual / 2).max(excess_min));
        // If the path has a vanguard that is known to be slow, no other relay is blamed.
        let has_slow_vanguard = self.positions(path).any(|position| self.is_slow(position));
        // Such builds and trials lead through the worst relays, and would raise the usual time. So
        // their times are not recorded.
        let mut is_rejected = false;
        if !is_trial && !has_slow_vanguard {
            let times = self.build_times.entry(path[0]).or_insert_with(|| GuardBuildTimes {
                latest: VecDeque::new(),
                usual: None,
                timeout: BuildTimeout::default(),
                noted_at: now,
            });
            times.note(time, now);
            is_rejected = times.timeout.rejects(time);
        }
        for position @ (hop, _) in self.positions(path) {
            // Every relay has extended this circuit, and a guard (hop 0) never counts as slow.
            if !is_slow || hop == 0 {
                self.records.remove(&position);
                continue;
            }
            self.record(position, now).note_extended();
            if !has_slow_vanguard || self.is_slow(position) {
                self.note_slow(position, now);
            }
        }
        is_rejected
    }

    /// Forgets the slow builds, and ends each verdict `Slow` that does not count as lasting yet.
    pub(super) fn forget_recent_slowness(&mut self, now: Instant) {
        let lasting = Duration::from_millis(limits::VANGUARD_LASTING_MS);
        for record in self.records.values_mut() {
            if record.slow_since.is_none_or(|since| now < since + lasting) {
                record.slow_since = None;
                record.slow_builds = 0;
                record.is_overdue = false;
            }
        }
    }

    /// Forgets the relays that no build has used for long, and ends the verdict `Slow` once it has
    /// reached its maximum age.
    pub(super) fn expire(&mut self, now: Instant) {
        let is_over = |since| since + Duration::from_secs(limits::VERDICT_SECONDS_MAX) <= now;
        self.records.retain(|_, record| !is_over(record.noted_at));
        self.delaying.retain(|_, answered_at| !is_over(*answered_at));
        for record in self.records.values_mut() {
            if record.slow_since.take_if(|since| is_over(*since)).is_some() {
                record.slow_builds = limits::SLOW_BUILDS_SUSPECTED;
                record.first_trial_at = None;
                record.next_trial_at = now;
            }
        }
        while self.build_times.len() > limits::GUARDS_TIMED_MAX
            && let Some((oldest, _)) =
                self.build_times.iter().min_by_key(|(_, times)| times.noted_at)
        {
            self.build_times.remove(&oldest.clone());
        }
    }

    /// Returns a relay that is due for a trial, and schedules its next trial. A relay that is only
    /// suspected of being slow is due only if the caller `has_clients`: a distant relay is slow for
    /// good, and would see trials for as long as the service is idle.
    pub(super) fn take_trial(&mut self, has_clients: bool, now: Instant) -> Option<HopPosition> {
        let longest = Duration::from_millis(limits::TRIAL_MS_MAX);
        self.records.iter_mut().find_map(|(position, record)| {
            let (verdict, since) = record.verdict();
            let is_wanted =
                has_clients || since.is_some() || record.failed_builds > 0 || record.is_overdue;
            (verdict != RelayVerdict::Good && is_wanted && record.next_trial_at <= now).then(|| {
                let since = since.unwrap_or(*record.first_trial_at.get_or_insert(now));
                let mut pause = back_off(since, limits::TRIAL_MS_MIN, limits::TRIAL_MS_MAX, now);
                if pause == longest {
                    pause = self.rng.random_range(longest / 2..=longest);
                }
                record.next_trial_at = now + pause;
                *position
            })
        })
    }

    /// Returns the verdicts other than `Good`.
    pub(super) fn findings(&self, now: Instant) -> impl Iterator<Item = RelayFinding> {
        let lasting = Duration::from_millis(limits::VANGUARD_LASTING_MS);
        self.records.iter().filter_map(move |(position, record)| {
            let (verdict, since) = record.verdict();
            // The verdict on a guard (hop 0) never counts as lasting: a guard that extends no new
            // circuit still carries the open ones.
            let is_lasting = position.0 > 0 && since.is_some_and(|since| since + lasting <= now);
            (verdict != RelayVerdict::Good).then_some(RelayFinding {
                position: *position,
                verdict,
                is_lasting,
            })
        })
    }

    /// Returns the time after which a build is late: twice the usual time through the slowest guard
    /// that was used recently.
    pub(super) fn late_after(&self) -> Duration {
        let newest = self.build_times.values().map(|times| times.noted_at).max();
        let span = Duration::from_secs(limits::VERDICT_SECONDS_MAX);
        let recent = self.build_times.values().filter(|times| Some(times.noted_at + span) > newest);
        let minimum = Duration::from_millis(limits::LATE_MS_MIN);
        let slowest_usual = recent.filter_map(|times| times.usual).max().unwrap_or(minimum);
        (2 * slowest_usual).max(minimum)
    }

    /// Returns the guard and the vanguards of a path.
    fn positions<'a>(
        &self,
        path: &'a [Ed25519Identity],
    ) -> impl Iterator<Item = HopPosition> + use<'a> {
        path.iter().copied().enumerate().take(self.fixed_hops)
    }

    /// Returns the relays to blame for a failure at `hop`: that hop and the one before it. If one
    /// of them is already known to fail, only that relay is blamed.
    fn blamed(&self, path: &[Ed25519Identity], hop: usize) -> Vec<HopPosition> {
        let mut blamed: Vec<_> =
            self.positions(path).filter(|(index, _)| *index == hop || index + 1 == hop).collect();
        let is_failing = |position: &HopPosition| self.is_failing(*position);
        if blamed.iter().any(is_failing) {
            blamed.retain(is_failing);
        }
        blamed
    }

    /// Counts a slow build against a vanguard. At most one vanguard of a layer counts as slow.
    fn note_slow(&mut self, position: HopPosition, now: Instant) {
        let layer_has_slow_relay =
            self.records.keys().any(|other| other.0 == position.0 && self.is_slow(*other));
        let record = self.record(position, now);
        record.slow_builds = record.slow_builds.saturating_add(1);
        if !layer_has_slow_relay && record.slow_builds >= limits::SLOW_BUILDS_MAX {
            record.slow_since = Some(now);
        }
    }

    fn is_failing(&self, position: HopPosition) -> bool {
        self.records.get(&position).is_some_and(|record| record.failing_since.is_some())
    }

    fn is_slow(&self, position: HopPosition) -> bool {
        self.records.get(&position).is_some_and(|record| record.slow_since.is_some())
    }

    /// Returns the record of a relay that is being blamed, and creates it if necessary.
    fn record(&mut self, position: HopPosition, now: Instant) -> &mut HopRecord {
        let record = self.records.entry(position).or_insert(HopRecord {
            failed_builds: 0,
            slow_builds: 0,
            is_overdue: false,
            slow_since: None,
            failing_since: None,
            noted_at: now,
            first_trial_at: None,
            next_trial_at: now + Duration::from_millis(limits::TRIAL_MS_MIN),
        });
        record.noted_at = now;
        record
    }
}
