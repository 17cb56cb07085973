//! One direction of a relay's layer with Counter Galois Onion (CGO, proposal 359), on the side that
//! built the circuit. Names follow the proposal, which calls this side the client.
//!
//! ```text
//!   body = left part: 16 bytes | right part: 493 bytes
//! ```
//!
//! This side applies UIV+ decryption in both directions. A cell's tweak is the previous cell's left
//! part before decryption, so the cells of a batch can be processed in parallel.

use std::slice;

use subtle::ConstantTimeEq;
use zeroize::{ZeroizeOnDrop, Zeroizing};

use super::uiv_keys::{LEFT_AT, RIGHT_AT, UivKeys};
use super::{BLOCK_BYTES, Backend, Block, bytes_at, portable};
use crate::cell::{CELL_BYTES, Cell};

/// Blocks of the PRF's output that cover the right part; the blocks after them give the new keys.
pub(super) const RIGHT_BLOCKS: usize = (CELL_BYTES - RIGHT_AT).div_ceil(BLOCK_BYTES);
/// Bytes of the keys and the nonce of one direction.
pub(super) const SEED_BYTES: usize = 5 * BLOCK_BYTES;

/// The state of one direction.
#[derive(ZeroizeOnDrop)]
pub(super) struct Cgo {
    keys: UivKeys,
    nonce: Block,
    /// The proposal's T'.
    tweak: Block,
}

impl Cgo {
    pub(super) fn new(seed: &[u8; SEED_BYTES]) -> Self {
        let block = |index| *bytes_at(seed, index * BLOCK_BYTES);
        let keys = UivKeys { kb: block(0), ku: block(1), k: block(2), b: block(3) };
        Self { keys, nonce: block(4), tweak: [0; BLOCK_BYTES] }
    }

    /// Authenticates a cell that is addressed to this hop, and applies the layer.
    pub(super) fn originate(&mut self, backend: Backend, cell: &mut Cell) {
        cell[LEFT_AT..RIGHT_AT].copy_from_slice(&self.nonce);
        self.pass(backend, slice::from_mut(cell));
        self.update();
    }

    /// Applies the layer to cells, without authenticating them.
    pub(super) fn pass(&mut self, backend: Backend, cells: &mut [Cell]) {
        backend.uiv_decrypt(&self.keys, &mut self.tweak, cells);
    }

    /// Removes the layer; returns the index of the first cell that this hop has sent, if any.
    pub(super) fn receive(&mut self, backend: Backend, cells: &mut [Cell]) -> Option<usize> {
        self.pass(backend, cells);
        let nonce = u128::from_ne_bytes(self.nonce);
        let left = |cell: &Cell| u128::from_ne_bytes(*bytes_at(cell, LEFT_AT));
        let index = cells.iter().position(|cell| left(cell).ct_eq(&nonce).into())?;
        self.update();
        Some(index)
    }

    /// Derives new keys after a cell for or from this hop. In both directions the PRF's input is
    /// that cell's left part before decryption, which `tweak` now holds.
    fn update(&mut self) {
        let mut seed = Zeroizing::new([0; SEED_BYTES]);
        portable::add_prf(&self.keys, &self.tweak, RIGHT_BLOCKS as u128, &mut *seed);
        let tweak = self.tweak;
        *self = Self::new(&seed);
        self.tweak = tweak;
    }
}
