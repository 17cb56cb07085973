//! Distinguishes a member's process from another process that has the same machine key, such as one
//! that runs on a copy of the machine's disk.
//!
//! Each process has a random token, and presents it on every link that it opens to a member. The
//! receiver confirms the token: it connects to the sender's recorded address, and asks the process
//! there for its token. From then on, a link counts as that member's only if it presents the
//! confirmed token.

use super::{Member, REQUEST_TIMEOUT};
use crate::access::Caller;
use crate::command::MemberId;
use crate::link::{Link, Route};
use crate::protocol::Request;
use crate::raft::network::MemberClient;

/// How far this node has verified another member's token.
pub(super) enum MemberToken {
    /// A link that claims to be from the member has presented a token. It is not confirmed yet.
    Unconfirmed,
    /// The process at the member's address has answered with this token.
    Confirmed(String),
}

impl Member {
    /// Classifies the sender of a frame that has arrived on `link`, for access control. `route` has
    /// the cluster, sender and receiver that the frame claims.
    pub(super) fn caller(&self, route: Route, link: &Link) -> Caller {
        let peer_key = link.peer();
        let is_for_us = route.cluster == self.cluster_id() && route.to == self.id();
        let has_member_key = self.has_member(|id, machine| (id, machine) == (route.from, peer_key));
        if is_for_us
            && has_member_key
            && !self.is_evicted(peer_key)
            && link.token().is_some_and(|token| self.accepts_token(route.from, token))
        {
            return Caller::Member;
        }
        self.caller_by_key(peer_key)
    }

    /// Whether a link with the token `presented` may belong to member `id`. Until the member's
    /// token is confirmed, every token is accepted. The first one marks the member as
    /// [`MemberToken::Unconfirmed`], so that [`Self::confirm_token`] asks the member.
    fn accepts_token(&self, id: MemberId, presented: &str) -> bool {
        if id == self.id() {
            return presented == self.asker.identity.token();
        }
        let mut tokens = self.tokens.lock();
        match tokens.get(&id) {
            Some(MemberToken::Confirmed(token)) => presented == token,
            Some(MemberToken::Unconfirmed) => true,
            None => {
                let state = self.log.current();
                tokens.retain(|id, _| !state.has_removed(*id));
                tokens.insert(id, MemberToken::Unconfirmed);
                true
            }
        }
    }

    /// Asks member `id` for its token, if it is marked for confirmation. `client` must connect to
    /// the member's recorded address.
    pub(crate) async fn confirm_token(&self, id: MemberId, client: &mut MemberClient) {
        if !matches!(self.tokens.lock().get(&id), Some(MemberToken::Unconfirmed)) {
            return;
        }
        match client.ask(&Request::Token, REQUEST_TIMEOUT).await {
            Ok(token) => self.tokens.lock().insert(id, MemberToken::Confirmed(token)),
            // The member's next request presents the token again, which leads to a retry.
            Err(_) => self.tokens.lock().remove(&id),
        };
    }
}
