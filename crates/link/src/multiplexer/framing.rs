//! Finds the cells in one direction of a link, however its bytes are cut (tor-spec, "Cell format").

use rustbalance_circuit::cell::{self, CELL_BYTES, COMMAND_AT, command};

/// A whole cell, of fixed or of variable length.
#[derive(Clone, Copy)]
pub struct LinkCell<'a> {
    /// Its circuit; 0 for a cell of variable length, which is about the link.
    pub circuit: u32,
    /// Its command. The first cell counts as VERSIONS; arti refuses any other.
    pub command: u8,
    /// All its bytes.
    pub bytes: &'a [u8],
}

/// Where a direction stands.
#[derive(Default)]
pub(crate) struct Framer {
    /// Whether VERSIONS has come: the first cell, and the only one with an ID of two bytes.
    has_versions: bool,
    /// The start of a cell whose end has not come: less than 65,542 bytes.
    pub(super) start: Vec<u8>,
}

impl<'a> LinkCell<'a> {
    /// Reads the header of any cell but the first.
    pub(crate) fn new(bytes: &'a [u8]) -> LinkCell<'a> {
        let command = bytes[COMMAND_AT];
        let circuit = if has_length(command) { 0 } else { cell::circuit_id(bytes) };
        LinkCell { circuit, command, bytes }
    }
}

impl Framer {
    /// For bytes that do not begin with VERSIONS.
    pub(crate) fn after_versions() -> Framer {
        Framer { has_versions: true, start: Vec::new() }
    }

    /// Give the cells that `bytes` complete to `found`, in order. Only the first may be a copy.
    pub(crate) fn read(&mut self, mut bytes: &[u8], mut found: impl FnMut(LinkCell<'_>)) {
        while !bytes.is_empty() {
            let piece;
            if self.start.is_empty() && bytes.len() >= self.needed(bytes) {
                (piece, bytes) = bytes.split_at(self.needed(bytes));
                found(self.complete(piece));
                continue;
            }
            let missing = self.needed(&self.start) - self.start.len();
            (piece, bytes) = bytes.split_at(bytes.len().min(missing));
            self.start.reserve(missing.max(CELL_BYTES.saturating_sub(self.start.len())));
            self.start.extend_from_slice(piece);
            if self.start.len() == self.needed(&self.start) {
                let whole = std::mem::take(&mut self.start);
                found(self.complete(&whole));
            }
        }
    }

    /// Returns the length of the next cell, or that of a header while its `start` does not tell.
    fn needed(&self, start: &[u8]) -> usize {
        let id_bytes = if self.has_versions { COMMAND_AT } else { 2 };
        match start.get(id_bytes..id_bytes + 3) {
            Some(&[command, _, _]) if self.has_versions && !has_length(command) => CELL_BYTES,
            Some(&[_, high, low]) => id_bytes + 3 + usize::from(u16::from_be_bytes([high, low])),
            _ => id_bytes + 3,
        }
    }

    fn complete<'a>(&mut self, bytes: &'a [u8]) -> LinkCell<'a> {
        match std::mem::replace(&mut self.has_versions, true) {
            true => LinkCell::new(bytes),
            false => LinkCell { circuit: 0, command: command::VERSIONS, bytes },
        }
    }
}

fn has_length(command: u8) -> bool {
    matches!(command, command::VERSIONS | command::VARIABLE..)
}
