//! Suspends the arti tasks that build circuits before any is requested: the spare circuits of each
//! circuit pool, and the test circuits with which arti measures build times.
//!
//! A guard limits the rate of new circuits from one address. So `TorStack` suspends these tasks
//! while another process has links to the same guards. Spare circuits that are
//! already built stay open, because using one saves the guard a CREATE.

use std::sync::{Arc, Weak};

use rustbalance_types::sync::Mutex;
use tor_rtcompat::scheduler::TaskHandle;

use crate::turns::GuardShare;

/// Suspends and resumes the tasks that build circuits in advance. A *schedule* is arti's
/// `TaskHandle`, which controls when one such task runs.
#[derive(Debug)]
pub(crate) struct AdvanceBuilds {
    /// The schedules of arti's circuit manager. Dropping them would end the manager's tasks.
    manager_schedules: Vec<TaskHandle>,
    state: Mutex<SuspensionState>,
}

#[derive(Debug)]
struct SuspensionState {
    /// This process's share of the guards' rate limit; `None` if no other process uses them.
    share: Option<GuardShare>,
    /// For each circuit pool, the schedules of its background tasks. The pool owns them.
    pools: Vec<Weak<Vec<TaskHandle>>>,
}

/// Suspend schedules, or resume them.
fn set_suspended(schedules: &[TaskHandle], is_suspended: bool) {
    for schedule in schedules {
        // Ignore the error of a schedule that has ended.
        let _ = if is_suspended { schedule.suspend() } else { schedule.resume() };
    }
}

impl AdvanceBuilds {
    /// Takes the schedules of the circuit manager, and suspends them if the guards are shared. The
    /// manager's tasks must not have been polled yet.
    pub(crate) fn new(schedules: Vec<TaskHandle>, share: Option<GuardShare>) -> AdvanceBuilds {
        if share.is_some() {
            set_suspended(&schedules, true);
        }
        AdvanceBuilds {
            manager_schedules: schedules,
            state: Mutex::new(SuspensionState { share, pools: Vec::new() }),
        }
    }

    /// Add the schedules of a circuit pool, and suspend them if the guards are shared. The pool's
    /// tasks must not have been polled yet.
    pub(crate) fn add_pool(&self, schedules: &Arc<Vec<TaskHandle>>) {
        let mut state = self.state.lock();
        let SuspensionState { share, pools } = &mut *state;
        if share.is_some() {
            set_suspended(schedules, true);
        }
        pools.retain(|pool| pool.strong_count() > 0);
        pools.push(Arc::downgrade(schedules));
    }

    /// Record this process's share of the guards' rate limit. `Some` suspends all schedules, and
    /// `None` resumes them. Returns whether the share has changed.
    pub(crate) fn set_guard_share(&self, share: Option<GuardShare>) -> bool {
        let mut state = self.state.lock();
        let before = std::mem::replace(&mut state.share, share);
        if before.is_some() != share.is_some() {
            set_suspended(&self.manager_schedules, share.is_some());
            let pools = state.pools.iter().filter_map(Weak::upgrade);
            pools.for_each(|schedules| set_suspended(&schedules, share.is_some()));
        }
        before != share
    }
}
