//! Decides when a published machine that cannot serve counts as *failed*, so that the
//! [`Scheduler`](super::Scheduler) replaces it. A replacement publishes a standby's points, which
//! cannot be undone, so the machine first gets time to return.
//!
//! | the published machine | keeps its place |
//! |---|---|
//! | is silent, has no points, or takes no clients | for `CLUSTER_FAILURE_SECONDS` |
//! | has left the cluster | for [`CLUSTER_RETURN_SECONDS`] |
//! | is flooded | until the flood ends, because Hydra handles floods |
//!
//! The last two rows apply only while another published machine serves. Every member polls its own
//! [`FailureTimers`], so that a new leader does not begin the waits anew.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rustbalance_types::name32::Name32;

use super::selection::{Pool, Selection};
use crate::limits::{CLUSTER_FAILURE_SECONDS, CLUSTER_RETURN_SECONDS};

const FAILURE_TIME: Duration = Duration::from_secs(CLUSTER_FAILURE_SECONDS);
const RETURN_TIME: Duration = Duration::from_secs(CLUSTER_RETURN_SECONDS);

/// A timer for each published machine that cannot serve.
#[derive(Debug, Default)]
pub struct FailureTimers(BTreeMap<Name32, FailureTimer>);

#[derive(Debug)]
struct FailureTimer {
    /// When the wait began. It runs only while a standby could replace the machine.
    since: Duration,
    /// When the machine was first seen outside the cluster. Stays set after it has joined again,
    /// because its new process reports its points a moment later.
    left_at: Option<Duration>,
}

impl FailureTimers {
    /// Returns the machines that the scheduler should count as able at `now`: those of
    /// [`Pool::able`], and the published machines that keep their place.
    pub fn poll(
        &mut self,
        now: Duration,
        selection: &Selection,
        pool: Pool<'_>,
    ) -> BTreeSet<Name32> {
        let mut able = pool.able.clone();
        self.0.retain(|id, _| selection.published.contains(id) && !pool.able.contains(id));
        let has_standby = pool.able.iter().any(|id| !selection.publishes(*id));
        let is_served = selection.published.iter().any(|id| pool.able.contains(id));
        for id in selection.published.iter().filter(|id| !pool.able.contains(id)) {
            let timer = self.0.entry(*id).or_insert(FailureTimer { since: now, left_at: None });
            if timer.left_at.is_none() && !pool.members.contains(id) {
                timer.left_at = Some(now);
            }
            if !has_standby {
                // Restart the timer. If a backend that all machines share recovers, a standby may
                // notice that first, and must not replace this machine at once.
                timer.since = now;
                continue;
            }
            let may_return = timer.left_at.is_some_and(|at| now < at + RETURN_TIME);
            let is_excused = is_served && (may_return || pool.flooded.contains(id));
            if is_excused || now < timer.since + FAILURE_TIME {
                able.insert(*id);
            }
        }
        able
    }
}
