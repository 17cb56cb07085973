//! While another process has links to the same guards, this module stops arti from building
//! circuits in advance: the spare circuits of every pool, and those that measure arti's timeouts.
//!
//! Existing spare circuits stay: using one saves the guard a CREATE.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tor_rtcompat::scheduler::TaskHandle;

use crate::turns::GuardShare;

/// The task schedules of each pool of a stack. A `Weak` is dead once its pool is dropped.
type PoolSchedules = Vec<Weak<Vec<TaskHandle>>>;

/// Suspends and resumes the schedules by which arti builds circuits in advance.
#[derive(Debug)]
pub(crate) struct AdvanceBuilds {
    /// Schedules of the circuit manager. Also kept because dropping them ends the manager's tasks.
    manager: Vec<TaskHandle>,
    /// How the guards are shared with another process (`None` if they are not), and the pools'
    /// schedules.
    state: Mutex<(Option<GuardShare>, PoolSchedules)>,
}

/// Suspend schedules, or resume them.
fn set_suspended(schedules: &[TaskHandle], is_suspended: bool) {
    for schedule in schedules {
        // Ignore the error of a schedule that has ended.
        let _ = if is_suspended { schedule.suspend() } else { schedule.resume() };
    }
}

impl AdvanceBuilds {
    /// Takes the schedules of the circuit manager, whose tasks must not have been polled yet.
    pub(crate) fn new(manager: Vec<TaskHandle>, share: Option<GuardShare>) -> AdvanceBuilds {
        if share.is_some() {
            set_suspended(&manager, true);
        }
        AdvanceBuilds { manager, state: Mutex::new((share, Vec::new())) }
    }

    /// Add the schedules of a pool, whose tasks must not have been polled yet.
    pub(crate) fn add(&self, schedules: &Arc<Vec<TaskHandle>>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (share, pools) = &mut *state;
        if share.is_some() {
            set_suspended(schedules, true);
        }
        pools.retain(|pool| pool.strong_count() > 0);
        pools.push(Arc::downgrade(schedules));
    }

    /// Set how the guards are shared; builds are suspended unless `share` is `None`. Returns
    /// whether the value has changed.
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
