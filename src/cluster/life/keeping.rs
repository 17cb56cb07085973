//! What a member writes down for its next life: where it is a member, and what was published.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

use crate::cluster::command::{Away, Name32};
use crate::cluster::files::{FileError, Membership};
use crate::cluster::ledger::Rounds;
use crate::cluster::link::ClusterId;
use crate::cluster::member::{Member, MemberError, RETRY};
use crate::cluster::node::Node;
use crate::cluster::state::State;
use crate::cluster::ticket::Door;

/// Keep where this machine is a member. Machines that are away have the addresses and names that
/// they had before.
pub(super) fn keep(member: &Member, state_dir: &std::path::Path) -> Result<(), FileError> {
    let state = Arc::clone(&member.state().borrow());
    store(member.whose().0, (member.doors(), member.voters()), &state, state_dir)
}

/// See [`keep`].
fn store(
    cluster: ClusterId,
    (mut doors, voters): (Vec<Door>, Vec<Name32>),
    state: &State,
    state_dir: &std::path::Path,
) -> Result<(), FileError> {
    let before = Membership::load(state_dir)?;
    let (before, before_names) =
        before.map(|before| (before.doors, before.names)).unwrap_or_default();
    let mut names = Vec::new();
    for away in state.known() {
        if doors.iter().all(|door| door.machine != away) {
            doors.extend(before.iter().find(|door| door.machine == away).cloned());
            names.extend(before_names.iter().find(|one| one.machine == away).cloned());
        }
    }
    let name = |one: &crate::cluster::state::MemberRecord| Away {
        machine: one.machine,
        name: one.name.clone(),
    };
    names.extend(state.members().values().map(name));
    let (known, lost) = (state.known().collect(), state.lost().to_vec());
    let changed = state.changed().max(state.votes_since());
    Membership { cluster, changed, doors, known, voters, names, lost }.store(state_dir)
}

/// The names of machines as they are kept, read again when another machine comes or goes.
#[derive(Debug, Default)]
pub(super) struct KeptNames(Mutex<(u64, Vec<Away>)>);

impl KeptNames {
    /// Machines that come back without a ticket, and are neither members nor lost: by name, or by
    /// identity where a name is not known or another machine has it as well.
    pub(super) fn away(&self, state_dir: &std::path::Path, state: &State) -> Vec<String> {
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
            let read = Membership::load(state_dir).ok().flatten();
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

/// Keep it once more, when this member ends: it may have taken in who votes, and with what majority
/// the others go on, a moment ago.
pub(super) fn keep_last(node: &Node, state_dir: &std::path::Path) {
    let (member, state) = (node.member(), node.member().state());
    let counts = counts(member, &state.borrow());
    if counts && let Err(error) = keep(member, state_dir) {
        tracing::warn!("{error}: this node remembers an earlier state of its cluster");
    }
}

/// Whether what a member knows is worth keeping. A cluster that was founded anew counts once enough
/// machines have come: until then, what is known of the one before says who has to.
fn counts(member: &Member, state: &State) -> bool {
    !state.lacks_members() && !state.has_removed(member.id()) && !member.voters().is_empty()
}

/// Whether nothing more is to be kept, held for as long as a file is written: a slow disk may be at
/// it when the member has ended.
pub(super) type Closed = Arc<Mutex<bool>>;

/// Keep it each time that it changes, until that is `closed`. Does not come back.
pub(super) async fn keep_up(node: &Node, state_dir: &std::path::Path, closed: &Closed) {
    let (mut kept, mut state) = (None, node.member().state());
    loop {
        // The set of voters is not part of the state.
        let _ = tokio::time::timeout(RETRY * 5, state.changed()).await;
        let member = node.member();
        let (changed, counts) = {
            let state = state.borrow_and_update();
            (state.changed(), counts(member, &state))
        };
        let now = (changed, member.voters());
        if !counts || kept.as_ref() == Some(&now) {
            continue;
        }
        // A slow disk holds up no heartbeat.
        let ((cluster, _), known) = (member.whose(), (member.doors(), member.voters()));
        let (state, state_dir) = (Arc::clone(&member.state().borrow()), state_dir.to_owned());
        let closed = Arc::clone(closed);
        let stored = move || {
            let closed = closed.lock().unwrap_or_else(PoisonError::into_inner);
            if *closed { Ok(()) } else { store(cluster, known, &state, &state_dir) }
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

/// Hand in what was published lately and the cluster does not know, then note what it publishes.
/// Does not come back.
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
