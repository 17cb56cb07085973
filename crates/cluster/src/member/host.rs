//! The local machine, and the requests that it sends while it is no member.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use crate::command::{Command, Name32, Written};
use crate::evictions::Evictions;
use crate::files::MembershipFile;
use crate::keys::join::HostServices;
use crate::limits::CLUSTER_MEET_MS;
use crate::link::{Identity, LinkError};
use crate::pace::Pace;
use crate::protocol::{Arrival, Committed, MeetAnswer, Request, Welcome};
use crate::raft::Peer;
use crate::raft::network::{Asker, MemberClient};
use crate::ticket::PeerEndpoint;

/// The timeout of a request between members.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn peer(machine: Name32, addresses: &[String]) -> Peer {
    Peer { machine, addresses: addresses.to_vec() }
}

/// The data that the local machine needs to found or join a cluster.
#[derive(Clone, Debug)]
pub struct Host {
    /// The machine's identity key.
    pub identity: Identity,
    /// The details that the machine sends when it asks to join.
    pub arrival: Arrival,
    /// The factor by which all timeouts of the cluster are multiplied.
    pub pace: Pace,
    /// Access to the machine's services and their keys.
    pub services: Arc<dyn HostServices>,
    /// Counts the invalid or misaddressed messages received. Each such message closes its
    /// connection.
    pub(crate) wrong_frames: Arc<AtomicU64>,
    /// The cluster's machines, which the vault shares.
    pub(crate) membership: Arc<MembershipFile>,
}

impl Host {
    /// Creates the host of a machine whose files are in `state_dir`.
    pub fn new(
        identity: Identity,
        arrival: Arrival,
        pace: Pace,
        services: Arc<dyn HostServices>,
        state_dir: &Path,
    ) -> Host {
        let membership = match services.vault() {
            Some(vault) => Arc::clone(&vault.membership),
            None => MembershipFile::new(state_dir.to_owned()),
        };
        Host { identity, arrival, pace, services, wrong_frames: Arc::default(), membership }
    }

    pub(super) fn peer(&self) -> Peer {
        peer(self.identity.public(), &self.arrival.addresses)
    }

    /// Returns a client that sends requests to `endpoint` as a non-member.
    pub(super) fn client_for(&self, endpoint: &PeerEndpoint) -> MemberClient {
        let asker = Asker { identity: self.identity.clone(), cluster: [0; 16], id: 0 };
        MemberClient::new(Arc::new(asker), 0, peer(endpoint.machine, &endpoint.addresses))
    }

    /// Sends this machine's current addresses to a peer.
    pub(crate) async fn send_addresses(&self, endpoint: &PeerEndpoint) {
        let moved = Request::Moved(self.arrival.addresses.clone());
        // Ignore a failure: the caller polls, and sends the addresses again.
        let _ = self.client_for(endpoint).ask::<()>(&moved, self.pace.ms(CLUSTER_MEET_MS)).await;
    }

    /// Undoes this machine's admission after its member has failed to start. Only the leader can
    /// commit the removal, so this tries each of the members.
    pub(super) async fn undo_admission(&self, endpoints: &[PeerEndpoint], welcome: &Welcome) {
        let cluster = welcome.cluster;
        let member = welcome.id;
        // After `Evict` the machine needs a ticket again. After `Remove` it may rejoin without one.
        let command = match self.arrival.ticket {
            Some(_) => Command::Evict { member },
            None => Command::Remove { member },
        };
        let Ok(request) = Written::new(&command).map(Request::Propose) else { return };
        let asker = Arc::new(Asker { identity: self.identity.clone(), cluster, id: member });
        for (id, machine) in welcome.list.members.iter().filter(|(id, _)| **id != member) {
            let Some(endpoint) = endpoints.iter().find(|endpoint| endpoint.machine == *machine)
            else {
                continue;
            };
            let mut client =
                MemberClient::new(Arc::clone(&asker), *id, peer(*machine, &endpoint.addresses));
            if let Ok(Some(_)) = client.ask::<Option<Committed>>(&request, REQUEST_TIMEOUT).await {
                return;
            }
        }
    }

    /// Asks a peer which cluster it is in. If the peer calls this machine a stranger, also stores
    /// the evictions that it gives as the reason. This machine may know that they were lifted.
    pub(crate) async fn meet(&self, endpoint: &PeerEndpoint) -> Result<MeetAnswer, LinkError> {
        let timeout = self.pace.ms(CLUSTER_MEET_MS);
        let answer = self.client_for(endpoint).ask(&Request::Meet, timeout).await?;
        if let MeetAnswer::Stranger(_) = answer
            && let Ok(theirs) =
                self.client_for(endpoint).ask::<Evictions>(&Request::Evictions, timeout).await
        {
            let own = theirs.only(self.identity.public());
            self.membership.update(|stored| stored.evictions.merge(&own));
        }
        Ok(answer)
    }
}
