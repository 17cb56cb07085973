//! Gives Raft's votes links that are open already. `openraft` makes a new client for each vote, and
//! waits for its answer for less time than distant members need to connect.
//!
//! `Member::keep_vote_link` owns each link, and keeps it open.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use openraft::RaftNetworkFactory;
use rustbalance_types::sync::Mutex;

use super::network::{MemberClient, MemberClients};
use super::{Peer, Types};
use crate::command::MemberId;

/// The client through which votes go to one member.
pub(crate) type VoteLink = Arc<tokio::sync::Mutex<MemberClient>>;

/// The links for votes, by member. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct VoteLinks(Arc<Mutex<BTreeMap<MemberId, Weak<tokio::sync::Mutex<MemberClient>>>>>);

/// Makes Raft's clients, each with its member's link for votes.
pub(super) struct VotingClients(pub(super) MemberClients, pub(super) VoteLinks);

impl VoteLinks {
    /// Sends the votes for member `id` through `client`, until the result is dropped.
    pub(crate) fn insert(&self, id: MemberId, client: MemberClient) -> VoteLink {
        let link = VoteLink::new(client.into());
        let mut links = self.0.lock();
        links.retain(|_, link| link.strong_count() > 0);
        links.insert(id, Arc::downgrade(&link));
        link
    }

    /// Returns the link for the votes for member `id`.
    pub(crate) fn get(&self, id: MemberId) -> Option<VoteLink> {
        self.0.lock().get(&id)?.upgrade()
    }
}

impl RaftNetworkFactory<Types> for VotingClients {
    type Network = MemberClient;

    async fn new_client(&mut self, to: MemberId, peer: &Peer) -> MemberClient {
        let VotingClients(clients, vote_links) = self;
        let mut client = clients.new_client(to, peer).await;
        client.vote_link = vote_links.get(to);
        client
    }
}
