//! Tells which machines belong to the cluster, by `cluster.json` and by the Raft log together.
//!
//! The log begins with the machines that its founder knew. The file also has the admissions and
//! evictions that the founder had missed, and so has the last word.

use std::collections::BTreeSet;
use std::time::Duration;

use rustbalance_types::clock;

use super::{Member, MemberError};
use crate::access::Caller;
use crate::command::{Name32, NamedMachine, Rejection, UsedTicket};
use crate::evictions::Evictions;
use crate::files::StoredMembership;
use crate::state::{MemberRecord, State};
use crate::ticket::{Grant, Ticket, TicketError};

impl Member {
    /// Returns the stored `evictions` with those of the log. A log that has not reached this
    /// member's admission is left out, because it may lack the ticket that has lifted one.
    fn with_logged(&self, mut evictions: Evictions) -> Evictions {
        let state = self.current();
        if state.last() >= self.id() {
            evictions.add_logged(self.cluster_id(), &state);
        }
        evictions
    }

    /// Returns all evictions that this machine has heard of.
    pub(crate) fn evictions(&self) -> Evictions {
        self.with_logged(self.file.read(|stored| stored.evictions.clone()))
    }

    /// Returns the evictions of one machine.
    pub(crate) fn evictions_of(&self, machine: Name32) -> Evictions {
        self.with_logged(self.file.read(|stored| stored.evictions.only(machine))).only(machine)
    }

    pub(crate) fn is_evicted(&self, machine: Name32) -> bool {
        self.evictions_of(machine).is_evicted(machine)
    }

    /// Returns the machines that were admitted and are not evicted, whether or not they run.
    pub(crate) fn known_machines(&self) -> BTreeSet<Name32> {
        let evictions = self.evictions();
        let mut known = self.file.read(StoredMembership::known);
        known.extend(self.current().known());
        known.retain(|machine| !evictions.is_evicted(*machine));
        known
    }

    /// Classifies a caller by its machine's key alone.
    pub(super) fn caller_by_key(&self, machine: Name32) -> Caller {
        if self.is_evicted(machine) {
            Caller::Evicted
        } else if self.known_machines().contains(&machine)
            || self.has_member(|_, member| member == machine)
        {
            Caller::Known
        } else {
            Caller::Unknown
        }
    }

    /// Returns the membership by this member's log, with the evictions on top of `stored`.
    pub(crate) fn membership(&self, stored: Option<&StoredMembership>) -> StoredMembership {
        let state = self.current();
        let name = |record: &MemberRecord| NamedMachine {
            machine: record.machine,
            name: record.name.clone(),
        };
        let mut evictions = stored.map(|stored| stored.evictions.clone()).unwrap_or_default();
        evictions.merge(&self.welcome_evictions);
        let mut membership = StoredMembership {
            cluster: self.cluster_id(),
            changed: state.changed().max(state.votes_since()),
            endpoints: self.endpoints(),
            known: state.known().collect(),
            voters: self.voters(),
            names: state.members().values().map(name).collect(),
            lost: state.lost().to_vec(),
            evictions: self.with_logged(evictions),
        };
        membership.remove_evicted();
        stored.into_iter().for_each(|stored| membership.merge(stored));
        membership
    }

    /// Returns the record under which the log admits a machine that brings no ticket: none if the
    /// log knows the machine, and else one that is made up here.
    ///
    /// # Errors
    /// [`Rejection::Stranger`] if the machine needs a real ticket.
    pub(super) fn in_place_of_ticket(
        &self,
        state: &State,
        machine: Name32,
    ) -> Result<Option<UsedTicket>, Rejection> {
        if self.caller_by_key(machine) != Caller::Known {
            return Err(Rejection::Stranger);
        }
        // A date in the past makes the log forget no real ticket, whatever this clock says.
        let nonce = Name32(rand::random());
        let made_up = UsedTicket { nonce, until: 1, at: 0, after: state.last() };
        Ok((!state.is_known(machine)).then_some(made_up))
    }

    /// Lifts the evictions of a machine that has brought a valid ticket, and waits until the other
    /// nodes have heard of that. Until then they would refuse its links.
    ///
    /// # Errors
    /// If the ticket was used, or its maker had not heard of one of the evictions.
    pub(super) async fn lift_evictions(
        &self,
        machine: Name32,
        ticket: &Ticket,
    ) -> Result<(), MemberError> {
        let standing = self.evictions_of(machine).standing(machine);
        if !standing.is_subset(&ticket.lifts) {
            return Err(TicketError::TooOld.into());
        }
        if ticket.lifts.is_empty() {
            return Ok(());
        }
        if self.current().was_used(ticket.nonce) {
            return Err(Rejection::TicketUsed.into());
        }
        self.file.update(|stored| stored.evictions.lift(machine, ticket.lifts.clone()));
        if let Some(vault) = self.host_services.vault() {
            vault.confirm_readmission(machine).await;
        }
        Ok(())
    }

    /// Makes a ticket of this member, which is not signed yet. See [`Ticket::new`].
    pub(crate) fn ticket(
        &self,
        lifetime: Duration,
        grant: Grant,
        holder: Option<Name32>,
    ) -> Result<Ticket, TicketError> {
        let issuer = (self.cluster_id(), self.machine());
        let place = (self.endpoints(), self.current().last());
        let ticket = Ticket::new(issuer, lifetime, (grant, holder), place, clock::wall())?;
        let lifts = holder.map(|holder| self.evictions_of(holder).standing(holder));
        Ok(Ticket {
            lifts: lifts.unwrap_or_default(),
            commands_ms: self.host_services.vault().map(|vault| vault.commands_ms()),
            ..ticket
        })
    }
}
