//! The cores of one process: their ids, how to spawn a task on one of them, and the placement of
//! links' reactors.
//!
//! `rustbalance_node` creates an empty [`CoreGroup`]. Each thread enters the group once when it
//! starts ([`CoreGroup::enter`]); from then on [`current_core`] finds the thread's own driver
//! without a lock.
//!
//! A thread's [`crate::driver`] provides the sockets and timers below its executor.

use std::cell::RefCell;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use crate::attempts::{Attempts, ConnectOutcome, SharedAttempts};
use crate::executor::{self, RunQueue};
use crate::first_hop::{GuardHistory, LinkEnds};
use crate::lag_record::Lag;
pub use crate::link_record::LinkRecord;
use crate::link_record::{LinkBytes, LinkIndex};
use crate::reachable::ReachableAddrs;
use crate::{ring, time};

/// The ID of a core in its group: 0 is the control core, data core `n` is `n + 1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CoreId(pub(crate) u16);

impl CoreId {
    /// The control core.
    pub const CONTROL: CoreId = CoreId(0);

    /// Data core number `index`, counted from 0.
    pub fn data(index: u16) -> CoreId {
        CoreId(index + 1)
    }

    /// Index among all cores: 0 is the control core.
    pub(crate) fn index(self) -> usize {
        usize::from(self.0)
    }

    /// The number of this data core, or `None` for the control core.
    pub fn data_index(self) -> Option<u16> {
        self.0.checked_sub(1)
    }
}

impl std::fmt::Display for CoreId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.data_index() {
            None => f.write_str("control"),
            Some(index) => write!(f, "data-{index}"),
        }
    }
}

/// A handle for spawning tasks on one core from any thread.
#[derive(Clone, Debug)]
pub struct CoreHandle {
    id: CoreId,
    queue: Arc<RunQueue>,
    /// The kernel's ID of the core's thread.
    pub thread: nix::unistd::Pid,
    /// How long tasks wait before this core runs them.
    pub(crate) lag: Arc<Lag>,
    /// Whether the core gets no new links, although it runs.
    resting: Arc<AtomicBool>,
}

impl CoreHandle {
    /// Returns the core's ID.
    pub fn id(&self) -> CoreId {
        self.id
    }

    /// Returns the number of live tasks on the core.
    pub fn tasks(&self) -> usize {
        self.queue.len()
    }

    /// Run `task` on that core. `false` when the core has ended: the task is dropped unpolled.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> bool {
        self.queue.spawn(task)
    }
}

/// The cores of one running service, and the links that they carry.
#[derive(Debug, Default)]
pub struct CoreGroup {
    /// Data cores in order; each is added once, by its own thread, before the Tor stack starts.
    data: RwLock<Vec<CoreHandle>>,
    /// The control core, once it has entered.
    control: RwLock<Option<CoreHandle>>,
    /// Links placed so far, for round-robin placement on the data cores.
    links_placed: AtomicUsize,
    /// The core of each link whose connection is being made.
    pub(crate) connecting: Mutex<Vec<CoreId>>,
    /// No guard is dialled while this has a receiver: see [`crate::link_stream::DialHold`].
    pub(crate) dial_holds: tokio::sync::watch::Sender<()>,
    /// The number of Tor stacks (sets of arti's managers): data core `n` belongs to stack
    /// `n % stacks`.
    stacks: AtomicUsize,
    /// Source addresses of links: see [`CoreGroup::set_sources`].
    sources: OnceLock<Vec<Ipv4Addr>>,
    /// The addresses at which relays may be dialled; set before any link opens.
    pub(crate) reachable: OnceLock<ReachableAddrs>,
    links: RwLock<Vec<std::sync::Weak<LinkRecord>>>,
    pub(crate) link_index: Arc<LinkIndex>,
    /// The bytes of the links that have closed.
    links_closed: Arc<LinkBytes>,
    /// The guards and failures of links that have closed.
    guards: Arc<GuardHistory>,
    /// The highest totals that [`CoreGroup::link_bytes`] has returned.
    links_reported: LinkBytes,
    /// Numbers handed out to links so far.
    link_numbers: AtomicU64,
    attempts: SharedAttempts,
    /// Reactors spawned, by kind and core; the placement tests read it.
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

/// The kinds of task whose placement matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpawnKind {
    /// A link's reactor: we place it on a data core.
    Link,
    /// A circuit's reactor: runs on the core that asked for the circuit.
    Circuit,
}

thread_local! {
    /// This thread's core and group, set once by [`CoreGroup::enter`].
    static CURRENT: RefCell<Option<(CoreHandle, Arc<CoreGroup>)>> = const { RefCell::new(None) };
}

/// The core that runs on this thread, if one does.
pub fn current_core() -> Option<CoreId> {
    CURRENT.with_borrow(|current| current.as_ref().map(|(handle, _)| handle.id))
}

/// The group of the core that runs on this thread, if one does.
pub(crate) fn current_group() -> Option<Arc<CoreGroup>> {
    CURRENT.with_borrow(|current| current.as_ref().map(|(_, group)| Arc::clone(group)))
}

impl CoreGroup {
    /// A group without any core.
    pub fn new() -> Arc<CoreGroup> {
        Arc::default()
    }

    /// Make the calling thread core `id` of this group.
    ///
    /// # Panics
    /// Outside of [`crate::Driver::block_on`].
    pub fn enter(self: &Arc<CoreGroup>, id: CoreId) -> CoreHandle {
        let queue = executor::current_queue().expect("a core has a driver");
        let thread = nix::unistd::gettid();
        let lag = Arc::default();
        let handle = CoreHandle { id, queue, thread, lag, resting: Arc::default() };
        if id == CoreId::CONTROL {
            *self.control.write().unwrap_or_else(PoisonError::into_inner) = Some(handle.clone());
        } else {
            let mut data = self.data.write().unwrap_or_else(PoisonError::into_inner);
            data.retain(|known| known.id != id);
            data.push(handle.clone());
            data.sort_by_key(|known| known.id);
        }
        CURRENT.with_borrow_mut(|current| *current = Some((handle.clone(), Arc::clone(self))));
        handle
    }

    /// Remove a core that has ended: nothing is placed on it until it enters again.
    pub fn leave(&self, id: CoreId) {
        if id == CoreId::CONTROL {
            *self.control.write().unwrap_or_else(PoisonError::into_inner) = None;
        }
        let mut data = self.data.write().unwrap_or_else(PoisonError::into_inner);
        data.retain(|known| known.id != id);
    }

    /// Set whether a core rests. A resting core gets no new links, but keeps driving its open
    /// links.
    pub fn set_resting(&self, id: CoreId, resting: bool) {
        if let Some(core) = self.data_cores().iter().find(|core| core.id == id) {
            core.resting.store(resting, Ordering::Relaxed);
        }
    }

    /// Data cores that have entered so far, in order.
    pub fn data_cores(&self) -> Vec<CoreHandle> {
        self.data.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Every core that has entered and not left: the control core, then data cores in order.
    pub fn cores(&self) -> Vec<CoreHandle> {
        let control = self.control.read().unwrap_or_else(PoisonError::into_inner).clone();
        control.into_iter().chain(self.data_cores()).collect()
    }

    /// On one core after another, free the spare buffers and call `trim`.
    pub fn trim(&self, trim: impl Fn() + Clone + Send + 'static) {
        trim_each(self.cores(), trim);
    }

    /// Set the number of Tor stacks, before any link opens.
    pub fn set_stacks(&self, stacks: u16) {
        self.stacks.store(usize::from(stacks.max(1)), Ordering::Relaxed);
    }

    /// Set the source addresses of links, once and before any link opens. Stack `n` uses address
    /// `n` modulo the number of addresses; without addresses the kernel chooses.
    pub fn set_sources(&self, sources: Vec<Ipv4Addr>) {
        let _ = self.sources.set(sources);
    }

    /// Returns the source address for links of the calling core's stack, if one is set.
    pub(crate) fn source(&self) -> Option<Ipv4Addr> {
        let sources = self.sources.get()?;
        let index = usize::from(self.stack_of(current_core())).checked_rem(sources.len())?;
        sources.get(index).copied()
    }

    /// The stack that a core belongs to; the control core belongs to the first.
    fn stack_of(&self, core: Option<CoreId>) -> u16 {
        let stacks = self.stacks.load(Ordering::Relaxed).max(1);
        let index = core.and_then(CoreId::data_index).map_or(0, usize::from);
        u16::try_from(index % stacks).unwrap_or(0)
    }

    /// Returns the data cores of the caller's stack that take new links; each call rotates the
    /// order.
    pub(crate) fn cores_for_links(&self) -> Vec<CoreHandle> {
        let stack = self.stack_of(current_core());
        let mut cores = self.data_cores();
        cores.retain(|core| {
            !core.resting.load(Ordering::Relaxed) && self.stack_of(Some(core.id)) == stack
        });
        let first = self.links_placed.fetch_add(1, Ordering::Relaxed).checked_rem(cores.len());
        cores.rotate_left(first.unwrap_or(0));
        cores
    }

    /// Chooses the data core for a link's reactor: the link's `owner`, or else the calling core. If
    /// that core rests or is the control core, the data cores of its stack take turns. `None`
    /// without such cores.
    fn place_link(&self, owner: Option<CoreId>) -> Option<CoreHandle> {
        let wanted = owner.or_else(current_core);
        let data = self.data.read().unwrap_or_else(PoisonError::into_inner);
        let is_active = |core: &&CoreHandle| !core.resting.load(Ordering::Relaxed);
        if let Some(core) = data.iter().filter(is_active).find(|core| Some(core.id) == wanted) {
            return Some(core.clone());
        }
        let stack = self.stack_of(wanted);
        let of_stack: Vec<&CoreHandle> = data
            .iter()
            .filter(is_active)
            .filter(|core| self.stack_of(Some(core.id)) == stack)
            .collect();
        let placed = self.links_placed.fetch_add(1, Ordering::Relaxed);
        of_stack.get(placed.checked_rem(of_stack.len())?).map(|core| (*core).clone())
    }

    pub(crate) fn record_link(
        &self,
        peer: std::net::SocketAddr,
        is_direct: bool,
    ) -> Arc<LinkRecord> {
        let record = Arc::new(LinkRecord {
            number: self.link_numbers.fetch_add(1, Ordering::Relaxed),
            peer,
            core: AtomicUsize::new(current_core().map_or(0, CoreId::index)),
            stack: self.stack_of(current_core()),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            closed: Arc::clone(&self.links_closed),
            first_hop: Mutex::default(),
            guards: Arc::clone(&self.guards),
            shared: OnceLock::new(),
            is_direct,
            index: Arc::clone(&self.link_index),
        });
        let mut links = self.links.write().unwrap_or_else(PoisonError::into_inner);
        if links.len() == links.capacity() {
            links.retain(|link| link.strong_count() > 0);
        }
        links.push(Arc::downgrade(&record));
        record
    }

    /// The results of connections to relays so far.
    pub fn attempts(&self) -> Attempts {
        self.attempts.snapshot()
    }

    /// Record the result of the calling core's connection to a relay. `peer` is set if the relay
    /// may be a guard.
    pub(crate) fn note_attempt(&self, peer: Option<std::net::SocketAddr>, outcome: ConnectOutcome) {
        self.attempts.note(outcome);
        if let Some(peer) = peer.filter(|_| outcome != ConnectOutcome::Connected) {
            let stack = self.stack_of(current_core());
            self.guards.ends(stack, |ends| ends.note_failed(peer, time::now()));
        }
    }

    /// Links that are open now, oldest first.
    pub fn links(&self) -> Vec<Arc<LinkRecord>> {
        let links = self.links.read().unwrap_or_else(PoisonError::into_inner);
        links.iter().filter_map(std::sync::Weak::upgrade).collect()
    }

    /// Counts the distinct guards that had an open link in the last 24 hours. A relay counts as a
    /// guard once it was asked to be the first hop of a multi-hop circuit.
    pub fn guards_last_day(&self) -> usize {
        let open = self.links().into_iter().filter(|link| !link.is_direct);
        let open = open.filter_map(|link| link.first_hop().guard()).collect();
        self.guards.count(open, time::now())
    }

    /// Returns the bytes received and sent on all links so far, including closed links. The totals
    /// never decrease, although a link that is just closing may be missing for a moment.
    pub fn link_bytes(&self) -> (u64, u64) {
        let links = self.links();
        let reported =
            |reported: &AtomicU64, closed: &AtomicU64, of: fn(&LinkRecord) -> &AtomicU64| {
                let open: u64 = links.iter().map(|link| of(link).load(Ordering::Relaxed)).sum();
                let now = open + closed.load(Ordering::Relaxed);
                reported.fetch_max(now, Ordering::Relaxed).max(now)
            };
        let highest = &self.links_reported;
        let closed = &self.links_closed;
        (
            reported(&highest.received, &closed.received, |link| &link.bytes_in),
            reported(&highest.sent, &closed.sent, |link| &link.bytes_out),
        )
    }

    fn count_spawn(&self, kind: SpawnKind, core: CoreId) {
        let mut spawned = self.spawned.write().unwrap_or_else(PoisonError::into_inner);
        match spawned.iter_mut().find(|count| count.kind == kind && count.core == core) {
            Some(count) => count.total += 1,
            None => spawned.push(SpawnCount { kind, core, total: 1 }),
        }
    }

    /// How many reactors of each kind were spawned on each core so far.
    pub fn spawn_counts(&self) -> Vec<SpawnCount> {
        self.spawned.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Implements [`CoreGroup::trim`], starting with the last core.
fn trim_each(mut cores: Vec<CoreHandle>, trim: impl Fn() + Clone + Send + 'static) {
    while let Some(core) = cores.pop() {
        let remaining = cores.clone();
        let trim = trim.clone();
        let is_spawned = core.spawn(async move {
            ring::drop_spare();
            trim();
            trim_each(remaining, trim);
        });
        if is_spawned {
            return;
        }
    }
}

/// Returns the open links of the calling core's process; empty on a thread that is not a core.
pub fn open_links() -> Vec<Arc<LinkRecord>> {
    current_group().map(|group| group.links()).unwrap_or_default()
}

/// Returns the data cores of a stack in the caller's process.
pub fn cores_of_stack(stack: u16) -> Vec<CoreHandle> {
    let Some(group) = current_group() else { return Vec::new() };
    group.data_cores().into_iter().filter(|core| group.stack_of(Some(core.id)) == stack).collect()
}

/// Run a task on a core of the caller's process. `false` if that core has ended.
pub fn spawn_on(id: CoreId, task: impl Future<Output = ()> + Send + 'static) -> bool {
    let cores = current_group().map(|group| group.cores()).unwrap_or_default();
    cores.iter().find(|core| core.id == id).is_some_and(|core| core.spawn(task))
}

/// Run arti's reactor of a link on the link's `owner`, or else on another data core, or else on the
/// calling core. `false` if that core has ended.
pub fn spawn_link_reactor(
    owner: Option<CoreId>,
    reactor: impl Future<Output = ()> + Send + 'static,
) -> bool {
    let Some((current, group)) = CURRENT.with_borrow(Clone::clone) else {
        return executor::try_spawn(reactor);
    };
    let core = group.place_link(owner).unwrap_or(current);
    group.count_spawn(SpawnKind::Link, core.id);
    core.spawn(reactor)
}

/// Whether data core `number` of the caller's process runs an instance, that is, does not rest.
pub fn is_serving(number: u16) -> bool {
    data_core_is(number, |core| !core.resting.load(Ordering::Relaxed))
}

/// Whether this data core was recently short of CPU time or memory.
pub fn is_busy(number: u16) -> bool {
    data_core_is(number, |core| core.queue.busy.is_set())
}

/// Mark the calling core as [busy](is_busy) for a moment.
pub fn note_busy() {
    executor::current_queue().inspect(|queue| queue.busy.set());
}

/// Whether this data core exists and has a property.
fn data_core_is(number: u16, property: impl FnOnce(&CoreHandle) -> bool) -> bool {
    CURRENT.with_borrow(|current| {
        let Some((_, group)) = current else { return false };
        let data = group.data.read().unwrap_or_else(PoisonError::into_inner);
        let found = data.binary_search_by_key(&CoreId::data(number), |core| core.id);
        found.is_ok_and(|at| property(&data[at]))
    })
}

/// Count a circuit that the calling core has started.
pub fn note_circuit_started() {
    if let (Some(group), Some(core)) = (current_group(), current_core()) {
        group.count_spawn(SpawnKind::Circuit, core);
    }
}

/// The number of data cores in the calling core's process.
pub fn data_core_count() -> usize {
    current_group()
        .map_or(0, |group| group.data.read().unwrap_or_else(PoisonError::into_inner).len())
}

/// Returns how the latest links of this stack, in the calling core's process, have ended.
pub fn link_ends(stack: u16) -> LinkEnds {
    current_group().map(|group| group.guards.ends(stack, |ends| ends.clone())).unwrap_or_default()
}

/// The results of connections to relays of the calling core's process.
pub fn connect_attempts() -> Attempts {
    current_group().map(|group| group.attempts()).unwrap_or_default()
}

/// Counts all circuits that the cores of this stack, in the calling core's process, have started.
pub fn circuits_started(stack: u16) -> u64 {
    let Some(group) = current_group() else { return 0 };
    let counts = group.spawn_counts().into_iter().filter(|count| {
        count.kind == SpawnKind::Circuit && group.stack_of(Some(count.core)) == stack
    });
    counts.map(|count| count.total).sum()
}

/// Let the calling core's process dial only the relay addresses that `allows` accepts, through
/// `proxy` if one is given. Call this before any link opens; later calls have no effect.
pub fn restrict_links(
    allows: impl Fn(&SocketAddr) -> bool + Send + Sync + 'static,
    proxy: Option<SocketAddr>,
) {
    if let Some(group) = current_group() {
        let _ = group.reachable.set(ReachableAddrs { allows: Box::new(allows), proxy });
    }
}
