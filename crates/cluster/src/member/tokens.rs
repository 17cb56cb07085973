//! Distinguishes a member's process from another process that has the same machine key.
//!
//! Each process presents a random token on its links to members. The receiver asks the member for
//! that token at the member's address, and from then on refuses the member's ID on any link without
//! the token. A process of an earlier release presents no token and is never asked.

use super::{Member, REQUEST_TIMEOUT, lock};
use crate::access::Caller;
use crate::command::MemberId;
use crate::link::{Link, Route};
use crate::protocol::Request;
use crate::raft::network::MemberClient;

/// The state of a member's token on this node.
pub(super) enum MemberToken {
    /// A link with the member's ID has presented a token, which is not confirmed yet.
    Shown,
    /// The member has returned this token at its own address.
    Confirmed(String),
}

impl Member {
    /// Classifies the sender of a frame with this route on this link.
    pub(super) fn caller(&self, route: Route, link: &Link) -> Caller {
        let peer = link.peer();
        let is_for_us = route.cluster == self.asker.cluster && route.to == self.asker.id;
        let is_listed = self.has_member(|id, machine| (id, machine) == (route.from, peer));
        if is_for_us && is_listed && self.accepts_token(route.from, link.token()) {
            return Caller::Member;
        }
        match self.log.current().is_known(peer) || self.has_member(|_, machine| machine == peer) {
            true => Caller::Known,
            false => Caller::Unknown,
        }
    }

    /// Whether a link that presents the token `shown` may belong to member `id`.
    fn accepts_token(&self, id: MemberId, shown: Option<&str>) -> bool {
        if id == self.asker.id {
            return shown == Some(self.asker.identity.token());
        }
        let mut tokens = lock(&self.tokens);
        match (tokens.get(&id), shown) {
            (Some(MemberToken::Confirmed(token)), _) => return shown == Some(token),
            (None, Some(_)) => {
                let state = self.log.current();
                tokens.retain(|id, _| !state.has_removed(*id));
                tokens.insert(id, MemberToken::Shown);
            }
            (Some(MemberToken::Shown), _) | (None, None) => {}
        }
        true
    }

    /// Asks member `id` for its token, if a link has presented one. `client` connects to the
    /// member's address.
    pub(crate) async fn confirm_token(&self, id: MemberId, client: &mut MemberClient) {
        if !matches!(lock(&self.tokens).get(&id), Some(MemberToken::Shown)) {
            return;
        }
        match client.ask(&Request::Token, REQUEST_TIMEOUT).await {
            Ok(token) => lock(&self.tokens).insert(id, MemberToken::Confirmed(token)),
            // The member's next request presents the token again, which leads to a retry.
            Err(_) => lock(&self.tokens).remove(&id),
        };
    }
}
