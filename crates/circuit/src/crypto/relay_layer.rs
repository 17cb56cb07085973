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

enum Protocol {
    Tor1 { forward: Tor1, backward: Tor1 },
    Cgo { forward: Cgo, backward: Cgo },
}

impl RelayLayer {
    /// A layer of tor1 from `Df | Db | Kf | Kb`.
    pub fn tor1(backend: Backend, keys: &[u8; 72]) -> Self {
        let forward = Tor1::new(bytes_at(keys, 0), bytes_at(keys, 40));
        let backward = Tor1::new(bytes_at(keys, 20), bytes_at(keys, 56));
        Self { backend, protocol: Protocol::Tor1 { forward, backward } }
    }

    /// A layer of CGO from the forward keys and the backward keys.
    pub fn cgo(backend: Backend, keys: &[u8; 160]) -> Self {
        let forward = Cgo::new(bytes_at(keys, 0));
        let backward = Cgo::new(bytes_at(keys, SEED_BYTES));
        Self { backend, protocol: Protocol::Cgo { forward, backward } }
    }

    /// Whether messages for and from this hop have the format of CGO.
    pub fn is_cgo(&self) -> bool {
        matches!(self.protocol, Protocol::Cgo { .. })
    }

    /// Authenticates a cell for this hop, and adds this layer.
    pub fn originate(&mut self, cell: &mut Cell) {
        match &mut self.protocol {
            Protocol::Tor1 { forward, .. } => forward.originate(self.backend, cell),
            Protocol::Cgo { forward, .. } => forward.originate(self.backend, cell),
        }
    }

    /// Adds this layer to cells for a farther hop.
    pub fn encrypt(&mut self, cells: &mut [Cell]) {
        match &mut self.protocol {
            Protocol::Tor1 { forward, .. } => forward.pass(self.backend, cells),
            Protocol::Cgo { forward, .. } => forward.pass(self.backend, cells),
        }
    }

    /// Removes this layer, and returns the index of the first cell that is from this hop.
    ///
    /// If cells follow that one, they are garbage and the layer can decrypt no more: the caller
    /// must end the circuit.
    pub fn decrypt(&mut self, cells: &mut [Cell]) -> Option<usize> {
        match &mut self.protocol {
            Protocol::Tor1 { backward, .. } => backward.receive(self.backend, cells),
            Protocol::Cgo { backward, .. } => backward.receive(self.backend, cells),
        }
    }
}
