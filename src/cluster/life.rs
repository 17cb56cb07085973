//! A machine's part in a cluster, over all its members: each process, and each time that it has
//! lost the others, is a new one.
//!
//! ```text
//!   outside --init, join--> member --the others are lost--> gathering --found--> member
//!      ^                      |                                 |
//!      '---- left, evicted ---'------------- evicted -----------'
//! ```

mod evicting;
mod keeping;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::sync::{mpsc, oneshot, watch};

use self::keeping::{Closed, KeptNames, keep, keep_last, keep_rounds, keep_up};
use super::command::{DocumentName, Name32, Rejection};
use super::files::{FileError, Membership};
use super::gathering::{find_better, gather, share, without_the_others};
use super::keys::{Handed, NotGiven};
use super::ledger::Rounds;
use super::member::{Founding, Host, Member, MemberError, RETRY};
use super::naming::Level;
use super::node::{End, Node, Waits};
use super::state::State;
use super::ticket::{Door, Grant, Ticket, TicketError};
use crate::limits::CLUSTER_SILENCE_MS;

/// Where a machine is.
#[derive(Clone, Default)]
pub enum LifeStage {
    /// In no cluster: the operator founds one, or lets it into one.
    #[default]
    Outside,
    /// It looks for the others.
    Gathering,
    /// It is a member.
    Member(Arc<Node>),
}

/// Why an order was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum OrderError {
    /// There is a cluster.
    #[error("this node is in a cluster already: `rustbalance cluster leave` takes it out")]
    Inside,
    /// There was one.
    #[error(
        "this node has lost the others of its cluster, and looks for them: `rustbalance cluster \
         init --refound` goes on without them, `cluster leave` forgets them"
    )]
    Lost,
    /// There is none.
    #[error(
        "this node is in no cluster: `rustbalance cluster init` founds one, `cluster join` enters \
         one"
    )]
    Outside,
    /// It looks for the others.
    #[error("this node has lost the others, and looks for them: try again when they are back")]
    Gathering,
    /// The name.
    #[error("there is no node {0:?} in the cluster")]
    NoNode(String),
    /// Two have it.
    #[error(
        "several nodes have the name {0:?}: give the member's number, or the identity of one that \
         was lost"
    )]
    SeveralNodes(String),
    /// What a ticket is for.
    #[error("{0}: `rustbalance cluster identity` prints it on the other machine")]
    NoIdentity(super::command::NotHex32),
    /// The ticket.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// The members.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// What is kept.
    #[error(transparent)]
    File(#[from] FileError),
    /// The descriptors.
    #[error(
        "the nodes have agreed, but no publisher has reported that HSDirs have descriptors without \
         the node: `rustbalance cluster status` shows which node publishes"
    )]
    NotPublished,
    /// It takes too long.
    #[error("this takes too long: see the log of this node")]
    TooLong,
    /// The process ends.
    #[error("this process is about to end")]
    Ending,
}

/// What the operator wants of a machine that is in no cluster, or has lost it.
enum LifeOrder {
    /// Found one.
    Found,
    /// Found the one that was lost anew, without the others.
    Refound,
    /// Enter one.
    Join(String),
    /// Look for no others any more.
    Forget,
}

/// An order, and where its end is told.
type PendingOrder = (LifeOrder, oneshot::Sender<Result<(), OrderError>>);

/// See the module.
pub struct Life {
    /// The machine.
    host: Host,
    /// What is configured.
    waits: Waits,
    /// Where files are.
    state_dir: PathBuf,
    /// Where the machine is.
    stage: watch::Sender<LifeStage>,
    /// Orders for [`Life::run`].
    orders: mpsc::Sender<PendingOrder>,
    /// The other end.
    ordered: tokio::sync::Mutex<mpsc::Receiver<PendingOrder>>,
    /// How often the others were lost.
    islands: AtomicU64,
    /// Whether the operator takes the machine out.
    leaves: AtomicBool,
    /// What was published lately, for the next cluster; written by [`Life::run`].
    rounds: watch::Sender<Rounds>,
    /// What machines are called that are away.
    names: KeptNames,
}

impl Life {
    /// Nothing is done before [`Life::run`].
    pub fn new(host: Host, waits: Waits, state_dir: PathBuf) -> Life {
        let (orders, ordered) = mpsc::channel(1);
        let (stage, islands) = (watch::Sender::default(), AtomicU64::new(0));
        let ordered = tokio::sync::Mutex::new(ordered);
        let leaves = AtomicBool::new(false);
        let rounds = watch::Sender::default();
        let names = KeptNames::default();
        Life { host, waits, state_dir, stage, orders, ordered, islands, leaves, rounds, names }
    }

    /// Where the machine is.
    pub fn stage(&self) -> watch::Receiver<LifeStage> {
        self.stage.subscribe()
    }

    /// How often the others were lost.
    pub fn islands_total(&self) -> u64 {
        self.islands.load(Ordering::Relaxed)
    }

    /// Frames so far that were no question to this machine, and have ended their link.
    pub fn wrong_frames_total(&self) -> u64 {
        self.host.wrong_frames.load(Ordering::Relaxed)
    }

    /// The machine's key, by which tickets name it.
    pub fn identity(&self) -> Name32 {
        self.host.identity.public()
    }

    /// The operator's name for the machine.
    pub fn name(&self) -> &str {
        &self.host.arrival.name
    }

    /// Be a member whenever that is possible. `listener` is where the host is reached.
    ///
    /// # Errors
    /// [`OrderError`], where it cannot go on.
    pub async fn run(&self, listener: &std::net::TcpListener) -> Result<(), OrderError> {
        // Another process of this machine may have been a member until now.
        let kept = Rounds::load(&self.state_dir);
        self.rounds.send_modify(|rounds| rounds.join(kept));
        tokio::select! {
            end = self.be_member(listener) => end,
            () = self.write_rounds() => Ok(()),
        }
    }

    /// Write down what was published, each time that it changes. Does not come back.
    async fn write_rounds(&self) {
        let mut rounds = self.rounds.subscribe();
        while rounds.changed().await.is_ok() {
            let (now, state_dir) = (rounds.borrow_and_update().clone(), self.state_dir.clone());
            // A slow disk holds up no heartbeat.
            let _ = tokio::task::spawn_blocking(move || now.write(&state_dir)).await;
        }
    }

    /// See [`Life::run`].
    async fn be_member(&self, listener: &std::net::TcpListener) -> Result<(), OrderError> {
        let mut ordered = self.ordered.lock().await;
        loop {
            let member = match Membership::load(&self.state_dir)? {
                None => {
                    self.stage.send_replace(LifeStage::Outside);
                    let Some(order) = ordered.recv().await else { return Ok(()) };
                    self.begin(order, listener).await
                }
                Some(membership) => {
                    self.stage.send_replace(LifeStage::Gathering);
                    let place = (listener, self.waits.refound);
                    tokio::select! {
                        found = gather(&self.host, &membership, place) => self.found(found)?,
                        Some(order) = ordered.recv() => self.begin(order, listener).await,
                    }
                }
            };
            if let Some(member) = member {
                Box::pin(self.live(member, &mut ordered)).await?;
            }
        }
    }

    /// What came of a search for the others.
    fn found(&self, found: Result<Member, MemberError>) -> Result<Option<Member>, OrderError> {
        match found {
            Ok(member) => Ok(Some(member)),
            Err(error @ MemberError::Refused(Rejection::Stranger)) => {
                tracing::warn!("this node is in its cluster no more, and needs a ticket: {error}");
                Membership::forget(&self.state_dir)?;
                Ok(None)
            }
            Err(error) => {
                tracing::warn!("cannot look for the other nodes: {error}");
                Ok(None)
            }
        }
    }

    /// Carry out an order that makes a member.
    async fn begin(
        &self,
        (order, told): PendingOrder,
        listener: &std::net::TcpListener,
    ) -> Option<Member> {
        if told.is_closed() {
            // The caller has given up.
            return None;
        }
        let (member, answer) = match self.make(order, listener).await {
            Ok(member) => (member, Ok(())),
            Err(error) => (None, Err(error)),
        };
        if let Err(Err(error)) = told.send(answer) {
            tracing::warn!("{error} (who has asked for it has given up)");
        }
        member
    }

    /// See [`Self::begin`].
    async fn make(
        &self,
        order: LifeOrder,
        listener: &std::net::TcpListener,
    ) -> Result<Option<Member>, OrderError> {
        let member = match order {
            LifeOrder::Found if Membership::load(&self.state_dir)?.is_some() => {
                return Err(OrderError::Lost);
            }
            LifeOrder::Found => {
                Member::found(self.host.clone(), Founding::default(), share(listener)?).await?
            }
            LifeOrder::Refound => {
                let before = Membership::load(&self.state_dir)?.ok_or(OrderError::Outside)?;
                let me = self.identity();
                let founding = without_the_others(&before, |one| one.machine == me);
                Member::found(self.host.clone(), founding, share(listener)?).await?
            }
            LifeOrder::Join(ticket) => self.join(ticket, listener).await?,
            LifeOrder::Forget => {
                Membership::forget(&self.state_dir)?;
                return Ok(None);
            }
        };
        match keep(&member, &self.state_dir) {
            Ok(()) => Ok(Some(member)),
            Err(error) => {
                member.end().await;
                Err(error.into())
            }
        }
    }

    /// Enter a cluster with a ticket.
    async fn join(
        &self,
        ticket: String,
        listener: &std::net::TcpListener,
    ) -> Result<Member, MemberError> {
        let doors = Ticket::read(&ticket)?.doors;
        let mut host = self.host.clone();
        host.arrival.ticket = Some(ticket);
        host.arrival.services = host.keeper.services();
        Member::join(host, &doors, share(listener)?).await
    }

    /// Work as this member to its end.
    async fn live(
        &self,
        member: Member,
        ordered: &mut mpsc::Receiver<PendingOrder>,
    ) -> Result<(), OrderError> {
        let node = Arc::new(Node::new(member, self.waits));
        tracing::info!("this node is member {} of its cluster", node.member().id());
        self.stage.send_replace(LifeStage::Member(Arc::clone(&node)));
        let refuse = async {
            while let Some((_, told)) = ordered.recv().await {
                let _ = told.send(Err(OrderError::Inside));
            }
            std::future::pending().await
        };
        let closed = Closed::default();
        let end = tokio::select! {
            end = node.run() => end,
            () = keep_up(&node, &self.state_dir, &closed) => End::Failed,
            () = keep_rounds(&node, &self.rounds) => End::Failed,
            () = refuse => End::Failed,
            () = find_better(&self.host, node.member(), || self.doors()) => End::Merges,
        };
        self.stage.send_replace(LifeStage::Gathering);
        *closed.lock().unwrap_or_else(PoisonError::into_inner) = true;
        keep_last(&node, &self.state_dir);
        node.member().end().await;
        if self.leaves.swap(false, Ordering::Relaxed) && end == End::Removed {
            Membership::forget(&self.state_dir)?;
        }
        match end {
            End::Removed => tracing::info!("this node is no member of its cluster any more"),
            End::Alone => {
                self.islands.fetch_add(1, Ordering::Relaxed);
                tracing::warn!("more than half of the cluster's nodes do not answer");
            }
            End::Resumed => {
                tracing::warn!(
                    "the clock has jumped, as where a machine goes on from a snapshot: joining anew"
                );
            }
            End::Merges => {
                tracing::warn!("there are two clusters of these nodes: joining the other one");
            }
            End::Failed => tracing::error!("the cluster's log has failed here: joining anew"),
        }
        Ok(())
    }

    /// All machines of the cluster that are known, also those that are away.
    fn doors(&self) -> Vec<Door> {
        Membership::load(&self.state_dir).ok().flatten().map(|one| one.doors).unwrap_or_default()
    }

    /// This machine is about to publish these documents, and no other one hears of it: its next
    /// cluster will.
    pub fn publishes_alone(&self, key: Name32, counter: u64, documents: Vec<DocumentName>) {
        self.rounds.send_modify(|rounds| rounds.note(key, counter, documents));
    }

    /// The machine's place among those that voted last, or among all where it did not; from 0.
    pub fn rank(&self) -> u64 {
        let Ok(Some(kept)) = Membership::load(&self.state_dir) else { return 0 };
        let me = self.identity();
        let doors = kept.doors.iter().map(|door| door.machine);
        let all = if kept.voters.contains(&me) { kept.voters.clone() } else { doors.collect() };
        all.iter().filter(|machine| **machine < me).count() as u64
    }

    /// Give an order to [`Life::run`], and wait for its end.
    async fn order(&self, order: LifeOrder) -> Result<(), OrderError> {
        let (tell, told) = oneshot::channel();
        self.orders.send((order, tell)).await.map_err(|_| OrderError::Ending)?;
        told.await.unwrap_or(Err(OrderError::Ending))
    }

    /// Found a cluster, with this machine as its only member.
    ///
    /// # Errors
    /// [`OrderError`].
    pub async fn found_cluster(&self) -> Result<(), OrderError> {
        self.order(LifeOrder::Found).await
    }

    /// Found the cluster anew that this machine has lost. The others may live elsewhere: until they
    /// are back or given up, it publishes only what HSDirs do not have.
    ///
    /// # Errors
    /// [`OrderError`].
    pub async fn refound_cluster(&self) -> Result<(), OrderError> {
        self.order(LifeOrder::Refound).await
    }

    /// Enter the cluster of this ticket.
    ///
    /// # Errors
    /// [`OrderError`].
    pub async fn join_cluster(&self, ticket: &str) -> Result<(), OrderError> {
        Ticket::read(ticket)?;
        self.order(LifeOrder::Join(Ticket::unwrapped(ticket))).await
    }

    /// Whether a ticket is good for this node, which is inside already; returns whether it has let
    /// a machine in before.
    ///
    /// # Errors
    /// [`OrderError`].
    pub fn check_ticket(&self, ticket: &Ticket) -> Result<bool, OrderError> {
        let node = self.node()?;
        let (cluster, me) = node.member().whose();
        let state = Arc::clone(&node.member().state().borrow());
        let checked = ticket.check(cluster, &state, me, SystemTime::now())?;
        Ok(state.was_used(checked.nonce))
    }

    /// Ask the node that has made this ticket for the keys of these services, once this machine is
    /// a member.
    ///
    /// # Errors
    /// [`OrderError`].
    pub async fn ask_for_keys(
        &self,
        ticket: &str,
        services: Vec<String>,
    ) -> Result<Vec<Result<Handed, NotGiven>>, OrderError> {
        Ok(self.new_node().await?.member().ask_for_keys(ticket, services).await?)
    }

    /// [`Self::node`], for a machine that has just joined.
    pub(crate) async fn new_node(&self) -> Result<Arc<Node>, OrderError> {
        let mut stage = self.stage.subscribe();
        let member = stage.wait_for(|stage| matches!(stage, LifeStage::Member(_)));
        drop(tokio::time::timeout(RETRY * 10, member).await);
        self.node()
    }

    /// The member that this machine is now.
    ///
    /// # Errors
    /// [`OrderError::Outside`], [`OrderError::Gathering`].
    pub fn node(&self) -> Result<Arc<Node>, OrderError> {
        match &*self.stage.borrow() {
            LifeStage::Outside => Err(OrderError::Outside),
            LifeStage::Gathering => Err(OrderError::Gathering),
            LifeStage::Member(node) => Ok(Arc::clone(node)),
        }
    }

    /// Make a ticket for another machine.
    ///
    /// # Errors
    /// [`OrderError`].
    pub fn ticket(
        &self,
        lifetime: Duration,
        grant: Grant,
        holder: Option<Name32>,
    ) -> Result<String, OrderError> {
        let node = self.node()?;
        let member = node.member();
        let place = (member.doors(), member.state().borrow().last());
        let now = SystemTime::now();
        let ticket = Ticket::new(member.whose(), lifetime, (grant, holder), place, now)?;
        let signed = ticket.sign(&self.host.identity);
        signed.map_err(|error| OrderError::Member(MemberError::Link(error.into())))
    }

    /// Take this machine out of its cluster. Another one publishes first, if one can.
    ///
    /// # Errors
    /// [`OrderError`].
    pub async fn leave(&self) -> Result<(), OrderError> {
        let node = match self.node() {
            Ok(node) => node,
            Err(OrderError::Gathering) => return self.order(LifeOrder::Forget).await,
            Err(error) => return Err(error),
        };
        self.leaves.store(true, Ordering::Relaxed);
        let left = node.leave(false).await;
        if left.is_err() {
            self.leaves.store(false, Ordering::Relaxed);
        }
        Ok(left?)
    }

    /// Make room for another process of this machine: it comes back without a ticket, as a new
    /// member. Another machine publishes meanwhile, if one can. Where the others are too few to go
    /// on, this one just ends, as in a crash: they found the cluster anew with the next process,
    /// and need this one's vote for that.
    pub async fn make_room(&self) {
        let Ok(node) = self.node() else { return };
        if node.member().state().borrow().members().len() < 2 {
            return;
        }
        let is_spared = async {
            while !node.can_be_spared() {
                tokio::time::sleep(RETRY).await;
            }
        };
        // Another one may have left a moment ago, and be known to have done so soon.
        let soon = node.member().pace().ms(CLUSTER_SILENCE_MS);
        if tokio::time::timeout(soon, is_spared).await.is_ok() {
            match node.leave(true).await {
                // A vote that is gone would count against those that are left.
                Ok(()) => node.be_voted_out().await,
                Err(error) => tracing::debug!("the other nodes were not told: {error}"),
            }
        }
    }

    /// End the member, if there is one: nothing is answered any more. [`Life::run`] is over.
    pub async fn end(&self) {
        if let LifeStage::Member(node) = self.stage.send_replace(LifeStage::Gathering) {
            node.member().end().await;
        }
    }

    /// Machines that are away and come back without a ticket, but for those that were lost: as
    /// [`Self::evict`] takes them.
    pub fn away(&self, state: &State) -> Vec<String> {
        self.names.away(&self.state_dir, state)
    }

    /// Have a machine that stands by named in this one's place, which is told by its name or its
    /// member's number.
    ///
    /// # Errors
    /// [`OrderError`].
    pub async fn replace(&self, name: &str) -> Result<u64, OrderError> {
        let node = self.node()?;
        let state = Arc::clone(&node.member().state().borrow());
        let mut named = state.members().iter().filter(|(_, one)| one.name == name);
        let by_number = name.parse().ok().filter(|id| state.members().contains_key(id));
        let id = match (named.next(), named.next()) {
            (Some((id, _)), None) => *id,
            (None, _) => by_number.ok_or_else(|| OrderError::NoNode(name.to_owned()))?,
            (Some(_), Some(_)) => return Err(OrderError::SeveralNodes(name.to_owned())),
        };
        Ok(node.replace(id).await?)
    }

    /// Draw the machines whose points are named as often as this level says.
    ///
    /// # Errors
    /// [`OrderError`].
    pub async fn set_level(&self, level: Level) -> Result<(), OrderError> {
        Ok(self.node()?.set_level(level).await?)
    }
}

#[cfg(test)]
mod tests;
