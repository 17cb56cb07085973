//! Finds the cells in one direction of a link, however its bytes are cut (tor-spec, "Cell format").

use crate::cell::{CELL_BYTES, COMMAND_AT, Cell, command};

/// A part of a link's bytes.
pub(super) enum Piece<'a> {
    /// A whole cell of fixed length.
    Fixed(&'a Cell),
    /// Some bytes of a cell that has a length.
    Variable(&'a [u8]),
}

/// Where a direction stands.
#[derive(Default)]
pub(super) struct Framer {
    /// Whether VERSIONS has begun: the first cell, and the only one with an ID of two bytes.
    has_versions: bool,
    /// The start of a cell: less than a fixed one, or than the header of a variable one.
    start: Vec<u8>,
    /// Bytes of a variable cell that are still to come.
    rest: usize,
}

impl Framer {
    /// Give the pieces that `bytes` complete to `found`, in order.
    pub(super) fn read(&mut self, mut bytes: &[u8], mut found: impl FnMut(Piece<'_>)) {
        while !bytes.is_empty() {
            let piece;
            if self.rest > 0 {
                (piece, bytes) = bytes.split_at(self.rest.min(bytes.len()));
                self.rest -= piece.len();
                found(Piece::Variable(piece));
            } else if self.start.is_empty() && bytes.len() >= self.needed(bytes) {
                (piece, bytes) = bytes.split_at(self.needed(bytes));
                self.begin(piece, &mut found);
            } else {
                let mut start = std::mem::take(&mut self.start);
                (piece, bytes) = bytes.split_at(bytes.len().min(self.needed(&start) - start.len()));
                start.extend_from_slice(piece);
                if start.len() == self.needed(&start) {
                    self.begin(&start, &mut found);
                    start.clear();
                }
                self.start = start;
            }
        }
    }

    /// Whether a variable cell was given in part.
    pub(super) fn is_in_variable_cell(&self) -> bool {
        self.rest > 0
    }

    /// How many bytes make the next piece, as far as its `start` tells.
    fn needed(&self, start: &[u8]) -> usize {
        match start.get(COMMAND_AT) {
            _ if !self.has_versions => 2 + 1 + 2,
            None | Some(&(command::VERSIONS | command::VARIABLE..)) => COMMAND_AT + 1 + 2,
            Some(_) => CELL_BYTES,
        }
    }

    /// Give a fixed cell, or the header of a variable one.
    fn begin(&mut self, piece: &[u8], found: &mut impl FnMut(Piece<'_>)) {
        self.has_versions = true;
        match (piece.try_into(), piece.last_chunk()) {
            (Ok(cell), _) => found(Piece::Fixed(cell)),
            (Err(_), length) => {
                self.rest = length.map_or(0, |length| u16::from_be_bytes(*length).into());
                found(Piece::Variable(piece));
            }
        }
    }
}
