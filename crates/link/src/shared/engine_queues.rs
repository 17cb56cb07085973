//! The queues in which a link's received cells go to its circuit engines. Each engine is attached
//! to the link through a numbered *port*.
//!
//! An engine gets its cells in *runs*: cells for it that are adjacent in one receive buffer. A run
//! is a reference to that buffer, so no cell is copied.
//!
//! ```text
//!   begin_buffer --> push, push, ... --> end_buffer --> wake
//!                    each extends the run, or queues it and begins another
//! ```

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Waker;

use bytes::Bytes;
use crossbeam_queue::SegQueue;

use crate::limits;

/// The state that a link and one engine share.
pub(super) struct PortState {
    /// Runs of consecutive cells from the relay. The link pushes, and the engine pops.
    pub(super) inward: SegQueue<Bytes>,
    /// The number of bytes in `inward`. At [`limits::UNDELIVERED_BYTES_MAX`], the link stops
    /// reading from the relay.
    pub(super) inward_bytes: AtomicUsize,
    /// The number of batches of cells that the engine may still queue for sending. Queueing a batch
    /// spends one credit. The link's task returns the credit when it has handled the batch.
    pub(super) credits: AtomicUsize,
    /// Whether the port has asked for a turn at the link's budget. Set and cleared by the engine.
    pub(super) wants_turn: AtomicBool,
    /// Whether that turn has come. Set by the link's task, and cleared by the engine.
    pub(super) has_turn: AtomicBool,
    pub(super) engine_waker: Waker,
}

/// The link's end of the queues to its engines.
#[derive(Default)]
pub(super) struct EngineQueues {
    pub(super) ports: BTreeMap<u32, Arc<PortState>>,
    /// The ports whose engines have new cells and have not been woken yet. A port whose queue is
    /// full stays in the list after the wake, until the queue has room.
    ports_to_wake: Vec<u32>,
    /// The received bytes that are being routed.
    buffer: Bytes,
    /// The current run, not yet queued: its port, and its range in `buffer`.
    run: Option<(u32, Range<usize>)>,
}

impl EngineQueues {
    /// Until [`Self::end_buffer`], cells that lie in `buffer` are queued by reference.
    pub(super) fn begin_buffer(&mut self, buffer: &Bytes) {
        self.buffer = buffer.clone();
    }

    /// Adds `cell` to the current run, or starts a new run. A cell outside the buffer is copied.
    pub(super) fn push(&mut self, port: u32, cell: &[u8]) {
        if !self.buffer.as_ptr_range().contains(&cell.as_ptr()) {
            self.end_run();
            return self.queue_run(port, Bytes::copy_from_slice(cell));
        }
        let start = cell.as_ptr().addr() - self.buffer.as_ptr().addr();
        match &mut self.run {
            Some((owner, run)) if *owner == port && run.end == start => run.end += cell.len(),
            _ => {
                self.end_run();
                self.run = Some((port, start..start + cell.len()));
            }
        }
    }

    /// Queues the last run, and lets go of the buffer.
    pub(super) fn end_buffer(&mut self) {
        self.end_run();
        self.buffer = Bytes::new();
    }

    /// Whether [`Self::wake`] has something to do.
    pub(super) fn has_ports_to_wake(&self) -> bool {
        !self.ports_to_wake.is_empty()
    }

    /// Wakes the engines that have cells. Returns whether all their queues have room. An engine
    /// whose queue is full wakes the link's task after it has emptied the queue.
    pub(super) fn wake(&mut self) -> bool {
        self.ports_to_wake.retain(|port| {
            let Some(port) = self.ports.get(port) else { return false };
            port.engine_waker.wake_by_ref();
            port.inward_bytes.load(Ordering::SeqCst) >= limits::UNDELIVERED_BYTES_MAX
        });
        self.ports_to_wake.is_empty()
    }

    /// Lets a port send one more batch, and wakes its engine if that may have waited for the
    /// credit.
    pub(super) fn return_credit(&self, port: u32) {
        if let Some(port) = self.ports.get(&port)
            && port.credits.fetch_add(1, Ordering::SeqCst) <= 1
        {
            port.engine_waker.wake_by_ref();
        }
    }

    /// Gives a port its turn at the link's budget, and wakes its engine.
    pub(super) fn give_turn(&self, port: u32) {
        if let Some(port) = self.ports.get(&port) {
            port.has_turn.store(true, Ordering::SeqCst);
            port.engine_waker.wake_by_ref();
        }
    }

    fn end_run(&mut self) {
        if let Some((port, run)) = self.run.take() {
            self.queue_run(port, self.buffer.slice(run));
        }
    }

    /// Queues a run for a port's engine. If the queue is long, the run is copied, so that it does
    /// not keep a whole receive buffer allocated.
    fn queue_run(&mut self, number: u32, mut cells: Bytes) {
        let Some(port) = self.ports.get(&number) else { return };
        if port.inward.len() >= limits::SHARED_RUNS_MAX && !cells.is_unique() {
            cells = Bytes::copy_from_slice(&cells);
        }
        port.inward_bytes.fetch_add(cells.len(), Ordering::SeqCst);
        port.inward.push(cells);
        if !self.ports_to_wake.contains(&number) {
            self.ports_to_wake.push(number);
        }
    }
}
