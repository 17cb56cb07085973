//! The driver of a core: the event loop that provides sockets and timers, and runs the core's
//! tasks. Each core's thread creates a [`Driver`] and calls [`Driver::block_on`].
//!
//! A data core's driver uses a *ring*: an io_uring, or an emulation of one on epoll. The control
//! core's driver is tokio's `current_thread` runtime.
//!
//! A data core repeats these steps:
//!
//! 1. Read the clock, and wake the tasks whose timers are due.
//! 2. Run a batch of tasks.
//! 3. Do one *turn* of the ring: submit operations, sleep if no task is ready, collect completions.
//! 4. Wake the tasks whose operations have completed.
//!
//! The control core uses tokio because the admin socket and arti's directory code need it. No
//! expensive work runs there. The core's whole executor runs as one tokio task.
//!
//! A batch is bounded ([`crate::limits::RUNNER_BATCH_TASKS`]), so that sockets, timers and other
//! cores are served however busy the tasks are.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use rustbalance_types::clock;

use crate::busy::IdleTime;
use crate::executor::{self, Executor, RunQueue};
pub use crate::ring::io_kind::Io;
use crate::ring::{self, Ring};
use crate::timers::{self, Timers};
use crate::{limits, time};

/// The I/O interface that the operator has configured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IoChoice {
    /// io_uring if it can be used here, else epoll.
    #[default]
    Auto,
    /// io_uring; it is an error if io_uring cannot be used.
    Uring,
    /// epoll.
    Epoll,
}

/// Choose the I/O interface for `cores` data cores. Logs the reason for a fallback to epoll.
///
/// # Errors
/// When io_uring is required and not all cores can use it.
pub fn choose(choice: IoChoice, cores: usize) -> Result<Io, ring::ProbeError> {
    match choice {
        IoChoice::Epoll => Ok(Io::Epoll),
        IoChoice::Uring => {
            ring::probe()?;
            match ring::probe_rings(cores) {
                (_, None) => Ok(Io::Uring),
                (made, Some(source)) => {
                    Err(ring::ProbeError::TooFew { made, wanted: cores, source })
                }
            }
        }
        IoChoice::Auto => Ok(match ring::probe() {
            Ok(()) => Io::Uring,
            Err(error) => {
                tracing::info!("{error}: data cores run on epoll");
                Io::Epoll
            }
        }),
    }
}

/// The event loop of one core: provides sockets and timers, and runs the core's tasks.
pub struct Driver {
    kind: IoKind,
    /// How long a core that has nothing to do polls before it sleeps.
    spin: Duration,
}

enum IoKind {
    Tokio(tokio::runtime::Runtime),
    Ring(Box<Ring>),
}

impl Driver {
    /// Make a driver for the control core, on the core's own thread.
    ///
    /// # Errors
    /// When the kernel refuses the descriptors that the driver needs.
    pub fn new() -> io::Result<Driver> {
        let tokio = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(limits::BLOCKING_THREADS_MAX)
            // Check for events after each poll of a tokio task: one such poll runs a whole batch of
            // our tasks.
            .event_interval(1)
            .build()?;
        Ok(Driver { kind: IoKind::Tokio(tokio), spin: Duration::ZERO })
    }

    /// Make a driver for a data core, on the core's own thread. When memory for a ring is short,
    /// this blocks and retries for a moment: the kernel frees a closed ring only after a delay. A
    /// ring may just have been closed by the check for io_uring in [`choose`], or by a core that
    /// has died.
    ///
    /// # Errors
    /// When the kernel refuses the descriptors or the memory that the driver needs.
    pub fn for_data_core(io: Io) -> io::Result<Driver> {
        let mut tries_left = limits::RING_TRIES_MAX;
        let ring = loop {
            tries_left -= 1;
            match new_ring(io) {
                Err(error) if tries_left > 0 && error.raw_os_error() == Some(libc::ENOMEM) => {
                    std::thread::sleep(Duration::from_millis(limits::RING_TRY_MS));
                }
                result => break result?,
            }
        };
        Ok(Driver { kind: IoKind::Ring(Box::new(ring)), spin: Duration::ZERO })
    }

    /// Busy-poll for `spin` before sleeping. Work that arrives in that time needs no wake-up by the
    /// kernel, at the cost of CPU time. Affects only a data core.
    #[must_use]
    pub fn spinning(self, spin: Duration) -> Driver {
        Driver { spin, ..self }
    }

    /// Run `main` to its end, and meanwhile every spawned task. All tasks are dropped when this
    /// returns; blocking jobs are not waited for.
    ///
    /// # Panics
    /// When the kernel accepts no more submissions: the core cannot continue.
    pub fn block_on<F: Future>(self, main: F) -> F::Output {
        match self.kind {
            IoKind::Tokio(tokio) => {
                let output = tokio.block_on(async {
                    let _executor = Executor::start();
                    main.await
                });
                tokio.shutdown_background();
                output
            }
            IoKind::Ring(ring) => block_on_ring(*ring, self.spin, main),
        }
    }
}

/// Make a ring. A test can make this fail with `RUSTBALANCE_FAULT=no-ring:<thread name>`.
fn new_ring(io: Io) -> io::Result<Ring> {
    #[cfg(feature = "fault-injection")]
    if io == Io::Uring
        && let (Ok(fault), Some(thread)) =
            (std::env::var("RUSTBALANCE_FAULT"), std::thread::current().name())
        && fault.strip_prefix("no-ring:") == Some(thread)
    {
        return Err(io::Error::from_raw_os_error(libc::ENOMEM));
    }
    Ring::new(io)
}

/// The waker of the core's main future.
struct MainWaker {
    woken: AtomicBool,
    /// The core's run queue, through which another thread wakes the core if it sleeps.
    queue: Arc<RunQueue>,
}

impl Wake for MainWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::SeqCst);
        self.queue.wake_if_parked();
    }
}

/// The event loop of a data core; the module doc lists its steps.
pub(crate) fn block_on_ring<F: Future>(ring: Ring, spin: Duration, main: F) -> F::Output {
    let remote_queue = ring.remote_queue();
    let waker = ring.waker();
    // Dropped in the opposite order: tasks first, then timers, then the ring.
    let _ring = ring::install(ring);
    let _timers = Timers::start();
    let executor = Executor::start_with(waker);
    let queue = Arc::clone(&executor.queue);
    let main_waker =
        Arc::new(MainWaker { woken: AtomicBool::new(true), queue: Arc::clone(&queue) });
    let waker = Waker::from(Arc::clone(&main_waker));
    let mut main = std::pin::pin!(main);
    let mut to_wake = Vec::new();
    let clock = time::Clock::start();
    let mut idle_time = IdleTime::new(time::cached_now());
    loop {
        let now = clock.read();
        if let Some(window) = idle_time.end(now) {
            queue.busy.note(window);
        }
        timers::advance(now, &mut to_wake);
        to_wake.drain(..).for_each(Waker::wake);
        if main_waker.woken.swap(false, Ordering::SeqCst)
            && let Poll::Ready(output) = main.as_mut().poll(&mut Context::from_waker(&waker))
        {
            return output;
        }
        let idle = executor::run_batch(&queue);
        let has_work = || executor::has_ready() || main_waker.woken.load(Ordering::SeqCst);
        let mut idle = idle && !has_work();
        let mut next_timer = None;
        if idle {
            let now = clock::now();
            idle_time.begin(now);
            // Includes the timers that the batch has set.
            next_timer = timers::advance(now, &mut to_wake);
            to_wake.drain(..).for_each(Waker::wake);
            idle = !has_work();
        }
        if idle && spin > Duration::ZERO {
            let has_any_work = || has_work() || executor::has_remote(&queue);
            spin_for_work(spin, next_timer, has_any_work, &mut to_wake);
            next_timer = timers::advance(clock::now(), &mut to_wake);
            to_wake.drain(..).for_each(Waker::wake);
            idle = !has_work();
        }
        // Sleep only if no work has come meanwhile. `park` and `fall_asleep` mark the core as
        // asleep, and return `false` if another thread has queued a task or a request for the ring.
        let may_sleep = idle
            && executor::park(&queue)
            && remote_queue.fall_asleep()
            && !main_waker.woken.load(Ordering::SeqCst);
        let wait_max = may_sleep.then(|| next_timer.unwrap_or(LONGEST_WAIT).min(LONGEST_WAIT));
        let turn_result = ring::turn(wait_max, &mut to_wake);
        queue.parking.wake_up();
        remote_queue.parking.wake_up();
        to_wake.drain(..).for_each(Waker::wake);
        if let Err(error) = turn_result {
            // The panic ends this core, which is then restarted with a new ring.
            panic!("the core's driver failed: {error}");
        }
    }
}

/// Process completions without sleeping, until `has_work` returns `true`, the next timer is due, or
/// `spin` has passed. Also stops if the ring fails; the caller's next turn gets that error again.
fn spin_for_work(
    spin: Duration,
    next_timer: Option<Duration>,
    has_work: impl Fn() -> bool,
    to_wake: &mut Vec<Waker>,
) {
    let until = clock::now() + next_timer.map_or(spin, |next| next.min(spin));
    while ring::turn(None, to_wake).is_ok() {
        to_wake.drain(..).for_each(Waker::wake);
        if has_work() || clock::now() >= until {
            return;
        }
        std::hint::spin_loop();
    }
}

/// Longest sleep of a core that has nothing to do.
const LONGEST_WAIT: Duration = Duration::from_secs(60);
