//! The relay's side of one hop, in tor1 or CGO, and the format of that hop's messages.
//!
//! ```text
//!   CGO:  tag: 16 | command | length: 2 | stream: 2, if the command has one | data
//! ```

use rustbalance_circuit::cell::{self, CELL_BYTES, Cell};
use rustbalance_circuit::message::{Message, command};

use crate::cgo::{Cgo, RIGHT_AT, SEED_BYTES};
use crate::tor1::Tor1;

/// The command that opens a stream to a relay's directory.
pub const BEGIN_DIR: u8 = 13;
/// Bytes of a stream that a cell of either format holds.
pub const STREAM_DATA_BYTES_MAX: usize = CELL_BYTES - RIGHT_AT - 5;

/// A relay's keys for one circuit.
pub enum Layer<T> {
    /// Tor's original relay encryption.
    Tor1(T),
    /// Counter Galois Onion.
    Cgo {
        /// From the service.
        forward: Box<Cgo>,
        /// To the service.
        backward: Box<Cgo>,
    },
}

impl<T: Tor1> Layer<T> {
    /// Takes the keys of tor1 from the beginning of `keys`.
    pub fn tor1(keys: &[u8]) -> Layer<T> {
        Layer::Tor1(T::new(keys))
    }

    pub(crate) fn cgo(keys: &[u8]) -> Layer<T> {
        let [forward, backward] = [0, SEED_BYTES].map(|at| Box::new(Cgo::new(&keys[at..])));
        Layer::Cgo { forward, backward }
    }

    /// Whether this hop's messages have the format of CGO.
    pub fn is_cgo(&self) -> bool {
        matches!(self, Layer::Cgo { .. })
    }

    /// Removes this layer from the service's cells, and returns whether one is for this hop.
    pub fn remove(&mut self, cells: &mut [Cell]) -> bool {
        match self {
            Layer::Tor1(layer) => layer.remove(cells),
            Layer::Cgo { forward, .. } => forward.receive(cells),
        }
    }

    /// Returns the message of a cell for this hop, or `None` if it is longer than the cell.
    pub fn message<'a>(&self, cell: &'a Cell) -> Option<Message<'a>> {
        if !self.is_cgo() {
            return Message::of_tor1(cell);
        }
        let (&[command, high, low], rest) = cell[RIGHT_AT..].split_first_chunk()?;
        let (stream, rest) =
            if has_stream(command) { rest.split_first_chunk()? } else { (&[0; 2], rest) };
        let data = rest.get(..u16::from_be_bytes([high, low]).into())?;
        Some(Message { command, stream: u16::from_be_bytes(*stream), data })
    }

    /// Returns a cell with a message of this hop, under this layer.
    pub fn originate(&mut self, circuit: u32, message: Message<'_>) -> Cell {
        let mut cell = if self.is_cgo() {
            let Message { command, stream, data } = message;
            let length = (data.len() as u16).to_be_bytes();
            let stream: &[u8] = if has_stream(command) { &stream.to_be_bytes() } else { &[] };
            let right = [&[command][..], &length, stream, data].concat();
            let mut cell = cell::empty(circuit, cell::command::RELAY);
            cell[RIGHT_AT..][..right.len()].copy_from_slice(&right);
            cell
        } else {
            message.cell(circuit, false, &mut rand::rng())
        };
        self.seal(&mut cell);
        cell
    }

    /// Makes any cell an authentic one of this hop, and adds this layer.
    pub fn seal(&mut self, cell: &mut Cell) {
        match self {
            Layer::Tor1(layer) => layer.seal(cell),
            Layer::Cgo { backward, .. } => backward.originate(cell),
        }
    }
}

/// Adds the layers of a path, which begins with the guard, to cells for the service.
pub fn add_all<T: Tor1>(path: &mut [Layer<T>], cells: &mut [Cell]) {
    for layer in path.iter_mut().rev() {
        match layer {
            Layer::Tor1(layer) => layer.add(cells),
            Layer::Cgo { backward, .. } => backward.pass(cells),
        }
    }
}

fn has_stream(command: u8) -> bool {
    use command::{BEGIN, CONNECTED, DATA, END, XOFF, XON};
    matches!(command, BEGIN | BEGIN_DIR | CONNECTED | DATA | END | XOFF | XON)
}
