//! A member asks for the keys that its ticket grants.

use std::net::SocketAddr;

use super::{Member, MemberError, PATIENCE, RETRY, peer};
use crate::clock;
use crate::keys::join::{PendingKeyRequest, Sealed};
use crate::keys::{Handed, NotGiven};
use crate::protocol::Request;
use crate::protocol::vault::GrantTerms;
use crate::state::State;
use crate::ticket::Ticket;

/// The keys of one service with the terms for storing them, or the reason for refusing them.
pub type Granted = Result<(Handed, GrantTerms), NotGiven>;

impl Member {
    /// Asks the node that made the ticket `text` for the keys of these services. Returns for each
    /// service its keys, or the reason for refusing them.
    ///
    /// # Errors
    /// [`MemberError::NoKeys`] or [`MemberError::Link`] if the whole request fails.
    pub async fn ask_for_keys(
        &self,
        text: &str,
        services: Vec<String>,
    ) -> Result<Vec<Result<Handed, NotGiven>>, MemberError> {
        let granted = self.request_keys(text, services, None).await?;
        Ok(granted.into_iter().map(|result| result.map(|(handed, _)| handed)).collect())
    }

    /// Like [`Self::ask_for_keys`], but also returns the terms, which the caller must follow. Only
    /// this request gets keys that come from a sealed file.
    pub async fn ask_for_grants(
        &self,
        text: &str,
        services: Vec<String>,
    ) -> Result<Vec<Granted>, MemberError> {
        self.request_keys(text, services, self.keeper.vault().map(|vault| vault.as_asker())).await
    }

    /// Sends the request. `asker` has the values for this node's grants: its address, and whether
    /// it is strict.
    async fn request_keys(
        &self,
        text: &str,
        services: Vec<String>,
        asker: Option<(SocketAddr, bool)>,
    ) -> Result<Vec<Granted>, MemberError> {
        let ticket = Ticket::read(text)?;
        let mut state = self.state();
        let find = |now: &State| {
            let signer = now.members().iter().find(|(_, member)| member.machine == ticket.signer);
            signer.map(|(id, member)| (*id, peer(member.machine, &member.addresses)))
        };
        // The log may be behind.
        let found = tokio::time::timeout(PATIENCE, state.wait_for(|now| find(now).is_some())).await;
        let found = found.ok().and_then(Result::ok).and_then(|now| find(&now));
        let reason = "the node that made the ticket has left the cluster";
        let (id, peer) = found.ok_or_else(|| MemberError::NoKeys(reason.to_owned()))?;
        let (cluster, me) = self.whose();
        let (pending, mut request) = PendingKeyRequest::new(cluster, me, text, &ticket, services);
        request.asker = asker;
        let request = Request::Keys(request);
        let mut client = self.line(id, peer);
        let begun = clock::now();
        let answer: Result<Vec<Result<Sealed, NotGiven>>, NotGiven> = loop {
            match client.ask(&request, PATIENCE * 6).await {
                Ok(answer) => break answer,
                // The signer may not know yet that this node is a member.
                Err(_) if clock::now().saturating_sub(begun) < PATIENCE => {
                    tokio::time::sleep(RETRY).await;
                }
                Err(error) => return Err(error.into()),
            }
        };
        let open = |mut sealed: Sealed| {
            let terms = sealed.terms.take().unwrap_or_default();
            Ok((pending.open(sealed).map_err(|error| NotGiven(error.to_string()))?, terms))
        };
        let keys = answer.map_err(|why| MemberError::NoKeys(why.0))?;
        Ok(keys.into_iter().map(|result| result.and_then(open)).collect())
    }
}
