//! Evicts another machine from the cluster on the operator's command.
//!
//! The machine need not be a member at that moment. It may be *away*: absent, but free to rejoin
//! without a ticket. Or it may be *lost*: it was absent when the others founded the cluster anew.

use std::time::Duration;

use rustbalance_types::clock;

use super::{CommandError, Membership};
use crate::command::{Command, MemberId, Name32, NamedMachine};
use crate::limits::CLUSTER_EVICTION_SECONDS_MAX;
use crate::member::{MemberError, RETRY_PAUSE};

/// An eviction that is not committed yet.
pub struct NodeEviction {
    /// The machine's identity key.
    pub machine: Name32,
    command: Command,
}

impl Membership {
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
        let is_match =
            |entry: &&NamedMachine| entry.name == name || String::from(entry.machine) == name;
        // The stored names include those of the members.
        let stored_names = self.file.get()?.map(|stored| stored.names).unwrap_or_default();
        let is_away = |machine: &Name32| state.is_known(*machine) && !state.has_machine(*machine);
        // Collect the matching machines that are not members. Machines that are away are searched
        // only if no member and no lost machine matches.
        let lost = state.lost().iter().filter(is_match);
        let mut absent: Vec<Name32> = lost.map(|entry| entry.machine).collect();
        if by_name.is_empty() && absent.is_empty() {
            let matching = stored_names.iter().filter(is_match).map(|entry| entry.machine);
            absent = matching.filter(is_away).collect();
            // `name` may be the identity of a machine whose name this member has never stored.
            let by_identity = Name32::try_from(name.to_owned()).ok().filter(is_away);
            absent.extend(by_identity.filter(|machine| !absent.contains(machine)));
        }
        let of_member = |member: MemberId| NodeEviction {
            machine: state.members()[&member].machine,
            command: Command::Evict { member },
        };
        match (&by_name[..], by_number, &absent[..]) {
            ([id], _, []) => Ok(of_member(*id)),
            ([], Some(id), []) => Ok(of_member(id)),
            ([], _, &[machine]) => {
                Ok(NodeEviction { machine, command: Command::EvictMachine { machine } })
            }
            ([], None, []) => Err(CommandError::NoNode(name.to_owned())),
            _ => Err(CommandError::SeveralNodes(name.to_owned())),
        }
    }

    /// Commits an eviction to the Raft log.
    pub async fn commit_eviction(&self, eviction: NodeEviction) -> Result<(), CommandError> {
        let node = self.node()?;
        // The machine may have just died as the leader, so wait for an election.
        let deadline = clock::boot_time() + Duration::from_secs(CLUSTER_EVICTION_SECONDS_MAX);
        while let Err(error) = node.member().propose(&eviction.command).await {
            let lacks_leader = matches!(error, MemberError::Link(_) | MemberError::NoLeader);
            if !lacks_leader || clock::boot_time() >= deadline {
                return Err(error.into());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        // The vault hands keys to other nodes, so notify it at once. Otherwise it could miss the
        // eviction: any member could readmit the machine before the vault next reads the
        // membership.
        if let Some(vault) = self.host.services.vault() {
            vault.note_evicted(eviction.machine);
        }
        Ok(())
    }
}
