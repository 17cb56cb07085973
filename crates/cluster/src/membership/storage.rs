//! Stores the state that this machine needs after a restart: the membership, and the published
//! rounds of descriptors.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

use crate::command::{Away, Name32};
use crate::files::{FileError, StoredMembership};
use crate::ledger::Rounds;
use crate::link::ClusterId;
use crate::member::{Member, MemberError, RETRY_PAUSE};
use crate::node::Node;
use crate::state::{MemberRecord, State};
use crate::ticket::PeerEndpoint;

/// Store the membership. Machines that are away keep their last addresses and names.
pub(super) fn store_membership(member: &Member, state_dir: &Path) -> Result<(), FileError> {
    let state = member.current();
    let (cluster, _) = member.whose();
    let endpoints = member.doors();
    store(cluster, endpoints, member.voters(), &state, state_dir)
}

fn store(
    cluster: ClusterId,
    mut endpoints: Vec<PeerEndpoint>,
    voters: Vec<Name32>,
    state: &State,
    state_dir: &Path,
) -> Result<(), FileError> {
    let before = StoredMembership::load(state_dir)?;
    let (old_endpoints, old_names) =
        before.map(|stored| (stored.doors, stored.names)).unwrap_or_default();
    let mut names = Vec::new();
    for machine in state.known() {
        if endpoints.iter().all(|endpoint| endpoint.machine != machine) {
            endpoints.extend(old_endpoints.iter().find(|old| old.machine == machine).cloned());
            names.extend(old_names.iter().find(|old| old.machine == machine).cloned());
        }
    }
    // `Away` pairs a machine with its name, here also for members.
    let name = |record: &MemberRecord| Away { machine: record.machine, name: record.name.clone() };
    names.extend(state.members().values().map(name));
    let known = state.known().collect();
    let lost = state.lost().to_vec();
    let changed = state.changed().max(state.votes_since());
    StoredMembership { cluster, changed, doors: endpoints, known, voters, names, lost }
        .store(state_dir)
}

/// A cache of the stored machine names, with the log index of the membership change at which they
/// were read. They are read again when a machine joins or leaves.
#[derive(Debug, Default)]
pub(super) struct NameCache(Mutex<(u64, Vec<Away>)>);

impl NameCache {
    /// Returns the names of the machines that may rejoin without a ticket, and are neither members
    /// nor lost. A machine whose name is unknown or not unique is listed by its identity.
    pub(super) fn away(&self, state_dir: &Path, state: &State) -> Vec<String> {
        let is_away = |machine: &Name32| {
            state.members().values().all(|member| member.machine != *machine)
                && state.lost().iter().all(|lost| lost.machine != *machine)
        };
        let away: Vec<Name32> = state.known().filter(is_away).collect();
        if away.is_empty() {
            return Vec::new();
        }
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.0 != state.changed() {
            let read = StoredMembership::load(state_dir).ok().flatten();
            *cache = (state.changed(), read.map(|read| read.names).unwrap_or_default());
        }
        let name = |machine: &Name32| {
            let known = cache.1.iter().find(|stored| stored.machine == *machine);
            known.map(|stored| stored.name.clone())
        };
        let members = state.members().values().map(|member| member.name.clone());
        let names = members.chain(state.lost().iter().map(|lost| lost.name.clone()));
        let names: Vec<String> = names.chain(away.iter().filter_map(name)).collect();
        let is_unique = |name: &String| names.iter().filter(|known| *known == name).count() == 1;
        away.iter()
            .map(|id| name(id).filter(is_unique).unwrap_or_else(|| String::from(*id)))
            .collect()
    }
}

/// Store the membership when this member ends: the voters may have just changed.
pub(super) fn store_at_end(node: &Node, state_dir: &Path) {
    let member = node.member();
    let should_store = is_worth_storing(member, &member.current());
    if should_store && let Err(error) = store_membership(member, state_dir) {
        tracing::warn!("{error}: this node remembers an earlier state of its cluster");
    }
}

/// Whether to store this member's state. A refounded cluster is stored only after enough
/// machines have joined: until then, the stored voters of the previous cluster decide which
/// machines must join.
fn is_worth_storing(member: &Member, state: &State) -> bool {
    !state.lacks_members() && !state.has_removed(member.id()) && !member.voters().is_empty()
}

/// Whether [`store_on_change`] must write no more. The mutex is held during each write, because on
/// a slow disk a write may still run when the member ends.
pub type StoringEnded = Arc<Mutex<bool>>;

/// Store the membership each time it changes, until `ended` is set. Never returns.
pub(super) async fn store_on_change(node: &Node, state_dir: &Path, ended: &StoringEnded) {
    let mut last_stored = None;
    let mut state = node.member().state();
    loop {
        // The set of voters is not part of the state.
        let _ = tokio::time::timeout(RETRY_PAUSE * 5, state.changed()).await;
        let member = node.member();
        let current = Arc::clone(&state.borrow_and_update());
        let changed = current.changed();
        let should_store = is_worth_storing(member, &current);
        let version = (changed, member.voters());
        if !should_store || last_stored.as_ref() == Some(&version) {
            continue;
        }
        // Write on a blocking thread, so that a slow disk does not delay heartbeats.
        let (cluster, _) = member.whose();
        let endpoints = member.doors();
        let voters = member.voters();
        let state = member.current();
        let state_dir = state_dir.to_owned();
        let ended = Arc::clone(ended);
        let write = move || {
            let ended = ended.lock().unwrap_or_else(PoisonError::into_inner);
            if *ended { Ok(()) } else { store(cluster, endpoints, voters, &state, &state_dir) }
        };
        match tokio::task::spawn_blocking(write).await {
            Ok(Ok(())) => last_stored = Some(version),
            Ok(Err(error)) => {
                tracing::warn!("{error}: after a restart this node may need a ticket");
            }
            // The process is shutting down.
            Err(_) => {}
        }
    }
}

/// Add to the Raft log the stored rounds of descriptors that the cluster does not know, then record
/// the cluster's new rounds in `rounds`. Never returns.
pub(super) async fn sync_rounds(node: &Node, rounds: &watch::Sender<Rounds>) {
    let member = node.member();
    let mut state = node.member().state();
    let _ = state.wait_for(|current| member.is_in(current)).await;
    let mut before = Arc::clone(&state.borrow_and_update());
    let stored = rounds.borrow().clone();
    for round in stored.all() {
        let unknown = round.unknown_to(state.borrow().published());
        let Some(command) = unknown else { continue };
        while let Err(error) = member.propose(&command).await {
            if matches!(error, MemberError::Refused(_)) {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    node.note_handed_in();
    loop {
        let current = Arc::clone(&state.borrow_and_update());
        rounds.send_if_modified(|rounds| rounds.follow(before.published(), current.published()));
        before = current;
        if state.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
