//! A member: founds a cluster or is let into one, answers the others, and has commands committed.
//!
//! ```text
//!   joiner --Join{ticket}--> any member --Admit--> leader: member 17
//!          <--- 17, the cluster's members --'
//!          --Ready--> leader: it listens, then it votes in the place of those that are gone
//! ```

pub(crate) mod answers;
pub mod granted_keys;
mod referrals;
mod reports;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use self::tokens::MemberToken;
use crate::clock;
use crate::command::{Away, Command, MemberId, Name32, Outcome, Rejection, Written};
use crate::keys::join::Keeper;
use crate::limits::{
    CLUSTER_GATHER_MS, CLUSTER_POINTS_SILENCE_MS, CLUSTER_SILENCE_MS, CLUSTER_SNAPSHOT_MS_MAX,
    CLUSTER_TICKET_BYTES_MAX,
};
use crate::link::{ClusterId, Identity, LinkError};
use crate::pace::Pace;
use crate::protections::ServiceProtections;
use crate::protocol::AcceptedPointNames;
use crate::protocol::{
    Answer, Arrival, Committed, MemberList, Met, Report, Request, Served, Welcome,
};
use crate::raft::Peer;
use crate::raft::engine::{EngineError, RaftLog, Wrote};
use crate::raft::network::{Asker, MemberClient};
use crate::state::{MemberRecord, State};
use crate::ticket::{PeerEndpoint, TicketError};

/// The timeout of a request between members.
const PATIENCE: Duration = Duration::from_secs(5);

pub(crate) const RETRY: Duration = Duration::from_millis(100);

/// The longest frame from a non-member: a ticket, the machine's details and its services.
pub(crate) const STRANGERS_BYTES_MAX: u32 = 3 * CLUSTER_TICKET_BYTES_MAX as u32;

/// Why a member cannot do something.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// A link to another member failed.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The ticket.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// The members have refused it.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// Another running process has this machine's key.
    #[error(
        "a process with this machine's key is in the cluster as {0:?}, and answers: this is a copy \
         of that machine; remove `node.key` and `cluster.json` from its state directory, and let \
         it in with a ticket"
    )]
    Cloned(String),
    /// The machine's services differ from the cluster's, and it could be drawn to publish them.
    #[error("{0}: all nodes have to have the same services")]
    OtherServices(String),
    /// The members do not let the machine in.
    #[error("{0}")]
    NotLetIn(String),
    /// It gets no keys.
    #[error("keys have not come: {0}")]
    NoKeys(String),
    /// The members cannot decide now.
    #[error("{0}: try again")]
    Later(String),
    /// No standby can replace the machine.
    #[error(
        "the node is not published, or no standby node has as many introduction points: see \
         [cluster.hydra] standby"
    )]
    NoStandby,
    /// Swaps would be faster than clients can follow.
    #[error("too many swaps for now: see [cluster.hydra] swaps_per_hour")]
    TooManySwaps,
    /// No member leads.
    #[error("the cluster has no leader: more than half of its members do not answer")]
    NoLeader,
    /// The log.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Another member's last report.
struct Heard {
    /// When, by our clock.
    at: Duration,
    report: Report,
    /// How far its clock is ahead of ours, in milliseconds.
    skew_ms: i64,
    clients: u64,
    /// Bytes a second from them and to them.
    traffic: Option<(u64, u64)>,
}

/// What another member serves.
pub type Serves = Arc<Vec<Served>>;

/// The local machine, as it joins a cluster.
#[derive(Clone, Debug)]
pub struct Host {
    /// Its key.
    pub identity: Identity,
    /// What it says of itself.
    pub arrival: Arrival,
    /// The scale of its cluster's timeouts.
    pub pace: Pace,
    /// Its services' keys.
    pub keeper: Arc<dyn Keeper>,
    /// Invalid or misaddressed frames so far. Each has ended its link.
    pub wrong_frames: Arc<AtomicU64>,
}

impl Host {
    fn peer(&self) -> Peer {
        peer(self.identity.public(), &self.arrival.addresses)
    }

    /// A client for a machine that may admit this one.
    fn line_to(&self, endpoint: &PeerEndpoint) -> MemberClient {
        let asker = Asker { identity: self.identity.clone(), cluster: [0; 16], id: 0 };
        MemberClient::new(Arc::new(asker), 0, peer(endpoint.machine, &endpoint.addresses))
    }

    /// Tell a peer this machine's current addresses.
    pub(crate) async fn tell_address(&self, endpoint: &PeerEndpoint) {
        let moved = Request::Moved(self.arrival.addresses.clone());
        // The next poll repeats the request.
        let _ = self.line_to(endpoint).ask::<()>(&moved, self.pace.ms(CLUSTER_GATHER_MS)).await;
    }

    /// Remove the member that was admitted and could not start. Only the leader can, so each
    /// endpoint is asked.
    async fn withdraw(&self, endpoints: &[PeerEndpoint], welcome: &Welcome) {
        let (cluster, member) = (welcome.cluster, welcome.id);
        let command = match self.arrival.ticket {
            Some(_) => Command::Evict { member },
            None => Command::Remove { member },
        };
        let Ok(request) = Written::new(&command).map(Request::Propose) else { return };
        let asker = Arc::new(Asker { identity: self.identity.clone(), cluster, id: member });
        for (id, machine) in welcome.told.members.iter().filter(|(id, _)| **id != member) {
            let Some(endpoint) = endpoints.iter().find(|endpoint| endpoint.machine == *machine)
            else {
                continue;
            };
            let mut line =
                MemberClient::new(Arc::clone(&asker), *id, peer(*machine, &endpoint.addresses));
            if let Ok(Some(_)) = line.ask::<Option<Committed>>(&request, PATIENCE).await {
                return;
            }
        }
    }

    /// Ask a peer which cluster it is in.
    pub(crate) async fn meet(&self, endpoint: &PeerEndpoint) -> Result<Met, LinkError> {
        let patience = self.pace.ms(CLUSTER_GATHER_MS);
        self.line_to(endpoint).ask(&Request::Meet, patience).await
    }
}

/// The terms of a refounding, after more than half of the members were lost at once.
#[derive(Clone, Debug, Default)]
pub struct Founding {
    /// Machines that come without a ticket: those of the cluster before.
    pub known: Vec<Name32>,
    /// Nothing is published until there are so many members.
    pub members_min: u16,
    /// Former voters that may still form a cluster.
    pub lost: Vec<Away>,
}

/// A handle of this process's member: its log, and what it has heard of the others.
#[derive(Clone)]
pub struct Member {
    log: RaftLog,
    asker: Arc<Asker>,
    pace: Pace,
    keeper: Arc<dyn Keeper>,
    /// The member list to use while the log is behind, and the member that sent it.
    told: Arc<Mutex<(MemberList, Option<MemberId>)>>,
    heard: Arc<Mutex<BTreeMap<MemberId, Heard>>>,
    /// Members at whose address no process listens any more.
    gone: Arc<Mutex<BTreeSet<MemberId>>>,
    /// When each other member has answered last.
    reached: Arc<Mutex<BTreeMap<MemberId, Duration>>>,
    served: Arc<watch::Sender<BTreeMap<MemberId, Serves>>>,
    /// The protections of each member, this one too. Written before the points in `served`.
    protections: Arc<Mutex<BTreeMap<MemberId, Arc<ServiceProtections>>>>,
    /// The points that HSDirs have accepted from each member, this one too.
    accepted_points: Arc<Mutex<BTreeMap<MemberId, Arc<AcceptedPointNames>>>>,
    tokens: Arc<Mutex<BTreeMap<MemberId, MemberToken>>>,
    /// Aborts the task that answers other machines.
    endpoint: Arc<Mutex<Option<AbortHandle>>>,
    clients: Arc<AtomicU64>,
    /// Bytes a second from them and to them.
    traffic: Arc<Mutex<Option<(u64, u64)>>>,
    /// The connection by which the last command went to the leader.
    to_leader: Arc<Mutex<Option<(MemberId, MemberClient)>>>,
    /// Connections to members that were asked to serve clients.
    referring: Arc<tokio::sync::Mutex<BTreeMap<MemberId, MemberClient>>>,
    wrong_frames: Arc<AtomicU64>,
}

impl Member {
    async fn start(asker: Asker, host: &Host, told: MemberList) -> Result<Member, MemberError> {
        let Host { pace, keeper, wrong_frames, .. } = host;
        let (asker, told) = (Arc::new(asker), Arc::new(Mutex::new((told, None))));
        let log = RaftLog::start(&asker, *pace).await?;
        let (heard, gone, reached) = (Arc::default(), Arc::default(), Arc::default());
        let served = Arc::new(watch::Sender::default());
        let (endpoint, clients) = (Arc::default(), Arc::default());
        let (to_leader, referring) = (Arc::default(), Arc::default());
        Ok(Member {
            log,
            asker,
            pace: *pace,
            keeper: Arc::clone(keeper),
            wrong_frames: Arc::clone(wrong_frames),
            told,
            heard,
            gone,
            reached,
            served,
            protections: Arc::default(),
            accepted_points: Arc::default(),
            tokens: Arc::default(),
            endpoint,
            clients,
            traffic: Arc::default(),
            to_leader,
            referring,
        })
    }

    /// Found a cluster: this machine is its only member, and answers others on `listener`.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn found(
        host: Host,
        founding: Founding,
        listener: TcpListener,
    ) -> Result<Member, MemberError> {
        let (peer, machine) = (host.peer(), host.identity.public());
        let identity = host.identity.clone();
        let asker = Asker { identity, cluster: rand::random(), id: 0 };
        let member = Member::start(asker, &host, MemberList::default()).await?;
        member.log.found(0, peer).await?;
        let Arrival { name, addresses, weight, .. } = host.arrival;
        let Founding { known, members_min, lost } = founding;
        let found = Command::Found { machine, name, addresses, weight, known, members_min, lost };
        member.propose(&found).await?;
        member.open(listener);
        Ok(member)
    }

    fn open(&self, listener: TcpListener) {
        let endpoint = tokio::spawn(self.clone().serve(listener)).abort_handle();
        *lock(&self.endpoint) = Some(endpoint);
    }

    /// Stop answering and free the address.
    pub async fn end(&self) {
        self.close();
        self.log.end().await;
    }

    pub(crate) fn close(&self) {
        if let Some(endpoint) = lock(&self.endpoint).take() {
            endpoint.abort();
        }
    }

    /// Join a cluster through one of these endpoints. `listener` has the host's address.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn join(
        host: Host,
        endpoints: &[PeerEndpoint],
        listener: TcpListener,
    ) -> Result<Member, MemberError> {
        let mut last =
            MemberError::NotLetIn("no other node is known that could admit this node".to_owned());
        let others = endpoints.iter().filter(|endpoint| endpoint.machine != host.identity.public());
        for endpoint in others {
            let request = Request::Join(host.arrival.clone());
            match host.line_to(endpoint).ask(&request, PATIENCE * 2).await {
                Ok(Answer::Welcome(welcome)) => {
                    let entered =
                        Member::enter(host.clone(), endpoint, welcome.clone(), listener).await;
                    if entered.is_err() {
                        host.withdraw(endpoints, &welcome).await;
                    }
                    return entered;
                }
                Ok(Answer::Refused(why)) => return Err(MemberError::NotLetIn(why)),
                Ok(Answer::Stranger) => return Err(Rejection::Stranger.into()),
                Ok(Answer::Later(why)) => last = MemberError::Later(why),
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    }

    /// Start the member that `endpoint` has admitted.
    async fn enter(
        host: Host,
        endpoint: &PeerEndpoint,
        welcome: Welcome,
        listener: TcpListener,
    ) -> Result<Member, MemberError> {
        let Welcome { id, cluster, told } = welcome;
        let of_it = |(_, machine): &(&MemberId, &Name32)| **machine == endpoint.machine;
        let there = told.members.iter().find(of_it).map_or(0, |(id, _)| *id);
        let here = host.peer();
        let asker = Asker { identity: host.identity.clone(), cluster, id };
        let member = Member::start(asker, &host, told).await?;
        member.open(listener);
        // If the caller drops this future, the member must stop answering.
        let unfinished = Unfinished(Some(member.clone()));
        let line = member.line(there, peer(endpoint.machine, &endpoint.addresses));
        match member.be_ready(line, here).await {
            Ok(()) => {
                unfinished.finish();
                Ok(member)
            }
            Err(error) => {
                member.end().await;
                Err(error)
            }
        }
    }

    /// Tell the cluster that this member listens, until it has the log.
    async fn be_ready(&self, mut line: MemberClient, here: Peer) -> Result<(), MemberError> {
        let ready = Request::Ready { id: self.asker.id, peer: here, passed_on: false };
        let begun = clock::now();
        // The log may be long, and the leader far away.
        let longest = self.pace.ms(CLUSTER_SNAPSHOT_MS_MAX) * 3;
        while clock::now().saturating_sub(begun) < longest {
            if line.ask(&ready, PATIENCE * 2).await? {
                return Ok(());
            }
            tokio::time::sleep(RETRY * 2).await;
        }
        let why =
            "the cluster's state has not arrived: can the other nodes reach this node's address?";
        Err(MemberError::Later(why.to_owned()))
    }

    /// Its number.
    pub fn id(&self) -> MemberId {
        self.asker.id
    }

    /// The scale of its timeouts.
    pub fn pace(&self) -> Pace {
        self.pace
    }

    /// The replicated state as it is now; the caller holds no lock.
    pub fn current(&self) -> Arc<State> {
        self.log.current()
    }

    /// Notifies when the replicated state changes. To read it, use [`Member::current`]: a thread
    /// that borrows twice waits for ever if the log applies an entry in between.
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.log.state().clone()
    }

    /// Whether `state` contains this member. The log of a new member may not be that far yet.
    pub fn is_in(&self, state: &State) -> bool {
        state.members().contains_key(&self.id())
    }

    pub(crate) fn log(&self) -> &RaftLog {
        &self.log
    }

    /// What other members have said within this time.
    pub fn heard(&self, lately: Duration) -> BTreeMap<MemberId, Report> {
        let (mut heard, now) = (lock(&self.heard), clock::now());
        let state = self.log.current();
        heard.retain(|id, _| !state.has_removed(*id));
        let recent = heard.iter().filter(|(_, said)| now.saturating_sub(said.at) < lately);
        recent.map(|(id, said)| (*id, said.report.clone())).collect()
    }

    /// How long ago each other member was heard, and how far its clock is ahead of ours, in
    /// milliseconds.
    pub fn clocks(&self) -> BTreeMap<MemberId, (Duration, i64)> {
        let (heard, now) = (lock(&self.heard), clock::now());
        heard.iter().map(|(id, said)| (*id, (now.saturating_sub(said.at), said.skew_ms))).collect()
    }

    /// Members at whose address no process listens: theirs have ended.
    pub(crate) fn gone(&self) -> BTreeSet<MemberId> {
        lock(&self.gone).clone()
    }

    /// Whether another member has answered lately.
    pub(crate) fn reaches(&self, id: MemberId) -> bool {
        let silence = self.pace.ms(CLUSTER_SILENCE_MS);
        let last = lock(&self.reached).get(&id).copied();
        last.is_some_and(|at| clock::now().saturating_sub(at) < silence)
    }

    /// Whether a majority of voters is heard, and acknowledges this member if it leads.
    pub fn has_quorum(&self) -> bool {
        let (voters, lately) = (self.log.voters(), self.pace.ms(CLUSTER_POINTS_SILENCE_MS));
        let heard = self.heard(lately);
        let there = voters.iter().filter(|id| **id == self.id() || heard.contains_key(id));
        // One that votes alone asks no other.
        let is_followed = voters.len() < 2 || self.log.is_answered(lately);
        there.count() * 2 > voters.len() && is_followed
    }

    /// What other members serve, also those that are silent now.
    pub fn served(&self) -> watch::Receiver<BTreeMap<MemberId, Serves>> {
        self.served.subscribe()
    }

    /// The protections that this member or another one has reported last.
    pub fn protections(&self, id: MemberId) -> Arc<ServiceProtections> {
        lock(&self.protections).get(&id).cloned().unwrap_or_default()
    }

    /// Record a member's protections; returns whether they have changed.
    pub(crate) fn note_protections(&self, id: MemberId, protections: ServiceProtections) -> bool {
        self.note_of_member(&self.protections, id, protections)
    }

    /// The accepted points that this member or another one has reported last. A member of an
    /// earlier release reports no address.
    #[doc(hidden)]
    pub fn accepted_points(&self, id: MemberId) -> Arc<AcceptedPointNames> {
        lock(&self.accepted_points).get(&id).cloned().unwrap_or_default()
    }

    /// Record a member's accepted points; returns whether they have changed.
    pub(crate) fn note_accepted_points(&self, id: MemberId, names: AcceptedPointNames) -> bool {
        self.note_of_member(&self.accepted_points, id, names)
    }

    /// Set a member's entry, and drop those of removed members; returns whether it has changed.
    fn note_of_member<T: Default + PartialEq>(
        &self,
        all: &Mutex<BTreeMap<MemberId, Arc<T>>>,
        id: MemberId,
        value: T,
    ) -> bool {
        let state = self.log.current();
        let mut all = lock(all);
        all.retain(|id, _| !state.has_removed(*id));
        let value = Arc::new(value);
        all.insert(id, Arc::clone(&value)).unwrap_or_default() != value
    }

    pub(crate) fn line(&self, id: MemberId, peer: Peer) -> MemberClient {
        MemberClient::new(Arc::clone(&self.asker), id, peer)
    }

    /// The endpoints of all members, for a ticket.
    pub fn doors(&self) -> Vec<PeerEndpoint> {
        let state = self.log.current();
        let endpoint = |member: &MemberRecord| PeerEndpoint {
            machine: member.machine,
            addresses: member.addresses.clone(),
        };
        state.members().values().map(endpoint).collect()
    }

    pub(crate) fn voters(&self) -> Vec<Name32> {
        let state = self.log.current();
        let all = self.log.voters().into_iter();
        all.filter_map(|id| Some(state.members().get(&id)?.machine)).collect()
    }

    /// The cluster, and this machine's key.
    pub fn whose(&self) -> (ClusterId, Name32) {
        (self.asker.cluster, self.asker.identity.public())
    }

    /// Have a command committed, by the leader wherever it is.
    ///
    /// # Errors
    /// [`MemberError`]. After [`MemberError::Link`] it may have been committed all the same.
    pub async fn propose(&self, command: &Command) -> Result<Committed, MemberError> {
        let written = Written::new(command).map_err(LinkError::from)?;
        let committed = match self.write(written.clone()).await? {
            Wrote::Committed(index, outcome) => Some((index, outcome)),
            Wrote::Elsewhere(Some((leader, peer))) => {
                // A concurrent command may hold the connection: then this command opens another.
                let kept = lock(&self.to_leader).take().filter(|(id, _)| *id == leader);
                let (_, mut line) = kept.unwrap_or_else(|| (leader, self.line(leader, peer)));
                let asked = Request::Propose(written);
                let committed = line.ask::<Option<Committed>>(&asked, PATIENCE).await?;
                *lock(&self.to_leader) = Some((leader, line));
                committed
            }
            Wrote::Elsewhere(None) => None,
        };
        match committed.ok_or(MemberError::NoLeader)? {
            (_, Outcome::Refused(refusal)) => Err(refusal.into()),
            committed => Ok(committed),
        }
    }

    /// Have a command committed if this member leads. A leader that has lost the others would wait
    /// for ever.
    async fn write(&self, command: Written) -> Result<Wrote, MemberError> {
        let wrote = tokio::time::timeout(PATIENCE, self.log.write(command)).await;
        Ok(wrote.map_err(|_| MemberError::NoLeader)??)
    }
}

/// Closes a member that is dropped before it has fully joined. Its log ends with its last handle.
struct Unfinished(Option<Member>);

impl Unfinished {
    fn finish(mut self) {
        self.0 = None;
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(member) = &self.0 {
            member.close();
        }
    }
}

/// Poisoning is ignored: no code panics while it holds one of these locks.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn peer(machine: Name32, addresses: &[String]) -> Peer {
    Peer { machine, addresses: addresses.to_vec() }
}

#[cfg(test)]
pub(crate) mod tests;
