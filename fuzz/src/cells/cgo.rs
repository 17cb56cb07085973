//! One direction of a relay's layer with Counter Galois Onion (proposal 359), whose names it uses.
//! A relay applies the encryption of UIV+ in both directions; the engine has only the decryption.

use aes::Aes128Enc;
use aes::cipher::{Array, BlockCipherEncrypt as _, KeyInit as _};
use polyval::Polyval;
use polyval::universal_hash::UniversalHash as _;
use rustbalance_circuit::cell::{BODY_AT, COMMAND_AT, Cell};

/// Bytes of the keys and the nonce of one direction.
pub(super) const SEED_BYTES: usize = 80;
/// The blocks of the pseudorandom function that a cell takes. The following ones are the next keys.
const RIGHT_BLOCKS: u128 = 31;

/// The state of one direction.
pub(super) struct RelayCgo {
    /// `KB | KU | K | B | N`.
    seed: [[u8; 16]; 5],
    /// T': the left part of the last cell, after its encryption.
    tweak: [u8; 16],
}

impl RelayCgo {
    pub(super) fn new(seed: &[u8]) -> Self {
        Self { seed: seed.as_chunks().0.try_into().expect("five blocks"), tweak: [0; 16] }
    }

    /// Authenticates a cell of this relay, and applies the layer.
    pub(super) fn originate(&mut self, cell: &mut Cell) {
        cell[BODY_AT..][..16].copy_from_slice(&self.seed[4]);
        self.apply_layer(cell);
        self.update_keys();
    }

    /// Applies the layer, and returns whether the cell is for this relay.
    pub(super) fn receive(&mut self, cell: &mut Cell) -> bool {
        self.apply_layer(cell);
        let is_recognized = self.tweak == self.seed[4];
        if is_recognized {
            self.update_keys();
        }
        is_recognized
    }

    pub(super) fn apply_layer(&mut self, cell: &mut Cell) {
        let [kb, ku, ..] = &self.seed;
        let command = cell[COMMAND_AT];
        let (left, right) = cell[BODY_AT..].split_first_chunk_mut::<16>().expect("a whole body");
        let mut hash = Polyval::new(ku.into());
        hash.update_padded(&[&self.tweak[..], &[command], right].concat());
        let mask = hash.finalize();
        xor_into(left, &mask);
        Aes128Enc::new(kb.into()).encrypt_block(left.into());
        xor_into(left, &mask);
        self.tweak = *left;
        self.xor_prf(0, right);
    }

    fn update_keys(&mut self) {
        let mut seed = [[0; 16]; 5];
        self.xor_prf(RIGHT_BLOCKS, seed.as_flattened_mut());
        self.seed = seed;
    }

    /// XORs the pseudorandom function of the tweak, from its block `skip` on, into `bytes`.
    fn xor_prf(&self, skip: u128, bytes: &mut [u8]) {
        let [_, _, k, b, _] = &self.seed;
        let mut hash = Polyval::new(b.into());
        hash.update_padded(&self.tweak);
        let first = u128::from_be_bytes(hash.finalize().into()) & !0x3f;
        let counters = (skip..).take(bytes.len().div_ceil(16)).map(|index| first + index);
        let mut blocks = Vec::from_iter(counters.map(|counter| counter.to_be_bytes().into()));
        Aes128Enc::new(k.into()).encrypt_blocks(&mut blocks);
        xor_into(bytes, Array::slice_as_flattened(&blocks));
    }
}

fn xor_into(bytes: &mut [u8], mask: &[u8]) {
    bytes.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
}
