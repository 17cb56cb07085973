//! The epoll fallback for io_uring: this thread performs the same operations with its own system
//! calls, once `epoll(7)` reports that they will not block, and produces the same completions.
//!
//! For kernels before 6.1, and for containers that forbid io_uring. Slots, sockets, cancellation,
//! limits and shutdown are the same as with io_uring; only the poller differs. A descriptor is
//! watched level-triggered while an operation waits for it. The watch ends before that operation
//! does, so a new descriptor with the same number never inherits an old watch.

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
/// How often a multishot operation is repeated in one turn before other operations run.
const REPEATS_MAX: usize = 2;

/// The poller of a ring that runs on epoll.
pub(super) struct Readiness {
    epoll: Epoll,
    /// The watches, by the descriptor's number.
    watches: Vec<FdWaiters>,
    /// Operations to try.
    begun: Vec<OpKey>,
    /// Operations that were cancelled before they could be done.
    cancelled: Vec<OpKey>,
    events: Vec<EpollEvent>,
    /// The number of receive buffers that are in use until this turn's completions are processed.
    buffers_used: u16,
}

/// The operations that wait for a descriptor.
#[derive(Clone, Copy, Debug)]
struct FdWaiters {
    /// The operation that waits until the descriptor is readable.
    reader: Option<OpKey>,
    /// The operation that waits until the descriptor is writable.
    writer: Option<OpKey>,
    /// Whether the watch is edge-triggered. `Op::Watch` needs that, and so does the wake-up
    /// eventfd, which is never read.
    edge: bool,
    /// The events that the kernel watches for; none while no operation waits.
    armed: EpollFlags,
}

impl FdWaiters {
    const NONE: FdWaiters =
        FdWaiters { reader: None, writer: None, edge: false, armed: EpollFlags::empty() };

    /// Returns the events that the waiting operations need.
    fn wanted(&self) -> EpollFlags {
        let mut wanted = EpollFlags::empty();
        wanted.set(EpollFlags::EPOLLIN, self.reader.is_some());
        wanted.set(EpollFlags::EPOLLOUT, self.writer.is_some());
        // Only `Op::Watch` needs `EPOLLRDHUP`, and only it is an edge-triggered writer.
        wanted.set(EpollFlags::EPOLLRDHUP, self.edge && self.writer.is_some());
        wanted.set(EpollFlags::EPOLLET, self.edge && !wanted.is_empty());
        wanted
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
            watches: Vec::new(),
            begun: Vec::new(),
            cancelled: Vec::new(),
            events: vec![EpollEvent::empty(); EVENTS_MAX],
            buffers_used: 0,
        })
    }

    /// Try an operation in the next turn.
    pub(super) fn begin(&mut self, key: OpKey) {
        self.begun.push(key);
    }

    /// End an operation without carrying it out.
    pub(super) fn cancel(&mut self, key: OpKey) {
        self.cancelled.push(key);
    }

    /// Try the started operations, wait for at most `wait_max` if none completed, and try the
    /// operations that became ready.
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
            self.begun.retain(|begun| *begun != key);
            self.forget(operation.fd(), key);
            completions.push((key.user_data(), Completion::last(Err(libc::ECANCELED))));
        }
        self.cancelled = cancelled;
        let mut begun = std::mem::take(&mut self.begun);
        for key in begun.drain(..) {
            if let Some(operation) = slots.get(key) {
                self.attempt(key, operation, true, buffers, completions);
            }
        }
        self.begun = begun;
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
            self.ready(event, slots, buffers, completions);
        }
        self.events = events;
        count.map(drop).map_err(io::Error::from)
    }

    fn ready(
        &mut self,
        event: &EpollEvent,
        slots: &OpSlots<Op>,
        buffers: &mut Buffers,
        completions: &mut Vec<(u64, Completion)>,
    ) {
        let Ok(fd) = RawFd::try_from(event.data()) else { return };
        let broken = EpollFlags::EPOLLERR | EpollFlags::EPOLLHUP;
        let has_event = |flags: EpollFlags| event.events().intersects(flags | broken);
        let watch = *self.watch(fd);
        if let Some(key) = watch.reader.filter(|key| matches!(slots.get(*key), Some(Op::Watch(_))))
        {
            // The bits of epoll(7) are those of poll(2).
            let events = event.events().bits().cast_unsigned();
            completions.push((
                key.user_data(),
                Completion { result: Ok(events), more: true, buffer: None },
            ));
            return;
        }
        let reader = watch.reader.filter(|_| has_event(EpollFlags::EPOLLIN));
        let writer = watch.writer.filter(|_| has_event(EpollFlags::EPOLLOUT));
        for key in [reader, writer].into_iter().flatten() {
            match slots.get(key) {
                Some(operation) => self.attempt(key, operation, false, buffers, completions),
                None => self.forget(fd, key),
            }
        }
        if reader.is_none() && writer.is_none() {
            // No operation waits for this event: disarm it, or epoll would keep reporting it.
            let watch = *self.watch(fd);
            let _ = self.arm(fd, watch.wanted());
        }
    }

    /// Perform as much of an operation as is possible without blocking. `first` is set for the
    /// first attempt, before epoll has reported anything.
    fn attempt(
        &mut self,
        key: OpKey,
        operation: &Op,
        first: bool,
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
                Op::Connect(connect) => connect.attempt(first),
                Op::Wake(wake) => wake.attempt(first),
                Op::Watch(_) => break,
            };
            match attempt {
                OpAttempt::WouldBlock => break,
                OpAttempt::Ended(result) => {
                    self.forget(operation.fd(), key);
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
        if let Err(number) = self.wait_for(key, operation) {
            self.forget(operation.fd(), key);
            completions.push((key.user_data(), Completion::last(Err(number))));
        }
    }

    /// Register an operation as waiting for its descriptor; fails with an errno value.
    fn wait_for(&mut self, key: OpKey, operation: &Op) -> Result<(), i32> {
        let fd = operation.fd();
        let watch = self.watch(fd);
        match operation {
            Op::Send(_) | Op::Connect(_) => watch.writer = Some(key),
            Op::Receive(_) | Op::Accept(_) => watch.reader = Some(key),
            Op::Wake(_) => (watch.reader, watch.edge) = (Some(key), true),
            Op::Watch(_) => {
                (watch.reader, watch.writer, watch.edge) = (Some(key), Some(key), true);
            }
        }
        let (wanted, armed) = (watch.wanted(), watch.armed);
        // It costs less to leave earlier events armed than to remove and add them again.
        match armed.contains(wanted) {
            true => Ok(()),
            false => self.arm(fd, wanted | armed),
        }
    }

    /// Unregister an operation that no longer waits.
    fn forget(&mut self, fd: RawFd, key: OpKey) {
        let watch = self.watch(fd);
        watch.reader = watch.reader.filter(|reader| *reader != key);
        watch.writer = watch.writer.filter(|writer| *writer != key);
        // After the last operation the descriptor may be closed, and its number used again.
        if watch.wanted().is_empty() {
            watch.edge = false;
            let _ = self.arm(fd, EpollFlags::empty());
        }
    }

    /// Set the events that epoll watches for; fails with an errno value if memory is short, or
    /// `fs.epoll.max_user_watches` is exceeded.
    fn arm(&mut self, fd: RawFd, wanted: EpollFlags) -> Result<(), i32> {
        let watch = self.watch(fd);
        let before = std::mem::replace(&mut watch.armed, wanted);
        if before == wanted {
            return Ok(());
        }
        // SAFETY: the operation that waits owns the descriptor, and this is called before it ends.
        let descriptor = unsafe { BorrowedFd::borrow_raw(fd) };
        let mut event = EpollEvent::new(wanted, u64::try_from(fd).unwrap_or(u64::MAX));
        let result = match (before.is_empty(), wanted.is_empty()) {
            (true, _) => self.epoll.add(descriptor, event),
            (_, true) => self.epoll.delete(descriptor),
            _ => self.epoll.modify(descriptor, &mut event),
        };
        result.map_err(|error| {
            self.watch(fd).armed = EpollFlags::empty();
            error as i32
        })
    }

    fn watch(&mut self, fd: RawFd) -> &mut FdWaiters {
        let index = usize::try_from(fd).unwrap_or_default();
        if index >= self.watches.len() {
            self.watches.resize(index + 1, FdWaiters::NONE);
        }
        &mut self.watches[index]
    }
}
