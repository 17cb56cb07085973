//! Refers clients to other nodes of the cluster. When this node cannot serve a client, for lack of
//! a backend or of capacity, it passes the client's rendezvous request to another node. If no other
//! node takes the request, this node takes it back and serves the client itself.

use rustbalance_onion::Service;

use super::local_node::LocalNode;
use crate::limits::REFERRALS_AT_ONCE;
use crate::services::registry::ServiceShared;

/// On drop, takes back the clients that still wait for another node.
struct ReferralGuard<'a>(&'a Service);

impl Drop for ReferralGuard<'_> {
    fn drop(&mut self) {
        self.0.end_referrals();
    }
}

impl LocalNode {
    /// Send a service's queued referrals to other nodes, for as long as the future is polled.
    pub(super) async fn refer_clients(&self, service: &ServiceShared) {
        let _guard = ReferralGuard(&service.service);
        loop {
            let clients = service.service.next_referrals(REFERRALS_AT_ONCE).await;
            let unserved = match (self.membership.node(), self.thread.get()) {
                (Ok(node), Some(thread)) => {
                    let onion = service.onion.clone();
                    let referred = clients.clone();
                    let task = thread.spawn(async move { node.refer(&onion, referred).await });
                    // The task fails only when the process ends.
                    task.await.unwrap_or(clients)
                }
                _ => clients,
            };
            unserved.iter().for_each(|client| service.service.take_back(client));
        }
    }
}
