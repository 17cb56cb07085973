//! Stores the cluster state that this machine needs after a restart. `Membership` calls it.
//!
//! * The *membership* lists the cluster's machines, with their addresses and names. It includes the
//!   machines that are *away*: absent, but free to rejoin without a ticket.
//! * The *rounds* record the recently published descriptors and their revision counters.

use std::sync::Arc;

use tokio::sync::watch;

use crate::command::{Name32, NamedMachine};
use crate::files::{FileError, MembershipFile, StoredMembership};
use crate::ledger::Rounds;
use crate::member::{Member, MemberError, RETRY_PAUSE};
use crate::node::Node;
use crate::state::{MemberRecord, State};

/// Writes the membership file from the current state of `member`.
pub(super) fn store_membership(member: &Member, file: &MembershipFile) -> Result<(), FileError> {
    file.set_if_stored(with_away_machines(current_membership(member), file))
}

/// Returns the membership as `member` sees it. It lacks the addresses and names of the machines
/// that are away, because the replicated state does not have those.
fn current_membership(member: &Member) -> StoredMembership {
    let state = member.current();
    let name =
        |record: &MemberRecord| NamedMachine { machine: record.machine, name: record.name.clone() };
    StoredMembership {
        cluster: member.cluster_id(),
        // The Raft log index of the last change of members or voters.
        changed: state.changed().max(state.votes_since()),
        endpoints: member.endpoints(),
        known: state.known().collect(),
        voters: member.voters(),
        names: state.members().values().map(name).collect(),
        lost: state.lost().to_vec(),
    }
}

/// Adds the addresses and names of the machines that are away, from the previous membership.
fn with_away_machines(mut membership: StoredMembership, file: &MembershipFile) -> StoredMembership {
    let before = file.get().ok().flatten();
    let (old_endpoints, old_names) =
        before.map(|stored| (stored.endpoints, stored.names)).unwrap_or_default();
    let endpoints = &mut membership.endpoints;
    let mut names = Vec::new();
    // `known` lists the machines that may join without a ticket, including the members.
    for &machine in &membership.known {
        if endpoints.iter().all(|endpoint| endpoint.machine != machine) {
            endpoints.extend(old_endpoints.iter().find(|old| old.machine == machine).cloned());
            names.extend(old_names.iter().find(|old| old.machine == machine).cloned());
        }
    }
    names.append(&mut membership.names);
    StoredMembership { names, ..membership }
}

/// Returns the names of the machines that are away, except the *lost* ones, which were absent
/// when the cluster was founded anew. A machine whose name is unknown or not unique is listed
/// by its identity key.
pub(super) fn away_machines(file: &MembershipFile, state: &State) -> Vec<String> {
    let is_away = |machine: &Name32| {
        !state.has_machine(*machine) && state.lost().iter().all(|lost| lost.machine != *machine)
    };
    let away: Vec<Name32> = state.known().filter(is_away).collect();
    if away.is_empty() {
        return Vec::new();
    }
    let stored = file.get().ok().flatten().map(|stored| stored.names).unwrap_or_default();
    let name_of = |machine: &Name32| {
        let stored = stored.iter().find(|stored| stored.machine == *machine);
        stored.map(|stored| stored.name.clone())
    };
    let members = state.members().values().map(|member| member.name.clone());
    let names = members.chain(state.lost().iter().map(|lost| lost.name.clone()));
    let names: Vec<String> = names.chain(away.iter().filter_map(name_of)).collect();
    let is_unique = |name: &String| names.iter().filter(|other| *other == name).count() == 1;
    away.iter()
        .map(|id| name_of(id).filter(is_unique).unwrap_or_else(|| String::from(*id)))
        .collect()
}

impl super::Membership {
    /// Returns the stored names of the cluster's machines, including this one.
    pub fn remembered_names(&self) -> Vec<String> {
        let stored = self.file.get().ok().flatten();
        stored.into_iter().flat_map(|stored| stored.names).map(|named| named.name).collect()
    }

    /// Returns the stored name of a machine, or else its identity.
    pub fn name_of(&self, machine: Name32) -> String {
        let names = self.file.get().ok().flatten().map(|stored| stored.names).unwrap_or_default();
        let named = names.into_iter().find(|named| named.machine == machine);
        named.map_or_else(|| String::from(machine), |named| named.name)
    }
}

/// Stores the membership once more when this member ends, because the Raft voters may have changed
/// since the last write.
pub(super) fn store_at_end(node: &Node, file: &MembershipFile) {
    let member = node.member();
    file.set_current(false);
    if is_worth_storing(member, &member.current()) {
        file.set(Some(with_away_machines(current_membership(member), file)));
    }
    if let Err(error) = file.flush() {
        tracing::warn!("{error}: this node remembers an earlier state of its cluster");
    }
}

/// Whether this member's state should replace the membership file.
///
/// A cluster that was founded anew is stored only once it has its minimum number of members. Until
/// then the file must keep the previous cluster's voters, because it takes a majority of those
/// voters to found the cluster anew.
fn is_worth_storing(member: &Member, state: &State) -> bool {
    !state.lacks_members() && member.is_in(state) && !member.voters().is_empty()
}

/// Passes the membership to `file` each time it changes. Never returns.
pub(super) async fn store_on_change(node: &Node, file: &MembershipFile) {
    let mut last_stored = None;
    let mut state = node.member().state();
    loop {
        // Wake up periodically too, because the set of voters is not part of the watched state.
        let _ = tokio::time::timeout(RETRY_PAUSE * 5, state.changed()).await;
        let member = node.member();
        let current = Arc::clone(&state.borrow_and_update());
        let should_store = is_worth_storing(member, &current);
        let version = (current.changed(), member.voters());
        if should_store && last_stored.as_ref() != Some(&version) {
            file.set(Some(with_away_machines(current_membership(member), file)));
            last_stored = Some(version);
        }
        file.set_current(should_store && node.has_quorum());
    }
}

/// Synchronizes this machine's `rounds` with the cluster. First commits to the Raft log each round
/// that the cluster does not know. Then copies each new round of the cluster into `rounds`. Never
/// returns.
pub(super) async fn sync_rounds(node: &Node, rounds: &watch::Sender<Rounds>) {
    let member = node.member();
    let mut state = node.member().state();
    let _ = state.wait_for(|current| member.is_in(current)).await;
    let mut before = Arc::clone(&state.borrow_and_update());
    let stored = rounds.borrow().clone();
    for round in stored.all() {
        let unknown = round.command_if_missing(state.borrow().published());
        let Some(command) = unknown else { continue };
        while let Err(error) = member.propose(&command).await {
            if matches!(error, MemberError::Refused(_)) {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    // Report to the other members that the log now has all rounds of this machine.
    node.note_rounds_added();
    loop {
        let current = Arc::clone(&state.borrow_and_update());
        rounds.send_if_modified(|rounds| rounds.add_new(before.published(), current.published()));
        before = current;
        if state.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
