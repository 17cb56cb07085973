//! [`CoreGroup`]: the cores of one process, and the state that they share about links.
//!
//! Every core belongs to one stack. A *reactor* is arti's task for a link or a circuit.
//!
//! `rustbalance_node` creates an empty group. Each core's thread enters the group once when it
//! starts. From then on the free functions of this crate, such as [`open_links`], find the group in
//! a thread-local variable. On a thread that is not a core they find no group, and so no links.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use rand::seq::IndexedRandom as _;
use rustbalance_runtime::executor::try_spawn;
use rustbalance_runtime::{CoreHandle, CoreId, CoreSet, current_core, time};
use rustbalance_types::sync::{Mutex, RwLock};

use crate::attempts::{Attempts, ConnectOutcome};
use crate::first_hop::EndedLinks;
use crate::outbound_proxy::OutboundProxy;
use crate::reachable::ReachableAddrs;
use crate::registry::{LinkRecord, LinkRegistry};

/// The cores of one process, and the links that they carry.
#[derive(Debug, Default)]
pub struct CoreGroup {
    cores: Arc<CoreSet>,
    /// The records of the open links, and the history of the closed ones.
    pub(crate) registry: Arc<LinkRegistry>,
    /// Counts the round-robin choices of a data core for a link, so that each choice starts at the
    /// next core.
    links_placed: AtomicUsize,
    /// For each link that is still connecting, the core that will own it.
    pub(crate) connecting: Mutex<Vec<CoreId>>,
    /// Pauses new connections to guards: none is opened while this channel has a receiver. Each
    /// [`crate::stream::DialHold`] holds one receiver.
    pub(crate) dial_holds: tokio::sync::watch::Sender<()>,
    /// The number of stacks: data core `n` belongs to stack `n % stacks`.
    stacks: AtomicUsize,
    /// The part of the clients that each stack gets; empty unless relays are weighted. Each stack
    /// writes its own, and any core reads them for each client.
    stack_weights: RwLock<Vec<(u16, u32)>>,
    /// Source addresses of links: see [`CoreGroup::set_sources`].
    sources: OnceLock<Vec<Ipv4Addr>>,
    /// The relay addresses to which links may connect; set before any link opens.
    pub(crate) reachable: OnceLock<ReachableAddrs>,
    /// The results of connection attempts to relays.
    attempts: Mutex<Attempts>,
    /// How many reactors of each kind were spawned on each core.
    spawned: RwLock<Vec<SpawnCount>>,
}

/// How many tasks of one kind were spawned on one core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpawnCount {
    /// The kind of task.
    pub kind: SpawnKind,
    /// The core on which the tasks were spawned.
    pub core: CoreId,
    /// The number of tasks so far.
    pub total: u64,
}

/// The kinds of task that are counted for each core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpawnKind {
    /// A link's reactor: we place it on a data core.
    Link,
    /// A circuit's reactor: runs on the core that asked for the circuit.
    Circuit,
}

thread_local! {
    /// The group of this thread's core, stored by [`CoreGroup::enter`].
    static CURRENT: RefCell<Option<Arc<CoreGroup>>> = const { RefCell::new(None) };
}

/// Returns the group of the core that runs on this thread, if one does.
pub(crate) fn current_group() -> Option<Arc<CoreGroup>> {
    CURRENT.with_borrow(Clone::clone)
}

impl CoreGroup {
    /// Creates a group without any core.
    pub fn new() -> Arc<CoreGroup> {
        Arc::default()
    }

    /// Makes the calling thread core `id` of this group.
    ///
    /// # Panics
    /// Outside of `Driver::block_on`.
    pub fn enter(self: &Arc<CoreGroup>, id: CoreId) -> CoreHandle {
        let handle = self.cores.enter(id);
        CURRENT.set(Some(Arc::clone(self)));
        handle
    }

    /// Removes a core that has ended. It gets no links or tasks until it enters the group again.
    pub fn leave(&self, id: CoreId) {
        self.cores.leave(id);
    }

    /// Has the links send no further cell, because the process ends. As with C tor, a relay then
    /// learns from the end of its link that the circuits are gone, and an observer sees no DESTROYs
    /// by which to count them. Links that are shared with another process go on.
    pub fn stop_sending(&self) {
        self.registry.is_ending.store(true, Ordering::Relaxed);
    }

    /// Sets whether a core rests. A resting core gets no new links, but keeps its open links.
    pub fn set_resting(&self, id: CoreId, resting: bool) {
        self.cores.set_resting(id, resting);
    }

    /// Returns the data cores that have entered so far, in order.
    pub fn data_cores(&self) -> Vec<CoreHandle> {
        self.cores.data_cores()
    }

    /// Returns the control core, and then the data cores in order.
    pub fn cores(&self) -> Vec<CoreHandle> {
        self.cores.cores()
    }

    /// Has each core free its spare socket buffers, and then call `trim` on its own thread.
    pub fn trim(&self, trim: impl Fn() + Clone + Send + 'static) {
        self.cores.trim(trim);
    }

    /// Measures the lag of every core, for as long as the future is polled.
    pub async fn watch_lag(&self) {
        self.cores.watch_lag().await;
    }

    /// Sets the number of Tor stacks, before any link opens.
    pub fn set_stacks(&self, stacks: u16) {
        self.stacks.store(usize::from(stacks.max(1)), Ordering::Relaxed);
    }

    /// Sets the source addresses of links, once and before any link opens. Stack `n` uses address
    /// `n` modulo the number of addresses; without addresses the kernel chooses.
    pub fn set_sources(&self, sources: Vec<Ipv4Addr>) {
        let _ = self.sources.set(sources);
    }

    /// Returns the links that are open now, oldest first.
    pub fn links(&self) -> Vec<Arc<LinkRecord>> {
        self.registry.links()
    }

    /// Returns the bytes received and sent on all links so far, including closed links.
    pub fn link_bytes(&self) -> (u64, u64) {
        self.registry.total_bytes()
    }

    /// Counts the distinct guards that had an open link in the last 24 hours. A relay counts as a
    /// guard once it was asked to be the first hop of a multi-hop circuit.
    pub fn guards_last_day(&self) -> usize {
        let open = self.links().into_iter().filter(|link| !link.is_direct());
        let open = open.filter_map(|link| link.first_hop().guard()).collect();
        self.registry.history.count(open, time::cached_now())
    }

    /// Returns the results of connections to relays so far.
    pub fn attempts(&self) -> Attempts {
        *self.attempts.lock()
    }

    /// Returns how many reactors of each kind were spawned on each core so far.
    pub fn spawn_counts(&self) -> Vec<SpawnCount> {
        self.spawned.read().clone()
    }

    /// Returns the source address for links of the calling core's stack, if one is set.
    pub(crate) fn source(&self) -> Option<Ipv4Addr> {
        let sources = self.sources.get()?;
        let index = usize::from(self.stack_of(current_core())).checked_rem(sources.len())?;
        sources.get(index).copied()
    }

    /// Returns the `outbound_proxy`, if there is one.
    pub(crate) fn proxy(&self) -> Option<&OutboundProxy> {
        self.reachable.get()?.proxy.as_ref()
    }

    /// Creates the record of a link that the calling core has opened. A *direct* link is one for
    /// the one-hop circuits of single onion mode.
    pub(crate) fn record_link(&self, peer: SocketAddr, is_direct: bool) -> Arc<LinkRecord> {
        self.registry.add(peer, self.stack_of(current_core()), is_direct)
    }

    /// Records the result of the calling core's connection to a relay. `peer` is the relay's
    /// address if the relay may be a guard, and otherwise `None`.
    pub(crate) fn note_attempt(&self, peer: Option<SocketAddr>, outcome: ConnectOutcome) {
        self.attempts.lock().note(outcome);
        if let Some(peer) = peer.filter(|_| outcome != ConnectOutcome::Connected) {
            let stack = self.stack_of(current_core());
            let now = time::cached_now();
            self.registry.history.with_ended_links(stack, |ended| ended.note_failed(peer, now));
        }
    }

    /// Returns the data cores that take new links, of the stack to which `member` belongs. Each
    /// call starts the list at the next core (round-robin).
    pub(crate) fn cores_for_links(&self, member: Option<CoreId>) -> Vec<CoreHandle> {
        let mut cores = self.cores_of_stack(self.stack_of(member));
        cores.retain(|core| !core.is_resting());
        let first = self.links_placed.fetch_add(1, Ordering::Relaxed).checked_rem(cores.len());
        cores.rotate_left(first.unwrap_or(0));
        cores
    }

    /// Returns the data cores of a stack.
    pub(crate) fn cores_of_stack(&self, stack: u16) -> Vec<CoreHandle> {
        let mut cores = self.data_cores();
        cores.retain(|core| self.stack_of(Some(core.id())) == stack);
        cores
    }

    /// Returns the stack that a core belongs to; the control core belongs to the first.
    fn stack_of(&self, core: Option<CoreId>) -> u16 {
        let stacks = self.stacks.load(Ordering::Relaxed).max(1);
        let index = core.and_then(CoreId::data_index).map_or(0, usize::from);
        u16::try_from(index % stacks).unwrap_or(0)
    }

    /// Chooses the data core for a link's reactor. If the `preferred` core rests or is the control
    /// core, another data core of its stack is chosen; `None` if the stack has none.
    fn place_reactor(&self, preferred: CoreId) -> Option<CoreHandle> {
        let is_preferred = |core: &CoreHandle| core.id() == preferred && !core.is_resting();
        let core = self.data_cores().into_iter().find(is_preferred);
        core.or_else(|| self.cores_for_links(Some(preferred)).into_iter().next())
    }

    fn count_spawn(&self, kind: SpawnKind, core: CoreId) {
        let mut spawned = self.spawned.write();
        match spawned.iter_mut().find(|count| count.kind == kind && count.core == core) {
            Some(count) => count.total += 1,
            None => spawned.push(SpawnCount { kind, core, total: 1 }),
        }
    }
}

/// Returns the open links of the calling core's process; empty on a thread that is not a core.
pub fn open_links() -> Vec<Arc<LinkRecord>> {
    current_group().map(|group| group.links()).unwrap_or_default()
}

/// Spawns arti's reactor of a link, preferably on `owner`, the core that has the link's socket. The
/// fallbacks are another data core, and then the calling core. Returns `false` if the chosen core
/// has ended.
pub(crate) fn spawn_link_reactor(
    owner: Option<CoreId>,
    reactor: impl Future<Output = ()> + Send + 'static,
) -> bool {
    let (Some(group), Some(caller)) = (current_group(), current_core()) else {
        return try_spawn(reactor);
    };
    let core = group.place_reactor(owner.unwrap_or(caller));
    group.count_spawn(SpawnKind::Link, core.as_ref().map_or(caller, CoreHandle::id));
    match core {
        Some(core) => core.spawn(reactor),
        None => try_spawn(reactor),
    }
}

/// Counts a circuit that the calling core has started.
pub fn note_circuit_started() {
    if let (Some(group), Some(core)) = (current_group(), current_core()) {
        group.count_spawn(SpawnKind::Circuit, core);
    }
}

/// Returns how many circuits the cores of a stack in the caller's process have started.
pub fn circuits_started(stack: u16) -> u64 {
    let Some(group) = current_group() else { return 0 };
    let counts = group.spawn_counts().into_iter().filter(|count| {
        count.kind == SpawnKind::Circuit && group.stack_of(Some(count.core)) == stack
    });
    counts.map(|count| count.total).sum()
}

/// Returns the number of disjoint sets of guards in the calling core's process. Stacks with
/// different source addresses share a set.
pub fn guard_set_count() -> usize {
    let Some(group) = current_group() else { return 1 };
    let sources = group.sources.get().map_or(0, Vec::len);
    group.stacks.load(Ordering::Relaxed).div_ceil(sources.max(1)).max(1)
}

/// Sets the part of the clients that a stack of the caller's process gets.
pub fn set_stack_weight(stack: u16, weight: u32) {
    if let Some(group) = current_group() {
        let mut weights = group.stack_weights.write();
        weights.retain(|(number, _)| *number != stack);
        weights.push((stack, weight));
    }
}

/// Draws a stack by the weights of [`set_stack_weight`]; `None` if no stack has one.
pub fn draw_weighted_stack() -> Option<u16> {
    let group = current_group()?;
    let weights = group.stack_weights.read();
    Some(weights.choose_weighted(&mut rand::rng(), |(_, weight)| *weight).ok()?.0)
}

/// Returns the number of stacks in the caller's process. Data core `n` belongs to the stack `n`
/// modulo that number.
pub fn stack_count() -> u16 {
    let stacks = current_group().map_or(1, |group| group.stacks.load(Ordering::Relaxed));
    u16::try_from(stacks).unwrap_or(u16::MAX).max(1)
}

/// Returns the recently closed links and failed connections of a stack in the caller's process.
pub fn ended_links(stack: u16) -> EndedLinks {
    let Some(group) = current_group() else { return EndedLinks::default() };
    group.registry.history.with_ended_links(stack, |ended| ended.clone())
}

/// Returns how the connection attempts of the caller's process to relays have ended so far.
pub fn connect_attempts() -> Attempts {
    current_group().map(|group| group.attempts()).unwrap_or_default()
}

/// Lets the calling core's process connect only to the `reachable` addresses of relays. Call this
/// once, before any link opens. A second call has no effect.
pub fn restrict_links(reachable: ReachableAddrs) {
    if let Some(group) = current_group() {
        let _ = group.reachable.set(reachable);
    }
}
