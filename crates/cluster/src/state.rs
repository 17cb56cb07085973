//! The replicated state. The same commands give the same state on every member: it reads no clock,
//! no randomness and nothing else from outside.
//!
//! ```text
//!   log: 0 founding   7 Admit -> member 7   9 Assign{to: 7} -> token 9   10 Publish{token: 9, ..}
//!                                                                            | old token: refused
//!                                                                            v
//!                                                          counter of the blinded key, names
//! ```
//!
//! Every collection is bounded: a full one causes a [`Rejection`], or drops its oldest entry.

use std::collections::{BTreeMap, VecDeque};

use rustbalance_policy::roulette::Selection;
use serde::{Deserialize, Serialize};

use crate::command::{
    Away, Command, FencingToken, MemberId, Name32, Outcome, Rejection, UsedTicket, Written,
};
use crate::ledger::Ledger;
use crate::limits::{
    CLUSTER_ADDRESSES_MAX, CLUSTER_COUNTER_LEAP_MAX, CLUSTER_MACHINES_MAX, CLUSTER_MEMBERS_MAX,
    CLUSTER_TEXT_BYTES_MAX, CLUSTER_TICKETS_MAX,
};

/// The members, the publish permit, the ledger and the selection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The log index of the last applied command.
    last: u64,
    /// The log index of the last change of members.
    changed: u64,
    /// The log index of the last change of voters.
    #[serde(default)]
    votes_since: u64,
    members: BTreeMap<MemberId, MemberRecord>,
    /// Machines that were members and were not evicted: they come back without a ticket. The
    /// newest last.
    known: VecDeque<Name32>,
    /// Machines that were evicted, and when: tickets that were made before let them in no more.
    #[serde(default)]
    evicted: VecDeque<(Name32, u64)>,
    /// No member may publish until there are so many.
    members_min: u16,
    /// Machines of the cluster before this one that were not heard since.
    #[serde(default)]
    lost: Vec<Away>,
    /// The lease of the member that may publish.
    publisher: Option<Lease>,
    /// The machine that got the publish permit last.
    before: Option<Name32>,
    /// Tickets that were used and have not ended.
    tickets: Vec<(Name32, u64)>,
    published: Ledger,
    #[serde(default)]
    naming: Selection,
}

/// A member: one process of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// The machine's identity.
    pub machine: Name32,
    /// The operator's name for it.
    pub name: String,
    /// Where other members reach it.
    pub addresses: Vec<String>,
    /// Its weight in the draw of the publisher.
    pub weight: u16,
}

/// The publish permit, as the log has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Its number.
    pub token: FencingToken,
    /// The member that has it.
    pub holder: MemberId,
    /// The log index of its last renewal.
    pub renewed: u64,
}

impl State {
    /// Apply the log entry with this index.
    pub fn apply(&mut self, index: u64, entry: &Written) -> Outcome {
        self.last = index;
        match entry.read() {
            Some(command) => {
                let concerns = |command: &Command| {
                    use Command::{Admit, Evict, Found, GiveUp, Remove};
                    matches!(
                        command,
                        Found { .. } | Admit { .. } | Remove { .. } | Evict { .. } | GiveUp { .. }
                    )
                };
                let changes = concerns(&command);
                let outcome = self.follow(index, command).unwrap_or_else(Outcome::Refused);
                if changes && !matches!(outcome, Outcome::Refused(_)) {
                    self.changed = index;
                }
                outcome
            }
            None => Outcome::Unknown,
        }
    }

    /// The members, by their numbers.
    pub fn members(&self) -> &BTreeMap<MemberId, MemberRecord> {
        &self.members
    }

    /// Whether a machine comes without a ticket.
    pub fn is_known(&self, machine: Name32) -> bool {
        self.known.contains(&machine)
    }

    /// Whether this ticket has let a machine in.
    pub fn was_used(&self, nonce: Name32) -> bool {
        self.tickets.iter().any(|(used, _)| *used == nonce)
    }

    /// Machines that come without a ticket.
    pub fn known(&self) -> impl Iterator<Item = Name32> {
        self.known.iter().copied()
    }

    /// Machines that may be a cluster of their own, which publishes: they were lost, and neither
    /// were heard since nor given up.
    pub fn lost(&self) -> &[Away] {
        &self.lost
    }

    /// The names of [`Self::lost`] for `cluster evict`; the identity where a name is ambiguous.
    pub fn lost_names(&self) -> Vec<String> {
        let names = || {
            let members = self.members.values().map(|one| &one.name);
            members.chain(self.lost.iter().map(|one| &one.name))
        };
        let called = |one: &Away| match names().filter(|name| **name == one.name).count() {
            1 => one.name.clone(),
            _ => String::from(one.machine),
        };
        self.lost.iter().map(called).collect()
    }

    /// Whether a machine was evicted after this log index.
    pub fn was_evicted_after(&self, machine: Name32, after: u64) -> bool {
        self.evicted.iter().any(|(evicted, at)| *evicted == machine && *at > after)
    }

    /// No member may publish until so many have come, and vote.
    pub fn members_min(&self) -> usize {
        usize::from(self.members_min)
    }

    /// Whether too few members have come for one of them to publish.
    pub fn lacks_members(&self) -> bool {
        self.members.len() < usize::from(self.members_min)
    }

    /// Whether this was a member once, and is none any more.
    pub fn has_removed(&self, id: MemberId) -> bool {
        // The founder, member 0, comes with the first command.
        self.last >= id.max(1) && !self.members.contains_key(&id)
    }

    /// The log index of the last applied command.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// This entry of the log says which members vote.
    pub fn note_votes(&mut self, index: u64) {
        self.votes_since = index;
    }

    /// The log index of the last change of voters.
    pub fn votes_since(&self) -> u64 {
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

    /// The machine that got the publish permit last.
    pub fn published_before(&self) -> Option<Name32> {
        self.before
    }

    /// The machines whose introduction points are published.
    pub fn naming(&self) -> &Selection {
        &self.naming
    }

    /// What was published.
    pub fn published(&self) -> &Ledger {
        &self.published
    }

    fn follow(&mut self, index: u64, command: Command) -> Result<Outcome, Rejection> {
        match command {
            Command::Found { machine, name, addresses, weight, known, members_min, lost } => {
                // A machine that was let in can never found the cluster a second time.
                if !self.known.is_empty() {
                    return Err(Rejection::AlreadyThere);
                }
                self.members_min = members_min;
                let lost = lost.into_iter().filter(|one| one.machine != machine);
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
                let of_it = |(_, one): &(&MemberId, &MemberRecord)| one.machine == machine;
                let all: Vec<MemberId> =
                    self.members.iter().filter(of_it).map(|(id, _)| *id).collect();
                all.into_iter().for_each(|id| self.remove(id));
                self.shut_out(index, machine);
                Ok(Outcome::Done)
            }
            Command::GiveUp { machine } => {
                let is_lost = self.lost.iter().any(|one| one.machine == machine);
                let is_member = self.members.values().any(|one| one.machine == machine);
                if !is_lost && (is_member || !self.known.contains(&machine)) {
                    return Err(Rejection::NoMember);
                }
                self.lost.retain(|one| one.machine != machine);
                self.shut_out(index, machine);
                Ok(Outcome::Done)
            }
            Command::Assign { expect, to } => self.assign(index, expect, to),
            Command::Renew { token } => {
                let grant = self.publisher.as_mut().filter(|grant| grant.token == token);
                grant.ok_or(Rejection::OldToken)?.renewed = index;
                Ok(Outcome::Done)
            }
            Command::Publish { token, key, counter, documents } => {
                self.publisher.filter(|grant| grant.token == token).ok_or(Rejection::OldToken)?;
                if self.published.of(key).is_some_and(|before| before.counter >= counter) {
                    return Err(Rejection::OldCounter);
                }
                self.published.publish(index, key, counter, documents).map(|()| Outcome::Done)
            }
            Command::Confess { key, counter, documents } => {
                let counter = counter.min(self.highest(key));
                self.published.note(key, counter, documents).map(|()| Outcome::Done)
            }
            Command::Name { expect, naming } => self.select(index, expect, naming),
        }
    }

    /// The highest counter that a member may claim: otherwise one member could use up all counters.
    /// A higher counter at an HSDir is found by that HSDir's refusal.
    fn highest(&self, key: Name32) -> u64 {
        let known = self.published.of(key).map_or(0, |known| known.counter);
        known.saturating_add(CLUSTER_COUNTER_LEAP_MAX)
    }

    /// Another member's command, with its revision counter capped.
    pub fn without_leap(&self, written: Written) -> Written {
        match written.read() {
            Some(Command::Publish { token, key, counter, documents })
                if counter > self.highest(key) =>
            {
                let counter = self.highest(key);
                Written::new(&Command::Publish { token, key, counter, documents })
                    .unwrap_or(written)
            }
            _ => written,
        }
    }

    /// A machine needs a new ticket from now on.
    fn shut_out(&mut self, index: u64, machine: Name32) {
        self.known.retain(|known| *known != machine);
        self.evicted.retain(|(evicted, _)| *evicted != machine);
        self.evicted.push_back((machine, index));
        if self.evicted.len() > CLUSTER_MACHINES_MAX {
            self.evicted.pop_front();
        }
    }

    fn admit(
        &mut self,
        index: MemberId,
        member: MemberRecord,
        ticket: Option<UsedTicket>,
        replaces: &[MemberId],
    ) -> Result<(), Rejection> {
        let texts = member.addresses.iter().chain([&member.name]);
        if texts.map(String::len).max() > Some(CLUSTER_TEXT_BYTES_MAX)
            || member.addresses.len() > CLUSTER_ADDRESSES_MAX
        {
            return Err(Rejection::TooLong);
        }
        let machine = member.machine;
        let there = self.members.iter().filter(|(_, other)| other.machine == machine);
        let there: Vec<MemberId> = there.map(|(id, _)| *id).collect();
        if there.iter().any(|id| !replaces.contains(id)) {
            return Err(Rejection::AlreadyThere);
        }
        if self.members.len() - there.len() >= CLUSTER_MEMBERS_MAX {
            return Err(Rejection::Full);
        }
        let has_ticket = ticket.is_some();
        match ticket {
            Some(ticket) if self.was_evicted_after(machine, ticket.after) => {
                return Err(Rejection::TicketTooOld);
            }
            Some(ticket) => self.take_ticket(ticket)?,
            None if self.known.contains(&machine) => {}
            None => return Err(Rejection::Stranger),
        }
        // From here on nothing fails.
        there.into_iter().for_each(|gone| self.remove(gone));
        // A machine that was set up anew has another identity, and its old name.
        let mut others = self.members.values();
        let is_anew = has_ticket
            && self.lost.iter().filter(|one| one.name == member.name).count() == 1
            && others.all(|other| other.name != member.name);
        self.lost.retain(|one| one.machine != machine && !(is_anew && one.name == member.name));
        self.known.retain(|known| *known != machine);
        self.known.push_back(machine);
        if self.known.len() > CLUSTER_MACHINES_MAX {
            self.known.pop_front();
        }
        self.members.insert(index, member);
        Ok(())
    }

    /// Remove a member, and its publish permit.
    fn remove(&mut self, gone: MemberId) {
        self.members.remove(&gone);
        if self.publisher.is_some_and(|grant| grant.holder == gone) {
            self.publisher = None;
        }
    }

    fn take_ticket(&mut self, ticket: UsedTicket) -> Result<(), Rejection> {
        let UsedTicket { nonce, until, at, .. } = ticket;
        if until <= at {
            return Err(Rejection::TicketExpired);
        }
        if self.was_used(nonce) {
            return Err(Rejection::TicketUsed);
        }
        // Expired tickets are refused anyway.
        self.tickets.retain(|(_, end)| *end > at);
        if self.tickets.len() >= CLUSTER_TICKETS_MAX {
            return Err(Rejection::TooManyTickets);
        }
        self.tickets.push((nonce, until));
        Ok(())
    }

    fn assign(
        &mut self,
        index: u64,
        expect: Option<FencingToken>,
        to: MemberId,
    ) -> Result<Outcome, Rejection> {
        if self.publisher.map(|grant| grant.token) != expect {
            return Err(Rejection::OldToken);
        }
        let machine = self.members.get(&to).ok_or(Rejection::NoMember)?.machine;
        if self.lacks_members() {
            return Err(Rejection::TooFew);
        }
        self.members_min = 0;
        self.before = Some(machine);
        self.publisher = Some(Lease { token: index, holder: to, renewed: index });
        Ok(Outcome::Assigned(index))
    }

    fn select(&mut self, index: u64, expect: u64, naming: Selection) -> Result<Outcome, Rejection> {
        // Not `!=`: a member of an earlier version does not know the last change, nor does one that
        // got its log from such a member. The command holds the whole selection.
        if expect < self.naming.changed {
            return Err(Rejection::Changed);
        }
        if !naming.is_bounded() {
            return Err(Rejection::TooLong);
        }
        let is_same = naming.named == self.naming.named;
        let named_since = if is_same { self.naming.named_since } else { index };
        self.naming = Selection { changed: index, named_since, ..naming };
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
pub(crate) mod tests;
