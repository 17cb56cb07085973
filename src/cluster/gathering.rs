//! Machines that were members of one cluster, and are none now, find each other again.
//!
//! ```text
//!   a member that has a leader answers -------------------> join it, without a ticket
//!   none does, and more than half of the machines that
//!   voted wait as this one does: the one that knows most
//!   of the cluster founds it anew ------------------------> the others join it
//!   fewer wait -------------------------------------------> go on looking, for a time
//! ```
//!
//! After that time those that wait found it anew as well ([`Founding::lost`]): the others may be
//! gone for good. Or they may be a cluster still, so the new one publishes only what HSDirs do not
//! have.
//!
//! A machine that waits is no member of anything, and a member of at most one cluster later. One
//! that was founded anew publishes nothing until more than half of those that voted have joined it
//! ([`Founding::members_min`]). Where machines remember different votes, two clusters may come of
//! it: members look for others ([`find_better`]), and those of the smaller one join the larger one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tokio::net::{TcpListener, TcpStream};

use super::clock;
use super::command::{Away, Name32, Rejection};
use super::files::Membership;
use super::link::{ClusterId, Link, LinkError, Route};
use super::member::answering::{LinkPlace, answer_each, answer_vault, frame_bytes_max};
use super::member::{Founding, Host, Member, MemberError};
use super::protocol::{Met, Request};
use super::ticket::Door;
use crate::limits::{
    CLUSTER_ADDRESSES_MAX, CLUSTER_GATHER_MS, CLUSTER_LINK_IDLE_SECONDS_MAX, CLUSTER_OTHERS_SECONDS,
};

/// Between two looks at the others.
const LOOK: Duration = Duration::from_millis(CLUSTER_GATHER_MS);

/// The addresses that machines have told since they are in the membership.
#[derive(Clone, Default)]
struct Moves(Arc<Mutex<BTreeMap<Name32, Vec<String>>>>);

impl Moves {
    /// A machine has told its addresses.
    fn note(&self, machine: Name32, mut addresses: Vec<String>) {
        addresses.truncate(CLUSTER_ADDRESSES_MAX);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(machine, addresses);
    }

    /// Where a machine is now.
    fn door(&self, kept: &Door) -> Door {
        let told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let addresses = told.get(&kept.machine).unwrap_or(&kept.addresses).clone();
        Door { machine: kept.machine, addresses }
    }
}

/// What a machine that waits does next.
enum GatherStep<'a> {
    /// Ask this member to let it in.
    Join(&'a Door),
    /// Found the cluster anew.
    Found(Founding),
    /// The members do not know this machine any more.
    Stay,
}

/// Be a member again, of the cluster of this `membership` or of the one that follows it. Tries for
/// as long as the future is polled. `listener` is where the host is reached; after the time
/// `refound` those that wait go on without the others.
///
/// # Errors
/// [`Rejection::Stranger`]: the others have evicted this machine, and it needs a ticket. What the
/// system says about the listener.
pub async fn gather(
    host: &Host,
    membership: &Membership,
    (listener, refound): (&std::net::TcpListener, Duration),
) -> Result<Member, MemberError> {
    let (refound_at, mut told, moves) = (clock::now() + refound, None, Moves::default());
    let me = host.identity.public();
    let others: Vec<&Door> = membership.doors.iter().filter(|door| door.machine != me).collect();
    loop {
        let shared = share(listener)?;
        // Answers no machine any more when the step is known.
        let step = tokio::select! {
            step = look(host, membership, (&others, &moves), refound_at) => step,
            never = wait_for_others(host, membership, &moves, shared) => match never {},
        };
        match step {
            GatherStep::Join(door) => {
                match Member::join(host.clone(), &[moves.door(door)], share(listener)?).await {
                    Ok(member) => return Ok(member),
                    Err(error @ MemberError::Refused(Rejection::Stranger)) => return Err(error),
                    Err(MemberError::NotLetIn(why)) if told.as_ref() != Some(&why) => {
                        tracing::warn!("the cluster does not let this node in: {why}");
                        told = Some(why);
                    }
                    Err(error) => tracing::debug!("this machine is not let in yet: {error}"),
                }
            }
            GatherStep::Found(founding) => {
                return Member::found(host.clone(), founding, share(listener)?).await;
            }
            GatherStep::Stay => return Err(Rejection::Stranger.into()),
        }
    }
}

/// Look at the others until there is something to do.
async fn look<'a>(
    host: &Host,
    membership: &Membership,
    (others, moves): (&[&'a Door], &Moves),
    refound_at: Duration,
) -> GatherStep<'a> {
    let me = host.identity.public();
    let own = membership.doors.iter().find(|door| door.machine == me);
    let has_moved = own.is_some_and(|door| door.addresses != host.arrival.addresses);
    let meet = |door: Door| async move {
        if has_moved {
            host.tell_address(&door).await;
        }
        host.meet(&door).await
    };
    loop {
        tokio::time::sleep(LOOK).await;
        let met = join_all(others.iter().map(|door| meet(moves.door(door)))).await;
        let met: Vec<(&Door, Met)> =
            others.iter().zip(met).filter_map(|(door, met)| Some((*door, met.ok()?))).collect();
        if let Some(step) = decide(me, membership, &met, clock::now() >= refound_at) {
            return step;
        }
    }
}

/// What a machine that waits does next, by those that it has `met`; `None`: it looks again.
/// `is_over`: whether it has waited long enough for those that are away.
fn decide<'a>(
    me: Name32,
    membership: &Membership,
    met: &[(&'a Door, Met)],
    is_over: bool,
) -> Option<GatherStep<'a>> {
    let found = met.iter().filter_map(|(door, met)| match met {
        Met::Member { cluster, members } => Some((*members, Reverse(*cluster), *door)),
        _ => None,
    });
    // More members win, then the lower number of the cluster.
    if let Some((_, _, door)) = found.max_by_key(|(members, cluster, _)| (*members, *cluster)) {
        return Some(GatherStep::Join(door));
    }
    // Another cluster that does not know this machine says nothing of the one that it was in,
    // unless most of those that voted there are in it by now.
    let refuses = |(door, met): &&(&Door, Met)| {
        matches!(met, Met::Stranger(_)) && membership.voters.contains(&door.machine)
    };
    let voters = membership.voters.iter().filter(|voter| **voter != me).count();
    let is_evicted = met.iter().any(|(_, met)| *met == Met::Stranger(membership.cluster));
    if is_evicted || met.iter().filter(refuses).count() > voters / 2 {
        return Some(GatherStep::Stay);
    }
    let waiting = met.iter().filter_map(|(door, met)| match met {
        Met::Waits { cluster, changed } if *cluster == membership.cluster => {
            Some((*changed, Reverse(door.machine)))
        }
        _ => None,
    });
    // The machine with the newest state knows the last voters and the evicted machines.
    let waiting: BTreeSet<(u64, Reverse<Name32>)> =
        waiting.chain([(membership.changed, Reverse(me))]).collect();
    if waiting.last().is_none_or(|(_, best)| best.0 != me) {
        return None;
    }
    let is_there = |voter: &&Name32| waiting.iter().any(|(_, there)| there.0 == **voter);
    let voted = membership.voters.iter().filter(is_there).count();
    let majority = membership.voters.len() / 2 + 1;
    if voted >= majority {
        let known = membership.known().into_iter().collect();
        let members_min = u16::try_from(majority).unwrap_or(u16::MAX);
        return Some(GatherStep::Found(Founding {
            known,
            members_min,
            lost: membership.lost.clone(),
        }));
    }
    let is_there = |one: &Away| waiting.iter().any(|(_, there)| there.0 == one.machine);
    is_over.then(|| GatherStep::Found(without_the_others(membership, is_there)))
}

/// Found the cluster anew without those of its machines that are not there.
pub(super) fn without_the_others(
    membership: &Membership,
    is_there: impl Fn(&Away) -> bool,
) -> Founding {
    Founding {
        known: membership.known().into_iter().collect(),
        members_min: 0,
        lost: known_and_lost(membership).filter(|one| !is_there(one)).collect(),
    }
}

/// Machines that may be a cluster by now: all that come back without a ticket, whether or not they
/// voted, or were members, when this one was; and those that were lost before that.
fn known_and_lost(membership: &Membership) -> impl Iterator<Item = Away> {
    let Membership { names, lost, .. } = membership;
    let all = membership.known();
    let before = lost.iter().filter(|one| !all.contains(&one.machine)).cloned().collect::<Vec<_>>();
    let known = all.into_iter().map(|machine| {
        let named = names.iter().find(|one| one.machine == machine);
        // An earlier version has kept no names.
        named.cloned().unwrap_or_else(|| Away { machine, name: String::from(machine) })
    });
    known.chain(before)
}

/// Comes back when there is another cluster of machines that this member's knows, which has more
/// members, or as many and a lower number: this machine is to join it. `doors` are all that are
/// known.
pub(super) async fn find_better(host: &Host, member: &Member, doors: impl Fn() -> Vec<Door>) {
    loop {
        tokio::time::sleep(Duration::from_secs(CLUSTER_OTHERS_SECONDS)).await;
        let machines: BTreeSet<Name32> =
            member.state().borrow().members().values().map(|one| one.machine).collect();
        let ours = (member.whose().0, machines.len() as u64);
        let away: Vec<Door> =
            doors().into_iter().filter(|door| !machines.contains(&door.machine)).collect();
        let is_better =
            |met: &Result<Met, LinkError>| met.as_ref().is_ok_and(|met| is_better(met, ours));
        if join_all(away.iter().map(|door| host.meet(door))).await.iter().any(is_better) {
            return;
        }
    }
}

/// Whether that is a member of a cluster that this machine is to join, from one with so many
/// members.
fn is_better(met: &Met, (cluster, members): (ClusterId, u64)) -> bool {
    match *met {
        Met::Member { cluster: other, members: more } if other != cluster => {
            (more, Reverse(other)) > (members, Reverse(cluster))
        }
        _ => false,
    }
}

/// The listener, for one of those that use it in turn.
///
/// # Errors
/// What the system says.
pub(super) fn share(listener: &std::net::TcpListener) -> Result<TcpListener, MemberError> {
    let shared = listener.try_clone().and_then(TcpListener::from_std);
    shared.map_err(|error| MemberError::Link(LinkError::Io(error)))
}

/// Tell the other machines that this one waits, for as long as the future is polled.
async fn wait_for_others(
    host: &Host,
    membership: &Membership,
    moves: &Moves,
    listener: TcpListener,
) -> Infallible {
    let known: BTreeSet<Name32> = membership.doors.iter().map(|door| door.machine).collect();
    let known = Arc::new(known);
    let waits = Met::Waits { cluster: membership.cluster, changed: membership.changed };
    let attend = |stream, place| {
        let (host, known, moves) = (host.clone(), Arc::clone(&known), moves.clone());
        async move {
            let _held: LinkPlace = place;
            say_that_we_wait(stream, &host, (&known, &moves), waits).await
        }
    };
    answer_each(listener, |_| false, attend).await
}

/// Answer one question, or those of a vault.
async fn say_that_we_wait(
    stream: TcpStream,
    host: &Host,
    (known, moves): (&BTreeSet<Name32>, &Moves),
    waits: Met,
) -> Result<(), LinkError> {
    let mut link = Link::accept(stream, &host.identity).await?;
    if !known.contains(&link.peer()) {
        return Err(LinkError::Astray);
    }
    let bytes_max = frame_bytes_max(&*host.keeper, link.peer(), false);
    let mut patience = LOOK * 4;
    loop {
        let read = tokio::time::timeout(patience, link.read_up_to(bytes_max)).await;
        let (route, request): (Route, Request) = read.unwrap_or(Err(LinkError::Silent))?;
        let back = Route { from: route.to, to: route.from, ..route };
        match request {
            Request::Meet => return link.write(back, &waits).await,
            Request::Moved(addresses) => {
                moves.note(link.peer(), addresses);
                return link.write(back, &()).await;
            }
            Request::Vault(call) => answer_vault(&*host.keeper, call, &mut link, back).await?,
            _ => return Err(LinkError::Io(io::ErrorKind::NotConnected.into())),
        }
        patience = Duration::from_secs(CLUSTER_LINK_IDLE_SECONDS_MAX);
    }
}

#[cfg(test)]
mod tests;
