//! Chooses the standbys that replace published machines which cannot serve, with and without
//! Roulette. The [`Scheduler`](super::Scheduler) calls it.
//!
//! A standby is *known* if it was published before ([`Selection::last`]). Known standbys are taken
//! first. So an attacker who takes machines down learns only as many further machines as are down
//! at the same time.

use std::collections::BTreeSet;

use rand::CryptoRng;
use rustbalance_types::name32::Name32;

use super::selection::{MEMBERS_MIN, Pool, Selection, shuffled};
use crate::limits::CLUSTER_MEMBERS_MAX;

/// For an epoch of Roulette: returns a selection in which standbys replace the published machines
/// that are not able to serve, or `None` if none is replaced. The epoch goes on.
pub(super) fn replace_failed(
    selection: &Selection,
    pool: Pool<'_>,
    rng: &mut dyn CryptoRng,
) -> Option<Selection> {
    if selection.published.iter().all(|id| pool.able.contains(id)) {
        return None;
    }
    let mut standbys = able_standbys(selection, pool, rng);
    let mut changed = selection.clone();
    for (at, failed) in selection.published.iter().enumerate() {
        if pool.able.contains(failed) {
            continue;
        }
        let Some(successor) = standbys.pop() else { break };
        let is_served = changed.published.iter().any(|id| pool.able.contains(id));
        if is_served && pool.flooded.contains(&successor) {
            break;
        }
        changed.published[at] = successor;
        note_known(&mut changed.last, *failed);
        if !changed.drawn.contains(&successor) {
            changed.drawn.push(successor);
        }
        // Remove the successor from the next epoch, which then draws another machine. `next` must
        // not become empty, because the next epoch would then begin at once.
        changed.next.retain(|id| *id != successor);
        if changed.next.is_empty() {
            changed.next.push(*failed);
        }
    }
    (changed != *selection).then_some(changed)
}

/// For the level `Off`: returns a selection that publishes all machines but `standby` of them, or
/// `None` if nothing changes. Standbys take the place of machines that are not able to serve.
pub(super) fn balance(
    standby: usize,
    selection: &Selection,
    pool: Pool<'_>,
    rng: &mut dyn CryptoRng,
) -> Option<Selection> {
    let Pool { members, able, .. } = pool;
    let publishing = |published| Selection {
        published,
        next: Vec::new(),
        drawn: Vec::new(),
        ..selection.clone()
    };
    if standby == 0 || members.len() < MEMBERS_MIN {
        return Some(publishing(Vec::new())).filter(|all| all != selection);
    }
    let mut wanted = members.len().saturating_sub(standby).max(1);
    if !selection.published.is_empty() {
        // When a known machine joins again, one more machine is wanted. But the known machine has
        // no points yet. Wait for its points, instead of publishing a standby that an attacker does
        // not know.
        let is_awaited = |id: &&Name32| {
            members.contains(*id) && !able.contains(*id) && !selection.published.contains(*id)
        };
        let awaited = selection.last.iter().filter(is_awaited).count();
        wanted -= awaited.min(wanted.saturating_sub(selection.published.len()));
    }
    let (mut chosen, mut unable): (Vec<Name32>, Vec<Name32>) =
        members.iter().filter(|id| selection.publishes(**id)).partition(|id| able.contains(id));
    chosen = shuffled(chosen.into_iter(), rng);
    let mut standbys = able_standbys(selection, pool, rng);
    while chosen.len() < wanted
        && let Some(successor) = standbys.pop()
    {
        chosen.push(successor);
    }
    // A machine that is unable to serve stays published if no standby can take its place.
    unable.truncate(wanted.saturating_sub(chosen.len()));
    chosen.truncate(wanted);
    chosen.extend(unable);
    chosen.sort_unstable();
    let mut balanced = publishing(chosen);
    for id in selection.published.iter().filter(|id| !balanced.published.contains(id)) {
        note_known(&mut balanced.last, *id);
    }
    let before = BTreeSet::from_iter(&selection.published);
    (BTreeSet::from_iter(&balanced.published) != before).then_some(balanced)
}

/// Returns the standbys that are able to serve, sorted so that the best is last. In order of
/// importance, a good standby is not flooded, is known, is ready, is not drawn for the next epoch,
/// and has not had its turn.
fn able_standbys(selection: &Selection, pool: Pool<'_>, rng: &mut dyn CryptoRng) -> Vec<Name32> {
    let mut standbys =
        shuffled(pool.able.iter().filter(|id| !selection.publishes(**id)).copied(), rng);
    standbys.sort_by_key(|id| {
        let is_known = selection.last.contains(id);
        let awaits_turn = !selection.drawn.contains(id);
        let is_not_next = !selection.next.contains(id);
        (!pool.flooded.contains(id), is_known, pool.ready.contains(id), is_not_next, awaits_turn)
    });
    standbys
}

/// Adds `machine` to the `known` machines. If the list is full, drops its oldest entry.
fn note_known(known: &mut Vec<Name32>, machine: Name32) {
    known.retain(|id| *id != machine);
    known.push(machine);
    if known.len() > CLUSTER_MEMBERS_MAX {
        known.remove(0);
    }
}
