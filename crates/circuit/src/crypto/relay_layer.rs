//! The layer of encryption that a circuit shares with one relay. It uses one of two protocols: tor1
//! (AES-CTR and a running SHA-1) or Counter Galois Onion (CGO, proposal 359).

use super::cgo::{Cgo, SEED_BYTES};
use super::tor1::Tor1;
use super::{CipherBackend, bytes_at};
use crate::cell::Cell;

/// One relay's layer in both directions, on the side that built the circuit. Its keys are wiped
/// when it is dropped.
///
/// A cell's command must be set before the cell is encrypted: CGO authenticates it.
pub struct RelayLayer {
    backend: CipherBackend,
    protocol: Protocol,
}

/// The state of the layer's protocol. It is boxed so that the keys never move in memory, and so
/// that the smaller variant does not take the size of the larger.
enum Protocol {
    Tor1(Box<Directions<Tor1>>),
    Cgo(Box<Directions<Cgo>>),
}

struct Directions<T> {
    forward: T,
    backward: T,
}

impl RelayLayer {
    /// Creates a tor1 layer from tor-spec's key material `Df | Db | Kf | Kb`.
    pub fn tor1(backend: CipherBackend, keys: &[u8; 72]) -> Self {
        let forward = Tor1::new(bytes_at(keys, 0), bytes_at(keys, 40));
        let backward = Tor1::new(bytes_at(keys, 20), bytes_at(keys, 56));
        Self { backend, protocol: Protocol::Tor1(Box::new(Directions { forward, backward })) }
    }

    /// Creates a CGO layer. `keys` holds the forward keys, followed by the backward keys.
    pub fn cgo(backend: CipherBackend, keys: &[u8; 160]) -> Self {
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
            Protocol::Tor1(keys) => keys.forward.apply_layer(self.backend, cells),
            Protocol::Cgo(keys) => keys.forward.apply_layer(self.backend, cells),
        }
    }

    /// Removes this layer, and returns the index of the first cell that is from this hop.
    ///
    /// If the slice has more cells after that cell, they are now garbage and this layer cannot
    /// decrypt any further cell: the caller must end the circuit.
    pub fn decrypt(&mut self, cells: &mut [Cell]) -> Option<usize> {
        match &mut self.protocol {
            Protocol::Tor1(keys) => keys.backward.receive(self.backend, cells),
            Protocol::Cgo(keys) => keys.backward.receive(self.backend, cells),
        }
    }
}
