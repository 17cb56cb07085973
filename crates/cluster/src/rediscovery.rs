//! Former members of a cluster find each other again.
//!
//! Each machine polls the others, and acts on their answers:
//!
//! | answers | step |
//! |---|---|
//! | a member's cluster has a leader | join that cluster, without a ticket |
//! | otherwise, most former voters are waiting | the machine with the newest state refounds |
//! | otherwise | keep polling, until a timeout |
//!
//! After the timeout the waiting machines refound the cluster anyway ([`Founding::lost`]). The
//! absent machines may be gone for good or may still be a cluster, so the new cluster publishes
//! only if the HSDirs have no usable descriptor.
//!
//! A waiting machine is in no cluster, and later joins at most one. A refounded cluster
//! publishes nothing until a majority of the former voters has joined ([`Founding::members_min`]).
//! Machines that remember different voters may found two clusters: members search for another
//! cluster (`find_better`), and the smaller one joins the larger.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tokio::net::{TcpListener, TcpStream};

use crate::access::{Access, Caller, access};
use crate::clock;
use crate::command::{Away, Name32, Rejection};
use crate::files::StoredMembership;
use crate::limits::{
    CLUSTER_ADDRESSES_MAX, CLUSTER_GATHER_MS, CLUSTER_LINK_IDLE_SECONDS_MAX, CLUSTER_OTHERS_SECONDS,
};
use crate::link::{ClusterId, Link, LinkError, Route};
use crate::member::answers::{LinkSlot, answer_each, answer_vault, frame_bytes_max};
use crate::member::{Founding, Host, Member, MemberError};
use crate::protocol::{Met, Request};
use crate::ticket::PeerEndpoint;

const POLL: Duration = Duration::from_millis(CLUSTER_GATHER_MS);

/// Addresses that machines have reported since the membership was stored.
#[derive(Clone, Default)]
struct Moves(Arc<Mutex<BTreeMap<Name32, Vec<String>>>>);

impl Moves {
    fn note(&self, machine: Name32, mut addresses: Vec<String>) {
        addresses.truncate(CLUSTER_ADDRESSES_MAX);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(machine, addresses);
    }

    /// The endpoints at which to try a machine, in order. A clone of the machine can report
    /// addresses too, so the stored addresses come first.
    fn endpoints(&self, stored: &PeerEndpoint) -> Vec<PeerEndpoint> {
        let reported = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let moved = reported.get(&stored.machine).cloned();
        let moved = moved.map(|addresses| PeerEndpoint { machine: stored.machine, addresses });
        [stored.clone()].into_iter().chain(moved).collect()
    }
}

/// The next step of a machine in rediscovery.
enum Step {
    /// Ask this member for admission.
    Join(PeerEndpoint),
    /// Refound the cluster.
    Found(Founding),
    /// Stay outside the cluster: the members no longer know this machine.
    Stay,
}

/// Rejoin the cluster of `membership` or its successor; tries until the future is dropped.
/// `listener` is bound to the host's address. Once `timeout` has passed, the waiting machines
/// refound the cluster without the absent machines.
///
/// # Errors
/// [`Rejection::Stranger`] if this machine was evicted and needs a ticket. An I/O error if the
/// listener cannot be duplicated.
pub async fn gather(
    host: &Host,
    membership: &StoredMembership,
    (listener, timeout): (&std::net::TcpListener, Duration),
) -> Result<Member, MemberError> {
    let refound_at = clock::now() + timeout;
    let mut logged = None;
    let moves = Moves::default();
    let me = host.identity.public();
    // `doors` has the endpoints of all stored machines, including this one.
    let peers: Vec<&PeerEndpoint> =
        membership.doors.iter().filter(|endpoint| endpoint.machine != me).collect();
    loop {
        let shared = share(listener)?;
        // The machine stops answering once the step is known.
        let step = tokio::select! {
            step = poll(host, membership, &peers, &moves, refound_at) => step,
            never = answer_peers(host, membership, &moves, shared) => match never {},
        };
        match step {
            Step::Join(endpoint) => {
                match Member::join(host.clone(), &[endpoint], share(listener)?).await {
                    Ok(member) => return Ok(member),
                    Err(error @ MemberError::Refused(Rejection::Stranger)) => return Err(error),
                    Err(MemberError::NotLetIn(why)) if logged.as_ref() != Some(&why) => {
                        tracing::warn!("the cluster does not let this node in: {why}");
                        logged = Some(why);
                    }
                    Err(error) => tracing::debug!("this machine is not let in yet: {error}"),
                }
            }
            Step::Found(founding) => {
                return Member::found(host.clone(), founding, share(listener)?).await;
            }
            Step::Stay => return Err(Rejection::Stranger.into()),
        }
    }
}

/// Poll the other machines until there is a step to take.
async fn poll(
    host: &Host,
    membership: &StoredMembership,
    peers: &[&PeerEndpoint],
    moves: &Moves,
    refound_at: Duration,
) -> Step {
    let me = host.identity.public();
    let own = membership.doors.iter().find(|endpoint| endpoint.machine == me);
    let has_moved = own.is_some_and(|endpoint| endpoint.addresses != host.arrival.addresses);
    let meet = |endpoints: Vec<PeerEndpoint>| async move {
        for endpoint in endpoints {
            if has_moved {
                host.send_addresses(&endpoint).await;
            }
            if let Ok(met) = host.meet(&endpoint).await {
                return Some((endpoint, met));
            }
        }
        None
    };
    loop {
        tokio::time::sleep(POLL).await;
        let met = join_all(peers.iter().map(|peer| meet(moves.endpoints(peer)))).await;
        let met: Vec<(&PeerEndpoint, Met)> =
            met.iter().flatten().map(|(endpoint, met)| (endpoint, *met)).collect();
        if let Some(step) = decide(me, membership, &met, clock::now() >= refound_at) {
            return step;
        }
    }
}

/// Returns the next step, given the answers in `met`, or `None` to poll again. `is_timed_out`:
/// whether the wait for absent machines has ended.
fn decide(
    me: Name32,
    membership: &StoredMembership,
    met: &[(&PeerEndpoint, Met)],
    is_timed_out: bool,
) -> Option<Step> {
    let found = met.iter().filter_map(|(endpoint, met)| match met {
        Met::Member { cluster, members } => Some((*members, Reverse(*cluster), *endpoint)),
        _ => None,
    });
    // Prefer the cluster with more members, then the lower cluster ID.
    if let Some((_, _, endpoint)) = found.max_by_key(|(members, cluster, _)| (*members, *cluster)) {
        return Some(Step::Join(endpoint.clone()));
    }
    // `Met::Stranger` demands a ticket. From this machine's own cluster, that proves an eviction.
    // From a different cluster it does so only if most of the former voters answer that way.
    let refuses = |(endpoint, met): &&(&PeerEndpoint, Met)| {
        matches!(met, Met::Stranger(_)) && membership.voters.contains(&endpoint.machine)
    };
    let voters = membership.voters.iter().filter(|voter| **voter != me).count();
    let is_evicted = met.iter().any(|(_, met)| *met == Met::Stranger(membership.cluster));
    if is_evicted || met.iter().filter(refuses).count() > voters / 2 {
        return Some(Step::Stay);
    }
    let waiting = met.iter().filter_map(|(endpoint, met)| match met {
        Met::Waits { cluster, changed } if *cluster == membership.cluster => {
            Some((*changed, Reverse(endpoint.machine)))
        }
        _ => None,
    });
    // The machine with the newest state knows the last voters and the evicted machines.
    let waiting: BTreeSet<(u64, Reverse<Name32>)> =
        waiting.chain([(membership.changed, Reverse(me))]).collect();
    if waiting.last().is_none_or(|(_, best)| best.0 != me) {
        return None;
    }
    let is_waiting = |voter: &&Name32| waiting.iter().any(|(_, machine)| machine.0 == **voter);
    let waiting_voters = membership.voters.iter().filter(is_waiting).count();
    let majority = membership.voters.len() / 2 + 1;
    if waiting_voters >= majority {
        let known = membership.known().into_iter().collect();
        let members_min = u16::try_from(majority).unwrap_or(u16::MAX);
        return Some(Step::Found(Founding { known, members_min, lost: membership.lost.clone() }));
    }
    let is_waiting = |entry: &Away| waiting.iter().any(|(_, machine)| machine.0 == entry.machine);
    is_timed_out.then(|| Step::Found(founding_without_absent(membership, is_waiting)))
}

/// Returns the founding of a new cluster in which every machine that is not `is_waiting` counts as
/// lost.
pub(crate) fn founding_without_absent(
    membership: &StoredMembership,
    is_waiting: impl Fn(&Away) -> bool,
) -> Founding {
    Founding {
        known: membership.known().into_iter().collect(),
        members_min: 0,
        lost: known_and_lost(membership).filter(|entry| !is_waiting(entry)).collect(),
    }
}

/// Machines that may form another cluster: all machines that may rejoin without a ticket, voters or
/// not, and the machines that were lost earlier.
fn known_and_lost(membership: &StoredMembership) -> impl Iterator<Item = Away> {
    let StoredMembership { names, lost, .. } = membership;
    let machines = membership.known();
    let lost_earlier =
        lost.iter().filter(|entry| !machines.contains(&entry.machine)).cloned().collect::<Vec<_>>();
    let known = machines.into_iter().map(|machine| {
        let stored = names.iter().find(|entry| entry.machine == machine);
        // Earlier versions stored no names.
        stored.cloned().unwrap_or_else(|| Away { machine, name: String::from(machine) })
    });
    known.chain(lost_earlier)
}

/// Returns when one of `endpoints` is in a cluster that this machine should join: one with more
/// members, or with as many members and a lower cluster ID.
pub(crate) async fn find_better(
    host: &Host,
    member: &Member,
    endpoints: impl Fn() -> Vec<PeerEndpoint>,
) {
    loop {
        tokio::time::sleep(Duration::from_secs(CLUSTER_OTHERS_SECONDS)).await;
        let machines: BTreeSet<Name32> =
            member.current().members().values().map(|record| record.machine).collect();
        let (cluster, _) = member.whose();
        let ours = (cluster, machines.len() as u64);
        let absent: Vec<PeerEndpoint> = endpoints()
            .into_iter()
            .filter(|endpoint| !machines.contains(&endpoint.machine))
            .collect();
        let is_better =
            |met: &Result<Met, LinkError>| met.as_ref().is_ok_and(|met| is_better(met, ours));
        if join_all(absent.iter().map(|endpoint| host.meet(endpoint))).await.iter().any(is_better) {
            return;
        }
    }
}

/// Whether `met` is in a better cluster than `cluster`, whose size is `members`.
fn is_better(met: &Met, (cluster, members): (ClusterId, u64)) -> bool {
    match *met {
        Met::Member { cluster: their_id, members: their_size } if their_id != cluster => {
            (their_size, Reverse(their_id)) > (members, Reverse(cluster))
        }
        _ => false,
    }
}

/// Duplicate the listener's socket. The member and rediscovery accept on it in turn.
///
/// # Errors
/// The I/O error of duplicating or registering the socket.
pub(crate) fn share(listener: &std::net::TcpListener) -> Result<TcpListener, MemberError> {
    let shared = listener.try_clone().and_then(TcpListener::from_std);
    shared.map_err(|error| MemberError::Link(LinkError::Io(error)))
}

/// Answer the other machines' polls with [`Met::Waits`], for as long as the future is polled.
async fn answer_peers(
    host: &Host,
    membership: &StoredMembership,
    moves: &Moves,
    listener: TcpListener,
) -> Infallible {
    let known: BTreeSet<Name32> =
        membership.doors.iter().map(|endpoint| endpoint.machine).collect();
    let known = Arc::new(known);
    let waits = Met::Waits { cluster: membership.cluster, changed: membership.changed };
    let serve = |stream, slot| {
        let (host, known, moves) = (host.clone(), Arc::clone(&known), moves.clone());
        async move {
            let _held: LinkSlot = slot;
            answer_link(stream, &host, &known, &moves, waits).await
        }
    };
    answer_each(listener, |_| false, serve).await
}

/// Answer one request on a link, or a series of vault calls.
async fn answer_link(
    stream: TcpStream,
    host: &Host,
    known: &BTreeSet<Name32>,
    moves: &Moves,
    waits: Met,
) -> Result<(), LinkError> {
    let mut link = Link::accept(stream, &host.identity).await?;
    if !known.contains(&link.peer()) {
        return Err(LinkError::Astray);
    }
    let bytes_max = frame_bytes_max(&*host.keeper, link.peer(), false);
    let mut timeout = POLL * 4;
    loop {
        let read = tokio::time::timeout(timeout, link.read_up_to(bytes_max)).await;
        let (route, request): (Route, Request) = read.unwrap_or(Err(LinkError::Silent))?;
        let back = Route { from: route.to, to: route.from, ..route };
        match request {
            _ if access(&request, Caller::Known) == Access::Refused => {
                return Err(LinkError::Io(io::ErrorKind::NotConnected.into()));
            }
            Request::Meet => return link.write(back, &waits).await,
            Request::Moved(addresses) => {
                moves.note(link.peer(), addresses);
                return link.write(back, &()).await;
            }
            Request::Vault(call) => answer_vault(&*host.keeper, call, &mut link, back).await?,
            // Only a member can answer any other request.
            _ => return Err(LinkError::Io(io::ErrorKind::NotConnected.into())),
        }
        timeout = Duration::from_secs(CLUSTER_LINK_IDLE_SECONDS_MAX);
    }
}

#[cfg(test)]
mod tests;
