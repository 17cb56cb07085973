//! A member asks for the keys that its ticket grants.

use std::net::SocketAddr;

use super::{Member, MemberError, REQUEST_TIMEOUT, RETRY_PAUSE, peer};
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
    /// Asks the node that made the ticket for the keys of these services. Returns for each service
    /// its keys, or the reason for refusing them.
    ///
    /// # Errors
    /// [`MemberError::NoKeys`] or [`MemberError::Link`] if the whole request fails.
    pub async fn ask_for_keys(
        &self,
        ticket_text: &str,
        services: Vec<String>,
    ) -> Result<Vec<Result<Handed, NotGiven>>, MemberError> {
        let granted = self.request_keys(ticket_text, services, None).await?;
        Ok(granted.into_iter().map(|result| result.map(|(handed, _)| handed)).collect())
    }

    /// Like [`Self::ask_for_keys`], but also returns the terms for storing the keys, which the
    /// caller must follow. Keys from a sealed file can be obtained only with this method.
    pub async fn ask_for_grants(
        &self,
        ticket_text: &str,
        services: Vec<String>,
    ) -> Result<Vec<Granted>, MemberError> {
        let asker = self.keeper.vault().map(|vault| vault.grant_details());
        self.request_keys(ticket_text, services, asker).await
    }

    /// Sends the request. `asker` has what this node's grants will state: its address, and whether
    /// it has `[vault] rejoin = "approve"`.
    async fn request_keys(
        &self,
        ticket_text: &str,
        services: Vec<String>,
        asker: Option<(SocketAddr, bool)>,
    ) -> Result<Vec<Granted>, MemberError> {
        let ticket = Ticket::read(ticket_text)?;
        let mut state = self.state();
        let find = |now: &State| {
            let signer = now.members().iter().find(|(_, member)| member.machine == ticket.signer);
            signer.map(|(id, member)| (*id, peer(member.machine, &member.addresses)))
        };
        // Wait for the signer to appear in the local log, which may be behind.
        let found =
            tokio::time::timeout(REQUEST_TIMEOUT, state.wait_for(|now| find(now).is_some())).await;
        let found = found.ok().and_then(Result::ok).and_then(|now| find(&now));
        let reason = "the node that made the ticket has left the cluster";
        let (id, peer) = found.ok_or_else(|| MemberError::NoKeys(reason.to_owned()))?;
        let (cluster, me) = self.whose();
        let (pending, mut request) =
            PendingKeyRequest::new(cluster, me, ticket_text, &ticket, services);
        request.asker = asker;
        let request = Request::Keys(request);
        let mut client = self.client_for(id, peer);
        let begun = clock::now();
        let answer: Result<Vec<Result<Sealed, NotGiven>>, NotGiven> = loop {
            match client.ask(&request, REQUEST_TIMEOUT * 6).await {
                Ok(answer) => break answer,
                // The signer may not know yet that this node is a member.
                Err(_) if clock::now().saturating_sub(begun) < REQUEST_TIMEOUT => {
                    tokio::time::sleep(RETRY_PAUSE).await;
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
