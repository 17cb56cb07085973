//! An engine's end of a shared link.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::task::Waker;
use std::time::Duration;

use crossbeam_queue::ArrayQueue;
use futures::task::AtomicWaker;
use rustbalance_circuit::cell::Cell;

use super::{PortMessage, SharedLink};
use crate::limits;

/// Batches on their way from one side to the other, for which the receiver or the sender may wait.
pub(super) struct Batches {
    pub(super) queue: ArrayQueue<Vec<Cell>>,
    /// Set by the side that has found the queue full or empty; the other side then wakes it.
    is_awaited: AtomicBool,
}

/// The queues between one engine and a link's task.
pub(super) struct PortQueues {
    /// Cells from the relay. The task waits for room.
    pub(super) inward: Batches,
    /// Batches of `inward` that the engine has read.
    pub(super) spare: ArrayQueue<Vec<Cell>>,
    /// Batches that the engine may fill. The engine waits for one.
    pub(super) empty: Batches,
    pub(super) engine: AtomicWaker,
}

/// The port. Dropping it destroys the engine's circuits on the link.
pub struct LinkPort {
    link: Arc<SharedLink>,
    number: u32,
    queues: Arc<PortQueues>,
}

impl Batches {
    fn new(batches_max: usize) -> Batches {
        Batches { queue: ArrayQueue::new(batches_max), is_awaited: AtomicBool::new(false) }
    }

    /// Ask to be woken. The caller then tries the queue once more.
    pub(super) fn wait(&self) {
        self.is_awaited.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// After a change of the queue: wake the other side if it waits.
    pub(super) fn wake(&self, other: &AtomicWaker) {
        fence(Ordering::SeqCst);
        if self.is_awaited.load(Ordering::Relaxed) {
            self.is_awaited.store(false, Ordering::Relaxed);
            other.wake();
        }
    }
}

impl LinkPort {
    /// A new port, unless the link has its maximum of ports. From now on the link pads itself, by a
    /// timer of this range.
    pub fn attach(link: &Arc<SharedLink>, padding: (Duration, Duration)) -> Option<LinkPort> {
        let one_more = |ports| (ports < limits::LINK_ENGINES_MAX).then_some(ports + 1);
        link.ports.fetch_update(Ordering::SeqCst, Ordering::SeqCst, one_more).ok()?;
        let queues = Arc::new(PortQueues {
            inward: Batches::new(limits::BATCHES_INWARD_MAX),
            spare: ArrayQueue::new(limits::BATCHES_INWARD_MAX),
            empty: Batches::new(limits::BATCHES_OUTWARD_MAX),
            engine: AtomicWaker::new(),
        });
        while queues.empty.queue.push(Vec::new()).is_ok() {}
        let number = link.next_port.fetch_add(1, Ordering::Relaxed);
        link.tell(PortMessage::Attach(number, Arc::clone(&queues), padding));
        Some(LinkPort { link: Arc::clone(link), number, queues })
    }

    /// Free the memory of the batches that are not on their way.
    pub fn trim(&self) {
        while self.queues.spare.pop().is_some() {}
        let empty = &self.queues.empty.queue;
        for _ in 0..empty.len() {
            let _ = empty.pop().map(|_| empty.push(Vec::new()));
        }
    }

    /// Give the cells that have come to `read`; `waker` is woken for further ones, and for room to
    /// send. Returns whether the link is open.
    pub fn receive(&self, waker: &Waker, mut read: impl FnMut(&[Cell])) -> bool {
        self.queues.engine.register(waker);
        let is_open = !self.link.is_closed();
        for _ in 0..limits::BATCHES_INWARD_MAX {
            let Some(mut cells) = self.queues.inward.queue.pop() else { break };
            self.queues.inward.wake(&self.link.task);
            read(&cells);
            cells.clear();
            cells.shrink_to(4 * limits::BATCH_CELLS_MAX);
            let _ = self.queues.spare.push(cells);
        }
        is_open
    }

    /// An empty batch, which has to go to [`LinkPort::send`]; `None` while the link takes none.
    pub fn batch(&self) -> Option<Vec<Cell>> {
        let empty = &self.queues.empty;
        let mut cells = empty.queue.pop().or_else(|| {
            empty.wait();
            empty.queue.pop()
        })?;
        cells.reserve_exact(limits::BATCH_CELLS_MAX);
        Some(cells)
    }

    /// Send a batch of this port.
    pub fn send(&self, cells: Vec<Cell>) {
        self.link.tell(PortMessage::Cells(self.number, cells));
    }
}

impl Drop for LinkPort {
    fn drop(&mut self) {
        self.link.tell(PortMessage::Detach(self.number));
    }
}
