//! Evicts another machine from the cluster on the operator's command, and names the machines that
//! are absent.
//!
//! The machine need not be a member at that moment. It may be *away*: absent, but free to rejoin
//! without a ticket. Or it may be *lost*: it was absent when the others founded the cluster anew.

use std::time::Duration;

use rustbalance_types::clock;

use super::{CommandError, Membership};
use crate::command::{Command, MemberId, Name32};
use crate::limits::CLUSTER_EVICTION_SECONDS_MAX;
use crate::member::{Member, MemberError, RETRY_PAUSE};

/// An eviction that is not committed yet.
pub struct NodeEviction {
    /// The machine's identity key.
    pub machine: Name32,
    /// `None` for a machine that the Raft log does not know, because its founder did not.
    command: Option<Command>,
}

/// The machines that are no members, each by an argument that [`Membership::evict`] accepts: its
/// name, or its identity if the name is unknown or not unique.
#[derive(Default)]
pub struct AbsentNames {
    /// The machines that were absent when the cluster was founded anew.
    pub lost: Vec<String>,
    /// All others.
    pub away: Vec<String>,
}

/// A machine of the cluster that is no member.
struct AbsentMachine {
    machine: Name32,
    name: Option<String>,
    is_lost: bool,
}

impl Membership {
    fn absent_machines(&self, member: &Member) -> Vec<AbsentMachine> {
        let state = member.current();
        let names = self.file.read(|stored| stored.names.clone());
        let describe = |machine: Name32| {
            let lost = state.lost().iter().find(|lost| lost.machine == machine);
            let named = lost.or_else(|| names.iter().find(|named| named.machine == machine));
            let name = named.map(|named| named.name.clone());
            AbsentMachine { machine, name, is_lost: lost.is_some() }
        };
        let known = member.known_machines().into_iter();
        known.filter(|machine| !state.has_machine(*machine)).map(describe).collect()
    }

    /// Returns the machines that are absent from the cluster of `member`.
    pub fn absent_names(&self, member: &Member) -> AbsentNames {
        let absent = self.absent_machines(member);
        let state = member.current();
        let of_members = state.members().values().map(|record| &record.name);
        let all = Vec::from_iter(of_members.chain(absent.iter().flat_map(|entry| &entry.name)));
        let is_unique = |name: &String| all.iter().filter(|other| **other == name).count() == 1;
        let mut names = AbsentNames::default();
        for AbsentMachine { machine, name, is_lost } in &absent {
            let list = if *is_lost { &mut names.lost } else { &mut names.away };
            list.push(name.clone().filter(is_unique).unwrap_or_else(|| String::from(*machine)));
        }
        names.lost.sort();
        names.away.sort();
        names
    }

    /// Evicts another machine, which then needs a ticket to rejoin. `name` is the machine's name,
    /// its member number, or, if it is not a member now, its identity key.
    ///
    /// # Errors
    /// [`CommandError`].
    pub async fn evict(&self, name: &str) -> Result<(), CommandError> {
        self.commit_eviction(self.eviction(name)?).await
    }

    /// Finds the machine that [`Self::evict`] would evict.
    pub fn eviction(&self, name: &str) -> Result<NodeEviction, CommandError> {
        let node = self.node()?;
        let state = node.member().current();
        let by_number = name.parse().ok().filter(|id| state.members().contains_key(id));
        let by_name = state.members().iter().filter(|(_, member)| member.name == name);
        let by_name: Vec<MemberId> = by_name.map(|(id, _)| *id).collect();
        let mut absent = self.absent_machines(node.member());
        absent.retain(|entry| {
            entry.name.as_deref() == Some(name) || String::from(entry.machine) == name
        });
        // A machine that is away counts only if no member and no lost machine matches.
        if !by_name.is_empty() || absent.iter().any(|entry| entry.is_lost) {
            absent.retain(|entry| entry.is_lost);
        }
        let of_member = |member: MemberId| NodeEviction {
            machine: state.members()[&member].machine,
            command: Some(Command::Evict { member }),
        };
        match (&by_name[..], by_number, &absent[..]) {
            ([id], _, []) => Ok(of_member(*id)),
            ([], Some(id), []) => Ok(of_member(id)),
            ([], _, &[AbsentMachine { machine, .. }]) => {
                let command = state.is_known(machine).then_some(Command::EvictMachine { machine });
                Ok(NodeEviction { machine, command })
            }
            ([], None, []) => Err(CommandError::NoNode(name.to_owned())),
            _ => Err(CommandError::SeveralNodes(name.to_owned())),
        }
    }

    /// Commits an eviction to the Raft log, from which every member stores it.
    pub async fn commit_eviction(&self, eviction: NodeEviction) -> Result<(), CommandError> {
        let node = self.node()?;
        let NodeEviction { machine, command } = eviction;
        match command {
            Some(command) => propose_to_next_leader(node.member(), &command).await?,
            None => self.file.update(|stored| stored.evictions.add(machine, rand::random())),
        }
        // The vault hands keys to other nodes, so notify it at once. Otherwise it could miss the
        // eviction: any member could readmit the machine before the vault next reads the
        // membership.
        if let Some(vault) = self.host.services.vault() {
            vault.note_evicted(machine);
        }
        Ok(())
    }
}

/// Commits `command`. The evicted machine may have just died as the leader, so this waits for an
/// election.
async fn propose_to_next_leader(member: &Member, command: &Command) -> Result<(), MemberError> {
    let deadline = clock::boot_time() + Duration::from_secs(CLUSTER_EVICTION_SECONDS_MAX);
    while let Err(error) = member.propose(command).await {
        let lacks_leader = matches!(error, MemberError::Link(_) | MemberError::NoLeader);
        if !lacks_leader || clock::boot_time() >= deadline {
            return Err(error);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}
