//! Records the cells that the relay sent in a link's handshake. The transcript is kept while the
//! link is open. A process that inherits the link replays the transcript to arti, which thereby
//! verifies the link.

use std::time::Instant;

use rustbalance_circuit::cell::command::{AUTH_CHALLENGE, CERTS, NETINFO, VERSIONS};
use rustbalance_runtime::time;

use crate::multiplexer::LinkCell;

/// The commands of the handshake cells that arti requires from a relay, in order.
const COMMANDS: [u8; 4] = [VERSIONS, CERTS, AUTH_CHALLENGE, NETINFO];

/// The relay's certificate and handshake cells: about 3 kB from C tor, and always below 260 kB.
#[derive(Default)]
pub(crate) struct Transcript {
    /// The TLS certificate.
    pub(crate) certificate: Vec<u8>,
    /// The handshake cells that have arrived, concatenated.
    pub(crate) cells: Vec<u8>,
    cell_count: usize,
    /// When the handshake ended, that is, when the relay's NETINFO cell arrived.
    pub(crate) ended_at: Option<Instant>,
}

impl Transcript {
    pub(crate) fn new(certificate: Vec<u8>) -> Transcript {
        Transcript { certificate, ..Transcript::default() }
    }

    /// Record a cell that is routed to arti, if it is the next expected handshake cell.
    pub(crate) fn note(&mut self, cell: LinkCell<'_>) {
        if COMMANDS.get(self.cell_count) == Some(&cell.command) {
            self.cells.reserve_exact(cell.bytes.len());
            self.cells.extend_from_slice(cell.bytes);
            self.cell_count += 1;
            self.ended_at = (cell.command == NETINFO).then(time::cached_now);
        }
    }
}
