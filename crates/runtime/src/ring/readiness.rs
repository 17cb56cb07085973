//! The epoll fallback for io_uring, for kernels before 6.1 and containers that forbid io_uring.
//!
//! The *ring* is a core's driver for sockets. It starts operations (accept, receive, send and so
//! on), and processes their completions. With this fallback the core's thread performs each
//! operation by an ordinary system call, once `epoll(7)` reports that the call will not block, and
//! produces the completion that io_uring would. The rest of the ring is the same as with io_uring.
//! A *turn* is one iteration of the ring's event loop, with one `epoll_wait(2)`.
//!
//! A file descriptor is registered with epoll, level-triggered, while an operation waits for it. It
//! is unregistered before the last such operation ends, so a new descriptor with the same number
//! never inherits an old registration.

use std::io;
use std::os::fd::{BorrowedFd, RawFd};
use std::time::Duration;

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};

use super::buffers::Buffers;
use super::completion::{Completion, OpAttempt};
use super::op::Op;
use super::slots::{OpKey, OpSlots};

/// The most events that one `epoll_wait(2)` returns; the next call returns the rest.
const EVENTS_MAX: usize = 256;
/// The most system calls in a row for one multishot operation. Other operations run after that.
const REPEATS_MAX: usize = 2;

/// Performs the operations of a ring that runs on epoll.
pub(super) struct Readiness {
    epoll: Epoll,
    /// The operations that wait for each file descriptor, indexed by its number.
    waiters_by_fd: Vec<FdWaiters>,
    /// Operations that were started and get their first attempt in the next turn.
    started: Vec<OpKey>,
    /// Cancelled operations. They complete with `ECANCELED` in the next turn.
    cancelled: Vec<OpKey>,
    events: Vec<EpollEvent>,
    /// How many receive buffers this turn has filled. They are free again in the next turn.
    buffers_used: u16,
}

/// The operations that wait for a descriptor.
#[derive(Clone, Copy, Debug)]
struct FdWaiters {
    /// The operation that waits until the descriptor is readable.
    reader: Option<OpKey>,
    /// The operation that waits until the descriptor is writable.
    writer: Option<OpKey>,
    /// Whether the descriptor is registered edge-triggered instead. `Op::Watch`, which only reports
    /// readiness, needs that. So does the wake-up eventfd, which is never read.
    is_edge_triggered: bool,
    /// The events that are registered with epoll; none while no operation waits.
    armed: EpollFlags,
}

impl FdWaiters {
    const NONE: FdWaiters = FdWaiters {
        reader: None,
        writer: None,
        is_edge_triggered: false,
        armed: EpollFlags::empty(),
    };

    /// Returns the events that the waiting operations need.
    fn needed_events(&self) -> EpollFlags {
        let mut needed = EpollFlags::empty();
        needed.set(EpollFlags::EPOLLIN, self.reader.is_some());
        needed.set(EpollFlags::EPOLLOUT, self.writer.is_some());
        // Only `Op::Watch` needs `EPOLLRDHUP`. An edge-triggered writer is always an `Op::Watch`.
        needed.set(EpollFlags::EPOLLRDHUP, self.is_edge_triggered && self.writer.is_some());
        needed.set(EpollFlags::EPOLLET, self.is_edge_triggered && !needed.is_empty());
        needed
    }
}

impl Readiness {
    /// Creates a poller that watches no descriptor.
    ///
    /// # Errors
    /// The error of `epoll_create1(2)`.
    pub(super) fn new() -> io::Result<Readiness> {
        Ok(Readiness {
            epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?,
            waiters_by_fd: Vec::new(),
            started: Vec::new(),
            cancelled: Vec::new(),
            events: vec![EpollEvent::empty(); EVENTS_MAX],
            buffers_used: 0,
        })
    }

    /// Try an operation in the next turn.
    pub(super) fn begin(&mut self, key: OpKey) {
        self.started.push(key);
    }

    /// End an operation without carrying it out.
    pub(super) fn cancel(&mut self, key: OpKey) {
        self.cancelled.push(key);
    }

    /// Run one turn, and append its results to `completions`. First tries the newly started
    /// operations. If nothing has completed, waits for events for at most `wait_max`; `None` means
    /// no wait. Then tries the operations whose descriptors are ready. `slots` holds all operations
    /// in flight.
    ///
    /// # Errors
    /// The error of `epoll_wait(2)`.
    pub(super) fn turn(
        &mut self,
        wait_max: Option<Duration>,
        slots: &OpSlots<Op>,
        buffers: &mut Buffers,
        completions: &mut Vec<(u64, Completion)>,
    ) -> io::Result<()> {
        self.buffers_used = 0;
        let mut cancelled = std::mem::take(&mut self.cancelled);
        for key in cancelled.drain(..) {
            let Some(operation) = slots.get(key) else { continue };
            self.started.retain(|other| *other != key);
            self.stop_waiting(operation.fd(), key);
            completions.push((key.user_data(), Completion::last(Err(libc::ECANCELED))));
        }
        self.cancelled = cancelled;
        let mut started = std::mem::take(&mut self.started);
        for key in started.drain(..) {
            if let Some(operation) = slots.get(key) {
                self.attempt(key, operation, true, buffers, completions);
            }
        }
        self.started = started;
        let wait_max = wait_max.filter(|_| completions.is_empty()).unwrap_or_default();
        // Rounded up: a timer that is due in half a millisecond must not make the core spin.
        let wait_max = i32::try_from(wait_max.as_micros().div_ceil(1_000)).unwrap_or(i32::MAX);
        let wait_max = EpollTimeout::try_from(wait_max).unwrap_or(EpollTimeout::MAX);
        let mut events = std::mem::take(&mut self.events);
        let count = match self.epoll.wait(&mut events, wait_max) {
            Err(nix::Error::EINTR) => Ok(0),
            other => other,
        };
        for event in &events[..count.unwrap_or(0)] {
            self.handle_event(event, slots, buffers, completions);
        }
        self.events = events;
        count.map(drop).map_err(io::Error::from)
    }

    /// Try the operations that wait for this event. For an `Op::Watch`, only report the event.
    fn handle_event(
        &mut self,
        event: &EpollEvent,
        slots: &OpSlots<Op>,
        buffers: &mut Buffers,
        completions: &mut Vec<(u64, Completion)>,
    ) {
        let Ok(fd) = RawFd::try_from(event.data()) else { return };
        let broken = EpollFlags::EPOLLERR | EpollFlags::EPOLLHUP;
        let has_event = |flags: EpollFlags| event.events().intersects(flags | broken);
        let waiters = *self.waiters_of(fd);
        if let Some(key) =
            waiters.reader.filter(|key| matches!(slots.get(*key), Some(Op::Watch(_))))
        {
            // `Op::Watch` expects poll(2) event bits, and those of epoll(7) have the same values.
            let events = event.events().bits().cast_unsigned();
            let completion = Completion { result: Ok(events), more: true, buffer: None };
            completions.push((key.user_data(), completion));
            return;
        }
        let reader = waiters.reader.filter(|_| has_event(EpollFlags::EPOLLIN));
        let writer = waiters.writer.filter(|_| has_event(EpollFlags::EPOLLOUT));
        for key in [reader, writer].into_iter().flatten() {
            match slots.get(key) {
                Some(operation) => self.attempt(key, operation, false, buffers, completions),
                None => self.stop_waiting(fd, key),
            }
        }
        if reader.is_none() && writer.is_none() {
            // No operation waits for this event: disarm it, or epoll would keep reporting it.
            let _ = self.arm(fd, waiters.needed_events());
        }
    }

    /// Perform as much of an operation as is possible without blocking. `is_first` is set for the
    /// operation's first attempt, before epoll has reported anything.
    fn attempt(
        &mut self,
        key: OpKey,
        operation: &Op,
        is_first: bool,
        buffers: &mut Buffers,
        completions: &mut Vec<(u64, Completion)>,
    ) {
        for _ in 0..REPEATS_MAX {
            let buffer = (self.buffers_used < buffers.count()).then_some(self.buffers_used);
            let attempt = match operation {
                // No buffer is left in this turn; epoll will report the event again.
                Op::Receive(_) if buffer.is_none() => break,
                Op::Receive(receive) => receive.attempt(buffer.unwrap_or_default(), buffers),
                Op::Send(send) => send.attempt(),
                Op::Accept(accept) => accept.attempt(),
                Op::Connect(connect) => connect.attempt(is_first),
                Op::Wake(wake) => wake.attempt(is_first),
                Op::Watch(_) => break,
            };
            match attempt {
                OpAttempt::WouldBlock => break,
                OpAttempt::Ended(result) => {
                    self.stop_waiting(operation.fd(), key);
                    completions.push((key.user_data(), Completion::last(result)));
                    return;
                }
                OpAttempt::Continues { result, is_drained } => {
                    let buffer = buffer.filter(|_| matches!(operation, Op::Receive(_)));
                    self.buffers_used += u16::from(buffer.is_some());
                    let completion = Completion { result: Ok(result), more: true, buffer };
                    completions.push((key.user_data(), completion));
                    if is_drained {
                        break;
                    }
                }
            }
        }
        if let Err(errno) = self.wait_for(key, operation) {
            self.stop_waiting(operation.fd(), key);
            completions.push((key.user_data(), Completion::last(Err(errno))));
        }
    }

    /// Register an operation as waiting for its descriptor; fails with an errno value.
    fn wait_for(&mut self, key: OpKey, operation: &Op) -> Result<(), i32> {
        let fd = operation.fd();
        let waiters = self.waiters_of(fd);
        match operation {
            Op::Send(_) | Op::Connect(_) => waiters.writer = Some(key),
            Op::Receive(_) | Op::Accept(_) => waiters.reader = Some(key),
            Op::Wake(_) => {
                waiters.reader = Some(key);
                waiters.is_edge_triggered = true;
            }
            Op::Watch(_) => {
                waiters.reader = Some(key);
                waiters.writer = Some(key);
                waiters.is_edge_triggered = true;
            }
        }
        let needed = waiters.needed_events();
        let armed = waiters.armed;
        // Keep events that are no longer needed: that costs less than removing and re-adding them.
        if armed.contains(needed) { Ok(()) } else { self.arm(fd, needed | armed) }
    }

    /// Unregister an operation that no longer waits.
    fn stop_waiting(&mut self, fd: RawFd, key: OpKey) {
        let waiters = self.waiters_of(fd);
        waiters.reader = waiters.reader.filter(|reader| *reader != key);
        waiters.writer = waiters.writer.filter(|writer| *writer != key);
        // No operation waits: unregister the descriptor, as it may be closed and its number reused.
        if waiters.needed_events().is_empty() {
            waiters.is_edge_triggered = false;
            let _ = self.arm(fd, EpollFlags::empty());
        }
    }

    /// Set the events that epoll watches for; fails with an errno value if memory is short, or
    /// `fs.epoll.max_user_watches` is exceeded.
    fn arm(&mut self, fd: RawFd, needed: EpollFlags) -> Result<(), i32> {
        let waiters = self.waiters_of(fd);
        let armed_before = std::mem::replace(&mut waiters.armed, needed);
        if armed_before == needed {
            return Ok(());
        }
        // SAFETY: the operation that waits owns the descriptor, and this is called before it ends.
        let descriptor = unsafe { BorrowedFd::borrow_raw(fd) };
        let mut event = EpollEvent::new(needed, u64::try_from(fd).unwrap_or(u64::MAX));
        let result = if armed_before.is_empty() {
            self.epoll.add(descriptor, event)
        } else if needed.is_empty() {
            self.epoll.delete(descriptor)
        } else {
            self.epoll.modify(descriptor, &mut event)
        };
        result.map_err(|error| {
            self.waiters_of(fd).armed = EpollFlags::empty();
            error as i32
        })
    }

    /// Returns the entry for `fd`, and grows the table if necessary.
    fn waiters_of(&mut self, fd: RawFd) -> &mut FdWaiters {
        let index = usize::try_from(fd).unwrap_or_default();
        if index >= self.waiters_by_fd.len() {
            self.waiters_by_fd.resize(index + 1, FdWaiters::NONE);
        }
        &mut self.waiters_by_fd[index]
    }
}
