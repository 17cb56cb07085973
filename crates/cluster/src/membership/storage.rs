//! What a member stores for the machine's next member: the membership, and the published rounds.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

use crate::command::{Away, Name32};
use crate::files::{FileError, StoredMembership};
use crate::ledger::Rounds;
use crate::link::ClusterId;
use crate::member::{Member, MemberError, RETRY};
use crate::node::Node;
use crate::state::{MemberRecord, State};
use crate::ticket::PeerEndpoint;

/// Store the membership. Machines that are away keep their last addresses and names.
pub(super) fn keep(member: &Member, state_dir: &Path) -> Result<(), FileError> {
    let state = member.current();
    store(member.whose().0, member.doors(), member.voters(), &state, state_dir)
}

fn store(
    cluster: ClusterId,
    mut doors: Vec<PeerEndpoint>,
    voters: Vec<Name32>,
    state: &State,
    state_dir: &Path,
) -> Result<(), FileError> {
    let before = StoredMembership::load(state_dir)?;
    let (before, before_names) =
        before.map(|before| (before.doors, before.names)).unwrap_or_default();
    let mut names = Vec::new();
    for away in state.known() {
        if doors.iter().all(|endpoint| endpoint.machine != away) {
            doors.extend(before.iter().find(|endpoint| endpoint.machine == away).cloned());
            names.extend(before_names.iter().find(|one| one.machine == away).cloned());
        }
    }
    let name = |one: &MemberRecord| Away { machine: one.machine, name: one.name.clone() };
    names.extend(state.members().values().map(name));
    let (known, lost) = (state.known().collect(), state.lost().to_vec());
    let changed = state.changed().max(state.votes_since());
    StoredMembership { cluster, changed, doors, known, voters, names, lost }.store(state_dir)
}

/// The stored names of machines, read again when a machine joins or leaves.
#[derive(Debug, Default)]
pub(super) struct KeptNames(Mutex<(u64, Vec<Away>)>);

impl KeptNames {
    /// Machines that come back without a ticket, and are neither members nor lost: by name, or by
    /// identity where a name is not known or another machine has it as well.
    pub(super) fn away(&self, state_dir: &Path, state: &State) -> Vec<String> {
        let is_away = |machine: &Name32| {
            state.members().values().all(|one| one.machine != *machine)
                && state.lost().iter().all(|one| one.machine != *machine)
        };
        let away: Vec<Name32> = state.known().filter(is_away).collect();
        if away.is_empty() {
            return Vec::new();
        }
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.0 != state.changed() {
            let read = StoredMembership::load(state_dir).ok().flatten();
            *kept = (state.changed(), read.map(|read| read.names).unwrap_or_default());
        }
        let name = |machine: &Name32| {
            let known = kept.1.iter().find(|one| one.machine == *machine);
            known.map(|one| one.name.clone())
        };
        let members = state.members().values().map(|one| one.name.clone());
        let all = members.chain(state.lost().iter().map(|one| one.name.clone()));
        let all: Vec<String> = all.chain(away.iter().filter_map(name)).collect();
        let is_alone = |name: &String| all.iter().filter(|other| *other == name).count() == 1;
        away.iter()
            .map(|one| name(one).filter(is_alone).unwrap_or_else(|| String::from(*one)))
            .collect()
    }
}

/// Store the membership when this member ends: the voters may have just changed.
pub(super) fn keep_last(node: &Node, state_dir: &Path) {
    let member = node.member();
    let counts = counts(member, &member.current());
    if counts && let Err(error) = keep(member, state_dir) {
        tracing::warn!("{error}: this node remembers an earlier state of its cluster");
    }
}

/// Whether the member's view is worth storing. A refounded cluster counts once enough machines have
/// joined: until then, the stored voters of the previous cluster decide which have to.
fn counts(member: &Member, state: &State) -> bool {
    !state.lacks_members() && !state.has_removed(member.id()) && !member.voters().is_empty()
}

/// Whether storing has ended. Locked during each write, which may outlast the member on a slow
/// disk.
pub type Closed = Arc<Mutex<bool>>;

/// Store the membership each time it changes, until `closed`. Never returns.
pub(super) async fn keep_up(node: &Node, state_dir: &Path, closed: &Closed) {
    let (mut kept, mut state) = (None, node.member().state());
    loop {
        // The set of voters is not part of the state.
        let _ = tokio::time::timeout(RETRY * 5, state.changed()).await;
        let member = node.member();
        let current = Arc::clone(&state.borrow_and_update());
        let (changed, counts) = (current.changed(), counts(member, &current));
        let now = (changed, member.voters());
        if !counts || kept.as_ref() == Some(&now) {
            continue;
        }
        // A slow disk holds up no heartbeat.
        let (cluster, endpoints, voters) = (member.whose().0, member.doors(), member.voters());
        let (state, state_dir) = (member.current(), state_dir.to_owned());
        let closed = Arc::clone(closed);
        let stored = move || {
            let closed = closed.lock().unwrap_or_else(PoisonError::into_inner);
            if *closed { Ok(()) } else { store(cluster, endpoints, voters, &state, &state_dir) }
        };
        match tokio::task::spawn_blocking(stored).await {
            Ok(Ok(())) => kept = Some(now),
            Ok(Err(error)) => {
                tracing::warn!("{error}: after a restart this node may need a ticket");
            }
            // The process ends.
            Err(_) => {}
        }
    }
}

/// Report recent rounds that the cluster does not know, then record its new ones. Never returns.
pub(super) async fn keep_rounds(node: &Node, rounds: &watch::Sender<Rounds>) {
    let (member, mut state) = (node.member(), node.member().state());
    let _ = state.wait_for(|now| member.is_in(now)).await;
    let mut before = Arc::clone(&state.borrow_and_update());
    let kept = rounds.borrow().clone();
    for round in kept.all() {
        let unknown = round.unknown_to(state.borrow().published());
        let Some(confession) = unknown else { continue };
        while let Err(error) = member.propose(&confession).await {
            if matches!(error, MemberError::Refused(_)) {
                break;
            }
            tokio::time::sleep(RETRY).await;
        }
    }
    node.note_handed_in();
    loop {
        let now = Arc::clone(&state.borrow_and_update());
        rounds.send_if_modified(|rounds| rounds.follow(before.published(), now.published()));
        before = now;
        if state.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
