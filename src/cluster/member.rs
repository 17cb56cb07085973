//! A member: founds a cluster or is let into one, answers the others, and has commands committed.
//!
//! ```text
//!   joiner --Join{ticket}--> any member --Admit--> leader: member 17
//!          <--- 17, the cluster's members --'
//!          --Ready--> leader: it listens, then it votes in the place of those that are gone
//! ```

pub(super) mod answering;
pub(crate) mod granted;
mod referring;
mod reporting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::clock;
use super::command::{Away, Command, MemberId, Name32, Outcome, Rejection, Written};
use super::keys::Keeper;
use super::link::{ClusterId, Identity, LinkError};
use super::pace::Pace;
use super::protocol::{
    Answer, Arrival, Committed, MemberList, Met, Report, Request, Served, Welcome,
};
use super::raft::Peer;
use super::raft::engine::{EngineError, RaftLog, Wrote};
use super::raft::network::{Asker, MemberClient};
use super::state::State;
use super::ticket::{Door, TicketError};
use crate::limits::{
    CLUSTER_GATHER_MS, CLUSTER_POINTS_SILENCE_MS, CLUSTER_SILENCE_MS, CLUSTER_SNAPSHOT_MS_MAX,
    CLUSTER_TICKET_BYTES_MAX,
};

/// How long a question between members may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// Time until something is tried again that has failed.
pub(super) const RETRY: Duration = Duration::from_millis(100);

/// A frame of a machine that is no member: a ticket, who it is, and its services.
pub(super) const STRANGERS_BYTES_MAX: u32 = 3 * CLUSTER_TICKET_BYTES_MAX as u32;

/// Why a member cannot do something.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The way to the others.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The ticket.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// The members have refused it.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// There are two of it.
    #[error(
        "a process with this machine's key is in the cluster as {0:?}, and answers: this is a copy \
         of that machine; remove `node.key` and `cluster.json` from its state directory, and let \
         it in with a ticket"
    )]
    Cloned(String),
    /// It would be drawn for services that it does not have.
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
    /// Nothing could take a machine's place.
    #[error(
        "the node is not named in the descriptors, or no other one stands by that has as many \
         introduction points: [cluster.hydra] standby says how many stand by"
    )]
    NoStandby,
    /// Clients could not follow.
    #[error("too many swaps for now: see [cluster.hydra] swaps_per_hour")]
    TooManySwaps,
    /// No member leads.
    #[error("the cluster has no leader: more than half of its members do not answer")]
    NoLeader,
    /// The log.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// What a member has heard of another one.
struct Heard {
    /// When, by our clock.
    at: Duration,
    /// How it stands.
    report: Report,
    /// How far its clock is ahead of ours, in milliseconds.
    skew_ms: i64,
    /// How many clients it serves.
    clients: u64,
    /// Bytes a second from them and to them.
    traffic: Option<(u64, u64)>,
}

/// What another member serves.
pub type Serves = Arc<Vec<Served>>;

/// A machine, as it comes to a cluster.
#[derive(Clone, Debug)]
pub struct Host {
    /// Its key.
    pub identity: Identity,
    /// What it says of itself.
    pub arrival: Arrival,
    /// How patient its cluster is.
    pub pace: Pace,
    /// Its services' keys.
    pub keeper: Arc<dyn Keeper>,
    /// Frames so far that were no question to it, and have ended their link.
    pub wrong_frames: Arc<AtomicU64>,
}

impl Host {
    /// Where it is reached.
    fn peer(&self) -> Peer {
        peer(self.identity.public(), &self.arrival.addresses)
    }

    /// A way to a machine that may let it in.
    fn line_to(&self, door: &Door) -> MemberClient {
        let asker = Asker { identity: self.identity.clone(), cluster: [0; 16], id: 0 };
        MemberClient::new(Arc::new(asker), 0, peer(door.machine, &door.addresses))
    }

    /// Tell the machine behind a door where this one is now.
    pub(super) async fn tell_address(&self, door: &Door) {
        let moved = Request::Moved(self.arrival.addresses.clone());
        // It is told again.
        let _ = self.line_to(door).ask::<()>(&moved, self.pace.ms(CLUSTER_GATHER_MS)).await;
    }

    /// Have the member removed that this machine was let in as, and could not become. Only the
    /// leader can, so each door is asked.
    async fn withdraw(&self, doors: &[Door], welcome: &Welcome) {
        let (cluster, member) = (welcome.cluster, welcome.id);
        let command = match self.arrival.ticket {
            Some(_) => Command::Evict { member },
            None => Command::Remove { member },
        };
        let Ok(request) = Written::new(&command).map(Request::Propose) else { return };
        let asker = Arc::new(Asker { identity: self.identity.clone(), cluster, id: member });
        for (id, machine) in welcome.told.members.iter().filter(|(id, _)| **id != member) {
            let Some(door) = doors.iter().find(|door| door.machine == *machine) else { continue };
            let mut line =
                MemberClient::new(Arc::clone(&asker), *id, peer(*machine, &door.addresses));
            if let Ok(Some(_)) = line.ask::<Option<Committed>>(&request, PATIENCE).await {
                return;
            }
        }
    }

    /// Ask who is behind a door.
    pub(super) async fn meet(&self, door: &Door) -> Result<Met, LinkError> {
        let patience = self.pace.ms(CLUSTER_GATHER_MS);
        self.line_to(door).ask(&Request::Meet, patience).await
    }
}

/// Those that found a cluster anew, after more than half of its members were lost at once.
#[derive(Clone, Debug, Default)]
pub struct Founding {
    /// Machines that come without a ticket: those of the cluster before.
    pub known: Vec<Name32>,
    /// Nothing is published until there are so many members.
    pub members_min: u16,
    /// Machines that voted, and may be a cluster still.
    pub lost: Vec<Away>,
}

/// See the module.
#[derive(Clone)]
pub struct Member {
    /// The log, and what members agree on.
    log: RaftLog,
    /// This member as the sender of requests.
    asker: Arc<Asker>,
    /// How patient it is.
    pace: Pace,
    /// Its services' keys.
    keeper: Arc<dyn Keeper>,
    /// The members, while this one's log is behind, and which member has told them.
    told: Arc<Mutex<(MemberList, Option<MemberId>)>>,
    /// What others have said last.
    heard: Arc<Mutex<BTreeMap<MemberId, Heard>>>,
    /// Members at whose address no process listens any more.
    gone: Arc<Mutex<BTreeSet<MemberId>>>,
    /// When each other member has answered last.
    reached: Arc<Mutex<BTreeMap<MemberId, Duration>>>,
    /// What others serve.
    served: Arc<watch::Sender<BTreeMap<MemberId, Serves>>>,
    /// Ends what answers other machines.
    door: Arc<Mutex<Option<AbortHandle>>>,
    /// How many clients this one serves.
    clients: Arc<AtomicU64>,
    /// Bytes a second from them and to them.
    traffic: Arc<Mutex<Option<(u64, u64)>>>,
    /// The way to the leader by which a command went there last.
    to_leader: Arc<Mutex<Option<(MemberId, MemberClient)>>>,
    /// The ways to members that were asked to serve clients.
    referring: Arc<tokio::sync::Mutex<BTreeMap<MemberId, MemberClient>>>,
    /// See [`Host`].
    wrong_frames: Arc<AtomicU64>,
}

impl Member {
    /// Start a member with this number.
    async fn start(asker: Asker, host: &Host, told: MemberList) -> Result<Member, MemberError> {
        let Host { pace, keeper, wrong_frames, .. } = host;
        let (asker, told) = (Arc::new(asker), Arc::new(Mutex::new((told, None))));
        let log = RaftLog::start(&asker, *pace).await?;
        let (heard, gone, reached) = (Arc::default(), Arc::default(), Arc::default());
        let served = Arc::new(watch::Sender::default());
        let (door, clients) = (Arc::default(), Arc::default());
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
            door,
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

    /// Answer other machines from now on.
    fn open(&self, listener: TcpListener) {
        let door = tokio::spawn(self.clone().serve(listener)).abort_handle();
        *lock(&self.door) = Some(door);
    }

    /// End: nothing is answered any more, and the address is free.
    pub async fn end(&self) {
        self.close();
        self.log.end().await;
    }

    /// Answer no other machine any more.
    pub(super) fn close(&self) {
        if let Some(door) = lock(&self.door).take() {
            door.abort();
        }
    }

    /// Be let into a cluster by one of these members; `listener` is where the host's arrival says.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn join(
        host: Host,
        doors: &[Door],
        listener: TcpListener,
    ) -> Result<Member, MemberError> {
        let mut last = MemberError::NotLetIn("no member is named that could let it in".to_owned());
        let others = doors.iter().filter(|door| door.machine != host.identity.public());
        for door in others {
            let request = Request::Join(host.arrival.clone());
            match host.line_to(door).ask(&request, PATIENCE * 2).await {
                Ok(Answer::Welcome(welcome)) => {
                    let entered =
                        Member::enter(host.clone(), door, welcome.clone(), listener).await;
                    if entered.is_err() {
                        host.withdraw(doors, &welcome).await;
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

    /// Be the member that this machine was let in as, through this door.
    async fn enter(
        host: Host,
        door: &Door,
        welcome: Welcome,
        listener: TcpListener,
    ) -> Result<Member, MemberError> {
        let Welcome { id, cluster, told } = welcome;
        let of_it = |(_, machine): &(&MemberId, &Name32)| **machine == door.machine;
        let there = told.members.iter().find(of_it).map_or(0, |(id, _)| *id);
        let here = host.peer();
        let asker = Asker { identity: host.identity.clone(), cluster, id };
        let member = Member::start(asker, &host, told).await?;
        member.open(listener);
        // Where the caller gives up meanwhile, nothing is to answer others.
        let unfinished = Unfinished(Some(member.clone()));
        let line = member.line(there, peer(door.machine, &door.addresses));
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
    async fn be_ready(&self, mut door: MemberClient, here: Peer) -> Result<(), MemberError> {
        let ready = Request::Ready { id: self.asker.id, peer: here, passed_on: false };
        let begun = clock::now();
        // The log may be long, and the way to the leader as well.
        let longest = self.pace.ms(CLUSTER_SNAPSHOT_MS_MAX) * 3;
        while clock::now().saturating_sub(begun) < longest {
            if door.ask(&ready, PATIENCE * 2).await? {
                return Ok(());
            }
            tokio::time::sleep(RETRY * 2).await;
        }
        let why =
            "the other nodes could not send it what they agree on: can they reach its address?";
        Err(MemberError::Later(why.to_owned()))
    }

    /// Its number.
    pub fn id(&self) -> MemberId {
        self.asker.id
    }

    /// How patient it is.
    pub fn pace(&self) -> Pace {
        self.pace
    }

    /// What members agree on.
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.log.state().clone()
    }

    /// Whether this state has the member in it: the log of one that has just come is older.
    pub fn is_in(&self, state: &State) -> bool {
        state.members().contains_key(&self.id())
    }

    /// The log of this member.
    pub(super) fn log(&self) -> &RaftLog {
        &self.log
    }

    /// What other members have said within this time.
    pub fn heard(&self, lately: Duration) -> BTreeMap<MemberId, Report> {
        let (mut heard, now) = (lock(&self.heard), clock::now());
        let state = self.log.state().borrow();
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
    pub(super) fn gone(&self) -> BTreeSet<MemberId> {
        lock(&self.gone).clone()
    }

    /// Whether another member has answered lately.
    pub(super) fn reaches(&self, id: MemberId) -> bool {
        let silence = self.pace.ms(CLUSTER_SILENCE_MS);
        let last = lock(&self.reached).get(&id).copied();
        last.is_some_and(|at| clock::now().saturating_sub(at) < silence)
    }

    /// Whether more than half of the members that vote are heard, and hear this one if it leads.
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

    /// The way to another member.
    fn line(&self, id: MemberId, peer: Peer) -> MemberClient {
        MemberClient::new(Arc::clone(&self.asker), id, peer)
    }

    /// A ticket's contents for another machine: this member and all others let it in.
    pub fn doors(&self) -> Vec<Door> {
        let state = self.log.state().borrow();
        let door = |member: &super::state::MemberRecord| Door {
            machine: member.machine,
            addresses: member.addresses.clone(),
        };
        state.members().values().map(door).collect()
    }

    /// The machines of the members that vote.
    pub(super) fn voters(&self) -> Vec<Name32> {
        let state = self.log.state().borrow();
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
                // Another command that is on its way has this line, or this one makes the next.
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

/// A member that is not let in as a whole yet. Dropped before that, it answers no machine any
/// more; its log ends with its last user.
struct Unfinished(Option<Member>);

impl Unfinished {
    /// It is.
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

/// What is behind a lock: nothing that panics is done while one is held.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Where a machine is reached.
fn peer(machine: Name32, addresses: &[String]) -> Peer {
    Peer { machine, addresses: addresses.to_vec() }
}

#[cfg(test)]
pub(super) mod tests;
