//! Splits the byte stream of one direction of a link to a relay into cells (tor-spec, "Cell
//! format"). A cell may be spread over several reads.

use rustbalance_circuit::cell::{self, CELL_BYTES, COMMAND_AT, command};

/// A whole cell, of fixed or of variable length.
#[derive(Clone, Copy)]
pub struct LinkCell<'a> {
    /// The circuit ID; 0 for a cell of variable length, which concerns the whole link.
    pub circuit: u32,
    /// The command. The first cell is assumed to be VERSIONS; arti refuses any other first cell.
    pub command: u8,
    /// The whole cell, including its header.
    pub bytes: &'a [u8],
}

/// The framing state of one direction.
#[derive(Default)]
pub(crate) struct Framer {
    /// Whether VERSIONS has been read. It is the first cell, and the only cell with a two-byte ID.
    is_past_versions: bool,
    /// The received part of an incomplete cell: less than 65,542 bytes.
    pub(super) partial: Vec<u8>,
}

impl<'a> LinkCell<'a> {
    /// Parses the header of a whole cell. The cell must not be the link's first, VERSIONS, whose
    /// circuit ID is shorter.
    pub(crate) fn new(bytes: &'a [u8]) -> LinkCell<'a> {
        let command = bytes[COMMAND_AT];
        let circuit = if is_variable_length(command) { 0 } else { cell::circuit_id(bytes) };
        LinkCell { circuit, command, bytes }
    }
}

impl Framer {
    /// Creates a framer for a stream whose VERSIONS cell has already passed, or that has none.
    pub(crate) fn after_versions() -> Framer {
        Framer { is_past_versions: true, partial: Vec::new() }
    }

    /// Takes the next `bytes` of the stream, and calls `on_cell` for each cell that is now
    /// complete, in order. Only a cell that is spread over several calls is copied.
    pub(crate) fn read(&mut self, mut bytes: &[u8], mut on_cell: impl FnMut(LinkCell<'_>)) {
        while !bytes.is_empty() {
            let piece;
            if self.partial.is_empty() && bytes.len() >= self.bytes_needed(bytes) {
                (piece, bytes) = bytes.split_at(self.bytes_needed(bytes));
                on_cell(self.parse_cell(piece));
                continue;
            }
            let missing = self.bytes_needed(&self.partial) - self.partial.len();
            (piece, bytes) = bytes.split_at(bytes.len().min(missing));
            self.partial.reserve(missing.max(CELL_BYTES.saturating_sub(self.partial.len())));
            self.partial.extend_from_slice(piece);
            if self.partial.len() == self.bytes_needed(&self.partial) {
                let whole = std::mem::take(&mut self.partial);
                on_cell(self.parse_cell(&whole));
            }
        }
    }

    /// Returns the length of the cell that begins with `start`, or the length of a header if
    /// `start` is too short to determine it.
    fn bytes_needed(&self, start: &[u8]) -> usize {
        // The circuit ID has four bytes (`COMMAND_AT`), or two in VERSIONS. The next three bytes
        // are the command and, in a cell of variable length, the length of the body.
        let id_bytes = if self.is_past_versions { COMMAND_AT } else { 2 };
        match start.get(id_bytes..id_bytes + 3) {
            Some(&[command, _, _]) if self.is_past_versions && !is_variable_length(command) => {
                CELL_BYTES
            }
            Some(&[_, high, low]) => id_bytes + 3 + usize::from(u16::from_be_bytes([high, low])),
            _ => id_bytes + 3,
        }
    }

    /// Parses the header of a whole cell. The stream's first cell is taken to be VERSIONS.
    fn parse_cell<'a>(&mut self, bytes: &'a [u8]) -> LinkCell<'a> {
        if std::mem::replace(&mut self.is_past_versions, true) {
            LinkCell::new(bytes)
        } else {
            LinkCell { circuit: 0, command: command::VERSIONS, bytes }
        }
    }
}

fn is_variable_length(command: u8) -> bool {
    matches!(command, command::VERSIONS | command::VARIABLE..)
}
