//! The driver of a data core: begins operations and takes in their completions. An io_uring does
//! the operations ([`uring`]); without one this thread does them itself, once epoll(7) says that
//! they will not wait ([`readiness`]).
//!
//! ```text
//!   sockets, on other threads --> [RemoteQueue] ---.
//!   sockets, on this thread -------------------> ring: slots --operations--> poller
//!        ^                                          |  ^                        |
//!        '------------ wakers ----------------------'  '----- completions ------'
//! ```
//!
//! Only the core's own thread uses the ring (`SINGLE_ISSUER`). The kernel does its part when that
//! thread enters it and asks for completions (`DEFER_TASKRUN`), so that no task is interrupted. One
//! `io_uring_enter(2)` submits all operations of a batch of tasks, waits if there is nothing else
//! to do, and brings all completions.
//!
//! Each kind of socket has three files: its shared state, above that its operations, and above the
//! ring its handle. Only a handle calls the ring, through [`RemoteQueue`].
//!
//! **Ownership.** Memory and descriptors that the kernel uses belong to an operation in a slot
//! ([`slots`]). A future that is dropped has its operation cancelled, and does not wait for that.
//!
//! **The end**, in this order: tasks are dropped, which cancels what they had begun; sends that are
//! under way get [`crate::limits::RING_END_SENDS_MS`]; all other operations are cancelled;
//! completions are awaited until none is in flight, for at most [`crate::limits::RING_END_MS`]; the
//! ring is closed; its memory is freed. An operation that is still in flight then keeps its memory
//! for good: a leak, which is logged, but no kernel that writes into freed memory.

#![expect(unsafe_code, reason = "the kernel borrows memory for as long as an operation runs")]

mod accept;
mod buffers;
mod bytes;
mod completion;
mod connect;
mod connected_socket;
mod connecting;
mod current;
#[cfg(test)]
mod faults;
pub(crate) mod io_kind;
mod listener;
mod listening_socket;
mod op;
mod outgoing;
pub mod pool;
pub mod probe;
mod readiness;
mod receive;
mod remote;
mod send;
mod slots;
mod socket;
#[cfg(test)]
mod tests;
mod tick;
mod uring;
mod wake;
mod watch;
mod watched;
mod watched_socket;

use std::collections::VecDeque;
use std::io;
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::{Duration, Instant};

use self::accept::Accept;
use self::buffers::{BufferPools, PoolSize};
use self::completion::{Completion, Next};
use self::connected_socket::ConnectedSocket;
pub(crate) use self::connecting::{connect, connect_socket};
pub(crate) use self::current::{current_remote_queue, drop_spare, install, turn};
pub use self::current::{in_flight, received_bytes};
use self::io_kind::Io;
pub use self::listener::Listener;
use self::op::Op;
pub use self::probe::{ProbeError, explain, probe, probe_rings};
use self::readiness::Readiness;
use self::receive::Receive;
use self::remote::RemoteOperation;
pub use self::remote::RemoteQueue;
use self::send::Send;
use self::slots::{OpKey, OpSlots};
pub use self::socket::Socket;
use self::tick::Tick;
use self::uring::Uring;
use self::wake::{Bell, Wake};
use self::watch::Watch;
pub use self::watched::{Interest, Watched};
use crate::limits;

/// What carries out the operations.
enum Poller {
    /// The kernel.
    Uring(Uring),
    /// This thread.
    Readiness(Readiness),
}

/// The operations, buffers and poller of one core. Only the core's own thread uses it.
pub(crate) struct Ring {
    /// Dropped before the buffers.
    poller: Poller,
    slots: OpSlots<Op>,
    /// Sockets that have something to send.
    dirty: Vec<Arc<ConnectedSocket>>,
    buffers: BufferPools,
    /// Sockets without a handle that may still send, and until when; oldest first.
    lingering: VecDeque<(Instant, Weak<ConnectedSocket>)>,
    /// Completions that were taken out of the queue. The vector is kept for its memory.
    seen: Vec<(u64, Completion)>,
    /// Cancellations that completions have asked for. Kept for its memory, as the next two.
    cancel: Vec<OpKey>,
    /// Receives that found no buffer.
    starved: Vec<RemoteOperation>,
    /// Other requests that completions have made.
    later: Vec<RemoteOperation>,
    remote_queue: Arc<RemoteQueue>,
    #[cfg(test)]
    faults: Option<faults::Faults>,
}

impl Ring {
    /// A ring for the calling thread.
    ///
    /// # Errors
    /// What `io_uring_setup(2)` and `io_uring_register(2)` say, or `epoll_create1(2)`.
    pub(crate) fn new(io: Io) -> io::Result<Ring> {
        let long = PoolSize { count: limits::RING_BUFFERS, bytes: limits::RING_BUFFER_BYTES };
        let short =
            PoolSize { count: limits::RING_SHORT_BUFFERS, bytes: limits::RING_SHORT_BUFFER_BYTES };
        Ring::of_size(io, limits::RING_ENTRIES, long, short)
    }

    /// A ring with this many entries, and these buffers.
    ///
    /// # Errors
    /// See [`Ring::new`].
    fn of_size(io: Io, entries: u32, long: PoolSize, short: PoolSize) -> io::Result<Ring> {
        let mut buffers = BufferPools::new(long, short)?;
        let bell = Bell::new()?;
        let poller = match io {
            Io::Uring => {
                let uring = Uring::new(entries)?;
                uring.register(&mut buffers)?;
                Poller::Uring(uring)
            }
            Io::Epoll => Poller::Readiness(Readiness::new()?),
        };
        let mut ring = Ring {
            poller,
            slots: OpSlots::default(),
            dirty: Vec::new(),
            buffers,
            lingering: VecDeque::new(),
            seen: Vec::new(),
            cancel: Vec::new(),
            starved: Vec::new(),
            later: Vec::new(),
            remote_queue: Arc::new(RemoteQueue::new(&bell)),
            #[cfg(test)]
            faults: None,
        };
        ring.start(|_| Some(Op::Wake(Wake::new(&bell))));
        Ok(ring)
    }

    pub(crate) fn remote_queue(&self) -> Arc<RemoteQueue> {
        Arc::clone(&self.remote_queue)
    }

    /// What wakes its thread.
    pub(crate) fn waker(&self) -> Waker {
        Waker::from(Arc::clone(&self.remote_queue.bell))
    }

    /// Begin an operation, which may need its key. `None` begins nothing.
    fn start(&mut self, operation: impl FnOnce(OpKey) -> Option<Op>) {
        let key = self.slots.reserve();
        let Some(operation) = operation(key) else { return self.slots.free(key) };
        self.submit(key, &operation);
        self.slots.put_back(key, operation);
    }

    /// Queue an operation for the next turn.
    fn submit(&mut self, key: OpKey, operation: &Op) {
        #[cfg(test)]
        if let Some(faults) = &mut self.faults
            && faults.instead_of(key, operation)
        {
            return;
        }
        match &mut self.poller {
            Poller::Uring(uring) => uring.push(operation.entry().user_data(key.user_data())),
            Poller::Readiness(readiness) => readiness.begin(key),
        }
    }

    /// Cancel an operation. It ends with a completion of its own.
    fn cancel(&mut self, key: OpKey) {
        match &mut self.poller {
            Poller::Uring(uring) => uring.cancel(key),
            Poller::Readiness(readiness) => readiness.cancel(key),
        }
    }

    fn cancel_all(&mut self) {
        match &mut self.poller {
            Poller::Uring(uring) => uring.cancel_all(),
            Poller::Readiness(readiness) => {
                self.slots.iter_with_keys().for_each(|(key, _)| readiness.cancel(key));
            }
        }
    }

    fn run_remote(&mut self, operation: RemoteOperation) {
        let ends = matches!(
            operation,
            RemoteOperation::Send(_) | RemoteOperation::Close(_) | RemoteOperation::Cancel(_)
        );
        if !ends && self.remote_queue.has_ended() {
            return;
        }
        match operation {
            RemoteOperation::Receive(socket) => {
                let by_kernel = matches!(self.poller, Poller::Uring(_));
                self.start(|key| Receive::next(socket, key, by_kernel).map(Op::Receive));
            }
            RemoteOperation::Send(socket) => self.dirty.push(socket),
            RemoteOperation::Close(socket) => {
                let receiving = {
                    let state = socket.state();
                    state.receiving.filter(|_| !state.stopping)
                };
                if let Some(key) = receiving {
                    self.cancel(key);
                }
                // The written bytes still go out, as they would from the kernel's own queue.
                let until = Instant::now() + Duration::from_millis(limits::SOCKET_LINGER_MS);
                self.lingering.push_back((until, Arc::downgrade(&socket)));
            }
            RemoteOperation::Connect(connect) => {
                self.start(|key| connect.starts(key).then_some(Op::Connect(connect)));
            }
            RemoteOperation::Accept(listener) => {
                self.start(|key| listener.starts(key).then_some(Op::Accept(Accept { listener })));
            }
            RemoteOperation::Watch(socket) => {
                self.start(|key| socket.starts(key).then_some(Op::Watch(Watch { socket })));
            }
            RemoteOperation::Cancel(key) => self.cancel(key),
        }
    }

    /// Submit the operations that were begun, wait for a completion for at most `wait_max` (not at
    /// all if `None`), and take in the completions. Wakers of tasks to wake are put into `wake`.
    ///
    /// # Errors
    /// When the kernel does not take submissions any more.
    pub(crate) fn turn(
        &mut self,
        wait_max: Option<Duration>,
        wake: &mut Vec<Waker>,
    ) -> io::Result<()> {
        while let Some(operation) = self.remote_queue.operations.pop() {
            self.run_remote(operation);
        }
        self.start_sends();
        let wait_max = self.end_lingering(wait_max);
        #[cfg(test)]
        let wait_max = wait_max.filter(|_| self.faults.as_ref().is_none_or(|one| !one.waits()));
        match &mut self.poller {
            Poller::Uring(_) => self.turn_uring(wait_max, wake)?,
            Poller::Readiness(readiness) => {
                let wait_max = wait_max.filter(|_| wake.is_empty());
                let buffers = &mut self.buffers.long;
                readiness.turn(wait_max, &self.slots, buffers, &mut self.seen)?;
            }
        }
        self.take_in(wake);
        Ok(())
    }

    /// The io_uring's part of a turn.
    fn turn_uring(&mut self, wait_max: Option<Duration>, wake: &mut Vec<Waker>) -> io::Result<()> {
        while let Poller::Uring(uring) = &mut self.poller
            && !uring.fill_queue()
        {
            let left = uring.waiting();
            uring.enter(None)?;
            // Make room in the completion queue, or the kernel would take no more entries.
            self.take_in(wake);
            if self.waiting() >= left {
                break;
            }
        }
        // The tasks found above shall not wait for further completions.
        let wait_max = wait_max.filter(|_| wake.is_empty() && self.waiting() == 0);
        match &mut self.poller {
            Poller::Uring(uring) => uring.enter(wait_max),
            Poller::Readiness(_) => Ok(()),
        }
    }

    fn waiting(&self) -> usize {
        match &self.poller {
            Poller::Uring(uring) => uring.waiting(),
            Poller::Readiness(_) => 0,
        }
    }

    /// Begin to send for every socket that has bytes to send and does not send yet.
    fn start_sends(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for socket in dirty.drain(..) {
            self.start(|key| Send::next(&socket, key).map(Op::Send));
        }
        self.dirty = dirty;
    }

    /// Cancel the sends of sockets whose time is over; gives how long the ring may wait.
    fn end_lingering(&mut self, wait_max: Option<Duration>) -> Option<Duration> {
        while let Some((until, socket)) = self.lingering.front() {
            let left = until.saturating_duration_since(Instant::now());
            let socket = socket.upgrade();
            if socket.is_some() && left > Duration::ZERO {
                return wait_max.map(|wait_max| wait_max.min(left));
            }
            self.lingering.pop_front();
            let Some(socket) = socket else { continue };
            let sending = {
                let mut state = socket.state();
                state.send_failed = Some(libc::ECANCELED);
                state.sending
            };
            if let Some(key) = sending {
                self.cancel(key);
            }
        }
        wait_max
    }

    fn take_in(&mut self, wake: &mut Vec<Waker>) {
        let mut seen = std::mem::take(&mut self.seen);
        let ended = self.remote_queue.has_ended();
        if let Poller::Uring(uring) = &mut self.poller {
            uring.completions(&mut seen);
        }
        #[cfg(test)]
        if let Some(faults) = &mut self.faults {
            faults.add_to(&mut seen, &self.slots, &mut self.cancel);
        }
        for (user_data, completion) in seen.drain(..) {
            if user_data == OpKey::NONE {
                continue;
            }
            // A completion of an operation that has ended carries nothing of ours.
            let Some((key, operation)) = self.slots.take(user_data) else { continue };
            let mut tick = Tick {
                buffers: &mut self.buffers,
                wake,
                cancel: &mut self.cancel,
                starved: &mut self.starved,
                later: &mut self.later,
                ended,
            };
            match operation.complete(key, completion, &mut tick) {
                Next::Done => self.slots.free(key),
                Next::Wait(operation) => self.slots.put_back(key, operation),
                Next::Again(operation) => {
                    self.submit(key, &operation);
                    self.slots.put_back(key, operation);
                }
            }
        }
        self.seen = seen;
        self.buffers.publish();
        while let Some(key) = self.cancel.pop() {
            self.cancel(key);
        }
        // Sockets that found no buffer come before those that had one: where there are more sockets
        // than buffers, each has its turn.
        let mut starved = std::mem::take(&mut self.starved);
        let mut later = std::mem::take(&mut self.later);
        starved.drain(..).chain(later.drain(..)).for_each(|operation| self.run_remote(operation));
        (self.starved, self.later) = (starved, later);
    }

    /// Operations in flight, apart from the bell's.
    fn in_flight(&self) -> usize {
        self.slots.len().saturating_sub(1)
    }

    /// Take turns until `done`, which is called before each turn, or for at most this long.
    fn turn_until(&mut self, milliseconds: u64, done: impl Fn(&mut Ring) -> bool) {
        let deadline = Instant::now() + Duration::from_millis(milliseconds);
        let mut wake = Vec::new();
        while !done(self) && Instant::now() < deadline {
            if self.turn(Some(Duration::from_millis(10)), &mut wake).is_err() {
                return;
            }
            wake.drain(..).for_each(Waker::wake);
        }
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        self.turn_until(limits::RING_END_SENDS_MS, |ring| {
            ring.dirty.is_empty() && !ring.slots.iter().any(Op::is_worth_waiting_for)
        });
        self.remote_queue.ended.store(true, Ordering::Release);
        self.turn_until(limits::RING_END_MS, |ring| {
            // In each turn: an operation may have been submitted again because it had just ended.
            ring.cancel_all();
            ring.slots.len() == 0
        });
        while self.remote_queue.operations.pop().is_some() {}
        if self.slots.len() > 0 {
            tracing::warn!(
                "{} I/O operations did not end; their memory is leaked",
                self.slots.len()
            );
            self.buffers.keep();
            let _ = ManuallyDrop::new(std::mem::take(&mut self.slots));
        }
        // The fields are dropped in order: the kernel knows the buffers until the poller is gone.
    }
}
