//! Clients that this node cannot serve go to other nodes, and those of other nodes come here.

use super::{LocalNode, is_shared};
use crate::app::changing::Changing;
use crate::app::roster::{Roster, ServiceShared};
use crate::limits::REFERRALS_AT_ONCE;
use crate::onion::Service;
use crate::onion::referral::Taken;

/// Has clients served here that wait for another node, once nothing asks one any more.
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
            let left = match (self.life.node(), self.thread.get()) {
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

/// Serve a client that another node has introduced; whether it is served. A process that ends takes
/// none.
pub(super) fn serve((roster, changing): (&Roster, &Changing), onion: &str, client: &str) -> bool {
    let served = roster.served();
    let mut services = served.iter().filter(|one| is_shared(one) && one.onion == onion);
    let service = services.next().filter(|_| !changing.is_ending());
    service.is_some_and(|one| one.service.take_referral(client) != Taken::Unable)
}
