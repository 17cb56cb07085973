//! The executor of one core (thread): it queues the tasks that are ready, and polls them in
//! batches. The core's event loop, [`crate::driver`], runs it.
//!
//! ```text
//!   task woken by this core      -> local queue  --.
//!                                                   >--> the runner polls a batch of tasks
//!   task woken by another thread -> remote queue --'
//! ```
//!
//! The *runner* is the code that polls the batches: the event loop itself on a data core, and one
//! tokio task on the control core. A core that has no work *parks* (sleeps) until it is *unparked*;
//! see [`crate::park`].
//!
//! **Why not tokio's scheduler.** The cores share their links to relays, so the cells of many
//! circuits cross from one core to another. For each such cell, one of arti's queues wakes the
//! receiving task, and holds a lock while it does. With tokio, that wake would write to an eventfd.
//! In this executor a wake is a push onto a queue. It takes a system call only if the target core
//! sleeps. A core unparks other cores only at the end of its batch. So one wake-up covers all cells
//! of the batch, and the woken core sends these cells in one write.
//!
//! **Fairness.** A batch ends after [`limits::RUNNER_BATCH_TASKS`] tasks, or earlier when tokio's
//! cooperative budget is used up or a task [asks for it](end_batch_early). The driver then polls
//! for events before further tasks run.
//!
//! **Shutdown.** When a core ends, for any reason, its [`Executor`] is dropped: every task is
//! dropped at once, on the core's own thread, so that circuits and links close.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use async_task::Runnable;
use crossbeam_queue::SegQueue;
use pin_project_lite::pin_project;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;
use slab::Slab;

use crate::busy::BusyFlag;
use crate::limits;
use crate::park::Parking;

/// The part of a core's executor that other threads share.
#[derive(Default)]
pub(crate) struct RunQueue {
    /// Tasks that other threads have woken. Holds each task at most once, so it is bounded by the
    /// number of tasks.
    remote: SegQueue<Runnable>,
    /// Whether the runner sleeps and has to be unparked.
    pub(crate) parking: Parking,
    /// Whether the core has ended: nothing that is pushed will run.
    ended: AtomicBool,
    /// Wakes the runner; set when the runner first runs.
    runner: OnceLock<Waker>,
    /// A waker of every live task, for dropping the tasks at shutdown; `None` once the core has
    /// ended.
    tasks: Mutex<Option<Slab<Waker>>>,
    /// Written by the core, and read for the status.
    pub(crate) panics: Mutex<TaskPanics>,
    /// Whether the core was recently short of CPU time or memory. Only set on a data core.
    pub(crate) busy: BusyFlag,
}

/// The panics of one core's tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskPanics {
    /// Panics of [supervised](crate::supervised) tasks, which were started again.
    pub restarted_total: u64,
    /// The name of the last such task.
    pub last_restarted: Option<&'static str>,
    /// Panics of other tasks, which have ended.
    pub ended_total: u64,
}

impl std::fmt::Debug for RunQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunQueue").field("panics", &*self.panics.lock()).finish_non_exhaustive()
    }
}

/// The part of a core's executor that only its own thread uses.
struct ThreadRunQueue {
    queue: Arc<RunQueue>,
    /// Tasks that this thread has woken.
    ready: VecDeque<Runnable>,
    /// Whether a batch is running; other cores are unparked at its end.
    in_batch: bool,
    /// Whether the running task has asked that the batch ends after it.
    ends_early: bool,
    /// The cores to unpark at the end of the batch, without duplicates.
    to_unpark: Vec<Arc<RunQueue>>,
}

impl ThreadRunQueue {
    /// Unpark `queue`'s core at the end of the batch. Returns `false` if no batch is running.
    fn unpark_later(&mut self, queue: &Arc<RunQueue>) -> bool {
        if self.in_batch && !self.to_unpark.iter().any(|other| Arc::ptr_eq(other, queue)) {
            self.to_unpark.push(Arc::clone(queue));
        }
        self.in_batch
    }
}

thread_local! {
    /// Set while this thread has an [`Executor`].
    static LOCAL: RefCell<Option<ThreadRunQueue>> = const { RefCell::new(None) };
}

/// Removes a task from its core's task list when the task ends or is dropped.
struct TaskListEntry {
    queue: Arc<RunQueue>,
    /// The key of the task in `RunQueue::tasks`.
    key: usize,
}

impl Drop for TaskListEntry {
    fn drop(&mut self) {
        let waker = match &mut *self.queue.tasks.lock() {
            Some(tasks) => tasks.try_remove(self.key),
            None => None,
        };
        // Outside of the lock: a waker can hold the last reference to a task.
        drop(waker);
    }
}

pin_project! {
    /// A future and its entry in the task list. This is a struct because an `async` block would
    /// store the future twice: as a capture, and while awaiting it.
    struct Task<F> {
        #[pin]
        future: F,
        _list_entry: TaskListEntry,
    }
}

impl<F: Future<Output = ()>> Future for Task<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.project().future.poll(cx)
    }
}

impl RunQueue {
    pub(crate) fn len(&self) -> usize {
        self.tasks.lock().as_ref().map_or(0, Slab::len)
    }

    /// Run `future` on this core, from any thread. Returns `false`, and drops the future, if the
    /// core has ended.
    pub(crate) fn spawn(
        self: &Arc<Self>,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> bool {
        let mut tasks = self.tasks.lock();
        let Some(list) = &mut *tasks else { return false };
        let entry = list.vacant_entry();
        let list_entry = TaskListEntry { queue: Arc::clone(self), key: entry.key() };
        let queue = Arc::clone(self);
        let task = Task { future, _list_entry: list_entry };
        let (runnable, task) = async_task::spawn(task, move |runnable| queue.schedule(runnable));
        entry.insert(runnable.waker());
        drop(tasks);
        task.detach();
        runnable.schedule();
        true
    }

    /// Queue a task that was woken, and see to it that this core is unparked.
    fn schedule(self: &Arc<Self>, runnable: Runnable) {
        let mut runnable = Some(runnable);
        let mut pushed_remote = false;
        // `try_with` fails on an exiting thread, which is then treated like any thread that is not
        // a core.
        let is_unpark_deferred = LOCAL.try_with(|local| {
            let Some(local) = &mut *local.borrow_mut() else { return false };
            if Arc::ptr_eq(&local.queue, self) {
                local.ready.extend(runnable.take());
                // During a batch no unpark is needed: the runner checks this queue before it parks.
                return local.in_batch;
            }
            if let Some(runnable) = runnable.take() {
                self.remote.push(runnable);
                pushed_remote = true;
            }
            local.unpark_later(self)
        });
        if let Some(runnable) = runnable {
            self.remote.push(runnable);
            pushed_remote = true;
        }
        if !matches!(is_unpark_deferred, Ok(true)) {
            self.wake_if_parked();
        }
        if pushed_remote {
            self.clear_if_ended();
        }
    }

    /// If the core has ended, drop the tasks in its remote queue. Another thread calls this after
    /// it has pushed a task, and the core calls it after it has set `ended`. So if a push races
    /// with the core's end, at least one of the two threads drops the task.
    fn clear_if_ended(&self) {
        fence(Ordering::SeqCst);
        if self.ended.load(Ordering::Relaxed) {
            while self.remote.pop().is_some() {}
        }
    }

    /// Wake the runner if it is parked.
    pub(crate) fn wake_if_parked(&self) {
        if self.parking.must_be_woken()
            && let Some(runner) = self.runner.get()
        {
            runner.wake_by_ref();
        }
    }
}

/// Returns the next ready task: from the local queue, or else from the remote queue.
fn next_ready(queue: &RunQueue) -> Option<Runnable> {
    let local = LOCAL.with_borrow_mut(|local| local.as_mut()?.ready.pop_front());
    local.or_else(|| queue.remote.pop())
}

/// Append the remote queue to the local queue. Otherwise local tasks that wake each other would
/// starve the remotely woken tasks.
fn take_remote(queue: &RunQueue) {
    LOCAL.with_borrow_mut(|local| {
        let Some(local) = local else { return };
        for _ in 0..queue.remote.len() {
            let Some(runnable) = queue.remote.pop() else { return };
            local.ready.push_back(runnable);
        }
    });
}

/// Polls the runner of the control core: a tokio task that runs one batch in each poll.
fn poll_runner(queue: &RunQueue, cx: &Context<'_>) -> Poll<()> {
    // Storing the waker once is enough: a tokio task keeps the same waker for its whole life.
    queue.runner.get_or_init(|| cx.waker().clone());
    if !run_batch(queue) {
        cx.waker().wake_by_ref();
    } else if !park(queue) {
        queue.wake_if_parked();
    }
    Poll::Pending
}

/// Run a batch of tasks. Returns `true` if no ready task is left.
pub(crate) fn run_batch(queue: &RunQueue) -> bool {
    queue.parking.wake_up();
    take_remote(queue);
    begin_batch();
    let idle = run_ready_tasks(queue);
    end_batch();
    idle
}

/// Mark the core as parked, so that a thread that gives it work wakes it. Returns `false` if work
/// is already queued.
pub(crate) fn park(queue: &RunQueue) -> bool {
    queue.parking.fall_asleep();
    queue.remote.is_empty()
}

/// Rate-limits the log message about panicked tasks, on all cores: a client may be able to cause
/// panics repeatedly.
static PANICS: Repeats = Repeats::new();

/// Run tasks until the batch is full or no task is ready; returns `true` in the latter case.
fn run_ready_tasks(queue: &RunQueue) -> bool {
    for _ in 0..limits::RUNNER_BATCH_TASKS {
        let Some(runnable) = next_ready(queue) else { return true };
        if std::panic::catch_unwind(AssertUnwindSafe(|| runnable.run())).is_err() {
            queue.panics.lock().ended_total += 1;
            if let Some(repeat_note) = PANICS.allow() {
                tracing::error!("a task of this core panicked; the others go on{repeat_note}");
            }
        }
        let ends_early =
            LOCAL.with_borrow(|local| local.as_ref().is_some_and(|local| local.ends_early));
        if ends_early || !tokio::task::coop::has_budget_remaining() {
            return false;
        }
    }
    false
}

/// Ends the running batch after the calling task, so that the core polls its sockets and wakes
/// other cores first. For a task whose polls are long and follow each other closely.
pub fn end_batch_early() {
    LOCAL.with_borrow_mut(|local| local.iter_mut().for_each(|local| local.ends_early = true));
}

/// Defer the unparking of other cores until [`end_batch`].
fn begin_batch() {
    LOCAL.with_borrow_mut(|local| {
        if let Some(local) = local {
            local.in_batch = true;
            local.ends_early = false;
        }
    });
}

/// Unpark the cores to which the batch has given work.
fn end_batch() {
    let to_unpark = LOCAL.with_borrow_mut(|local| {
        let local = local.as_mut()?;
        local.in_batch = false;
        Some(std::mem::take(&mut local.to_unpark))
    });
    let Some(mut to_unpark) = to_unpark else { return };
    if to_unpark.is_empty() {
        return;
    }
    for queue in to_unpark.drain(..) {
        queue.wake_if_parked();
    }
    LOCAL.with_borrow_mut(|local| {
        // Reuse the vector's memory. The field is still empty, because no batch is running.
        if let Some(local) = local {
            local.to_unpark = to_unpark;
        }
    });
}

/// The executor of the calling thread; dropping it drops all tasks.
pub(crate) struct Executor {
    pub(crate) queue: Arc<RunQueue>,
}

impl Executor {
    /// Start an executor that runs as a tokio task. Call this inside a tokio runtime.
    pub(crate) fn start() -> Executor {
        let executor = Executor::install();
        let queue = Arc::clone(&executor.queue);
        drop(tokio::spawn(poll_fn(move |cx| poll_runner(&queue, cx))));
        executor
    }

    /// Start an executor that runs whenever this thread calls [`run_batch`]; `waker` unparks the
    /// thread.
    pub(crate) fn start_with(waker: Waker) -> Executor {
        let executor = Executor::install();
        executor.queue.runner.get_or_init(|| waker);
        executor
    }

    /// Install an executor on this thread, without a runner yet.
    fn install() -> Executor {
        let queue = Arc::new(RunQueue::default());
        *queue.tasks.lock() = Some(Slab::new());
        let local = ThreadRunQueue {
            queue: Arc::clone(&queue),
            ready: VecDeque::new(),
            in_batch: false,
            ends_early: false,
            to_unpark: Vec::new(),
        };
        LOCAL.with_borrow_mut(|slot| *slot = Some(local));
        Executor { queue }
    }
}

/// Whether a task waits in the local queue.
pub(crate) fn has_ready() -> bool {
    LOCAL.with_borrow(|local| local.as_ref().is_some_and(|local| !local.ready.is_empty()))
}

/// Whether a task waits in the remote queue.
pub(crate) fn has_remote(queue: &RunQueue) -> bool {
    !queue.remote.is_empty()
}

impl Drop for Executor {
    fn drop(&mut self) {
        // Tasks that are scheduled from here on go to the remote queue, and never run.
        let local = LOCAL.with_borrow_mut(Option::take);
        let tasks = self.queue.tasks.lock().take();
        // Waking a waiting task puts it into the remote queue, where it is dropped below. A dropped
        // task may wake other tasks, which are queued and dropped too.
        for (_, waker) in tasks.into_iter().flatten() {
            waker.wake();
        }
        drop(local);
        self.queue.ended.store(true, Ordering::Relaxed);
        self.queue.clear_if_ended();
    }
}

/// The run queue of this thread, if it has one.
pub(crate) fn current_queue() -> Option<Arc<RunQueue>> {
    LOCAL.with_borrow(|local| local.as_ref().map(|local| Arc::clone(&local.queue)))
}

/// Wakes every task of the calling core. So tasks can follow a rare change of the core's state
/// without each having to register for it.
pub fn wake_all() {
    let Some(queue) = current_queue() else { return };
    let wakers: Vec<Waker> =
        queue.tasks.lock().iter().flatten().map(|(_, waker)| waker.clone()).collect();
    wakers.into_iter().for_each(Waker::wake);
}

/// Run `future` on the calling thread's executor. `false` if the thread has no executor, or the
/// executor has ended.
pub fn try_spawn(future: impl Future<Output = ()> + Send + 'static) -> bool {
    current_queue().is_some_and(|queue| queue.spawn(future))
}

/// Run `future` on the calling core's executor or, on a thread that is not a core, on the current
/// tokio runtime.
///
/// # Panics
/// On a thread that is neither a core nor inside a tokio runtime.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    match current_queue() {
        // A core that is shutting down drops this task like all its tasks.
        Some(queue) => {
            queue.spawn(future);
        }
        // This core's executor has ended, and the thread may have no tokio runtime: drop the task.
        None if crate::core::current_core().is_some() => {}
        None => drop(tokio::spawn(future)),
    }
}

#[cfg(test)]
mod tests;
