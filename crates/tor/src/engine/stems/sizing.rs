//! Computes how many stems a core's pool should have, and how many builds to start for that.

use std::time::{Duration, Instant};

use crate::limits;

/// The builds that are under way.
#[derive(Default)]
pub(crate) struct StemBuilds {
    /// The number of running builds that are not late.
    pub(crate) in_time: usize,
    /// The number of running builds that are late.
    pub(crate) late: usize,
    /// Whether a build has failed or become late since the last stem was built.
    is_stalled: bool,
}

/// Estimates how many clients arrive while stems are being built.
pub(crate) struct StemDemand {
    /// The number of recent clients, as of `last_client_at`. It decays exponentially, so it covers
    /// about two build times.
    recent_clients: f64,
    /// The decaying maximum of `recent_clients`, as of `last_client_at`.
    peak_clients: f64,
    /// As `recent_clients`, but it covers [`limits::STEM_GROUP_SECONDS`].
    group_clients: f64,
    last_client_at: Instant,
    /// The moving average of a stem's build time.
    build_seconds: f64,
    /// The stems that the core keeps even without clients; see [`idle_stems`].
    pub(crate) idle_stems: usize,
}

/// Returns how many stems `core` keeps ready without clients. `homes` has the home core of each
/// link to a guard, of all `stacks`, since a client goes to its guard's home first.
pub(crate) fn idle_stems(core: u16, homes: &[u16], stacks: u16) -> usize {
    if !homes.iter().any(|other| other % stacks == core % stacks) {
        // These stems dial the guards, or use links on cores that take no clients.
        return limits::STEMS_SPARE;
    }
    // A lone link leaves room for the second guard's.
    let for_each_link = (limits::STEMS_IDLE_MAX / homes.len().max(2)).max(1);
    for_each_link * homes.iter().filter(|other| **other == core).count()
}

impl StemBuilds {
    /// Returns how many more builds may start.
    pub(crate) fn free_capacity(&self) -> usize {
        limits::STEMS_BUILDING_MAX.saturating_sub(self.in_time + self.late)
    }

    pub(crate) fn note_late(&mut self) {
        self.in_time -= 1;
        self.late += 1;
        self.is_stalled = true;
    }

    pub(crate) fn note_ended(&mut self, was_late: bool, is_built: bool) {
        *(if was_late { &mut self.late } else { &mut self.in_time }) -= 1;
        self.is_stalled = !is_built;
    }

    /// Returns how many builds to start so that the pool reaches its `target` size. `ready` is the
    /// number of stems in the pool. `waiting` is the number of waiting clients, each of which will
    /// take the stem of a running build.
    pub(crate) fn builds_to_start(&self, target: usize, ready: usize, waiting: usize) -> usize {
        let missing = target.saturating_sub(ready + self.in_time.saturating_sub(waiting));
        let builds_max = if self.is_stalled {
            usize::from(self.in_time == 0)
        } else if target > limits::STEMS_IDLE_MAX
            && missing < (target / 4).min(limits::STEM_REFILL_THRESHOLD_MAX)
        {
            // Wait until several stems are missing: builds that start together share writes.
            0
        } else {
            missing
        };
        missing.min(builds_max).min(self.free_capacity())
    }

    /// Returns how many builds to start if `missing` are due and a `group` would soon be used.
    pub(crate) fn fill_group(&self, missing: usize, group: usize) -> usize {
        if self.is_stalled { missing } else { missing.max(group).min(self.free_capacity()) }
    }
}

impl StemDemand {
    pub(crate) fn new(now: Instant) -> StemDemand {
        StemDemand {
            recent_clients: 0.0,
            peak_clients: 0.0,
            group_clients: 0.0,
            last_client_at: now,
            build_seconds: 1.0,
            idle_stems: limits::STEMS_SPARE,
        }
    }

    /// Returns `value` after exponential decay from `last_client_at` to `now`, with the time
    /// constant `seconds`.
    fn decayed(&self, value: f64, seconds: f64, now: Instant) -> f64 {
        value * (-now.saturating_duration_since(self.last_client_at).as_secs_f64() / seconds).exp()
    }

    pub(crate) fn note_client(&mut self, now: Instant) {
        self.recent_clients =
            self.decayed(self.recent_clients, 2.0 * self.build_seconds, now) + 1.0;
        self.peak_clients = self
            .decayed(self.peak_clients, limits::STEM_PEAK_SECONDS, now)
            .max(self.recent_clients);
        self.group_clients =
            self.decayed(self.group_clients, limits::STEM_GROUP_SECONDS, now) + 1.0;
        self.last_client_at = now;
    }

    pub(crate) fn has_recent_client(&self, now: Instant) -> bool {
        let span = Duration::from_secs(limits::health::SLOW_TRIALS_SECONDS);
        self.peak_clients > 0.0 && now < self.last_client_at + span
    }

    pub(crate) fn note_built(&mut self, time: Duration) {
        self.build_seconds += (time.as_secs_f64() - self.build_seconds) / 8.0;
    }

    /// Returns how many stems to build together, even if fewer are missing.
    pub(crate) fn group_size(&self, now: Instant) -> usize {
        let clients = self.decayed(self.group_clients, limits::STEM_GROUP_SECONDS, now) as usize;
        clients.min(limits::STEM_GROUP_MAX)
    }

    /// Returns the pool's target size: how many stems should be ready or being built.
    pub(crate) fn target_size(&self, now: Instant) -> usize {
        let peak_clients = self.decayed(self.peak_clients, limits::STEM_PEAK_SECONDS, now);
        let spare = if peak_clients >= 0.5 { limits::STEMS_SPARE } else { 0 };
        (peak_clients as usize).saturating_add(spare).max(self.idle_stems).min(limits::STEMS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{StemBuilds, StemDemand, idle_stems};
    use crate::limits::{STEMS_BUILDING_MAX, STEMS_MAX, STEMS_SPARE};

    #[test]
    fn late_builds_are_replaced_by_one_and_by_all_once_a_stem_is_built() {
        let mut builds = StemBuilds { in_time: 10, ..StemBuilds::default() };
        assert_eq!((builds.builds_to_start(10, 0, 0), builds.builds_to_start(10, 0, 3)), (0, 3));
        (0..10).for_each(|_| builds.note_late());
        assert_eq!(builds.builds_to_start(10, 0, 0), 1);
        builds.in_time += 1;
        assert_eq!(builds.builds_to_start(10, 0, 0), 0);
        builds.note_ended(false, true);
        assert_eq!(builds.builds_to_start(9, 0, 0), 9);
        builds.note_ended(true, false);
        assert_eq!(builds.builds_to_start(9, 0, 0), 1, "after a failure");
        builds.late = STEMS_BUILDING_MAX;
        assert_eq!(builds.builds_to_start(9, 0, 0), 0);
    }

    #[test]
    fn many_stems_are_replaced_in_groups_and_few_at_once() {
        let to_start = |(target, ready)| StemBuilds::default().builds_to_start(target, ready, 0);
        let pools = [(2, 1), (12, 11), (20, 16), (20, 15), (128, 113), (128, 112)];
        assert_eq!(pools.map(to_start), [1, 1, 0, 5, 0, 16]);
    }

    #[test]
    fn a_group_has_the_clients_of_the_next_seconds_unless_builds_stall() {
        let group = |gap_ms: u64| {
            let start = clock::now();
            let at = |client| start + Duration::from_millis(gap_ms * client);
            let mut demand = StemDemand::new(start);
            (0..=100).for_each(|client| demand.note_client(at(client)));
            demand.group_size(at(100))
        };
        assert_eq!([10_000, 1000, 100].map(group), [1, 4, 8]);
        let mut builds = StemBuilds::default();
        assert_eq!([1, 12].map(|missing| builds.fill_group(missing, 8)), [8, 12]);
        builds.is_stalled = true;
        assert_eq!(builds.fill_group(1, 8), 1);
    }

    #[test]
    fn stems_follow_the_rate_of_clients_and_the_time_of_a_build() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut demand = StemDemand::new(start);
        assert_eq!(demand.target_size(start), STEMS_SPARE);
        (0..2000).for_each(|client| demand.note_client(at(50 * client)));
        assert_eq!(demand.target_size(at(99_950)), STEMS_SPARE + 40, "20 a second, for two builds");
        (0..100).for_each(|_| demand.note_built(Duration::from_secs(10)));
        (2000..3000).for_each(|client| demand.note_client(at(50 * client)));
        assert_eq!(demand.target_size(at(150_000)), STEMS_MAX);
        assert_eq!(demand.target_size(at(3_600_000)), STEMS_SPARE);
    }

    #[test]
    fn twelve_idle_stems_are_on_the_cores_of_the_links() {
        let of = |links: &[u16], stacks| [0, 1, 2, 3].map(|core| idle_stems(core, links, stacks));
        assert_eq!(of(&[0, 1], 1), [6, 6, 0, 0]);
        assert_eq!(of(&[0, 0], 1), [12, 0, 0, 0]);
        assert_eq!(of(&[1], 1), [0, 6, 0, 0]);
        assert_eq!(of(&[0, 1, 1], 1), [4, 8, 0, 0]);
        assert_eq!(of(&[0, 2, 1, 3], 2), [3; 4]);
        assert_eq!(of(&[0, 2], 2), [6, 2, 6, 2], "the second stack has no link");
        assert_eq!(of(&Vec::from_iter(0..16), 8), [1; 4]);
    }

    #[test]
    fn a_core_without_a_link_keeps_stems_only_for_minutes_after_a_client() {
        let start = clock::now();
        let mut demand = StemDemand { idle_stems: 0, ..StemDemand::new(start) };
        assert_eq!(demand.target_size(start), 0);
        demand.note_client(start);
        let after = |seconds| demand.target_size(start + Duration::from_secs(seconds));
        assert_eq!([60, 300].map(after), [STEMS_SPARE, 0]);
    }

    #[test]
    fn stems_are_kept_for_the_next_burst_of_clients() {
        let start = clock::now();
        let mut demand = StemDemand::new(start);
        (0..24).for_each(|_| demand.note_client(start));
        demand.note_client(start + Duration::from_secs(10));
        assert_eq!(demand.target_size(start + Duration::from_secs(30)), STEMS_SPARE + 21);
    }
}
