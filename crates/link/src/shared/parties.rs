//! Queues a link's received cells for its *parties*, the owners of its circuits. The multiplexer
//! chooses the party for each cell, and calls [`LinkParties`] as its [`CellSink`]. The parties are:
//!
//! * arti;
//! * the circuit engines, each attached to the link through a numbered *port*;
//! * in a hand-over, the *guest*: another process, which uses the link through this process.
//!
//! An engine gets its cells in *runs*: cells for it that are adjacent in one receive buffer.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Waker;

use bytes::Bytes;
use crossbeam_queue::SegQueue;
use rustbalance_circuit::cell::command;
use rustbalance_runtime::time;

use crate::creates::FirstHopObserver;
use crate::late_destroy::LateDestroys;
use crate::limits;
use crate::multiplexer::{CellSink, LinkCell, LinkParty};
use crate::transcript::Transcript;

/// The port number that stands for the guest. The engines' ports are numbered from 1.
pub(super) const GUEST_PORT: u32 = 0;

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

/// The parties of a link, and the cells on their way to them.
#[derive(Default)]
pub(super) struct LinkParties {
    pub(super) ports: BTreeMap<u32, Arc<PortState>>,
    /// The ports whose engines have new cells and have not been woken yet. A port whose queue is
    /// full stays in the list after the wake, until the queue has room.
    ports_to_wake: Vec<u32>,
    /// The received bytes that are being routed.
    buffer: Bytes,
    /// The current run, not yet queued: its port, and its range in `buffer`.
    run: Option<(u32, Range<usize>)>,
    /// Cells for arti that the link's task has not yet passed on.
    pub(super) for_arti: Vec<u8>,
    /// Cells for the guest that have not yet been written to its socket.
    pub(super) for_guest: Vec<u8>,
    /// The recording of the link's handshake, for a hand-over.
    pub(super) transcript: Transcript,
    /// DESTROY cells for arti, which are delivered after a delay.
    pub(super) late_destroys: LateDestroys,
    /// Watches the cells in both directions, to learn whether the relay answers.
    pub(super) observer: FirstHopObserver,
}

impl LinkParties {
    pub(super) fn new(observer: FirstHopObserver, transcript: Transcript) -> LinkParties {
        LinkParties { observer, transcript, ..LinkParties::default() }
    }

    /// Runs `route`. Meanwhile, cells that lie in `buffer` are queued by reference, without a copy.
    pub(super) fn with_buffer(&mut self, buffer: &Bytes, route: impl FnOnce(&mut LinkParties)) {
        self.buffer = buffer.clone();
        route(self);
        self.end_run();
        self.buffer = Bytes::new();
    }

    /// Whether [`Self::wake_engines`] has something to do.
    pub(super) fn has_ports_to_wake(&self) -> bool {
        !self.ports_to_wake.is_empty()
    }

    /// Wakes the engines that have cells. Returns whether all their queues have room. An engine
    /// whose queue is full wakes the link's task after it has emptied the queue.
    pub(super) fn wake_engines(&mut self) -> bool {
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

    fn deliver(&mut self, party: LinkParty, cell: LinkCell<'_>) {
        match party {
            LinkParty::Engine(GUEST_PORT) => self.for_guest.extend_from_slice(cell.bytes),
            LinkParty::Engine(port) => self.add_to_run(port, cell.bytes),
            LinkParty::Arti if cell.command == command::DESTROY => {
                self.late_destroys.hold(cell.bytes, time::cached_now())
            }
            LinkParty::Arti => {
                if let Some(time) = self.transcript.note(cell) {
                    self.observer.note_relay_time(time);
                }
                self.for_arti.extend_from_slice(cell.bytes);
            }
        }
    }

    /// Adds `cell` to the current run, or starts a new run. A cell outside `self.buffer` is copied.
    fn add_to_run(&mut self, port: u32, cell: &[u8]) {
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

impl CellSink for LinkParties {
    fn received(&mut self, party: LinkParty, cell: LinkCell<'_>) {
        self.observer.received(cell);
        self.deliver(party, cell);
    }

    fn refused(&mut self, party: LinkParty, destroy: LinkCell<'_>) {
        self.deliver(party, destroy);
    }

    fn sent(&mut self, cell: LinkCell<'_>) {
        self.observer.sent(cell);
    }
}
