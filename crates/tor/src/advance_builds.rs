//! Stops what arti builds in advance while another process has links to the same guards: spare
//! circuits of every pool, and circuits that measure arti's timeouts.
//!
//! Existing spare circuits stay: each one that is used saves the guard a CREATE.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tor_rtcompat::scheduler::TaskHandle;

use crate::turns::GuardShare;

/// The schedules of the pools of a stack, by pool; a pool that is gone has none.
type PoolSchedules = Vec<Weak<Vec<TaskHandle>>>;

/// Suspends and resumes the schedules by which arti builds circuits in advance.
#[derive(Debug)]
pub(crate) struct AdvanceBuilds {
    /// Schedules of the circuit manager. Kept for their `Drop` as well, which ends its tasks.
    manager: Vec<TaskHandle>,
    /// The share in force, and the pools that it applies to.
    state: Mutex<(Option<GuardShare>, PoolSchedules)>,
}

/// Suspend schedules, or resume them.
fn set_suspended(schedules: &[TaskHandle], is_suspended: bool) {
    for schedule in schedules {
        // A schedule that has ended cannot be suspended: ignored.
        let _ = if is_suspended { schedule.suspend() } else { schedule.resume() };
    }
}

impl AdvanceBuilds {
    /// With the schedules of the circuit manager, whose tasks were not polled yet.
    pub(crate) fn new(manager: Vec<TaskHandle>, share: Option<GuardShare>) -> AdvanceBuilds {
        if share.is_some() {
            set_suspended(&manager, true);
        }
        AdvanceBuilds { manager, state: Mutex::new((share, Vec::new())) }
    }

    /// Add a pool, whose tasks were not polled yet.
    pub(crate) fn add(&self, schedules: &Arc<Vec<TaskHandle>>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (share, pools) = &mut *state;
        if share.is_some() {
            set_suspended(schedules, true);
        }
        pools.retain(|pool| pool.strong_count() > 0);
        pools.push(Arc::downgrade(schedules));
    }

    /// Set the share; returns whether it has changed.
    pub(crate) fn set(&self, share: Option<GuardShare>) -> bool {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(&mut state.0, share);
        if before.is_some() != share.is_some() {
            set_suspended(&self.manager, share.is_some());
            let pools = state.1.iter().filter_map(Weak::upgrade);
            pools.for_each(|schedules| set_suspended(&schedules, share.is_some()));
        }
        before != share
    }
}
