//! The cores of one process: their IDs, spawning a task on one of them, and the state that they
//! share about links (connections to relays).
//!
//! A *core* is a thread with its own executor and [`crate::driver`]. Data cores carry the clients'
//! traffic; the control core does the rest. A *stack* is one set of arti's link, guard and circuit
//! managers, and every core belongs to one stack. A *reactor* is arti's task for a link or circuit.
//!
//! `rustbalance_node` creates an empty [`CoreGroup`]. Each core's thread enters the group once when
//! it starts ([`CoreGroup::enter`]). From then on the free functions here, such as
//! [`current_core`], find the thread's core and group in a thread-local variable.

use std::cell::RefCell;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use rustbalance_types::sync::{Mutex, RwLock};

use crate::attempts::{Attempts, ConnectOutcome, SharedAttempts};
use crate::executor::{self, RunQueue};
use crate::first_hop::{EndedLinks, GuardHistory};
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
    /// Whether the core *rests*: its thread still runs, but it gets no new links.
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

    /// Run `task` on this core. Returns `false`, and drops the task, if the core has ended.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> bool {
        self.queue.spawn(task)
    }
}

/// The cores of one process, and the links that they carry.
#[derive(Debug, Default)]
pub struct CoreGroup {
    /// Data cores in order; each is added once, by its own thread, before the Tor stack starts.
    data: RwLock<Vec<CoreHandle>>,
    /// The control core, once it has entered.
    control: RwLock<Option<CoreHandle>>,
    /// Counts the round-robin choices of a data core for a link, so that each choice starts at the
    /// next core.
    links_placed: AtomicUsize,
    /// For each link that is still connecting, the core that will own it.
    pub(crate) connecting: Mutex<Vec<CoreId>>,
    /// Suspends new connections to guards during an upgrade: none is opened while this channel has
    /// a receiver. Each [`crate::link_stream::DialHold`] holds one receiver.
    pub(crate) dial_holds: tokio::sync::watch::Sender<()>,
    /// The number of Tor stacks (sets of arti's managers): data core `n` belongs to stack
    /// `n % stacks`.
    stacks: AtomicUsize,
    /// Source addresses of links: see [`CoreGroup::set_sources`].
    sources: OnceLock<Vec<Ipv4Addr>>,
    /// The relay addresses to which links may connect; set before any link opens.
    pub(crate) reachable: OnceLock<ReachableAddrs>,
    /// The records of the links, oldest first. The entries of closed links are removed lazily.
    links: RwLock<Vec<std::sync::Weak<LinkRecord>>>,
    /// Finds the open links by their relay.
    pub(crate) link_index: Arc<LinkIndex>,
    /// The bytes of the links that have closed.
    closed_link_bytes: Arc<LinkBytes>,
    /// The guards to which closed links led, and the recent failures to open a link.
    pub(crate) guard_history: Arc<GuardHistory>,
    /// The highest totals that [`CoreGroup::link_bytes`] has returned.
    reported_link_bytes: LinkBytes,
    /// The number that the next link gets.
    next_link_number: AtomicU64,
    /// The results of connection attempts to relays.
    attempts: SharedAttempts,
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
            *self.control.write() = Some(handle.clone());
        } else {
            let mut data = self.data.write();
            data.retain(|core| core.id != id);
            data.push(handle.clone());
            data.sort_by_key(|core| core.id);
        }
        CURRENT.with_borrow_mut(|current| *current = Some((handle.clone(), Arc::clone(self))));
        handle
    }

    /// Remove a core that has ended. It gets no links or tasks until it enters the group again.
    pub fn leave(&self, id: CoreId) {
        if id == CoreId::CONTROL {
            *self.control.write() = None;
        }
        let mut data = self.data.write();
        data.retain(|core| core.id != id);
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
        self.data.read().clone()
    }

    /// Every core that has entered and not left: the control core, then data cores in order.
    pub fn cores(&self) -> Vec<CoreHandle> {
        let control = self.control.read().clone();
        control.into_iter().chain(self.data_cores()).collect()
    }

    /// Release memory. One core after another frees the socket buffers that it keeps for reuse, and
    /// then calls `trim` on its own thread.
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

    /// Returns the data cores of the caller's stack that take new links. Each call starts the list
    /// at the next core (round-robin).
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

    /// Chooses the data core for a link's reactor. The preferred core is `owner`, which has the
    /// link's socket, or else the calling core. If the preferred core rests or is the control core,
    /// an active data core of its stack is chosen round-robin; `None` if the stack has none.
    fn place_link(&self, owner: Option<CoreId>) -> Option<CoreHandle> {
        let preferred = owner.or_else(current_core);
        let data = self.data.read();
        let is_active = |core: &&CoreHandle| !core.resting.load(Ordering::Relaxed);
        if let Some(core) = data.iter().filter(is_active).find(|core| Some(core.id) == preferred) {
            return Some(core.clone());
        }
        let stack = self.stack_of(preferred);
        let of_stack: Vec<&CoreHandle> = data
            .iter()
            .filter(is_active)
            .filter(|core| self.stack_of(Some(core.id)) == stack)
            .collect();
        let placed = self.links_placed.fetch_add(1, Ordering::Relaxed);
        of_stack.get(placed.checked_rem(of_stack.len())?).map(|core| (*core).clone())
    }

    /// Creates the record of a link that the calling core has opened, and adds it to the list. A
    /// *direct* link is one for the one-hop circuits of single onion mode.
    pub(crate) fn record_link(
        &self,
        peer: std::net::SocketAddr,
        is_direct: bool,
    ) -> Arc<LinkRecord> {
        let record = Arc::new(LinkRecord {
            number: self.next_link_number.fetch_add(1, Ordering::Relaxed),
            peer,
            core: AtomicUsize::new(current_core().map_or(0, CoreId::index)),
            stack: self.stack_of(current_core()),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            closed_link_bytes: Arc::clone(&self.closed_link_bytes),
            first_hop: Mutex::default(),
            guard_history: Arc::clone(&self.guard_history),
            engine_handle: OnceLock::new(),
            ends: OnceLock::new(),
            second_link: OnceLock::new(),
            end: OnceLock::new(),
            is_direct,
            index: Arc::clone(&self.link_index),
        });
        let mut links = self.links.write();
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

    /// Record the result of the calling core's connection to a relay. `peer` is the relay's address
    /// if the relay may be a guard, and otherwise `None`.
    pub(crate) fn note_attempt(&self, peer: Option<std::net::SocketAddr>, outcome: ConnectOutcome) {
        self.attempts.note(outcome);
        if let Some(peer) = peer.filter(|_| outcome != ConnectOutcome::Connected) {
            let stack = self.stack_of(current_core());
            self.guard_history
                .with_ended_links(stack, |ended| ended.note_failed(peer, time::cached_now()));
        }
    }

    /// Links that are open now, oldest first.
    pub fn links(&self) -> Vec<Arc<LinkRecord>> {
        let links = self.links.read();
        links.iter().filter_map(std::sync::Weak::upgrade).collect()
    }

    /// Counts the distinct guards that had an open link in the last 24 hours. A relay counts as a
    /// guard once it was asked to be the first hop of a multi-hop circuit.
    pub fn guards_last_day(&self) -> usize {
        let open = self.links().into_iter().filter(|link| !link.is_direct);
        let open = open.filter_map(|link| link.first_hop().guard()).collect();
        self.guard_history.count(open, time::cached_now())
    }

    /// Returns the bytes received and sent on all links so far, including closed links. A link that
    /// is just closing may be missing from the sums for a moment. So that the results never
    /// decrease, this returns the highest totals that it has seen.
    pub fn link_bytes(&self) -> (u64, u64) {
        let links = self.links();
        let total =
            |highest: &AtomicU64, closed: &AtomicU64, field: fn(&LinkRecord) -> &AtomicU64| {
                let open: u64 = links.iter().map(|link| field(link).load(Ordering::Relaxed)).sum();
                let sum = open + closed.load(Ordering::Relaxed);
                highest.fetch_max(sum, Ordering::Relaxed).max(sum)
            };
        let highest = &self.reported_link_bytes;
        let closed = &self.closed_link_bytes;
        (
            total(&highest.received, &closed.received, |link| &link.bytes_in),
            total(&highest.sent, &closed.sent, |link| &link.bytes_out),
        )
    }

    fn count_spawn(&self, kind: SpawnKind, core: CoreId) {
        let mut spawned = self.spawned.write();
        match spawned.iter_mut().find(|count| count.kind == kind && count.core == core) {
            Some(count) => count.total += 1,
            None => spawned.push(SpawnCount { kind, core, total: 1 }),
        }
    }

    /// How many reactors of each kind were spawned on each core so far.
    pub fn spawn_counts(&self) -> Vec<SpawnCount> {
        self.spawned.read().clone()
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

/// Spawn arti's reactor of a link, preferably on `owner`, the core that has the link's socket. The
/// fallbacks are another data core, and then the calling core. Returns `false` if the chosen core
/// has ended.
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

/// Whether data core `number` of the caller's process exists and does not rest (see
/// [`CoreGroup::set_resting`]).
pub fn is_serving(number: u16) -> bool {
    data_core_satisfies(number, |core| !core.resting.load(Ordering::Relaxed))
}

/// Whether data core `number` was recently short of CPU time or memory.
pub fn is_busy(number: u16) -> bool {
    data_core_satisfies(number, |core| core.queue.busy.is_set())
}

/// Mark the calling core as [busy](is_busy) for a moment.
pub fn note_busy() {
    executor::current_queue().inspect(|queue| queue.busy.set());
}

/// Whether data core `number` exists and satisfies `predicate`.
fn data_core_satisfies(number: u16, predicate: impl FnOnce(&CoreHandle) -> bool) -> bool {
    CURRENT.with_borrow(|current| {
        let Some((_, group)) = current else { return false };
        let data = group.data.read();
        let found = data.binary_search_by_key(&CoreId::data(number), |core| core.id);
        found.is_ok_and(|at| predicate(&data[at]))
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
    current_group().map_or(0, |group| group.data.read().len())
}

/// Returns the number of disjoint sets of guards in the calling core's process. Stacks with
/// different source addresses share a set.
pub fn guard_set_count() -> usize {
    let Some(group) = current_group() else { return 1 };
    let sources = group.sources.get().map_or(0, Vec::len);
    group.stacks.load(Ordering::Relaxed).div_ceil(sources.max(1)).max(1)
}

/// Returns the recently closed links and failed connections of a stack in the caller's process.
pub fn ended_links(stack: u16) -> EndedLinks {
    current_group()
        .map(|group| group.guard_history.with_ended_links(stack, |ended| ended.clone()))
        .unwrap_or_default()
}

/// Returns how the connection attempts of the caller's process to relays have ended so far.
pub fn connect_attempts() -> Attempts {
    current_group().map(|group| group.attempts()).unwrap_or_default()
}

/// Returns how many circuits the cores of a stack in the caller's process have started.
pub fn circuits_started(stack: u16) -> u64 {
    let Some(group) = current_group() else { return 0 };
    let counts = group.spawn_counts().into_iter().filter(|count| {
        count.kind == SpawnKind::Circuit && group.stack_of(Some(count.core)) == stack
    });
    counts.map(|count| count.total).sum()
}

/// Let the calling core's process connect only to the relay addresses that `allows` accepts,
/// through `proxy` if one is given. Call this once, before any link opens. A second call has no
/// effect.
pub fn restrict_links(
    allows: impl Fn(&SocketAddr) -> bool + Send + Sync + 'static,
    proxy: Option<SocketAddr>,
) {
    if let Some(group) = current_group() {
        let _ = group.reachable.set(ReachableAddrs { allows: Box::new(allows), proxy });
    }
}
