//! One direction of a relay's layer with Counter Galois Onion (CGO, proposal 359), on the side that
//! built the circuit. Names follow the proposal, which calls this side the client.
//!
//! ```text
//!   body = left part: 16 bytes | right part: 493 bytes
//! ```
//!
//! This side applies the decryption of UIV+, the proposal's cipher, both to cells that it sends and
//! to cells that it receives. A cell's tweak is the previous cell's left part as it was before
//! decryption. All tweaks are thus known in advance, and the cells of a batch can be processed in
//! parallel.

use std::slice;

use subtle::ConstantTimeEq;
use zeroize::{ZeroizeOnDrop, Zeroizing};

use super::uiv_keys::{LEFT_AT, RIGHT_AT, UivKeys};
use super::{BLOCK_BYTES, Block, CipherBackend, bytes_at, portable};
use crate::cell::{CELL_BYTES, Cell};

/// The number of blocks in the right part. UIV+ encrypts that part with the first blocks of the
/// output of a pseudorandom function (PRF). A key update uses the following blocks as the new keys.
pub(super) const RIGHT_BLOCKS: usize = (CELL_BYTES - RIGHT_AT).div_ceil(BLOCK_BYTES);
/// Bytes of the keys and the nonce of one direction.
pub(super) const SEED_BYTES: usize = 5 * BLOCK_BYTES;

/// The state of one direction.
#[derive(ZeroizeOnDrop)]
pub(super) struct Cgo {
    keys: UivKeys,
    nonce: Block,
    /// The tweak for the next cell: the proposal's T'.
    tweak: Block,
}

impl Cgo {
    pub(super) fn new(seed: &[u8; SEED_BYTES]) -> Self {
        let block = |index| *bytes_at(seed, index * BLOCK_BYTES);
        let keys = UivKeys { kb: block(0), ku: block(1), k: block(2), b: block(3) };
        Self { keys, nonce: block(4), tweak: [0; BLOCK_BYTES] }
    }

    /// Authenticates a cell that is addressed to this hop, and applies the layer.
    pub(super) fn originate(&mut self, backend: CipherBackend, cell: &mut Cell) {
        cell[LEFT_AT..RIGHT_AT].copy_from_slice(&self.nonce);
        self.apply_layer(backend, slice::from_mut(cell));
        self.update_keys();
    }

    /// Applies the layer to cells, without authenticating them.
    pub(super) fn apply_layer(&mut self, backend: CipherBackend, cells: &mut [Cell]) {
        backend.uiv_decrypt(&self.keys, &mut self.tweak, cells);
    }

    /// Removes the layer; returns the index of the first cell that this hop has sent, if any.
    pub(super) fn receive(&mut self, backend: CipherBackend, cells: &mut [Cell]) -> Option<usize> {
        self.apply_layer(backend, cells);
        let nonce = u128::from_ne_bytes(self.nonce);
        let left_part = |cell: &Cell| u128::from_ne_bytes(*bytes_at(cell, LEFT_AT));
        let index = cells.iter().position(|cell| left_part(cell).ct_eq(&nonce).into())?;
        self.update_keys();
        Some(index)
    }

    /// Derives new keys after a cell that was addressed to this hop, or sent by it. In both
    /// directions the PRF's input is that cell's left part before decryption, which `tweak` now
    /// holds.
    fn update_keys(&mut self) {
        let mut seed = Zeroizing::new([0; SEED_BYTES]);
        portable::xor_prf(&self.keys, &self.tweak, RIGHT_BLOCKS as u128, &mut *seed);
        let tweak = self.tweak;
        *self = Self::new(&seed);
        self.tweak = tweak;
    }
}
