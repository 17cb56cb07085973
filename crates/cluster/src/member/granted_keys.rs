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

/// The keys of one service and how they are to be kept, or why there are none.
pub type Granted = Result<(Handed, GrantTerms), NotGiven>;

impl Member {
    /// Ask the node that has made this ticket for the keys of these services. Returns those of
    /// each, or why there are none.
    ///
    /// # Errors
    /// [`MemberError::NoKeys`], [`MemberError::Link`]: none have come at all.
    pub async fn ask_for_keys(
        &self,
        text: &str,
        services: Vec<String>,
    ) -> Result<Vec<Result<Handed, NotGiven>>, MemberError> {
        let granted = self.ask_as(text, services, None).await?;
        Ok(granted.into_iter().map(|one| one.map(|(handed, _)| handed)).collect())
    }

    /// [`Self::ask_for_keys`], for a caller that follows the terms, and so gets sealed keys too.
    pub async fn ask_for_grants(
        &self,
        text: &str,
        services: Vec<String>,
    ) -> Result<Vec<Granted>, MemberError> {
        self.ask_as(text, services, self.keeper.vault().map(|vault| vault.as_asker())).await
    }

    /// `asker` is what this node's grants are to state.
    async fn ask_as(
        &self,
        text: &str,
        services: Vec<String>,
        asker: Option<(SocketAddr, bool)>,
    ) -> Result<Vec<Granted>, MemberError> {
        let ticket = Ticket::read(text)?;
        let mut state = self.state();
        let find = |now: &State| {
            let signer = now.members().iter().find(|(_, one)| one.machine == ticket.signer);
            signer.map(|(id, one)| (*id, peer(one.machine, &one.addresses)))
        };
        // The log may be behind.
        let found = tokio::time::timeout(PATIENCE, state.wait_for(|now| find(now).is_some())).await;
        let found = found.ok().and_then(Result::ok).and_then(|now| find(&now));
        let gone = "the node that made the ticket has left the cluster";
        let (id, peer) = found.ok_or_else(|| MemberError::NoKeys(gone.to_owned()))?;
        let (cluster, me) = self.whose();
        let (question, mut asked) = PendingKeyRequest::new(cluster, me, text, &ticket, services);
        asked.asker = asker;
        let (asked, mut line, begun) = (Request::Keys(asked), self.line(id, peer), clock::now());
        let answer: Result<Vec<Result<Sealed, NotGiven>>, NotGiven> = loop {
            match line.ask(&asked, PATIENCE * 6).await {
                Ok(answer) => break answer,
                // That node may not know yet that this one is a member.
                Err(_) if clock::now().saturating_sub(begun) < PATIENCE => {
                    tokio::time::sleep(RETRY).await;
                }
                Err(error) => return Err(error.into()),
            }
        };
        let open = |mut one: Sealed| {
            let terms = one.terms.take().unwrap_or_default();
            Ok((question.open(one).map_err(|error| NotGiven(error.to_string()))?, terms))
        };
        let keys = answer.map_err(|why| MemberError::NoKeys(why.0))?;
        Ok(keys.into_iter().map(|one| one.and_then(open)).collect())
    }
}
