//! Notices that a cluster has a quorum, but no member that holds the publish permit. That happens
//! if its round trips are too long for a renewal. Each member then acts as if it were alone.

use std::time::Duration;

use rustbalance_types::clock;

use super::{Node, POLL};
use crate::limits::CLUSTER_NO_PERMIT_SECONDS;
use crate::ticks;

impl Node {
    /// Whether no member has held the publish permit for some time.
    pub fn lacks_publisher(&self) -> bool {
        let time_max = Duration::from_secs(CLUSTER_NO_PERMIT_SECONDS) + self.times.lease;
        clock::boot_time().saturating_sub(*self.permit_held_at.lock()) >= time_max
    }

    /// Records each sign that a member holds the permit. Never returns.
    pub(super) async fn watch_renewals(&self) {
        let mut before = None;
        loop {
            let lease = self.member.current().publisher();
            // This member's own renewals count only if their answers come in time.
            let is_renewed =
                lease.zip(std::mem::replace(&mut before, lease)).is_some_and(|(new, old)| {
                    new.holder != self.member.id() && new.token == old.token && new != old
                });
            if is_renewed || self.is_publisher() {
                *self.permit_held_at.lock() = clock::boot_time();
            }
            tokio::time::sleep(ticks::until_next(POLL)).await;
        }
    }
}
