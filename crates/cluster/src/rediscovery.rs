//! Lets the former members of a cluster find each other again, after a restart or a network
//! partition. `Membership` calls [`rediscover`] whenever this machine has a stored cluster but is
//! not a member.
//!
//! A machine in rediscovery is *waiting*. It polls the other machines, and acts on their answers.
//! To *refound* the cluster is to found a new one, which the others can join without a ticket.
//!
//! | answers | action |
//! |---|---|
//! | some machine is in a cluster that has a leader | join that cluster, without a ticket |
//! | otherwise, most former voters are waiting | the machine with the newest state refounds |
//! | otherwise, most known machines are waiting | keep polling, until a short timeout |
//! | otherwise | keep polling, until the configured timeout |
//!
//! A cluster that was refounded by a majority publishes nothing until it has as many members as a
//! majority of the former voters ([`Founding::members_min`]). A waiting machine joins at most one
//! cluster.
//!
//! After a timeout the waiting machines refound the cluster without a majority, and record the
//! absent machines as *lost* ([`Founding::lost`]). The lost machines may still run a cluster of
//! their own, so the new cluster takes the address over only if they serve no visitor.
//!
//! This restriction applies even if most machines are waiting. A machine gives up its vote when it
//! stops, so the last running machine can be the only voter, and can run the old cluster alone.
//!
//! A founder may have missed admissions and evictions. No machine forgets them by joining it: the
//! vaults' reports bring them to all machines, also during rediscovery.
//!
//! Machines that remember different voters may found two clusters. So members keep searching for
//! another cluster (`find_better_cluster`), and the members of the smaller one join the larger.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;

use crate::access::{Access, Caller, access};
use crate::command::{Name32, NamedMachine, Rejection};
use crate::files::StoredMembership;
use crate::limits::{
    CLUSTER_ADDRESSES_MAX, CLUSTER_GATHER_MS, CLUSTER_LINK_IDLE_SECONDS_MAX,
    CLUSTER_MOST_WAITING_MS, CLUSTER_OTHERS_SECONDS,
};
use crate::link::{ClusterId, Link, LinkError, Route};
use crate::member::answers::{answer_vault, frame_bytes_max};
use crate::member::{Founding, Host, Member, MemberError};
use crate::protocol::{MeetAnswer, Request};
use crate::slots::{LinkSlot, accept_links};
use crate::socket::{LinkListener, PeerSocket};
use crate::ticket::PeerEndpoint;

const POLL: Duration = Duration::from_millis(CLUSTER_GATHER_MS);

/// The new addresses of machines that have moved since the membership was stored, as those machines
/// have reported them.
#[derive(Clone, Default)]
struct MovedAddresses(Arc<Mutex<BTreeMap<Name32, Vec<String>>>>);

impl MovedAddresses {
    fn note(&self, machine: Name32, mut addresses: Vec<String>) {
        addresses.truncate(CLUSTER_ADDRESSES_MAX);
        self.0.lock().insert(machine, addresses);
    }

    /// Returns the endpoints at which to try a machine, in order. The stored addresses come first,
    /// because a report may be from an impostor that has a copy of the machine's key.
    fn endpoints(&self, stored: &PeerEndpoint) -> Vec<PeerEndpoint> {
        let reported = self.0.lock();
        let moved = reported.get(&stored.machine).cloned();
        let moved = moved.map(|addresses| PeerEndpoint { machine: stored.machine, addresses });
        [stored.clone()].into_iter().chain(moved).collect()
    }
}

/// Measures for how long most of the cluster's machines have been waiting.
#[derive(Default)]
struct MostWaiting {
    since: Option<Duration>,
}

impl MostWaiting {
    /// Takes the `answers` of one poll. Returns for how long more than half of the known machines,
    /// including this one, have been waiting while no machine has answered as a member.
    fn update(
        &mut self,
        membership: &StoredMembership,
        answers: &[(&PeerEndpoint, MeetAnswer)],
        now: Duration,
    ) -> Duration {
        let all_wait = answers.iter().all(|(_, answer)| matches!(answer, MeetAnswer::Waits { .. }));
        let is_majority = (answers.len() + 1) * 2 > membership.known().len();
        self.since = (all_wait && is_majority).then_some(self.since.unwrap_or(now));
        self.since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }
}

/// The next step of a machine in rediscovery.
enum Step {
    /// Ask this member for admission.
    Join(PeerEndpoint),
    /// Refound the cluster.
    Found(Founding),
    /// Stay outside the cluster: this machine was evicted, and needs a ticket.
    StayOutside,
}

/// Runs rediscovery until this machine has rejoined or refounded the cluster of `membership`, and
/// returns the new member.
///
/// `listener` must be bound to the address of `host`. Once `timeout` has passed, the waiting
/// machines refound the cluster without the absent machines. They do so earlier if they are more
/// than half of the cluster's machines.
///
/// # Errors
/// [`Rejection::Stranger`] if this machine was evicted and needs a ticket.
pub(crate) async fn rediscover(
    host: &Host,
    mut membership: StoredMembership,
    listener: &LinkListener,
    timeout: Duration,
) -> Result<Member, MemberError> {
    let refound_at = clock::boot_time() + timeout;
    let mut logged_refusal = None;
    let moves = MovedAddresses::default();
    let own_answer = MeetAnswer::Waits { cluster: membership.cluster, changed: membership.changed };
    loop {
        // Answer the other machines' polls only until this machine has decided on its step.
        let step = tokio::select! {
            step = poll(host, &mut membership, &moves, refound_at) => step,
            never = answer_peers(host, own_answer, &moves, Arc::clone(listener)) => never,
        };
        match step {
            Step::Join(endpoint) => {
                match Member::join(host.clone(), &[endpoint], Arc::clone(listener)).await {
                    Ok(member) => return Ok(member),
                    Err(MemberError::NotLetIn(why)) if logged_refusal.as_ref() != Some(&why) => {
                        tracing::warn!("the cluster does not let this node in: {why}");
                        logged_refusal = Some(why);
                    }
                    Err(error) => tracing::debug!("this machine is not let in yet: {error}"),
                }
            }
            Step::Found(founding) => {
                return Member::found(host.clone(), founding, Arc::clone(listener)).await;
            }
            Step::StayOutside => return Err(Rejection::Stranger.into()),
        }
    }
}

/// Poll the other machines until there is a step to take. Keeps `membership` up to date.
async fn poll(
    host: &Host,
    membership: &mut StoredMembership,
    moves: &MovedAddresses,
    refound_at: Duration,
) -> Step {
    let me = host.identity.public();
    let own_endpoint = membership.endpoints.iter().find(|endpoint| endpoint.machine == me);
    let has_moved =
        own_endpoint.is_some_and(|endpoint| endpoint.addresses != host.arrival.addresses);
    let ask_machine = |endpoints: Vec<PeerEndpoint>| async move {
        for endpoint in endpoints {
            if has_moved {
                host.send_addresses(&endpoint).await;
            }
            if let Ok(answer) = host.meet(&endpoint).await {
                return Some((endpoint, answer));
            }
        }
        None
    };
    let mut most_waiting = MostWaiting::default();
    loop {
        tokio::time::sleep(POLL).await;
        let peers = membership.endpoints.iter().filter(|endpoint| endpoint.machine != me);
        let answers = join_all(peers.map(|peer| ask_machine(moves.endpoints(peer)))).await;
        if let Ok(Some(current)) = host.membership.get() {
            *membership = current;
        }
        let answers = answers.iter().flatten().map(|(endpoint, answer)| (endpoint, *answer));
        let is_evicted =
            |endpoint: &PeerEndpoint| membership.evictions.is_evicted(endpoint.machine);
        let answers = Vec::from_iter(answers.filter(|(endpoint, _)| !is_evicted(endpoint)));
        let now = clock::boot_time();
        let waited = most_waiting.update(membership, &answers, now);
        let is_timed_out = now >= refound_at || waited >= host.pace.ms(CLUSTER_MOST_WAITING_MS);
        if let Some(step) = decide(me, membership, &answers, is_timed_out) {
            return step;
        }
    }
}

/// Returns the next step, given the other machines' `answers`, or `None` to poll again.
/// `is_timed_out` is whether the wait for absent machines has ended.
fn decide(
    me: Name32,
    membership: &StoredMembership,
    answers: &[(&PeerEndpoint, MeetAnswer)],
    is_timed_out: bool,
) -> Option<Step> {
    // A member of this machine's last cluster knows no less than this machine.
    let is_refused =
        answers.iter().any(|(_, answer)| *answer == MeetAnswer::Stranger(membership.cluster));
    if is_refused || membership.evictions.is_evicted(me) {
        return Some(Step::StayOutside);
    }
    let clusters = answers.iter().filter_map(|(endpoint, answer)| match answer {
        MeetAnswer::Member { cluster, members } => Some((*members, Reverse(*cluster), *endpoint)),
        _ => None,
    });
    // Prefer the cluster with more members, then the lower cluster ID.
    let best = clusters.max_by_key(|(members, cluster, _)| (*members, *cluster));
    if let Some((_, _, endpoint)) = best {
        return Some(Step::Join(endpoint.clone()));
    }
    let waiting = answers.iter().filter_map(|(endpoint, answer)| match answer {
        MeetAnswer::Waits { cluster, changed } if *cluster == membership.cluster => {
            Some((*changed, Reverse(endpoint.machine)))
        }
        _ => None,
    });
    // Only the waiting machine with the newest state may refound, because it knows the latest
    // voters and evictions. The newest state has the highest `changed`: the log index of the last
    // change of members or voters. In a tie, the lowest key wins.
    let waiting: BTreeSet<(u64, Reverse<Name32>)> =
        waiting.chain([(membership.changed, Reverse(me))]).collect();
    if waiting.last().is_none_or(|(_, best)| best.0 != me) {
        return None;
    }
    let is_waiting = |machine: Name32| waiting.iter().any(|(_, Reverse(other))| *other == machine);
    let waiting_voters = membership.voters.iter().filter(|voter| is_waiting(**voter)).count();
    let majority = membership.voters.len() / 2 + 1;
    if waiting_voters >= majority {
        let known = membership.known().into_iter().collect();
        let members_min = u16::try_from(majority).unwrap_or(u16::MAX);
        return Some(Step::Found(Founding { known, members_min, lost: membership.lost.clone() }));
    }
    is_timed_out.then(|| {
        Step::Found(founding_without_absent(membership, |entry| is_waiting(entry.machine)))
    })
}

/// Returns the terms for refounding the cluster without a majority. Every machine for which
/// `is_waiting` returns `false` is recorded as lost.
pub(crate) fn founding_without_absent(
    membership: &StoredMembership,
    is_waiting: impl Fn(&NamedMachine) -> bool,
) -> Founding {
    Founding {
        known: membership.known().into_iter().collect(),
        members_min: 0,
        lost: named_machines(membership).filter(|entry| !is_waiting(entry)).collect(),
    }
}

/// Returns the machines that may rejoin without a ticket, whether or not they were voters.
fn named_machines(membership: &StoredMembership) -> impl Iterator<Item = NamedMachine> {
    membership.known().into_iter().map(|machine| {
        let stored = membership.names.iter().find(|entry| entry.machine == machine);
        // A stored membership may lack the names.
        stored.cloned().unwrap_or_else(|| NamedMachine { machine, name: String::from(machine) })
    })
}

/// Polls the machines in `endpoints` that are not in the cluster of `member`. Returns once one of
/// them is in a *better* cluster, which this machine should join. A cluster is better if it has
/// more members, or as many members and a lower cluster ID.
pub(crate) async fn find_better_cluster(
    host: &Host,
    member: &Member,
    endpoints: impl Fn() -> Vec<PeerEndpoint>,
) {
    loop {
        tokio::time::sleep(Duration::from_secs(CLUSTER_OTHERS_SECONDS)).await;
        let machines = member.current().machines();
        let ours = (member.cluster_id(), machines.len() as u64);
        let mut absent = endpoints();
        absent.retain(|endpoint| !machines.contains(&endpoint.machine));
        let answers = join_all(absent.iter().map(|endpoint| host.meet(endpoint))).await;
        if answers.iter().flatten().any(|answer| is_better(answer, ours)) {
            return;
        }
    }
}

/// Whether the machine that gave `answer` is in a better cluster than `cluster`, which has this
/// number of `members`.
fn is_better(answer: &MeetAnswer, (cluster, members): (ClusterId, u64)) -> bool {
    match *answer {
        MeetAnswer::Member { cluster: their_id, members: their_size } if their_id != cluster => {
            (their_size, Reverse(their_id)) > (members, Reverse(cluster))
        }
        _ => false,
    }
}

/// Answers the other machines' polls with `own_answer`, until the future is dropped.
async fn answer_peers(
    host: &Host,
    own_answer: MeetAnswer,
    moves: &MovedAddresses,
    listener: LinkListener,
) -> ! {
    let serve = |stream, slot| {
        let host = host.clone();
        let moves = moves.clone();
        async move {
            // The link counts against the limit of open links until this slot is dropped.
            let _slot: LinkSlot = slot;
            answer_link(stream, &host, &moves, own_answer).await
        }
    };
    // During rediscovery, no IP address counts as that of a member.
    accept_links(listener, |_| false, serve).await
}

/// Serves one incoming link of another machine. Answers a poll or records a move, and then closes
/// the link. Calls to the vault, which holds the keys, keep the link open.
async fn answer_link(
    stream: PeerSocket,
    host: &Host,
    moves: &MovedAddresses,
    own_answer: MeetAnswer,
) -> Result<(), LinkError> {
    let mut link = Link::accept(stream, &host.identity).await?;
    let peer = link.peer();
    let bytes_max = frame_bytes_max(&*host.services, peer, false);
    let mut timeout = POLL * 4;
    loop {
        let read = tokio::time::timeout(timeout, link.read(bytes_max)).await;
        let (route, request): (Route, Request) = read.unwrap_or(Err(LinkError::Silent))?;
        let reply_route = Route { from: route.to, to: route.from, ..route };
        let caller = host.membership.read(|stored| Caller::by_key(stored, peer));
        if access(&request, caller) == Access::Refused {
            return Err(LinkError::not_connected());
        }
        match request {
            Request::Meet if caller == Caller::Evicted => {
                return link.write(reply_route, &MeetAnswer::Stranger(ClusterId::default())).await;
            }
            Request::Meet => return link.write(reply_route, &own_answer).await,
            Request::Evictions => {
                let evictions = host.membership.read(|stored| stored.evictions.only(peer));
                return link.write(reply_route, &evictions).await;
            }
            Request::Moved(addresses) => {
                moves.note(peer, addresses);
                return link.write(reply_route, &()).await;
            }
            Request::Vault(call) => {
                answer_vault(&*host.services, call, &mut link, reply_route).await?;
            }
            // Only a member can answer any other request.
            _ => return Err(LinkError::not_connected()),
        }
        timeout = Duration::from_secs(CLUSTER_LINK_IDLE_SECONDS_MAX);
    }
}
