//! Keeps the circuits that arti builds on the guard that the probe has found.
//!
//! arti gives a non-primary guard to one build at a time, and gives any other build a further
//! guard. So while all primary guards are down, a build waits until that guard is free.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_runtime::{self as runtime, time};
use tor_guardmgr::GuardStatus;
use tor_linkspec::RelayIdSet;

use super::{GuardAccess, GuardSupervisor, PROBE_TIMEOUT};
use crate::limits;

/// A build waits at most this long for earlier builds.
const SINGLE_BUILD_WAIT: Duration = Duration::from_millis(limits::GUARD_ANSWER_MS_MAX);
/// How often a waiting build asks arti which guard it would get.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl GuardSupervisor {
    /// Wait until a link to a guard is open, and then run `build`, a circuit build of arti. Returns
    /// `None` if `build` was never started.
    pub(crate) async fn run_build<F: Future>(self: &Arc<Self>, build: F) -> Option<F::Output> {
        let _single = match self.access().await? {
            GuardAccess::Primary => None,
            GuardAccess::Only(_) => {
                let single = self.single_build.lock();
                let mut busy_since = runtime::timeout(SINGLE_BUILD_WAIT, single).await.ok()?;
                self.wait_for_free_guard(&mut busy_since).await;
                self.reachability.borrow().access()?;
                Some(busy_since)
            }
        };
        Some(self.with_choice_lock(build).await)
    }

    /// Wait for the builds that occupy the guard without holding `single_build`: those of arti's
    /// directory's downloads, and those that arti finishes after their caller has left.
    ///
    /// The wait ends [`PROBE_TIMEOUT`] after `busy_since`, because arti may also have marked the
    /// guard as down. Later builds then do not wait, until arti offers the guard again.
    async fn wait_for_free_guard(&self, busy_since: &mut Option<Instant>) {
        while self.would_choose_further_guard().await {
            let now = time::cached_now();
            if now >= *busy_since.get_or_insert(now) + PROBE_TIMEOUT {
                return;
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
        *busy_since = None;
    }

    /// Whether arti would now choose a non-primary guard other than the probe's. Dials no relay.
    async fn would_choose_further_guard(&self) -> bool {
        let access = self.reachability.borrow().access();
        let Some(GuardAccess::Only(found)) = access else { return false };
        let offered = self.select(&RelayIdSet::new()).await;
        let Some(offered) = offered.filter(|guard| !guard.is_primary) else { return false };
        let is_further = offered.identity != found;
        offered.report(GuardStatus::AttemptAbandoned).await;
        is_further
    }
}
