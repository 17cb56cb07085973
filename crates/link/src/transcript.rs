//! The relay's side of a link's handshake. It is kept for as long as the link, so that the arti of
//! a later process can verify the link too.

use std::time::Instant;

use rustbalance_circuit::cell::command::{AUTH_CHALLENGE, CERTS, NETINFO, VERSIONS};
use rustbalance_runtime::time;

use crate::multiplexer::LinkCell;

/// The cells that arti requires of a relay, in order.
const COMMANDS: [u8; 4] = [VERSIONS, CERTS, AUTH_CHALLENGE, NETINFO];

/// About 3 kB for a link to C tor, and less than 260 kB for any.
#[derive(Default)]
pub(crate) struct Transcript {
    /// The TLS certificate.
    pub(crate) certificate: Vec<u8>,
    pub(crate) cells: Vec<u8>,
    cell_count: usize,
    /// When the NETINFO came from the relay.
    pub(crate) ended_at: Option<Instant>,
}

impl Transcript {
    pub(crate) fn new(certificate: Vec<u8>) -> Transcript {
        Transcript { certificate, ..Transcript::default() }
    }

    /// A cell has come for arti.
    pub(crate) fn note(&mut self, cell: LinkCell<'_>) {
        if COMMANDS.get(self.cell_count) == Some(&cell.command) {
            self.cells.reserve_exact(cell.bytes.len());
            self.cells.extend_from_slice(cell.bytes);
            self.cell_count += 1;
            self.ended_at = (cell.command == NETINFO).then(time::now);
        }
    }
}
