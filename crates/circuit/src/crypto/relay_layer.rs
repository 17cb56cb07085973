//! The layer that a circuit shares with one relay, in either of the two protocols.

use super::cgo::{Cgo, SEED_BYTES};
use super::tor1::Tor1;
use super::{Backend, bytes_at};
use crate::cell::Cell;

/// The client's side of one relay hop, in both directions. Its keys are wiped when it is dropped.
///
/// A cell's command must be set before the cell is encrypted: CGO authenticates it.
pub struct RelayLayer {
    backend: Backend,
    protocol: Protocol,
}

/// Boxed: the keys never move, and each protocol takes only its own size.
enum Protocol {
    Tor1(Box<Directions<Tor1>>),
    Cgo(Box<Directions<Cgo>>),
}

struct Directions<T> {
    forward: T,
    backward: T,
}

impl RelayLayer {
    /// A layer of tor1 from `Df | Db | Kf | Kb`.
    pub fn tor1(backend: Backend, keys: &[u8; 72]) -> Self {
        let forward = Tor1::new(bytes_at(keys, 0), bytes_at(keys, 40));
        let backward = Tor1::new(bytes_at(keys, 20), bytes_at(keys, 56));
        Self { backend, protocol: Protocol::Tor1(Box::new(Directions { forward, backward })) }
    }

    /// A layer of CGO from the forward keys and the backward keys.
    pub fn cgo(backend: Backend, keys: &[u8; 160]) -> Self {
        let forward = Cgo::new(bytes_at(keys, 0));
        let backward = Cgo::new(bytes_at(keys, SEED_BYTES));
        Self { backend, protocol: Protocol::Cgo(Box::new(Directions { forward, backward })) }
    }

    /// Whether messages for and from this hop have the format of CGO.
    pub fn is_cgo(&self) -> bool {
        matches!(self.protocol, Protocol::Cgo(_))
    }

    /// Authenticates a cell for this hop, and adds this layer.
    pub fn originate(&mut self, cell: &mut Cell) {
        match &mut self.protocol {
            Protocol::Tor1(keys) => keys.forward.originate(self.backend, cell),
            Protocol::Cgo(keys) => keys.forward.originate(self.backend, cell),
        }
    }

    /// Adds this layer to cells for a farther hop.
    pub fn encrypt(&mut self, cells: &mut [Cell]) {
        match &mut self.protocol {
            Protocol::Tor1(keys) => keys.forward.pass(self.backend, cells),
            Protocol::Cgo(keys) => keys.forward.pass(self.backend, cells),
        }
    }

    /// Removes this layer, and returns the index of the first cell that is from this hop.
    ///
    /// If cells follow that one, they are garbage and the layer can decrypt no more: the caller
    /// must end the circuit.
    pub fn decrypt(&mut self, cells: &mut [Cell]) -> Option<usize> {
        match &mut self.protocol {
            Protocol::Tor1(keys) => keys.backward.receive(self.backend, cells),
            Protocol::Cgo(keys) => keys.backward.receive(self.backend, cells),
        }
    }
}
