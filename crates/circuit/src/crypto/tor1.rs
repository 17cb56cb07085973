//! One direction of a relay's layer with tor1, Tor's original relay encryption, on the side that
//! built the circuit: AES-128-CTR and a running SHA-1 (tor-spec, "Routing relay cells"). The layer
//! between service and client (`virtual_hop`) reuses [`KeyStream`] and the offsets of the cell's
//! fields.

use std::ops::Range;
use std::{hint, slice};

use sha1::{Digest, Sha1};
use subtle::ConstantTimeEq;
use zeroize::Zeroize;

use super::{CipherBackend, bytes_at};
use crate::cell::{BODY_AT, BODY_BYTES, Cell};

/// The field `recognized` of a cell: zero in plain text.
const RECOGNIZED: Range<usize> = BODY_AT + 1..BODY_AT + 3;
/// The field `digest`: zero while the digest is computed.
pub(super) const DIGEST: Range<usize> = BODY_AT + 5..BODY_AT + 9;

/// AES-CTR from counter 0, as one key stream that continues from each cell's body to the next.
pub(super) struct KeyStream<const KEY: usize> {
    key: [u8; KEY],
    used_bytes: u64,
}

/// The state of one direction.
pub(super) struct Tor1 {
    stream: KeyStream<16>,
    digest: Sha1,
}

impl<const KEY: usize> KeyStream<KEY> {
    pub(super) fn new(key: &[u8; KEY]) -> Self {
        Self { key: *key, used_bytes: 0 }
    }

    pub(super) fn apply(&mut self, backend: CipherBackend, cells: &mut [Cell]) {
        backend.aes_ctr(&self.key, self.used_bytes, cells);
        self.used_bytes += (cells.len() * BODY_BYTES) as u64;
    }
}

impl<const KEY: usize> Drop for KeyStream<KEY> {
    fn drop(&mut self) {
        self.key.zeroize();
    }
}

impl Tor1 {
    pub(super) fn new(digest_seed: &[u8; 20], key: &[u8; 16]) -> Self {
        Self { stream: KeyStream::new(key), digest: Sha1::new_with_prefix(digest_seed) }
    }

    /// Authenticates a cell that is addressed to this hop, and applies the layer.
    pub(super) fn originate(&mut self, backend: CipherBackend, cell: &mut Cell) {
        cell[RECOGNIZED].fill(0);
        cell[DIGEST].fill(0);
        self.digest.update(&cell[BODY_AT..]);
        cell[DIGEST].copy_from_slice(&self.digest.clone().finalize()[..DIGEST.len()]);
        self.apply_layer(backend, slice::from_mut(cell));
    }

    /// Applies the layer to cells, without authenticating them.
    pub(super) fn apply_layer(&mut self, backend: CipherBackend, cells: &mut [Cell]) {
        self.stream.apply(backend, cells);
    }

    /// Removes the layer; returns the index of the first cell that this hop has sent, if any.
    pub(super) fn receive(&mut self, backend: CipherBackend, cells: &mut [Cell]) -> Option<usize> {
        self.apply_layer(backend, cells);
        cells.iter().position(|cell| is_marked_recognized(cell) && self.verify_digest(cell))
    }

    /// Returns whether the cell's digest is right, and only then adds the cell to the running
    /// digest. A wrong digest is no error: one in 65,536 cells from farther hops is marked as
    /// recognized by chance.
    #[cold]
    fn verify_digest(&mut self, cell: &Cell) -> bool {
        let digest = (self.digest.clone())
            .chain_update(&cell[BODY_AT..DIGEST.start])
            .chain_update([0; 4])
            .chain_update(&cell[DIGEST.end..]);
        let is_right = has_digest(cell, &digest.clone().finalize());
        if is_right {
            self.digest = digest;
        }
        is_right
    }
}

impl Drop for Tor1 {
    fn drop(&mut self) {
        // `sha1` cannot wipe its state; `black_box` keeps the compiler from dropping the store.
        self.digest = Sha1::new();
        hint::black_box(&mut self.digest);
    }
}

/// Whether the field `recognized` is zero.
pub(super) fn is_marked_recognized(cell: &Cell) -> bool {
    u16::from_ne_bytes(*bytes_at(cell, RECOGNIZED.start)) == 0
}

/// Whether the cell's field `digest` equals the first four bytes of `computed`. The comparison
/// takes constant time.
fn has_digest(cell: &Cell, computed: &[u8]) -> bool {
    let field = u32::from_ne_bytes(*bytes_at(cell, DIGEST.start));
    field.ct_eq(&u32::from_ne_bytes(*bytes_at(computed, 0))).into()
}
