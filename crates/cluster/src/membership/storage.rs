//! Stores the cluster state that this machine needs after a restart. `Membership` calls it.
//!
//! * The *membership* lists the cluster's machines, with their addresses and names. It includes the
//!   machines that are *away*: absent, but free to rejoin without a ticket.
//! * The *rounds* record the recently published descriptors and their revision counters.

use std::path::Path;
use std::sync::Arc;

use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

use crate::command::{Name32, NamedMachine};
use crate::files::{FileError, StoredMembership};
use crate::ledger::Rounds;
use crate::member::{Member, MemberError, RETRY_PAUSE};
use crate::node::Node;
use crate::state::{MemberRecord, State};

/// Writes the membership file from the current state of `member`.
pub(super) fn store_membership(member: &Member, state_dir: &Path) -> Result<(), FileError> {
    write_membership(current_membership(member), state_dir)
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
        doors: member.endpoints(),
        known: state.known().collect(),
        voters: member.voters(),
        names: state.members().values().map(name).collect(),
        lost: state.lost().to_vec(),
    }
}

/// Writes the membership file. The addresses and names of machines that are away are copied from
/// the previous file.
fn write_membership(mut membership: StoredMembership, state_dir: &Path) -> Result<(), FileError> {
    let before = StoredMembership::load(state_dir)?;
    let (old_endpoints, old_names) =
        before.map(|stored| (stored.doors, stored.names)).unwrap_or_default();
    let endpoints = &mut membership.doors;
    let mut names = Vec::new();
    // `known` lists the machines that may join without a ticket, including the members.
    for &machine in &membership.known {
        if endpoints.iter().all(|endpoint| endpoint.machine != machine) {
            endpoints.extend(old_endpoints.iter().find(|old| old.machine == machine).cloned());
            names.extend(old_names.iter().find(|old| old.machine == machine).cloned());
        }
    }
    names.append(&mut membership.names);
    StoredMembership { names, ..membership }.store(state_dir)
}

/// Caches the machine names from the membership file, until the members change.
#[derive(Debug, Default)]
pub(super) struct NameCache {
    /// The Raft log index of the last change of members before the file was read.
    changed: u64,
    names: Vec<NamedMachine>,
}

impl NameCache {
    /// Returns the names of the machines that are away, except the *lost* ones, which were absent
    /// when the cluster was founded anew. A machine whose name is unknown or not unique is listed
    /// by its identity key.
    pub(super) fn away_machines(&mut self, state_dir: &Path, state: &State) -> Vec<String> {
        let is_away = |machine: &Name32| {
            !state.has_machine(*machine) && state.lost().iter().all(|lost| lost.machine != *machine)
        };
        let away: Vec<Name32> = state.known().filter(is_away).collect();
        if away.is_empty() {
            return Vec::new();
        }
        if self.changed != state.changed() {
            let stored = StoredMembership::load(state_dir).ok().flatten();
            self.names = stored.map(|stored| stored.names).unwrap_or_default();
            self.changed = state.changed();
        }
        let name_of = |machine: &Name32| {
            let stored = self.names.iter().find(|stored| stored.machine == *machine);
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
}

/// Stores the membership once more when this member ends, because the Raft voters may have changed
/// since the last write.
pub(super) fn store_at_end(node: &Node, state_dir: &Path) {
    let member = node.member();
    let should_store = is_worth_storing(member, &member.current());
    if should_store && let Err(error) = store_membership(member, state_dir) {
        tracing::warn!("{error}: this node remembers an earlier state of its cluster");
    }
}

/// Whether this member's state should replace the membership file.
///
/// A cluster that was founded anew is stored only once it has its minimum number of members. Until
/// then the file must keep the previous cluster's voters, because it takes a majority of those
/// voters to found the cluster anew.
fn is_worth_storing(member: &Member, state: &State) -> bool {
    !state.lacks_members() && !state.has_removed(member.id()) && !member.voters().is_empty()
}

/// A flag that stops the writes of [`store_on_change`]; set when the member ends. Each write holds
/// the mutex, so setting the flag waits for a write that is still running on a slow disk.
pub(super) type StoringEnded = Arc<Mutex<bool>>;

/// Store the membership each time it changes, until `ended` is set. Never returns.
pub(super) async fn store_on_change(node: &Node, state_dir: &Path, ended: &StoringEnded) {
    let mut last_stored = None;
    let failures = Repeats::new();
    let mut state = node.member().state();
    loop {
        // Wake up periodically too, because the set of voters is not part of the watched state.
        let _ = tokio::time::timeout(RETRY_PAUSE * 5, state.changed()).await;
        let member = node.member();
        let current = Arc::clone(&state.borrow_and_update());
        let should_store = is_worth_storing(member, &current);
        let version = (current.changed(), member.voters());
        if !should_store || last_stored.as_ref() == Some(&version) {
            continue;
        }
        // Write on a blocking thread, so that a slow disk does not delay heartbeats.
        let membership = current_membership(member);
        let state_dir = state_dir.to_owned();
        let ended = Arc::clone(ended);
        let write = move || {
            let ended = ended.lock();
            if *ended { Ok(()) } else { write_membership(membership, &state_dir) }
        };
        match tokio::task::spawn_blocking(write).await {
            Ok(Ok(())) => last_stored = Some(version),
            Ok(Err(error)) => {
                if let Some(more) = failures.say() {
                    tracing::warn!("{error}: after a restart this node may need a ticket{more}");
                }
            }
            // The process is shutting down.
            Err(_) => {}
        }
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
    node.note_handed_in();
    loop {
        let current = Arc::clone(&state.borrow_and_update());
        rounds.send_if_modified(|rounds| rounds.add_new(before.published(), current.published()));
        before = current;
        if state.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
