//! What members of a cluster agree on. Pure: the same commands make the same state on every member,
//! with no clock, no chance and nothing else from outside.
//!
//! ```text
//!   log: 0 founding   7 Admit -> member 7   9 Assign{to: 7} -> token 9   10 Publish{token: 9, ..}
//!                                                                            | old token: refused
//!                                                                            v
//!                                                          counter of the blinded key, names
//! ```
//!
//! Everything has a bound; what is full refuses by name, or drops its oldest.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::command::{
    Away, Command, FencingToken, MemberId, Name32, Outcome, Rejection, UsedTicket, Written,
};
use super::ledger::Ledger;
use super::naming::Naming;
use crate::limits::{
    CLUSTER_ADDRESSES_MAX, CLUSTER_COUNTER_LEAP_MAX, CLUSTER_MACHINES_MAX, CLUSTER_MEMBERS_MAX,
    CLUSTER_TEXT_BYTES_MAX, CLUSTER_TICKETS_MAX,
};

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The last command that was taken in.
    last: u64,
    /// The last one that has changed who is a member.
    changed: u64,
    /// The last entry that says which members vote.
    #[serde(default)]
    votes_since: u64,
    /// The members.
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
    /// The machine that published before.
    before: Option<Name32>,
    /// Tickets that were used and have not ended.
    tickets: Vec<(Name32, u64)>,
    /// What was published.
    published: Ledger,
    /// Whose points descriptors name.
    #[serde(default)]
    naming: Naming,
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
    /// How often it is drawn beside others.
    pub weight: u16,
}

/// The right to publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Its number.
    pub token: FencingToken,
    /// The member that has it.
    pub holder: MemberId,
    /// Where its last renewal stands in the log.
    pub renewed: u64,
}

impl State {
    /// Take in the entry with this index.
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

    /// What [`Self::lost`] are called where one is evicted: their names, or the identities of those
    /// whose name another machine has as well.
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

    /// Whether a machine was evicted after the log was so far.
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

    /// The last command that was taken in.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// This entry of the log says which members vote.
    pub fn note_votes(&mut self, index: u64) {
        self.votes_since = index;
    }

    /// The last entry that says which members vote.
    pub fn votes_since(&self) -> u64 {
        self.votes_since
    }

    /// The last command that has changed who is a member.
    pub fn changed(&self) -> u64 {
        self.changed
    }

    /// The lease of the member that may publish.
    pub fn publisher(&self) -> Option<Lease> {
        self.publisher
    }

    /// The machine that had the right to publish before the one that has it.
    pub fn published_before(&self) -> Option<Name32> {
        self.before
    }

    /// Whose points descriptors name.
    pub fn naming(&self) -> &Naming {
        &self.naming
    }

    /// What was published.
    pub fn published(&self) -> &Ledger {
        &self.published
    }

    /// See [`State::apply`].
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
            Command::Name { expect, naming } => self.name(index, expect, naming),
        }
    }

    /// The highest counter that a member may say that it publishes with: one alone could leave none
    /// for those after it. HSDirs that hold a higher one are found by their refusals.
    fn highest(&self, key: Name32) -> u64 {
        let known = self.published.of(key).map_or(0, |known| known.counter);
        known.saturating_add(CLUSTER_COUNTER_LEAP_MAX)
    }

    /// What the leader writes of another member's command: without a leap of a counter.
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

    /// A process comes as member `index`.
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

    /// A member is gone, and with it its right to publish.
    fn remove(&mut self, gone: MemberId) {
        self.members.remove(&gone);
        if self.publisher.is_some_and(|grant| grant.holder == gone) {
            self.publisher = None;
        }
    }

    /// Note that a ticket was used.
    fn take_ticket(&mut self, ticket: UsedTicket) -> Result<(), Rejection> {
        let UsedTicket { nonce, until, at, .. } = ticket;
        if until <= at {
            return Err(Rejection::TicketExpired);
        }
        if self.was_used(nonce) {
            return Err(Rejection::TicketUsed);
        }
        // One that has ended is refused for that.
        self.tickets.retain(|(_, end)| *end > at);
        if self.tickets.len() >= CLUSTER_TICKETS_MAX {
            return Err(Rejection::TooManyTickets);
        }
        self.tickets.push((nonce, until));
        Ok(())
    }

    /// Give the right to publish to a member.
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

    /// Descriptors name these machines.
    fn name(&mut self, index: u64, expect: u64, naming: Naming) -> Result<Outcome, Rejection> {
        // A member of an earlier version does not know the last change, and neither does one that
        // has got the log from it: what is named now is all in the command.
        if expect < self.naming.changed {
            return Err(Rejection::Changed);
        }
        if !naming.is_bounded() {
            return Err(Rejection::TooLong);
        }
        let is_same = naming.named == self.naming.named;
        let named_since = if is_same { self.naming.named_since } else { index };
        self.naming = Naming { changed: index, named_since, ..naming };
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
pub(super) mod tests;
