//! Delivers a link's routed cells to its parties: arti, the engines, and the guest of an upgrade.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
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

/// The engine number under which the other process of an upgrade (the guest) owns circuits. Real
/// ports are numbered from 1.
pub(super) const GUEST_PORT: u32 = 0;

/// The state that a link and one engine share.
pub(super) struct PortState {
    /// Runs of consecutive cells from the relay. The link pushes, and the engine pops.
    pub(super) inward: SegQueue<Bytes>,
    /// The bytes in `inward`. The link stops reading at [`limits::UNDELIVERED_BYTES_MAX`].
    pub(super) inward_bytes: AtomicUsize,
    /// The number of batches that the engine may send. The engine subtracts, and the link adds.
    pub(super) credits: AtomicUsize,
    /// Wakes the engine.
    pub(super) engine: Waker,
}

/// The parties of a link, and the cells on their way to them.
#[derive(Default)]
pub(super) struct LinkParties {
    pub(super) ports: BTreeMap<u32, Arc<PortState>>,
    /// The ports that have new cells and have not been woken yet, or whose queue is full.
    ports_to_wake: Vec<u32>,
    /// The received bytes that are being routed.
    piece: Bytes,
    /// The current run, not yet queued: a port, and a range of consecutive cells in `piece` for it.
    run: Option<(u32, Range<usize>)>,
    /// Cells that are not in arti's pipe yet.
    pub(super) for_arti: Vec<u8>,
    /// Cells that are not in the guest's socket yet.
    pub(super) for_guest: Vec<u8>,
    pub(super) transcript: Transcript,
    pub(super) destroys: LateDestroys,
    pub(super) observer: FirstHopObserver,
}

impl LinkParties {
    pub(super) fn new(observer: FirstHopObserver, transcript: Transcript) -> LinkParties {
        LinkParties { observer, transcript, ..LinkParties::default() }
    }

    /// Runs `route`. Meanwhile, cells that lie in `piece` are queued by reference, without a copy.
    pub(super) fn with_buffer(&mut self, piece: &Bytes, route: impl FnOnce(&mut LinkParties)) {
        self.piece = piece.clone();
        route(self);
        self.end_run();
        self.piece = Bytes::new();
    }

    /// Whether [`Self::wake_engines`] has something to do.
    pub(super) fn has_ports_to_wake(&self) -> bool {
        !self.ports_to_wake.is_empty()
    }

    /// Wakes the engines that have cells. Returns whether all have room for more. An engine whose
    /// queue is full wakes the link's task after it has emptied the queue.
    pub(super) fn wake_engines(&mut self) -> bool {
        self.ports_to_wake.retain(|port| {
            let Some(port) = self.ports.get(port) else { return false };
            port.engine.wake_by_ref();
            port.inward_bytes.load(Ordering::SeqCst) >= limits::UNDELIVERED_BYTES_MAX
        });
        self.ports_to_wake.is_empty()
    }

    /// Let a port send one more batch.
    pub(super) fn return_credit(&self, port: u32) {
        if let Some(port) = self.ports.get(&port)
            && port.credits.fetch_add(1, Ordering::SeqCst) == 0
        {
            port.engine.wake_by_ref();
        }
    }

    fn deliver(&mut self, party: LinkParty, cell: LinkCell<'_>) {
        match party {
            LinkParty::Engine(GUEST_PORT) => self.for_guest.extend_from_slice(cell.bytes),
            LinkParty::Engine(port) => self.add_to_run(port, cell.bytes),
            LinkParty::Arti if cell.command == command::DESTROY => {
                self.destroys.hold(cell.bytes, time::now())
            }
            LinkParty::Arti => {
                self.transcript.note(cell);
                self.for_arti.extend_from_slice(cell.bytes);
            }
        }
    }

    fn add_to_run(&mut self, port: u32, cell: &[u8]) {
        if !self.piece.as_ptr_range().contains(&cell.as_ptr()) {
            self.end_run();
            return self.push(port, Bytes::copy_from_slice(cell));
        }
        let start = cell.as_ptr().addr() - self.piece.as_ptr().addr();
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
            self.push(port, self.piece.slice(run));
        }
    }

    fn push(&mut self, number: u32, mut cells: Bytes) {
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
