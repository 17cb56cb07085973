//! Keeps this machine in its cluster, and carries out the operator's `cluster` commands.
//! `node::cluster` runs it.
//!
//! The machine becomes a new member, with a new ID, after each restart and each time it has lost
//! contact with the other nodes. In between it is in *rediscovery*: it searches for those nodes. If
//! it finds no running cluster, the machine may *refound* the cluster, that is, found it anew.
//!
//! | stage | event | next stage |
//! |---|---|---|
//! | outside | `cluster init` or `cluster join` | member |
//! | member | the machine restarts, or loses contact with the other nodes | rediscovery |
//! | rediscovery | the machine rejoins or refounds the cluster | member |
//! | member, rediscovery | the machine leaves, or is evicted | outside |

mod eviction;
mod repeated_join;
mod storage;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustbalance_status::RouletteLevel;
use tokio::sync::{mpsc, oneshot, watch};

pub use self::eviction::AbsentNames;
use self::storage::{store_at_end, store_on_change, sync_rounds};
use crate::command::{DocumentName, Name32, Rejection};
use crate::files::{FileError, MembershipFile, StoredMembership};
use crate::ledger::Rounds;
use crate::limits::CLUSTER_SILENCE_MS;
use crate::member::{Founding, Host, Member, MemberError, RETRY_PAUSE};
use crate::node::{End, Node, Waits};
use crate::rediscovery::{find_better_cluster, founding_without_absent, rediscover};
use crate::socket::LinkListener;
use crate::ticket::{Grant, PeerEndpoint, Ticket, TicketError};

/// The stage of a machine's membership.
#[derive(Clone, Default)]
pub enum MembershipStage {
    /// The machine is in no cluster, and waits for the operator's `init` or `join`.
    #[default]
    Outside,
    /// The machine is in rediscovery: it searches for the other nodes.
    Gathering,
    /// The machine is a member.
    Member(Arc<Node>),
}

/// Why an operator's command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The command needs a machine outside any cluster, and this machine is a member.
    #[error("this node is in a cluster already: `rustbalance cluster leave` takes it out")]
    Inside,
    /// The machine cannot found a new cluster while it still searches for its former one.
    #[error(
        "this node has lost the others of its cluster, and looks for them: `rustbalance cluster \
         init --refound` goes on without them, `cluster leave` forgets them"
    )]
    Lost,
    /// The machine is in no cluster.
    #[error(
        "this node is in no cluster: `rustbalance cluster init` founds one, `cluster join` enters \
         one"
    )]
    Outside,
    /// The command needs a member, and the machine is in rediscovery.
    #[error("this node has lost the others, and looks for them: try again when they are back")]
    Gathering,
    /// No node has this name.
    #[error("there is no node {0:?} in the cluster")]
    NoNode(String),
    /// Several nodes have this name.
    #[error(
        "several nodes have the name {0:?}: give the member's number, or the identity of one that \
         was lost"
    )]
    SeveralNodes(String),
    /// The argument of `cluster ticket --for` is not a machine's identity key.
    #[error("{0}: `rustbalance cluster identity` prints it on the other machine")]
    NoIdentity(crate::command::NotHex32),
    /// The ticket is invalid.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// A request to the cluster has failed.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// A state file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A node was replaced, but descriptors without its introduction points were not published in
    /// time.
    #[error(
        "the nodes have agreed, but no publisher has reported that HSDirs have descriptors without \
         the node: `rustbalance cluster status` shows which node publishes"
    )]
    NotPublished,
    /// The command has timed out.
    #[error("the command timed out: see the log of this node")]
    TooLong,
    /// The process is shutting down.
    #[error("this process is about to end")]
    Ending,
}

/// The operator's command for a machine that is in no cluster, or has lost it.
enum MembershipCommand {
    /// Found a cluster.
    Found,
    /// Refound the lost cluster without the other nodes.
    Refound,
    /// Join a cluster with this ticket.
    Join(String),
    /// End the rediscovery, and delete the stored membership.
    Forget,
}

/// A command, and the channel for its result.
type PendingCommand = (MembershipCommand, oneshot::Sender<Result<(), CommandError>>);

/// Runs one member after another on this machine, and takes the operator's commands.
pub struct Membership {
    host: Host,
    /// The configured timeouts, which each new [`Node`] gets.
    waits: Waits,
    state_dir: PathBuf,
    stage: watch::Sender<MembershipStage>,
    commands: mpsc::Sender<PendingCommand>,
    /// The receiving end of `commands`; locked by [`Membership::run`].
    receiver: tokio::sync::Mutex<mpsc::Receiver<PendingCommand>>,
    /// How often this machine has lost contact with the majority.
    isolations: AtomicU64,
    /// Whether the operator's `leave` is in progress.
    is_leaving: AtomicBool,
    /// The *rounds*: the record of recently published descriptors. This machine passes it on to the
    /// next cluster that it joins. [`Membership::run`] writes it to disk.
    rounds: watch::Sender<Rounds>,
    /// The cluster's machines, which the vault reads too.
    file: Arc<MembershipFile>,
}

impl Membership {
    /// Creates the membership, which does nothing until [`Membership::run`] is polled.
    pub fn new(host: Host, waits: Waits, state_dir: PathBuf) -> Membership {
        let (commands, receiver) = mpsc::channel(1);
        let file = Arc::clone(&host.membership);
        Membership {
            host,
            waits,
            state_dir,
            stage: watch::Sender::default(),
            commands,
            receiver: tokio::sync::Mutex::new(receiver),
            isolations: AtomicU64::new(0),
            is_leaving: AtomicBool::new(false),
            rounds: watch::Sender::default(),
            file,
        }
    }

    /// Returns a receiver of the current stage.
    pub fn stage(&self) -> watch::Receiver<MembershipStage> {
        self.stage.subscribe()
    }

    /// Returns how often this machine was cut off from the majority of the voters.
    pub fn islands_total(&self) -> u64 {
        self.isolations.load(Ordering::Relaxed)
    }

    /// Returns the number of invalid or misaddressed frames received. Each one has closed its link.
    pub fn wrong_frames_total(&self) -> u64 {
        self.host.wrong_frames.load(Ordering::Relaxed)
    }

    /// Returns the machine's public identity key, by which tickets refer to it.
    pub fn identity(&self) -> Name32 {
        self.host.identity.public()
    }

    /// The operator's name for the machine.
    pub fn name(&self) -> &str {
        &self.host.arrival.name
    }

    /// Keeps the machine in its cluster, rejoining whenever necessary. `listener` accepts the other
    /// machines' links.
    ///
    /// # Errors
    /// [`CommandError`] if the machine cannot continue.
    pub async fn run(&self, listener: &LinkListener) -> Result<(), CommandError> {
        // Load the rounds here and not in `new`. When `new` runs, this machine's previous process
        // may still be writing the file.
        let stored = Rounds::load(&self.state_dir);
        self.rounds.send_modify(|rounds| rounds.merge(stored));
        self.file.reread();
        tokio::select! {
            end = self.run_members(listener) => end,
            () = self.write_rounds() => Ok(()),
            () = self.file.keep_writing() => Ok(()),
        }
    }

    /// Writes `self.rounds` to disk each time it changes. Never returns.
    async fn write_rounds(&self) {
        let mut rounds = self.rounds.subscribe();
        while rounds.changed().await.is_ok() {
            let current = rounds.borrow_and_update().clone();
            let state_dir = self.state_dir.clone();
            // Write on another thread, so that a slow disk delays no heartbeat.
            let _ = crate::blocking::run(move || current.write(&state_dir)).await;
        }
    }

    /// Obtains a member, by a command or by rediscovery, runs it until it ends, and repeats that.
    async fn run_members(&self, listener: &LinkListener) -> Result<(), CommandError> {
        let mut receiver = self.receiver.lock().await;
        loop {
            let member = match self.file.get()? {
                None => {
                    self.stage.send_replace(MembershipStage::Outside);
                    let Some(command) = receiver.recv().await else { return Ok(()) };
                    self.run_command(command, listener).await
                }
                Some(membership) if membership.evictions.is_evicted(self.identity()) => {
                    self.finish_rediscovery(Err(Rejection::Stranger.into()))
                }
                Some(membership) => {
                    self.stage.send_replace(MembershipStage::Gathering);
                    let timeout = self.waits.refound;
                    tokio::select! {
                        found = rediscover(&self.host, membership, listener, timeout) => {
                            self.finish_rediscovery(found)
                        }
                        Some(command) = receiver.recv() => {
                            self.run_command(command, listener).await
                        }
                    }
                }
            };
            if let Some(member) = member {
                Box::pin(self.run_member(member, &mut receiver)).await;
            }
        }
    }

    /// Returns the member that a rediscovery has produced, if any. Deletes the stored membership if
    /// the cluster has evicted this machine.
    fn finish_rediscovery(&self, found: Result<Member, MemberError>) -> Option<Member> {
        match found {
            Ok(member) => Some(member),
            Err(MemberError::Refused(Rejection::Stranger)) => {
                tracing::warn!("this node was removed from its cluster, and needs a ticket");
                self.file.set(None);
                None
            }
            Err(error) => {
                tracing::warn!("cannot look for the other nodes: {error}");
                None
            }
        }
    }

    /// Runs an operator's command and sends its result. Returns the member if it has started one.
    async fn run_command(
        &self,
        (command, reply): PendingCommand,
        listener: &LinkListener,
    ) -> Option<Member> {
        if reply.is_closed() {
            // The sender of the command no longer waits for it.
            return None;
        }
        let (member, answer) = match self.execute(command, listener).await {
            Ok(member) => (member, Ok(())),
            Err(error) => (None, Err(error)),
        };
        if let Err(Err(error)) = reply.send(answer) {
            tracing::warn!("{error} (the command is no longer waiting for this result)");
        }
        member
    }

    async fn execute(
        &self,
        command: MembershipCommand,
        listener: &LinkListener,
    ) -> Result<Option<Member>, CommandError> {
        let member = match command {
            MembershipCommand::Found if self.file.get()?.is_some() => {
                return Err(CommandError::Lost);
            }
            MembershipCommand::Found => {
                Member::found(self.host.clone(), Founding::default(), Arc::clone(listener)).await?
            }
            MembershipCommand::Refound => {
                let before = self.file.get()?.ok_or(CommandError::Outside)?;
                let me = self.identity();
                let founding = founding_without_absent(&before, |entry| entry.machine == me);
                Member::found(self.host.clone(), founding, Arc::clone(listener)).await?
            }
            MembershipCommand::Join(ticket) => return self.join(ticket, listener).await.map(Some),
            MembershipCommand::Forget => {
                self.file.set(None);
                self.file.flush()?;
                return Ok(None);
            }
        };
        let membership = member.membership(self.file.get()?.as_ref());
        self.store_first(member, membership).await.map(Some)
    }

    /// Stores the first `membership` of a new member, or ends the member if that fails.
    async fn store_first(
        &self,
        member: Member,
        membership: StoredMembership,
    ) -> Result<Member, CommandError> {
        if let Err(error) = self.file.set_if_stored(membership) {
            member.end().await;
            return Err(error.into());
        }
        Ok(member)
    }

    async fn join(&self, text: String, listener: &LinkListener) -> Result<Member, CommandError> {
        let ticket = Ticket::read(&text).map_err(MemberError::from)?;
        let mut host = self.host.clone();
        host.arrival.ticket = Some(text);
        host.arrival.services = host.services.services();
        let member = Member::join(host, &ticket.endpoints, Arc::clone(listener)).await?;
        // The ticket may be of another cluster, which must not get the machines of the stored one.
        let membership = member.membership(None);
        let member = self.store_first(member, membership).await?;
        if let Some((vault, commands_ms)) = self.host.services.vault().zip(ticket.commands_ms) {
            vault.note_joined(commands_ms);
        }
        Ok(member)
    }

    /// Run this member until it ends.
    async fn run_member(&self, member: Member, receiver: &mut mpsc::Receiver<PendingCommand>) {
        let node = Arc::new(Node::new(member, self.waits));
        tracing::info!("this node is member {} of its cluster", node.member().id());
        self.stage.send_replace(MembershipStage::Member(Arc::clone(&node)));
        let refuse_commands = async {
            while let Some((_, reply)) = receiver.recv().await {
                let _ = reply.send(Err(CommandError::Inside));
            }
            std::future::pending().await
        };
        let end = tokio::select! {
            end = node.run() => end,
            () = store_on_change(&node, &self.file) => End::Failed,
            () = sync_rounds(&node, &self.rounds) => End::Failed,
            () = refuse_commands => End::Failed,
            () = find_better_cluster(&self.host, node.member(), || self.endpoints()) => End::Merges,
        };
        self.stage.send_replace(MembershipStage::Gathering);
        store_at_end(&node, &self.file);
        node.member().end().await;
        if self.is_leaving.swap(false, Ordering::Relaxed) && end == End::Removed {
            self.file.set(None);
        }
        match end {
            End::Removed => tracing::info!("this node is no longer a member of its cluster"),
            End::Alone => {
                self.isolations.fetch_add(1, Ordering::Relaxed);
                tracing::warn!("more than half of the cluster's nodes do not answer");
            }
            End::Resumed => {
                tracing::warn!(
                    "the clock has jumped, as after resuming a snapshot: rejoining the cluster"
                );
            }
            End::Merges => {
                tracing::warn!("there are two clusters of these nodes: joining the other one");
            }
            End::Failed => tracing::error!("the cluster's log has failed on this node: rejoining"),
        }
    }

    /// Returns the stored endpoints of all machines of the cluster, including absent machines.
    fn endpoints(&self) -> Vec<PeerEndpoint> {
        self.file.read(|stored| stored.endpoints.clone())
    }

    /// Whether the state directory names a cluster that this machine rejoins without a ticket.
    pub fn has_stored_cluster(&self) -> bool {
        !self.endpoints().is_empty()
    }

    /// Whether this machine is known to be in no cluster: `false` if `cluster.json` is unreadable.
    pub fn is_in_no_cluster(&self) -> bool {
        self.file.get().is_ok_and(|stored| stored.is_none_or(|stored| stored.endpoints.is_empty()))
    }

    /// Records descriptors that this machine publishes outside a cluster, so that its next cluster
    /// learns of them. `key` is their blinded key, and `counter` their revision counter.
    pub fn publishes_alone(&self, key: Name32, counter: u64, documents: Vec<DocumentName>) {
        self.rounds.send_modify(|rounds| rounds.note(key, counter, documents));
    }

    /// Returns this machine's *rank*: its index among the last stored voters, sorted by identity
    /// key. A machine that was not a voter gets its index among all machines. In a network
    /// partition, a machine with a lower rank probes the HSDirs earlier.
    ///
    /// Ranks put the survivors of a third machine in order, so a cluster of two has only rank 0.
    pub fn rank(&self) -> u64 {
        let Ok(Some(stored)) = self.file.get() else { return 0 };
        if stored.known().len() <= 2 {
            return 0;
        }
        let me = self.identity();
        let machines = stored.endpoints.iter().map(|endpoint| endpoint.machine);
        let ranked =
            if stored.voters.contains(&me) { stored.voters.clone() } else { machines.collect() };
        ranked.iter().filter(|machine| **machine < me).count() as u64
    }

    /// Send a command to [`Membership::run`], and wait for its result.
    async fn send_command(&self, command: MembershipCommand) -> Result<(), CommandError> {
        let (reply, result) = oneshot::channel();
        self.commands.send((command, reply)).await.map_err(|_| CommandError::Ending)?;
        result.await.unwrap_or(Err(CommandError::Ending))
    }

    /// Found a cluster, with this machine as its only member.
    pub async fn found_cluster(&self) -> Result<(), CommandError> {
        self.send_command(MembershipCommand::Found).await
    }

    /// Refounds the cluster with which this machine has lost contact. The other nodes may still be
    /// publishing. So, until they rejoin or are evicted, the new cluster takes the address over
    /// only if they serve no visitor.
    pub async fn refound_cluster(&self) -> Result<(), CommandError> {
        self.send_command(MembershipCommand::Refound).await
    }

    /// Joins the cluster that issued this ticket.
    ///
    /// # Errors
    /// [`CommandError::Inside`] if this machine is a member, or has just rejoined by itself.
    pub async fn join_cluster(&self, ticket: &str) -> Result<(), CommandError> {
        self.wait_for_rejoin(&Ticket::read(ticket)?).await;
        self.send_command(MembershipCommand::Join(Ticket::unwrapped(ticket))).await
    }

    /// Waits briefly for the node to start, and then returns it like [`Self::node`]. Call this
    /// directly after a join.
    pub async fn new_node(&self) -> Result<Arc<Node>, CommandError> {
        let mut stage = self.stage.subscribe();
        let member = stage.wait_for(|stage| matches!(stage, MembershipStage::Member(_)));
        drop(tokio::time::timeout(RETRY_PAUSE * 10, member).await);
        self.node()
    }

    /// Returns the node that runs this machine's current member.
    ///
    /// # Errors
    /// [`CommandError::Outside`], [`CommandError::Gathering`].
    pub fn node(&self) -> Result<Arc<Node>, CommandError> {
        match &*self.stage.borrow() {
            MembershipStage::Outside => Err(CommandError::Outside),
            MembershipStage::Gathering => Err(CommandError::Gathering),
            MembershipStage::Member(node) => Ok(Arc::clone(node)),
        }
    }

    /// Makes a ticket that admits another machine. `grant` says which service keys that machine
    /// receives. `holder` is the identity key of the only machine that may use the ticket.
    pub fn ticket(
        &self,
        lifetime: Duration,
        grant: Grant,
        holder: Option<Name32>,
    ) -> Result<String, CommandError> {
        let ticket = self.node()?.member().ticket(lifetime, grant, holder)?;
        let signed = ticket.sign(&self.host.identity);
        signed.map_err(|error| CommandError::Member(MemberError::Link(error.into())))
    }

    /// Takes this machine out of its cluster. Another member becomes the publisher first, if
    /// possible.
    pub async fn leave(&self) -> Result<(), CommandError> {
        let node = match self.node() {
            Ok(node) => node,
            Err(CommandError::Gathering) => {
                return self.send_command(MembershipCommand::Forget).await;
            }
            Err(error) => return Err(error),
        };
        self.is_leaving.store(true, Ordering::Relaxed);
        let left = node.leave(false).await;
        if left.is_err() {
            self.is_leaving.store(false, Ordering::Relaxed);
        }
        Ok(left?)
    }

    /// Waits until this machine is outside after [`Self::leave`], and stores that.
    pub async fn confirm_leave(&self) -> Result<(), CommandError> {
        // The sender is in `self`, so the wait cannot fail.
        drop(self.stage().wait_for(|stage| !matches!(stage, MembershipStage::Member(_))).await);
        self.send_command(MembershipCommand::Forget).await
    }

    /// Leaves the cluster to make room for this machine's next process, which can rejoin without a
    /// ticket. Another machine publishes meanwhile, if possible.
    ///
    /// Does nothing if the other nodes would lack a majority. This member then ends as in a crash,
    /// and the other nodes refound the cluster together with the next process.
    pub async fn make_room(&self) {
        let Ok(node) = self.node() else { return };
        if node.member().current().members().len() < 2 {
            return;
        }
        let others_have_majority = async {
            while !node.can_be_spared() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        // Wait a little: another member may have just left, which the Raft log will show soon.
        let timeout = node.member().pace().ms(CLUSTER_SILENCE_MS);
        if tokio::time::timeout(timeout, others_have_majority).await.is_ok() {
            match node.leave(true).await {
                // Wait until this member is no longer a voter. An absent voter would raise the
                // number of votes that a majority needs.
                Ok(()) => node.be_voted_out().await,
                Err(error) => tracing::debug!("the other nodes were not told: {error}"),
            }
        }
    }

    /// Ends the current member, if any, so that it answers no more requests. Call this after
    /// [`Membership::run`] has ended.
    pub async fn end(&self) {
        if let MembershipStage::Member(node) = self.stage.send_replace(MembershipStage::Gathering) {
            node.member().end().await;
        }
    }

    /// Takes a node's introduction points out of the descriptors, and lists those of a standby node
    /// instead. `name` is the replaced node's name or member number. Returns the Raft log index of
    /// the change.
    pub async fn replace(&self, name: &str) -> Result<u64, CommandError> {
        let node = self.node()?;
        let state = node.member().current();
        let mut by_name = state.members().iter().filter(|(_, member)| member.name == name);
        let by_number = name.parse().ok().filter(|id| state.members().contains_key(id));
        let id = match (by_name.next(), by_name.next()) {
            (Some((id, _)), None) => *id,
            (None, _) => by_number.ok_or_else(|| CommandError::NoNode(name.to_owned()))?,
            (Some(_), Some(_)) => return Err(CommandError::SeveralNodes(name.to_owned())),
        };
        Ok(node.replace(id).await?)
    }

    /// Sets the level of Roulette, which draws at random the nodes whose introduction points are
    /// published. The level says how often Roulette draws.
    pub async fn set_level(&self, level: RouletteLevel) -> Result<(), CommandError> {
        Ok(self.node()?.set_level(level).await?)
    }
}

#[cfg(test)]
mod tests;
