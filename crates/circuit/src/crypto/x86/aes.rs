//! AES (FIPS 197) on vectors, with the same key for each block of a vector.
//!
//! The argument `v` provides the vector operations for one instruction set.

use super::vectors::Vectors;
use crate::crypto::{BLOCK_BYTES, Block, bytes_at};

/// The number of vectors that are encrypted side by side: enough to keep two AES units busy, if
/// each has a latency of four cycles.
pub(super) const PARALLEL: usize = 8;

/// The number of round keys of AES-256.
const ROUND_KEYS_MAX: usize = 15;

/// Byte shuffles that copy a round key's last word into all four words, with RotWord and without.
const LAST_WORD_ROTATED: Block = [13, 14, 15, 12, 13, 14, 15, 12, 13, 14, 15, 12, 13, 14, 15, 12];
const LAST_WORD: Block = [12, 13, 14, 15, 12, 13, 14, 15, 12, 13, 14, 15, 12, 13, 14, 15];
/// Byte shuffles that move a block's words up by one position and by two. Index 128 gives a zero.
const UP_ONE_WORD: Block = [128, 128, 128, 128, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11];
const UP_TWO_WORDS: Block = [128, 128, 128, 128, 128, 128, 128, 128, 0, 1, 2, 3, 4, 5, 6, 7];

/// The round constants (Rcon), each repeated in all four words of a block.
const ROUND_CONSTANTS: [Block; 10] = {
    let mut constants = [[0; BLOCK_BYTES]; 10];
    let mut power = 1_u8;
    let mut index = 0;
    while index < constants.len() {
        // The factor is 1 in each of the four words.
        constants[index] = (power as u128 * (u128::MAX / u32::MAX as u128)).to_le_bytes();
        power = (power << 1) ^ ((power >> 7) * 0x1b);
        index += 1;
    }
    constants
};

/// The round keys for encryption with a key of `KEY` bytes.
pub(super) struct Encryptor<V: Vectors, const KEY: usize>([V::Vector; ROUND_KEYS_MAX]);

/// The round keys of AES-128's equivalent inverse cipher.
pub(super) struct Decryptor<V: Vectors>([V::Vector; 11]);

/// Unrelated work, in numbered steps, that the processor's other execution units do while AES runs.
pub(super) trait InterleavedWork {
    fn step(&mut self, number: usize);
}

impl InterleavedWork for () {
    #[inline(always)]
    fn step(&mut self, _: usize) {}
}

impl<V: Vectors, const KEY: usize> Encryptor<V, KEY> {
    const ROUNDS: usize = KEY / 4 + 6;

    /// Computes the round keys (KeyExpansion in FIPS 197), four words at a time.
    #[inline(always)]
    pub(super) fn new(v: V, key: &[u8; KEY]) -> Self {
        let key_blocks = KEY / BLOCK_BYTES;
        let mut keys = [v.splat(bytes_at(key, KEY - BLOCK_BYTES)); ROUND_KEYS_MAX];
        keys[0] = v.splat(bytes_at(key, 0));
        for round in key_blocks..Self::ROUNDS + 1 {
            let (word, constant) = match round % key_blocks {
                0 => (&LAST_WORD_ROTATED, &ROUND_CONSTANTS[round / key_blocks - 1]),
                _ => (&LAST_WORD, &[0; BLOCK_BYTES]),
            };
            // With four equal columns ShiftRows does nothing, so AES's last round computes SubWord
            // and adds the constant.
            let word = v.encrypt_last(v.shuffle(keys[round - 1], v.splat(word)), v.splat(constant));
            let mut sums = keys[round - key_blocks];
            sums = v.xor(sums, v.shuffle(sums, v.splat(&UP_ONE_WORD)));
            sums = v.xor(sums, v.shuffle(sums, v.splat(&UP_TWO_WORDS)));
            keys[round] = v.xor(sums, word);
        }
        Self(keys)
    }

    #[inline(always)]
    pub(super) fn encrypt<const N: usize>(&self, v: V, vectors: &mut [V::Vector; N]) {
        self.encrypt_interleaved(v, vectors, &mut (), 0);
    }

    /// Encrypts `vectors`, and runs [`PARALLEL`] steps of `work` between the rounds. The steps are
    /// numbered from `first_step` on.
    #[inline(always)]
    pub(super) fn encrypt_interleaved<const N: usize>(
        &self,
        v: V,
        vectors: &mut [V::Vector; N],
        work: &mut impl InterleavedWork,
        first_step: usize,
    ) {
        for vector in &mut *vectors {
            *vector = v.xor(*vector, self.0[0]);
        }
        macro_rules! rounds {
            ($($round:literal)+) => {$(
                self.round(v, vectors, $round);
                work.step(first_step + $round - 1);
            )+};
        }
        rounds!(1 2 3 4 5 6 7 8);
        for round in PARALLEL + 1..Self::ROUNDS {
            self.round(v, vectors, round);
        }
        for vector in vectors {
            *vector = v.encrypt_last(*vector, self.0[Self::ROUNDS]);
        }
    }

    #[inline(always)]
    fn round<const N: usize>(&self, v: V, vectors: &mut [V::Vector; N], round: usize) {
        for vector in vectors {
            *vector = v.barrier(v.encrypt_round(*vector, self.0[round]));
        }
    }
}

impl<V: Vectors> Decryptor<V> {
    #[inline(always)]
    pub(super) fn new(v: V, key: &Block) -> Self {
        let zero = v.splat(&[0; BLOCK_BYTES]);
        let mut keys = [zero; 11];
        keys.copy_from_slice(&Encryptor::new(v, key).0[..11]);
        for key in &mut keys[1..10] {
            // The two rounds cancel each other, except for InvMixColumns.
            *key = v.decrypt_round(v.encrypt_last(*key, zero), zero);
        }
        Self(keys)
    }

    #[inline(always)]
    pub(super) fn decrypt(&self, v: V, vector: V::Vector) -> V::Vector {
        let mut vector = v.xor(vector, self.0[10]);
        for key in self.0[1..10].iter().rev() {
            vector = v.decrypt_round(vector, *key);
        }
        v.decrypt_last(vector, self.0[0])
    }
}
