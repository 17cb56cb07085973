//! The cores of one process: their IDs, and spawning a task on one of them.
//!
//! A *core* is a thread with its own executor and [`crate::driver`]. Data cores carry the clients'
//! traffic; the control core does the rest.
//!
//! A process has one [`CoreSet`]. Each core's thread enters the set once when it starts
//! ([`CoreSet::enter`]). From then on the free functions here, such as [`current_core`], find the
//! thread's core and set in a thread-local variable.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustbalance_types::sync::RwLock;

use crate::executor::{self, RunQueue, TaskPanics};
use crate::lag::Lag;
use crate::ring;

/// The ID of a core in its process: 0 is the control core, data core `n` is `n + 1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CoreId(u16);

impl CoreId {
    /// The control core.
    pub const CONTROL: CoreId = CoreId(0);

    /// Data core number `index`, counted from 0.
    pub fn data(index: u16) -> CoreId {
        CoreId(index + 1)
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
    pub(crate) thread: nix::unistd::Pid,
    /// How long tasks wait before this core runs them.
    pub(crate) lag: Arc<Lag>,
    /// Whether the core *rests*: its thread still runs, but it gets no new work.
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

    /// Returns the record of the panics of the core's tasks.
    pub fn task_panics(&self) -> TaskPanics {
        *self.queue.panics.lock()
    }

    /// For how long a data core has had work so far, whether or not it had a CPU.
    pub fn work_time(&self) -> Duration {
        self.queue.busy.work_time()
    }

    /// Whether the core rests: its thread still runs, but it gets no new work.
    pub fn is_resting(&self) -> bool {
        self.resting.load(Ordering::Relaxed)
    }

    /// Run `task` on this core. Returns `false`, and drops the task, if the core has ended.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> bool {
        self.queue.spawn(task)
    }
}

/// The cores of one process.
#[derive(Debug, Default)]
pub struct CoreSet {
    /// Sorted by ID, so the control core comes first. Each core is added by its own thread.
    cores: RwLock<Vec<CoreHandle>>,
}

thread_local! {
    /// This thread's core and its set, stored by [`CoreSet::enter`].
    static CURRENT: RefCell<Option<(CoreId, Arc<CoreSet>)>> = const { RefCell::new(None) };
}

/// The core that runs on this thread, if one does.
pub fn current_core() -> Option<CoreId> {
    CURRENT.with_borrow(|current| current.as_ref().map(|(id, _)| *id))
}

impl CoreSet {
    /// Make the calling thread core `id` of this set.
    ///
    /// # Panics
    /// Outside of [`crate::Driver::block_on`].
    pub fn enter(self: &Arc<CoreSet>, id: CoreId) -> CoreHandle {
        let queue = executor::current_queue().expect("a core has a driver");
        let thread = nix::unistd::gettid();
        let lag = Arc::default();
        let handle = CoreHandle { id, queue, thread, lag, resting: Arc::default() };
        let mut cores = self.cores.write();
        cores.retain(|core| core.id != id);
        cores.push(handle.clone());
        cores.sort_by_key(|core| core.id);
        drop(cores);
        CURRENT.with_borrow_mut(|current| *current = Some((id, Arc::clone(self))));
        handle
    }

    /// Remove a core that has ended. It gets no tasks until it enters the set again.
    pub fn leave(&self, id: CoreId) {
        self.cores.write().retain(|core| core.id != id);
    }

    /// Set whether a core rests. A resting core gets no new work, but keeps running its tasks.
    pub fn set_resting(&self, id: CoreId, resting: bool) {
        if let Some(core) = self.data_cores().iter().find(|core| core.id == id) {
            core.resting.store(resting, Ordering::Relaxed);
        }
    }

    /// Data cores that have entered so far, in order.
    pub fn data_cores(&self) -> Vec<CoreHandle> {
        self.cores.read().iter().filter(|core| core.id != CoreId::CONTROL).cloned().collect()
    }

    /// Every core that has entered and not left: the control core, then data cores in order.
    pub fn cores(&self) -> Vec<CoreHandle> {
        self.cores.read().clone()
    }

    /// Release memory. One core after another frees the socket buffers that it keeps for reuse, and
    /// then calls `trim` on its own thread.
    pub fn trim(&self, trim: impl Fn() + Clone + Send + 'static) {
        trim_each(self.cores(), trim);
    }
}

/// Implements [`CoreSet::trim`], starting with the last core.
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

/// Run a task on a core of the caller's process. `false` if that core has ended.
pub fn spawn_on(id: CoreId, task: impl Future<Output = ()> + Send + 'static) -> bool {
    let cores = current_set().map(|set| set.cores()).unwrap_or_default();
    cores.iter().find(|core| core.id == id).is_some_and(|core| core.spawn(task))
}

/// Whether data core `number` of the caller's process exists and does not rest (see
/// [`CoreSet::set_resting`]).
pub fn is_serving(number: u16) -> bool {
    data_core_satisfies(number, |core| !core.is_resting())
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
        let Some((_, set)) = current else { return false };
        let cores = set.cores.read();
        let found = cores.binary_search_by_key(&CoreId::data(number), |core| core.id);
        found.is_ok_and(|at| predicate(&cores[at]))
    })
}

/// Returns the set of the core that runs on this thread, if one does.
fn current_set() -> Option<Arc<CoreSet>> {
    CURRENT.with_borrow(|current| current.as_ref().map(|(_, set)| Arc::clone(set)))
}
