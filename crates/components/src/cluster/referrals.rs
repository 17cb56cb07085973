//! Clients that this node cannot serve go to other nodes, and those of other nodes come here.

use rustbalance_onion::Service;

use super::local_node::LocalNode;
use crate::limits::REFERRALS_AT_ONCE;
use crate::registry::ServiceShared;

/// On drop, takes back the clients that still wait for another node.
struct ReferralGuard<'a>(&'a Service);

impl Drop for ReferralGuard<'_> {
    fn drop(&mut self) {
        self.0.end_referrals();
    }
}

impl LocalNode {
    /// Have other nodes serve the clients of a service that this one cannot serve, for as long as
    /// the future is polled.
    pub(super) async fn refer(&self, service: &ServiceShared) {
        let _ending = ReferralGuard(&service.service);
        loop {
            let clients = service.service.next_referrals(REFERRALS_AT_ONCE).await;
            let left = match (self.membership.node(), self.thread.get()) {
                (Ok(node), Some(thread)) => {
                    let (onion, asked) = (service.onion.clone(), clients.clone());
                    let left = thread.spawn(async move { node.refer(&onion, asked).await });
                    // The thread ends with the process.
                    left.await.unwrap_or(clients)
                }
                _ => clients,
            };
            left.iter().for_each(|client| service.service.take_back(client));
        }
    }
}
