//! The state that the cluster replicates with Raft. Every member applies the commands of the log to
//! its own [`State`]. The same commands give the same state everywhere, because this module reads
//! no clock, no randomness and nothing else from outside.
//!
//! | part of the state | meaning |
//! |---|---|
//! | members | one process of each machine; its ID is the log index of its admission |
//! | publish permit | the right to upload descriptors, which one member has at a time |
//! | ledger | the highest revision counter, and the descriptors' digests, for each blinded key |
//! | selection | the machines whose introduction points the descriptors list |
//! | used tickets | the tickets (one-time texts) that have already admitted a machine |
//!
//! The permit's token is the log index of its assignment. A command with an older token is refused.
//!
//! A cluster that has lost its majority can be *refounded*: founded again, with a new log. The
//! machines of the previous cluster that are silent at that time are called *lost*.
//!
//! Every collection is bounded: a full one causes a [`Rejection`], or drops its oldest entry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rustbalance_policy::roulette::Selection;
use serde::{Deserialize, Serialize};

use crate::changes::{ChangeNote, ChangeRecords, SelectionChange};
use crate::command::{
    Command, FencingToken, MemberId, Name32, NamedMachine, Outcome, Rejection, UsedTicket, Written,
};
use crate::ledger::Ledger;
use crate::limits::{
    CLUSTER_ADDRESSES_MAX, CLUSTER_COUNTER_LEAP_MAX, CLUSTER_MACHINES_MAX, CLUSTER_MEMBERS_MAX,
    CLUSTER_TEXT_BYTES_MAX, CLUSTER_TICKETS_MAX,
};

/// The replicated state. The serialized names of its fields are part of the snapshots that members
/// exchange.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The log index of the last applied command.
    last: u64,
    /// The log index of the last change of members.
    changed: u64,
    /// The log index of the last change of voters.
    votes_since: u64,
    members: BTreeMap<MemberId, MemberRecord>,
    /// The machines that may join without a ticket: they are or were members, and were not evicted.
    /// The machine that was admitted most recently is last.
    known: VecDeque<Name32>,
    /// The evicted machines, each with the log index of its eviction. A ticket that was made before
    /// that index does not admit the machine.
    evicted: VecDeque<(Name32, u64)>,
    /// No member may publish until the cluster has this many members. Set at the founding, and
    /// reset to 0 when the permit is first assigned.
    members_min: u16,
    /// The machines of the previous cluster that have been silent since the refounding.
    lost: Vec<NamedMachine>,
    /// The lease of the member that may publish.
    publisher: Option<Lease>,
    /// The machine to which the publish permit was last assigned.
    #[serde(rename = "before")]
    last_publisher: Option<Name32>,
    /// The nonce of each used ticket, and the Unix time until which it has to be remembered.
    tickets: Vec<(Name32, u64)>,
    /// The ledger of published descriptors.
    published: Ledger,
    /// The selection: the machines whose introduction points are published.
    #[serde(rename = "naming")]
    selection: Selection,
    /// The recent changes of the selection, with their reasons.
    #[serde(default, skip_serializing_if = "ChangeRecords::is_empty")]
    changes: ChangeRecords,
}

/// A member: one process of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// The machine's identity.
    pub machine: Name32,
    /// The operator's name for the machine.
    pub name: String,
    /// The addresses at which other members reach this member.
    pub addresses: Vec<String>,
    /// The member's weight when the leader picks the publisher at random.
    pub weight: u16,
}

/// The current assignment of the publish permit. It ends unless its holder renews it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The permit's token: the log index of the assignment.
    pub token: FencingToken,
    /// The member that has the permit.
    pub holder: MemberId,
    /// The log index of the last renewal, or of the assignment if there was no renewal yet.
    pub renewed: u64,
}

/// Checks a machine's name and addresses against their limits.
pub(crate) fn check_lengths(name: &str, addresses: &[String]) -> Result<(), Rejection> {
    let is_too_long = name.len() > CLUSTER_TEXT_BYTES_MAX
        || addresses.len() > CLUSTER_ADDRESSES_MAX
        || addresses.iter().any(|address| address.len() > CLUSTER_TEXT_BYTES_MAX);
    if is_too_long { Err(Rejection::TooLong) } else { Ok(()) }
}

impl State {
    /// Apply the log entry with this index.
    pub fn apply(&mut self, index: u64, entry: &Written) -> Outcome {
        use Command::{Admit, Evict, EvictMachine, Found, Remove};
        self.last = index;
        let Some(command) = entry.read() else { return Outcome::Unknown };
        let changes_members = matches!(
            command,
            Found { .. } | Admit { .. } | Remove { .. } | Evict { .. } | EvictMachine { .. }
        );
        let result = self.execute(index, command);
        if changes_members && result.is_ok() {
            self.changed = index;
        }
        result.unwrap_or_else(Outcome::Refused)
    }

    /// The members, by their IDs.
    pub fn members(&self) -> &BTreeMap<MemberId, MemberRecord> {
        &self.members
    }

    /// The machines that have a member.
    pub(crate) fn machines(&self) -> BTreeSet<Name32> {
        self.members.values().map(|member| member.machine).collect()
    }

    /// The IDs of a machine's members.
    pub(crate) fn members_on(&self, machine: Name32) -> Vec<MemberId> {
        let on_machine = self.members.iter().filter(|(_, member)| member.machine == machine);
        on_machine.map(|(id, _)| *id).collect()
    }

    /// Whether a process of this machine is a member.
    pub(crate) fn has_machine(&self, machine: Name32) -> bool {
        self.members.values().any(|member| member.machine == machine)
    }

    /// Whether a machine may join without a ticket.
    pub(crate) fn is_known(&self, machine: Name32) -> bool {
        self.known.contains(&machine)
    }

    /// Whether the ticket with this nonce has already admitted a machine.
    pub(crate) fn was_used(&self, nonce: Name32) -> bool {
        self.tickets.iter().any(|(used, _)| *used == nonce)
    }

    /// The machines that may join without a ticket.
    pub fn known(&self) -> impl Iterator<Item = Name32> {
        self.known.iter().copied()
    }

    /// The machines that were silent at the refounding, and have neither rejoined nor been evicted
    /// since. They may have formed a cluster of their own, and may be publishing.
    pub fn lost(&self) -> &[NamedMachine] {
        &self.lost
    }

    /// The machines that this log has evicted, each with the log index of its last eviction.
    pub(crate) fn evicted(&self) -> impl Iterator<Item = (Name32, u64)> {
        self.evicted.iter().copied()
    }

    /// Whether a machine was evicted after this log index.
    pub(crate) fn was_evicted_after(&self, machine: Name32, after: u64) -> bool {
        self.evicted.iter().any(|(evicted, at)| *evicted == machine && *at > after)
    }

    /// How many members must have joined, and be voters, before any of them may publish.
    pub(crate) fn members_min(&self) -> usize {
        usize::from(self.members_min)
    }

    /// Whether fewer than [`Self::members_min`] members have joined, so that none may publish.
    pub(crate) fn lacks_members(&self) -> bool {
        self.members.len() < usize::from(self.members_min)
    }

    /// Whether the member `id` was admitted, and has been removed since.
    pub(crate) fn has_removed(&self, id: MemberId) -> bool {
        // An ID is the log index of the admission, except that the founder has ID 0 and is admitted
        // by the first command.
        self.last >= id.max(1) && !self.members.contains_key(&id)
    }

    /// The log index of the last applied command.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Record that the log entry at `index` has changed the set of Raft voters.
    pub(crate) fn note_votes(&mut self, index: u64) {
        self.votes_since = index;
    }

    /// The log index of the last change of voters.
    pub(crate) fn votes_since(&self) -> u64 {
        self.votes_since
    }

    /// The log index of the last change of members.
    pub fn changed(&self) -> u64 {
        self.changed
    }

    /// The lease of the member that may publish.
    pub fn publisher(&self) -> Option<Lease> {
        self.publisher
    }

    /// The machine to which the publish permit was last assigned.
    pub(crate) fn published_before(&self) -> Option<Name32> {
        self.last_publisher
    }

    /// Returns the selection: the machines whose introduction points are published.
    pub fn selection(&self) -> &Selection {
        &self.selection
    }

    /// Returns the recent changes of the selection.
    pub(crate) fn changes(&self) -> &ChangeRecords {
        &self.changes
    }

    /// Returns the ledger of the descriptors that the cluster has published.
    pub fn published(&self) -> &Ledger {
        &self.published
    }

    /// Carry out the command at log index `index`.
    fn execute(&mut self, index: u64, command: Command) -> Result<Outcome, Rejection> {
        match command {
            Command::Found { machine, name, addresses, weight, known, members_min, lost } => {
                // Only the first command may found the cluster: after it, some machine is known.
                if !self.known.is_empty() {
                    return Err(Rejection::AlreadyThere);
                }
                self.members_min = members_min;
                let lost = lost.into_iter().filter(|lost| lost.machine != machine);
                self.lost = lost.take(CLUSTER_MACHINES_MAX).collect();
                let others = known.into_iter().filter(|known| *known != machine);
                self.known.extend(others.take(CLUSTER_MACHINES_MAX - 1));
                self.known.push_back(machine);
                self.members.insert(0, MemberRecord { machine, name, addresses, weight });
                Ok(Outcome::Admitted(0))
            }
            Command::Admit { machine, name, addresses, weight, ticket, replaces } => {
                let member = MemberRecord { machine, name, addresses, weight };
                self.admit(index, member, ticket, &replaces)?;
                Ok(Outcome::Admitted(index))
            }
            Command::Remove { member } => {
                self.members.get(&member).ok_or(Rejection::NoMember)?;
                self.remove(member);
                Ok(Outcome::Done)
            }
            Command::Evict { member } => {
                let machine = self.members.get(&member).ok_or(Rejection::NoMember)?.machine;
                self.members_on(machine).into_iter().for_each(|id| self.remove(id));
                self.note_eviction(index, machine);
                Ok(Outcome::Done)
            }
            // Evicts a machine that is not a member now: it is lost, or merely absent.
            Command::EvictMachine { machine } => {
                let is_lost = self.lost.iter().any(|lost| lost.machine == machine);
                let is_away = self.is_known(machine) && !self.has_machine(machine);
                if !is_lost && !is_away {
                    return Err(Rejection::NoMember);
                }
                self.lost.retain(|lost| lost.machine != machine);
                self.note_eviction(index, machine);
                Ok(Outcome::Done)
            }
            Command::Assign { expect, to } => self.assign(index, expect, to),
            Command::Renew { token } => {
                let lease = self.publisher.as_mut().filter(|lease| lease.token == token);
                lease.ok_or(Rejection::OldToken)?.renewed = index;
                Ok(Outcome::Done)
            }
            Command::Publish { token, key, counter, documents } => {
                self.publisher.filter(|lease| lease.token == token).ok_or(Rejection::OldToken)?;
                if self.published.of(key).is_some_and(|before| before.counter >= counter) {
                    return Err(Rejection::OldCounter);
                }
                self.published.publish(index, key, counter, documents).map(|()| Outcome::Done)
            }
            // Records descriptors that a member has published outside this cluster.
            Command::RecordPublished { key, counter, documents } => {
                let counter = counter.min(self.counter_max(key));
                self.published.note(key, counter, documents).map(|()| Outcome::Done)
            }
            Command::Select { expect, selection, note } => {
                self.select(index, expect, selection, note)
            }
        }
    }

    /// The highest revision counter that a member may claim for the blinded key `key`. Without this
    /// cap, one member could use up all counters. If an HSDir really has a higher counter, the
    /// publisher finds that out when the HSDir refuses an upload.
    fn counter_max(&self, key: Name32) -> u64 {
        let known = self.published.of(key).map_or(0, |known| known.counter);
        known.saturating_add(CLUSTER_COUNTER_LEAP_MAX)
    }

    /// Caps the revision counter in a `Publish` command that another member has proposed, so that
    /// the counter cannot leap far ahead of the ledger. Returns other commands unchanged.
    pub(crate) fn with_capped_counter(&self, written: Written) -> Written {
        match written.read() {
            Some(Command::Publish { token, key, counter, documents })
                if counter > self.counter_max(key) =>
            {
                let counter = self.counter_max(key);
                Written::new(&Command::Publish { token, key, counter, documents })
                    .unwrap_or(written)
            }
            _ => written,
        }
    }

    /// Record that a machine was evicted at log index `index`. It needs a new ticket to rejoin.
    fn note_eviction(&mut self, index: u64, machine: Name32) {
        self.known.retain(|known| *known != machine);
        self.evicted.retain(|(evicted, _)| *evicted != machine);
        self.evicted.push_back((machine, index));
        if self.evicted.len() > CLUSTER_MACHINES_MAX {
            self.evicted.pop_front();
        }
    }

    /// Admit `member` with the ID `index`. Every existing member on the same machine must be listed
    /// in `replaces`, and is removed.
    fn admit(
        &mut self,
        index: MemberId,
        member: MemberRecord,
        ticket: Option<UsedTicket>,
        replaces: &[MemberId],
    ) -> Result<(), Rejection> {
        check_lengths(&member.name, &member.addresses)?;
        let machine = member.machine;
        let existing = self.members_on(machine);
        if existing.iter().any(|id| !replaces.contains(id)) {
            return Err(Rejection::AlreadyThere);
        }
        if self.members.len() - existing.len() >= CLUSTER_MEMBERS_MAX {
            return Err(Rejection::Full);
        }
        match ticket {
            Some(ticket) if self.was_evicted_after(machine, ticket.after) => {
                return Err(Rejection::TicketTooOld);
            }
            Some(ticket) => self.use_ticket(ticket)?,
            None if self.known.contains(&machine) => {}
            None => return Err(Rejection::Stranger),
        }
        // From here on nothing fails.
        existing.into_iter().for_each(|id| self.remove(id));
        self.lost.retain(|lost| lost.machine != machine);
        self.known.retain(|known| *known != machine);
        self.known.push_back(machine);
        if self.known.len() > CLUSTER_MACHINES_MAX {
            self.known.pop_front();
        }
        self.members.insert(index, member);
        Ok(())
    }

    /// Remove a member. If it has the publish permit, the permit ends.
    fn remove(&mut self, id: MemberId) {
        self.members.remove(&id);
        if self.publisher.is_some_and(|lease| lease.holder == id) {
            self.publisher = None;
        }
    }

    /// Record a ticket as used. Fails if it has expired or was used before, or if the list is full.
    fn use_ticket(&mut self, ticket: UsedTicket) -> Result<(), Rejection> {
        let UsedTicket { nonce, until, at, .. } = ticket;
        // `until` is when the ticket's record expires, and `at` is when the ticket was presented.
        if until <= at {
            return Err(Rejection::TicketExpired);
        }
        if self.was_used(nonce) {
            return Err(Rejection::TicketUsed);
        }
        // Forget the expired tickets: the check above refuses them anyway.
        self.tickets.retain(|(_, end)| *end > at);
        if self.tickets.len() >= CLUSTER_TICKETS_MAX {
            return Err(Rejection::TooManyTickets);
        }
        self.tickets.push((nonce, until));
        Ok(())
    }

    /// Give the publish permit to the member `to`, if the current token is still `expect`.
    fn assign(
        &mut self,
        index: u64,
        expect: Option<FencingToken>,
        to: MemberId,
    ) -> Result<Outcome, Rejection> {
        if self.publisher.map(|lease| lease.token) != expect {
            return Err(Rejection::OldToken);
        }
        let machine = self.members.get(&to).ok_or(Rejection::NoMember)?.machine;
        if self.lacks_members() {
            return Err(Rejection::TooFew);
        }
        self.members_min = 0;
        self.last_publisher = Some(machine);
        self.publisher = Some(Lease { token: index, holder: to, renewed: index });
        Ok(Outcome::Assigned(index))
    }

    /// Replace the selection with `new`, unless it has changed after log index `expect`.
    fn select(
        &mut self,
        index: u64,
        expect: u64,
        new: Selection,
        note: Option<ChangeNote>,
    ) -> Result<Outcome, Rejection> {
        if expect < self.selection.changed {
            return Err(Rejection::Changed);
        }
        if !new.is_bounded() {
            return Err(Rejection::TooLong);
        }
        let is_same = new.published == self.selection.published;
        let published_since = if is_same { self.selection.published_since } else { index };
        if let Some(note) = note
            && let Some(change) = SelectionChange::between(&self.selection, &new, &self.machines())
        {
            self.changes.push(index, change, note);
        }
        self.selection = Selection { changed: index, published_since, ..new };
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
pub(crate) mod tests;
