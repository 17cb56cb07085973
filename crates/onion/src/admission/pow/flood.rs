//! Reacts to a flood of introductions: updates a service's proof-of-work effort and the automatic
//! rate of its queue, and renews its introduction points. `PowControl` polls it on the control
//! core.
//!
//! In a *renewal*, the points are replaced by points with new keys. The old (*superseded*) points
//! then close, which makes clients fetch a descriptor with the current effort.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use rustbalance_link::group::guard_set_count;

use super::PowDefence;
use super::effort::{EffortControl, QueueLoad};
use super::rate::{self, Completions};
use super::renewal::{FloodSigns, PointRenewal};
use super::stored_effort::StoredEffort;
use crate::config::ServiceSettings;
use crate::instance_table::InstanceTable;
use crate::limits::POW_UPDATE_SECONDS;

/// The state that the reactions to a flood keep between two updates.
pub(super) struct FloodControl {
    effort: EffortControl,
    /// Takes the place of `effort` during a tightening. A tightening makes clients wait without any
    /// flood, so the rises of this copy end with it.
    tightened_effort: Option<EffortControl>,
    renewal: PointRenewal,
    updated_at: Instant,
    /// The number of rendezvous that all cores had completed at `updated_at`.
    completed_total: u64,
    /// The number of rendezvous that they had dropped by then, because of a rate limit or to make
    /// room for newer clients.
    lost_total: u64,
}

impl FloodControl {
    /// Resumes from the effort that was stored before a reload or a restart.
    pub(super) fn resume(
        pow: &PowDefence,
        stored: StoredEffort,
        now: Instant,
        now_seconds: u64,
    ) -> FloodControl {
        let mut effort = EffortControl::default();
        effort.adopt(stored.effort, stored.time_left(now_seconds), now);
        pow.own_effort.store(effort.effort(now), Relaxed);
        FloodControl {
            effort,
            tightened_effort: None,
            renewal: PointRenewal::new(stored.held_effort_min),
            updated_at: now,
            completed_total: 0,
            lost_total: 0,
        }
    }

    /// Returns the state to store for a reload or a restart.
    pub(super) fn to_stored(
        &self,
        pow: &PowDefence,
        now: Instant,
        now_seconds: u64,
    ) -> StoredEffort {
        // `held_effort_min` is the lowest effort in a descriptor that clients may still use. Until
        // the superseded points have closed, clients can use older descriptors, so store 0.
        let is_renewing = pow.is_renewing_points(self.updated_at);
        let held_effort_min = if is_renewing { 0 } else { self.renewal.cached_effort_min };
        let minute = now_seconds / 60;
        let until_minute = Some((now_seconds + self.effort.time_left(now).as_secs()).div_ceil(60));
        match self.effort.effort(now) {
            0 => StoredEffort::default(),
            effort => StoredEffort { effort, held_effort_min, minute, until_minute },
        }
    }

    /// Closes the old points of a renewal once HSDirs have the new ones. If an update is due, also
    /// updates the rate and the effort, and decides whether to renew the points. Points are closed
    /// or renewed only if `may_change_points`.
    pub(super) fn poll(
        &mut self,
        settings: &ServiceSettings,
        table: &InstanceTable,
        pow: &PowDefence,
        may_change_points: bool,
        now: Instant,
    ) {
        pow.expire_tightening(now);
        let service = &settings.name;
        let points = table.point_store();
        let superseded = points.superseded();
        if !superseded.is_empty() {
            *pow.renewal_seen_at.lock() = Some(now);
            if may_change_points && table.have_hsdirs_replaced(&superseded) {
                tracing::info!(
                    service,
                    "HSDirs have the renewed introduction points: the old ones close"
                );
                points.end_superseded(now);
            }
        }
        if now < self.updated_at + Duration::from_secs(POW_UPDATE_SECONDS) {
            return;
        }
        self.updated_at = now;
        let load = pow.queue.with(|queue| queue.take_load(pow.suggested_effort(), now));
        self.update_rate(settings, table, pow, load, now);
        self.update_effort(service, pow, load, now);
        let signs = FloodSigns {
            suggested: pow.suggested_effort(),
            backlog: load.backlog,
            can_renew: may_change_points && superseded.is_empty() && table.is_accepted(),
            swapped_at: table.swapped_at(),
        };
        if self.renewal.is_due(signs, now) {
            tracing::info!(
                service,
                "renewing introduction points, so that clients fetch the puzzle"
            );
            *pow.renewal_seen_at.lock() = Some(now);
            points.supersede();
        }
        // A cheap flood stops counting as a renewal begins. Waiting for the old points to close
        // would gain their clients a small chance, and shut all clients without a solver out
        // meanwhile.
        pow.queue.set_cached_effort_min(self.renewal.cached_effort_min);
    }

    fn update_effort(&mut self, service: &str, pow: &PowDefence, load: QueueLoad, now: Instant) {
        let departed = pow.peer_efforts.lock().take_departed(now);
        self.effort.adopt(departed, None, now);
        let effort = if pow.tightening(now).is_some() {
            self.effort.keep(load.backlog, now);
            let tightened = self.tightened_effort.get_or_insert_with(|| self.effort.clone());
            tightened.update(load, now).max(self.effort.effort(now))
        } else if self.tightened_effort.take().is_some() {
            // The load is still that of the tightening.
            self.effort.effort(now)
        } else {
            self.effort.update(load, now)
        };
        let effort_before = pow.own_effort.swap(effort, Relaxed);
        if effort_before == 0 && effort > 0 {
            tracing::warn!(service, "introductions are backing up: clients must solve a puzzle");
        } else if effort_before > 0 && effort == 0 {
            tracing::info!(service, "the backlog of introductions is gone: no puzzle is needed");
        }
    }

    /// Sets the queue's rate. An automatic rate follows the rendezvous since the last update.
    fn update_rate(
        &mut self,
        settings: &ServiceSettings,
        table: &InstanceTable,
        pow: &PowDefence,
        load: QueueLoad,
        now: Instant,
    ) {
        let mut totals = Completions::default();
        for counters in table.local_instances().iter().map(|local| &local.counters) {
            totals.completed += counters.rendezvous_total();
            totals.lost +=
                counters.rendezvous_throttled_total() + counters.rendezvous_given_up_total();
            totals.building += counters.rendezvous_building();
        }
        // A total falls when an instance ends, hence the saturating subtraction.
        let growth =
            |last: &mut u64, total: u64| total.saturating_sub(std::mem::replace(last, total));
        let completions = Completions {
            lasted: load.lasted,
            begun: load.served,
            completed: growth(&mut self.completed_total, totals.completed),
            lost: growth(&mut self.lost_total, totals.lost),
            building: totals.building,
        };
        let locals = table.local_instances();
        let serving =
            locals.iter().filter(|local| local.is_alive() && !local.is_last_resort()).count();
        // The upper bound of the rate grows with the number of independent paths to clients.
        let path_count =
            if settings.single_onion.is_some() { serving } else { serving.min(guard_set_count()) };
        pow.queue.with(|queue| {
            let rate = settings.pow.queue_rate.unwrap_or_else(|| {
                rate::next_auto_rate(queue.untightened_rate(), path_count as u32, completions)
            });
            queue.set_rate(rate, now);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::Tightening;
    use super::super::effort::StuckClass;
    use super::{Duration, FloodControl, PowDefence, QueueLoad, Relaxed, StoredEffort};
    use crate::config::PowSettings;

    #[test]
    fn the_backlog_of_a_tightening_is_no_harm_and_its_effort_ends_with_it() {
        let settings = PowSettings { enabled: true, ..PowSettings::default() };
        let pow = PowDefence::new(settings).expect("proof of work is enabled");
        let now = rustbalance_types::clock::now();
        let mut control = FloodControl::resume(&pow, StoredEffort::default(), now, 0);
        let stuck = QueueLoad { backlog: StuckClass::Unpaid, ..QueueLoad::default() };
        pow.tighten(
            Tightening { rate: 1, effort: 5000, until: now + Duration::from_secs(60) },
            now,
        );
        control.update_effort("main", &pow, stuck, now);
        assert!(pow.own_effort.load(Relaxed) > 0);
        assert_eq!(control.to_stored(&pow, now, 0).effort, 0);
        pow.end_tightening(now);
        control.update_effort("main", &pow, stuck, now);
        assert_eq!(pow.suggested_effort(), 0);
        control.update_effort("main", &pow, stuck, now);
        assert!(control.to_stored(&pow, now, 0).effort > 0, "a flood that goes on counts");
    }

    #[test]
    fn the_effort_of_a_flood_outlasts_a_tightening_during_that_flood() {
        let settings = PowSettings { enabled: true, ..PowSettings::default() };
        let pow = PowDefence::new(settings).expect("proof of work is enabled");
        let start = rustbalance_types::clock::now();
        let mut control = FloodControl::resume(&pow, StoredEffort::default(), start, 0);
        let stuck = QueueLoad { backlog: StuckClass::Unpaid, ..QueueLoad::default() };
        control.update_effort("main", &pow, stuck, start);
        let until = start + Duration::from_secs(600);
        pow.tighten(Tightening { rate: 20, effort: 200, until }, start);
        for second in (2..=600).step_by(2) {
            control.update_effort("main", &pow, stuck, start + Duration::from_secs(second));
        }
        pow.expire_tightening(until);
        assert_eq!(pow.suggested_effort(), 8);
    }

    #[test]
    fn reloads_do_not_prolong_the_hold_after_a_paying_flood() {
        let settings = PowSettings { enabled: true, ..PowSettings::default() };
        let pow = PowDefence::new(settings).expect("proof of work is enabled");
        let start = rustbalance_types::clock::now();
        let mut stored =
            StoredEffort { effort: 200, until_minute: Some(240), ..StoredEffort::default() };
        let effort_before_reload = |reload: u64| {
            let seconds = 601 * reload;
            let now = start + Duration::from_secs(seconds);
            let control = FloodControl::resume(&pow, stored, now, seconds);
            stored = control.to_stored(&pow, now + Duration::from_secs(601), seconds + 601);
            stored.effort
        };
        let efforts: Vec<u32> = (0..24).map(effort_before_reload).collect();
        assert_eq!(efforts[22..], [200, 0]);
    }
}
