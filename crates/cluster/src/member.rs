//! A *member*: one process of a machine in a cluster. It founds or joins the cluster, answers the
//! other members, and proposes commands for the Raft log. Members send each other periodic status
//! *reports*.
//!
//! To join, a machine sends `Request::Join` with its ticket to any member. That member commits
//! `Command::Admit`, and answers with the new member's ID and the list of members. The new member
//! then sends `Request::Ready`. The leader replicates the log to the new member, and makes it a
//! voter if there are not enough voters yet.

pub(crate) mod answers;
pub mod granted_keys;
mod host;
mod machines;
mod referrals;
mod reports;
mod service_details;
mod shared_points;
mod tokens;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use rustbalance_types::clock;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;

pub use self::host::Host;
use self::host::{REQUEST_TIMEOUT, peer};
use self::shared_points::ClosingReports;
use self::tokens::MemberToken;
use crate::command::{Command, MemberId, Name32, NamedMachine, Outcome, Rejection, Written};
use crate::evictions::Evictions;
use crate::files::MembershipFile;
use crate::keys::join::HostServices;
use crate::limits::{CLUSTER_POINTS_SILENCE_MS, CLUSTER_SNAPSHOT_MS_MAX, CLUSTER_TICKET_BYTES_MAX};
use crate::link::{ClusterId, LinkError};
use crate::pace::Pace;
use crate::point_closing::store::SharedPoints;
use crate::protections::ServiceProtections;
use crate::protocol::{
    AcceptedPointNames, Arrival, Committed, JoinAnswer, MemberList, Report, Request, Served,
    ServicePorts, Welcome,
};
use crate::raft::Peer;
use crate::raft::engine::{EngineError, RaftLog, Wrote};
use crate::raft::network::{Asker, MemberClient};
use crate::socket::LinkListener;
use crate::state::{MemberRecord, State};
use crate::ticket::{PeerEndpoint, TicketError};

/// The timeout of a request of a joining machine, whose answer waits for several commits.
const JOIN_REQUEST_MS: u64 = 10_000;

/// The pause before a failed request is repeated.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The size limit of a message from a non-member. It has room for a join request: a ticket, the
/// machine's details and its services.
pub(crate) const NON_MEMBER_BYTES_MAX: u32 = 3 * CLUSTER_TICKET_BYTES_MAX as u32;

/// Why an operation of a member has failed.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// A link to another member failed.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The ticket is invalid.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// The cluster has rejected the command.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// Another running process has this machine's key.
    #[error(
        "a process with this machine's key is in the cluster as {0:?}, and answers: this is a copy \
         of that machine; remove `node.key` and `cluster.json` from its state directory, and let \
         it in with a ticket"
    )]
    Cloned(String),
    /// The machine's services differ from the cluster's, so it could not act as the publisher.
    #[error("{0}: all nodes have to have the same services")]
    OtherServices(String),
    /// The cluster does not admit the machine.
    #[error("{0}")]
    NotLetIn(String),
    /// The member's request for keys has failed.
    #[error("keys have not come: {0}")]
    NoKeys(String),
    /// The cluster cannot handle the request now; a retry may succeed.
    #[error("{0}: try again")]
    Later(String),
    /// A node cannot be replaced in the descriptors: it is not listed there, or no unlisted node
    /// (a *standby*) has as many introduction points.
    #[error(
        "the node is not published, or no standby node has as many introduction points: see \
         [cluster.hydra] standby"
    )]
    NoStandby,
    /// Nodes would be replaced in the descriptors more often than clients can follow.
    #[error("too many swaps for now: see [cluster.hydra] swaps_per_hour")]
    TooManySwaps,
    /// The cluster has no Raft leader.
    #[error("the cluster has no leader: more than half of its members do not answer")]
    NoLeader,
    /// The Raft engine has failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Another member's last report.
struct ReceivedReport {
    /// The time of arrival, by our clock.
    at: Duration,
    report: Report,
    /// How far the member's clock is ahead of ours, in milliseconds.
    skew_ms: i64,
    /// The number of clients that the member serves.
    clients: u64,
    /// Bytes per second from and to the member's clients.
    traffic: Option<(u64, u64)>,
}

/// A connection to a leader, and that leader's ID.
type LeaderConnection = tokio::sync::Mutex<Option<(MemberId, MemberClient)>>;

/// The onion addresses and introduction points that a member serves.
pub type Serves = Arc<Vec<Served>>;

/// The parameters of a new cluster. They are empty unless the new cluster replaces a previous
/// cluster that has lost more than half of its members at once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Founding {
    /// Machines of the previous cluster, which may join without a ticket.
    pub known: Vec<Name32>,
    /// Nothing is published until the cluster has this many members.
    pub(crate) members_min: u16,
    /// Voters of the previous cluster that do not answer. They may still run as a separate cluster.
    pub lost: Vec<NamedMachine>,
}

/// A handle to this process's member: its Raft log, and the other members' reports.
#[derive(Clone)]
pub struct Member {
    log: RaftLog,
    /// This member's key, cluster ID and member ID, with which it sends requests.
    asker: Arc<Asker>,
    pace: Pace,
    /// Access to this machine's services and their keys.
    host_services: Arc<dyn HostServices>,
    /// The same file as [`Host::membership`].
    file: Arc<MembershipFile>,
    /// The evictions that came with this member's admission.
    welcome_evictions: Arc<Evictions>,
    /// The list of members that another member has sent, and the sender's ID (`None` for the list
    /// with which this member started). The list is used while it is newer than the local log.
    peer_list: Arc<Mutex<(MemberList, Option<MemberId>)>>,
    /// Each other member's last report.
    last_reports: Arc<Mutex<BTreeMap<MemberId, ReceivedReport>>>,
    /// Members at whose address no process listens any more.
    ended_members: Arc<Mutex<BTreeSet<MemberId>>>,
    /// When each other member last answered a request of this member.
    answered_at: Arc<Mutex<BTreeMap<MemberId, Duration>>>,
    /// The latest round trips to each other member.
    round_trips: Arc<Mutex<BTreeMap<MemberId, VecDeque<Duration>>>>,
    /// The onion addresses and introduction points of each other member.
    served: Arc<watch::Sender<BTreeMap<MemberId, Serves>>>,
    /// The *protections* of each member, including this one: its use of proof of work, client
    /// authorization and anonymity. A member's entry is updated before its entry in `served`.
    protections: Arc<Mutex<BTreeMap<MemberId, Arc<ServiceProtections>>>>,
    /// For each member, including this one: the introduction points in the descriptors that it has
    /// uploaded and that HSDirs have accepted.
    accepted_points: Arc<Mutex<BTreeMap<MemberId, Arc<AcceptedPointNames>>>>,
    /// The ports of each member's services, including this member's.
    ports: Arc<Mutex<BTreeMap<MemberId, Arc<ServicePorts>>>>,
    /// The points that this machine and the other machines share.
    pub(crate) shared_points: SharedPoints,
    /// Each other member's view of the absent machines and their points.
    closing_reports: Arc<Mutex<BTreeMap<MemberId, Arc<ClosingReports>>>>,
    /// The random token by which each other member's process identifies itself on its connections.
    tokens: Arc<Mutex<BTreeMap<MemberId, MemberToken>>>,
    old_release_warnings: Arc<Repeats>,
    /// Aborts the task that answers other machines.
    listener_task: Arc<Mutex<Option<AbortHandle>>>,
    /// The number of clients that this member serves.
    clients: Arc<AtomicU64>,
    /// Bytes per second from and to this member's clients.
    traffic: Arc<Mutex<Option<(u64, u64)>>>,
    /// The connections by which the last commands went to the leader. On a long route, the
    /// renewals of the permit keep one of them busy.
    to_leader: Arc<[LeaderConnection; 2]>,
    /// Connections on which this member asks other members to serve some of its onion clients.
    referral_links: Arc<tokio::sync::Mutex<BTreeMap<MemberId, MemberClient>>>,
    /// The same counter as [`Host::wrong_frames`].
    wrong_frames: Arc<AtomicU64>,
}

impl Member {
    async fn start(asker: Asker, host: &Host, members: MemberList) -> Result<Member, MemberError> {
        let asker = Arc::new(asker);
        Ok(Member {
            log: RaftLog::start(&asker, host.pace).await?,
            asker,
            pace: host.pace,
            host_services: Arc::clone(&host.services),
            file: Arc::clone(&host.membership),
            welcome_evictions: Arc::default(),
            wrong_frames: Arc::clone(&host.wrong_frames),
            peer_list: Arc::new(Mutex::new((members, None))),
            last_reports: Arc::default(),
            ended_members: Arc::default(),
            answered_at: Arc::default(),
            round_trips: Arc::default(),
            served: Arc::default(),
            protections: Arc::default(),
            accepted_points: Arc::default(),
            ports: Arc::default(),
            shared_points: host
                .services
                .vault()
                .map(|vault| vault.shared_points())
                .unwrap_or_default(),
            closing_reports: Arc::default(),
            tokens: Arc::default(),
            old_release_warnings: Arc::default(),
            listener_task: Arc::default(),
            clients: Arc::default(),
            traffic: Arc::default(),
            to_leader: Arc::default(),
            referral_links: Arc::default(),
        })
    }

    /// Founds a cluster with this machine as its only member. Accepts other machines on `listener`.
    pub(crate) async fn found(
        host: Host,
        founding: Founding,
        listener: LinkListener,
    ) -> Result<Member, MemberError> {
        let machine = host.identity.public();
        let identity = host.identity.clone();
        let asker = Asker { identity, cluster: rand::random(), id: 0 };
        let member = Member::start(asker, &host, MemberList::default()).await?;
        member.log.found(0, host.peer()).await?;
        let Arrival { name, addresses, weight, .. } = host.arrival;
        let Founding { known, members_min, lost } = founding;
        let found = Command::Found { machine, name, addresses, weight, known, members_min, lost };
        member.propose(&found).await?;
        member.start_listening(listener);
        Ok(member)
    }

    fn start_listening(&self, listener: LinkListener) {
        let task = tokio::spawn(self.clone().answer_links(listener)).abort_handle();
        *self.listener_task.lock() = Some(task);
    }

    /// Stops answering, frees the listening address, and shuts Raft down.
    pub async fn end(&self) {
        self.stop_listening();
        self.log.end().await;
    }

    pub(crate) fn stop_listening(&self) {
        if let Some(task) = self.listener_task.lock().take() {
            task.abort();
        }
    }

    /// Joins a cluster through one of `endpoints`. `listener` is bound to this machine's address.
    pub(crate) async fn join(
        host: Host,
        endpoints: &[PeerEndpoint],
        listener: LinkListener,
    ) -> Result<Member, MemberError> {
        let mut last_error =
            MemberError::NotLetIn("no other node is known that could admit this node".to_owned());
        let others = endpoints.iter().filter(|endpoint| endpoint.machine != host.identity.public());
        for endpoint in others {
            let request = Request::Join(host.arrival.clone());
            match host.client_for(endpoint).ask(&request, host.pace.ms(JOIN_REQUEST_MS)).await {
                Ok(JoinAnswer::Welcome(welcome)) => {
                    let started = Member::start_admitted(&host, endpoint, &welcome, listener).await;
                    if started.is_err() {
                        host.undo_admission(endpoints, &welcome).await;
                    }
                    return started;
                }
                Ok(JoinAnswer::Refused(why)) => return Err(MemberError::NotLetIn(why)),
                Ok(JoinAnswer::Stranger) => return Err(Rejection::Stranger.into()),
                Ok(JoinAnswer::Later(why)) => last_error = MemberError::Later(why),
                Err(error) => last_error = error.into(),
            }
        }
        Err(last_error)
    }

    /// Starts this machine's member, after the peer at `endpoint` has admitted it.
    async fn start_admitted(
        host: &Host,
        endpoint: &PeerEndpoint,
        welcome: &Welcome,
        listener: LinkListener,
    ) -> Result<Member, MemberError> {
        let Welcome { id, cluster, list, evictions } = welcome.clone();
        let is_endpoint = |(_, machine): &(&MemberId, &Name32)| **machine == endpoint.machine;
        let admitter_id = list.members.iter().find(is_endpoint).map_or(0, |(id, _)| *id);
        let asker = Asker { identity: host.identity.clone(), cluster, id };
        let mut member = Member::start(asker, host, list).await?;
        member.welcome_evictions = Arc::new(evictions);
        member.start_listening(listener);
        // If the caller drops this future, the member must stop answering.
        let guard = JoinGuard(Some(member.clone()));
        let client = member.client_for(admitter_id, peer(endpoint.machine, &endpoint.addresses));
        match member.announce_ready(client, host.peer()).await {
            Ok(()) => {
                guard.disarm();
                Ok(member)
            }
            Err(error) => {
                member.end().await;
                Err(error)
            }
        }
    }

    /// Sends `Request::Ready` repeatedly, until the leader has replicated the log to this member.
    async fn announce_ready(
        &self,
        mut client: MemberClient,
        own_peer: Peer,
    ) -> Result<(), MemberError> {
        let ready = Request::Ready { id: self.id(), peer: own_peer, passed_on: false };
        let begun = clock::boot_time();
        // The log may be long, and the leader far away.
        let timeout = self.pace.ms(CLUSTER_SNAPSHOT_MS_MAX) * 3;
        while clock::boot_time().saturating_sub(begun) < timeout {
            if client.ask(&ready, self.pace.ms(JOIN_REQUEST_MS)).await? {
                return Ok(());
            }
            tokio::time::sleep(RETRY_PAUSE * 2).await;
        }
        let why = "the cluster's state has not arrived: let the other nodes reach this node's \
                   address; a first join then needs a new ticket";
        Err(MemberError::NotLetIn(why.to_owned()))
    }

    /// Returns this member's ID.
    pub fn id(&self) -> MemberId {
        self.asker.id
    }

    /// Returns the factor by which all timeouts of the cluster are multiplied.
    pub fn pace(&self) -> Pace {
        self.pace
    }

    /// Returns the current replicated state. The result holds no lock.
    pub fn current(&self) -> Arc<State> {
        self.log.current()
    }

    /// Returns a receiver that signals changes of the replicated state. To read the state, use
    /// [`Member::current`]: a thread that borrows the receiver twice deadlocks if the log applies
    /// an entry in between.
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.log.state().clone()
    }

    /// Whether `state` contains this member. A new member's log may lack its own admission.
    pub fn is_in(&self, state: &State) -> bool {
        state.members().contains_key(&self.id())
    }

    pub(crate) fn log(&self) -> &RaftLog {
        &self.log
    }

    /// Whether a majority of the voters has reported recently, and has had a leader.
    pub fn has_quorum(&self) -> bool {
        let voters = self.log.voters();
        let max_age = self.pace.ms(CLUSTER_POINTS_SILENCE_MS);
        let reports = self.recent_reports(max_age);
        let present = voters.iter().filter(|id| **id == self.id() || reports.contains_key(id));
        // A single voter needs no acknowledgement.
        let is_led = voters.len() < 2 || self.log.has_had_leader(max_age);
        present.count() * 2 > voters.len() && is_led
    }

    /// Returns a watch on the onion addresses and introduction points of each other member,
    /// including members that have stopped answering.
    pub fn served(&self) -> watch::Receiver<BTreeMap<MemberId, Serves>> {
        self.served.subscribe()
    }

    /// Returns a client for requests to member `id`.
    pub(crate) fn client_for(&self, id: MemberId, peer: Peer) -> MemberClient {
        MemberClient::new(Arc::clone(&self.asker), id, peer)
    }

    /// Returns a client for member `id` at its recorded addresses, or `None` if it is no member.
    fn client_for_member(&self, id: MemberId) -> Option<MemberClient> {
        let state = self.log.current();
        let member = state.members().get(&id)?;
        Some(self.client_for(id, peer(member.machine, &member.addresses)))
    }

    /// Returns each member's endpoint: its machine's key and its addresses.
    pub(crate) fn endpoints(&self) -> Vec<PeerEndpoint> {
        let state = self.log.current();
        let endpoint = |member: &MemberRecord| PeerEndpoint {
            machine: member.machine,
            addresses: member.addresses.clone(),
        };
        state.members().values().map(endpoint).collect()
    }

    /// Returns the keys of the machines that vote in Raft.
    pub(crate) fn voters(&self) -> Vec<Name32> {
        let state = self.log.current();
        let ids = self.log.voters().into_iter();
        ids.filter_map(|id| Some(state.members().get(&id)?.machine)).collect()
    }

    /// Returns the cluster's ID.
    pub fn cluster_id(&self) -> ClusterId {
        self.asker.cluster
    }

    /// Returns this machine's public key.
    pub(crate) fn machine(&self) -> Name32 {
        self.asker.identity.public()
    }

    /// Commits a command through the leader, which may be another member.
    ///
    /// # Errors
    /// [`MemberError`]. After [`MemberError::Link`] the command may still have been committed.
    pub(crate) async fn propose(&self, command: &Command) -> Result<Committed, MemberError> {
        let written = Written::new(command).map_err(LinkError::from)?;
        let committed = match self.commit_if_leader(written.clone()).await? {
            Wrote::Committed(index, outcome) => Some((index, outcome)),
            Wrote::Elsewhere(Some((leader, peer))) => {
                // Reuse a connection to the leader, unless concurrent commands have taken them.
                let mut spare = None;
                let mut kept = self.to_leader.iter().find_map(|slot| slot.try_lock().ok());
                let slot = kept.as_deref_mut().unwrap_or(&mut spare);
                slot.take_if(|(id, _)| *id != leader);
                let (_, client) =
                    slot.get_or_insert_with(|| (leader, self.client_for(leader, peer)));
                client.ask::<Option<Committed>>(&Request::Propose(written), REQUEST_TIMEOUT).await?
            }
            Wrote::Elsewhere(None) => None,
        };
        match committed.ok_or(MemberError::NoLeader)? {
            (_, Outcome::Refused(refusal)) => Err(refusal.into()),
            committed => Ok(committed),
        }
    }

    /// Commits a command if this member is the leader. Has a timeout, because a leader without a
    /// majority would wait for ever.
    async fn commit_if_leader(&self, command: Written) -> Result<Wrote, MemberError> {
        let wrote = tokio::time::timeout(REQUEST_TIMEOUT, self.log.write(command)).await;
        Ok(wrote.map_err(|_| MemberError::NoLeader)??)
    }
}

/// Stops a member's listener if the join is cancelled. Raft stops when its last handle drops.
struct JoinGuard(Option<Member>);

impl JoinGuard {
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for JoinGuard {
    fn drop(&mut self) {
        if let Some(member) = &self.0 {
            member.stop_listening();
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
