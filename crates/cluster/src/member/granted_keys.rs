//! Fetches service keys for a machine that has joined the cluster with a ticket.
//!
//! A ticket can entitle its machine to the keys of services. The machine's member requests them
//! from the *signer*, the node that made the ticket. The operator's `cluster join` starts this.

use std::net::SocketAddr;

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
    /// for each service: its keys (`Handed`), or the reason for the refusal (`NotGiven`).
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
    /// caller must follow. Only this method obtains keys that the signer stores encrypted.
    pub async fn ask_for_grants(
        &self,
        ticket_text: &str,
        services: Vec<String>,
    ) -> Result<Vec<Granted>, MemberError> {
        let grant_details = self.host_services.vault().map(|vault| vault.grant_details());
        self.request_keys(ticket_text, services, grant_details).await
    }

    /// Sends the key request to the signer, and decrypts the answer.
    ///
    /// The signer can also issue a *grant*: a signed statement that this node may have the keys.
    /// `grant_details` goes into that grant: this node's address, and whether this node has
    /// `[vault] rejoin = "approve"`.
    async fn request_keys(
        &self,
        ticket_text: &str,
        services: Vec<String>,
        grant_details: Option<(SocketAddr, bool)>,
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
        request.grant_details = grant_details;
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
