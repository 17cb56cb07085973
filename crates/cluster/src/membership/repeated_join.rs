//! Lets an operator repeat a join: a machine that is in the ticket's cluster already needs no
//! admission, whether or not the ticket is still valid.

use std::time::Duration;

use rustbalance_types::clock;

use super::{CommandError, Membership, MembershipStage};
use crate::limits::CLUSTER_REJOIN_WAIT_SECONDS;
use crate::ticket::{Ticket, TicketError};

impl Membership {
    /// If this machine remembers the ticket's signer as a node of its cluster, as after a restart,
    /// gives it time to rejoin without the ticket.
    pub(super) async fn wait_for_rejoin(&self, ticket: &Ticket) {
        let remembers = || {
            let stored = self.file.get().ok().flatten();
            stored.is_some_and(|stored| {
                stored.cluster == ticket.cluster || stored.known().contains(&ticket.signer)
            })
        };
        let mut stage = self.stage.subscribe();
        let rejoined =
            stage.wait_for(|stage| matches!(stage, MembershipStage::Member(_)) || !remembers());
        let wait_max = Duration::from_secs(CLUSTER_REJOIN_WAIT_SECONDS);
        drop(tokio::time::timeout(wait_max, rejoined).await);
    }

    /// Checks that a ticket is meant for this machine, and for the cluster of which it is a member.
    /// Returns whether the machine may have joined with that ticket.
    ///
    /// # Errors
    /// [`CommandError::Inside`] for the ticket of another cluster.
    pub fn check_ticket(&self, ticket: &Ticket) -> Result<bool, CommandError> {
        let node = self.node()?;
        let state = node.member().current();
        // A cluster that is founded anew gets another ID, and keeps its machines.
        let is_refounded = ticket.cluster != node.member().cluster_id();
        if is_refounded && !state.has_machine(ticket.signer) {
            return Err(CommandError::Inside);
        }
        if ticket.holder.is_some_and(|holder| holder != self.identity()) {
            return Err(TicketError::OtherMachine.into());
        }
        Ok(is_refounded || ticket.is_forgotten(clock::wall()) || state.was_used(ticket.nonce))
    }
}
