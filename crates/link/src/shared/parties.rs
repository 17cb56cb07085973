//! Queues a link's received cells for its *parties*, the owners of its circuits. The multiplexer
//! chooses the party for each cell, and calls [`LinkParties`] as its [`CellSink`]. The parties are:
//!
//! * arti;
//! * the circuit engines, each attached to the link through a numbered *port*;
//! * in a hand-over, the *guest*: another process, which uses the link through this process.

use bytes::Bytes;
use rustbalance_circuit::cell::command;
use rustbalance_runtime::time;

use super::engine_queues::EngineQueues;
use crate::creates::FirstHopObserver;
use crate::late_destroy::LateDestroys;
use crate::multiplexer::{CellSink, LinkCell, LinkParty};
use crate::transcript::Transcript;

/// The port number that stands for the guest. The engines' ports are numbered from 1.
pub(super) const GUEST_PORT: u32 = 0;

/// The parties of a link, and the cells on their way to them.
#[derive(Default)]
pub(super) struct LinkParties {
    pub(super) engines: EngineQueues,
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
        self.engines.begin_buffer(buffer);
        route(self);
        self.engines.end_buffer();
    }

    fn deliver(&mut self, party: LinkParty, cell: LinkCell<'_>) {
        match party {
            LinkParty::Engine(GUEST_PORT) => self.for_guest.extend_from_slice(cell.bytes),
            LinkParty::Engine(port) => self.engines.push(port, cell.bytes),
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
