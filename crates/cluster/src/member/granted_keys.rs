//! Fetches service keys for a machine that has joined the cluster with a ticket.
//!
//! A ticket can entitle its machine to the keys of services. The machine's member requests them
//! from the *signer*, the node that made the ticket. The operator's `cluster join` starts this.

use rustbalance_types::clock;

use super::{Member, MemberError, REQUEST_TIMEOUT, RETRY_PAUSE, peer};
use crate::keys::join::{PendingKeyRequest, Sealed};
use crate::keys::{Handed, NotGiven};
use crate::protocol::Request;
use crate::protocol::vault::GrantTerms;
use crate::state::State;
use crate::ticket::Ticket;

/// The keys of one service with the terms for storing them, or the signer's reason for refusing.
pub type Granted = Result<(Handed, GrantTerms), NotGiven>;

impl Member {
    /// Asks the node that made the ticket for the keys of these services. The result has an entry
    /// for each service. The caller must follow the terms that come with the keys.
    ///
    /// # Errors
    /// [`MemberError::NoKeys`] or [`MemberError::Link`] if the whole request fails.
    pub async fn ask_for_keys(
        &self,
        ticket_text: &str,
        services: Vec<String>,
    ) -> Result<Vec<Granted>, MemberError> {
        let ticket = Ticket::read(ticket_text)?;
        let mut state = self.state();
        let find_signer = |state: &State| {
            let signer = state.members().iter().find(|(_, member)| member.machine == ticket.signer);
            signer.map(|(id, member)| (*id, peer(member.machine, &member.addresses)))
        };
        // Wait for the signer to appear in this member's Raft log, which may be behind.
        let has_signer = state.wait_for(|state| find_signer(state).is_some());
        let found = tokio::time::timeout(REQUEST_TIMEOUT, has_signer).await;
        let found = found.ok().and_then(Result::ok).and_then(|state| find_signer(&state));
        let reason = "the node that made the ticket has left the cluster";
        let (id, peer) = found.ok_or_else(|| MemberError::NoKeys(reason.to_owned()))?;
        let cluster = self.cluster_id();
        let (pending, mut request) =
            PendingKeyRequest::new(cluster, self.machine(), ticket_text, &ticket, services);
        request.grant_details = self.host_services.vault().map(|vault| vault.grant_details());
        let request = Request::Keys(request);
        let mut client = self.client_for(id, peer);
        let begun = clock::boot_time();
        let answer: Result<Vec<Result<Sealed, NotGiven>>, NotGiven> = loop {
            match client.ask(&request, REQUEST_TIMEOUT * 6).await {
                Ok(answer) => break answer,
                // The signer may not know yet that this node is a member.
                Err(_) if clock::boot_time().saturating_sub(begun) < REQUEST_TIMEOUT => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        };
        let decrypt = |mut sealed: Sealed| {
            let terms = sealed.terms.take().unwrap_or_default();
            Ok((pending.open(sealed).map_err(|error| NotGiven(error.to_string()))?, terms))
        };
        let keys = answer.map_err(|why| MemberError::NoKeys(why.0))?;
        Ok(keys.into_iter().map(|result| result.and_then(decrypt)).collect())
    }
}
