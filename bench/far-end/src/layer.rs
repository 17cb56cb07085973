//! The relay's side of one hop, in tor1 or CGO, and the format of that hop's messages.
//!
//! ```text
//!   CGO:  tag: 16 | command | length: 2 | stream: 2, if the command has one | data
//! ```

use rustbalance_circuit::cell::{self, CELL_BYTES, Cell};
use rustbalance_circuit::crypto::{CipherBackend, RelayLayer};
use rustbalance_circuit::message::{Message, command};

use crate::cgo::{Cgo, RIGHT_AT, SEED_BYTES};
use crate::handshake::mirrored;
use crate::relay::BEGIN_DIR;

/// Bytes of a stream that a cell of either format holds.
pub(crate) const STREAM_DATA_BYTES_MAX: usize = CELL_BYTES - RIGHT_AT - 5;

/// A relay's keys for one circuit.
pub(crate) enum Layer {
    Tor1(RelayLayer),
    Cgo { forward: Box<Cgo>, backward: Box<Cgo> },
}

impl Layer {
    pub(crate) fn tor1(keys: &[u8]) -> Layer {
        Layer::Tor1(RelayLayer::tor1(CipherBackend::detect(), &mirrored(keys, 20)))
    }

    pub(crate) fn cgo(keys: &[u8]) -> Layer {
        let [forward, backward] = [0, SEED_BYTES].map(|at| Box::new(Cgo::new(&keys[at..])));
        Layer::Cgo { forward, backward }
    }

    pub(crate) fn is_cgo(&self) -> bool {
        matches!(self, Layer::Cgo { .. })
    }

    /// Removes this layer from the service's cells, and returns whether one is for this hop.
    pub(crate) fn remove(&mut self, cells: &mut [Cell]) -> bool {
        match self {
            Layer::Tor1(layer) => layer.decrypt(cells).is_some(),
            Layer::Cgo { forward, .. } => forward.receive(cells),
        }
    }

    /// Returns the message of a cell for this hop, or `None` if it is longer than the cell.
    pub(crate) fn message<'a>(&self, cell: &'a Cell) -> Option<Message<'a>> {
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
    pub(crate) fn originate(&mut self, circuit: u32, message: Message<'_>) -> Cell {
        match self {
            Layer::Tor1(layer) => {
                let mut cell = message.cell(circuit, false, &mut rand::rng());
                layer.originate(&mut cell);
                cell
            }
            Layer::Cgo { backward, .. } => {
                let Message { command, stream, data } = message;
                let length = (data.len() as u16).to_be_bytes();
                let stream: &[u8] = if has_stream(command) { &stream.to_be_bytes() } else { &[] };
                let right = [&[command][..], &length, stream, data].concat();
                let mut cell = cell::empty(circuit, cell::command::RELAY);
                cell[RIGHT_AT..][..right.len()].copy_from_slice(&right);
                backward.originate(&mut cell);
                cell
            }
        }
    }
}

/// Adds the layers of a path, which begins with the guard, to cells for the service.
pub(crate) fn add_all(path: &mut [Layer], cells: &mut [Cell]) {
    for layer in path.iter_mut().rev() {
        match layer {
            Layer::Tor1(layer) => layer.encrypt(cells),
            Layer::Cgo { backward, .. } => backward.pass(cells),
        }
    }
}

fn has_stream(command: u8) -> bool {
    use command::{BEGIN, CONNECTED, DATA, END, XOFF, XON};
    matches!(command, BEGIN | BEGIN_DIR | CONNECTED | DATA | END | XOFF | XON)
}
