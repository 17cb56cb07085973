//! The operations on vectors of blocks that AES and POLYVAL need. `widths` implements them.

use crate::crypto::{BLOCK_BYTES, Block};

/// Operations on vectors. Unless its documentation says otherwise, each works block by block.
pub(super) trait Vectors: Copy {
    type Vector: Copy;
    /// Blocks of a vector.
    const BLOCKS: usize;
    /// Bytes of a vector.
    const BYTES: usize = Self::BLOCKS * BLOCK_BYTES;

    /// Loads the first `BYTES` bytes of the slice, which must have at least that length.
    fn load(self, bytes: &[u8]) -> Self::Vector;
    /// Overwrites the first `BYTES` bytes of the slice, which must have at least that length.
    fn store(self, bytes: &mut [u8], a: Self::Vector);
    /// Loads the last `BYTES - 2` bytes of the slice, followed by two zero bytes. The slice must
    /// have at least `BYTES` bytes.
    fn load_end(self, bytes: &[u8]) -> Self::Vector;
    /// Returns a vector with `block` in every position.
    fn splat(self, block: &Block) -> Self::Vector;
    /// Returns the XOR of the vector's blocks.
    fn sum(self, a: Self::Vector) -> Block;

    fn xor(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn and(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    /// Adds the 64-bit halves of the blocks as integers.
    fn add_halves(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn swap_halves(self, a: Self::Vector) -> Self::Vector;
    /// Byte `i` becomes `a[indices[i]]`, or zero for an index from 128 on.
    fn shuffle(self, a: Self::Vector, indices: Self::Vector) -> Self::Vector;
    /// The carry-less product of the halves that bits 0 and 4 of `HALVES` choose.
    fn multiply<const HALVES: i32>(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;

    fn encrypt_round(self, a: Self::Vector, key: Self::Vector) -> Self::Vector;
    fn encrypt_last(self, a: Self::Vector, key: Self::Vector) -> Self::Vector;
    fn decrypt_round(self, a: Self::Vector, key: Self::Vector) -> Self::Vector;
    fn decrypt_last(self, a: Self::Vector, key: Self::Vector) -> Self::Vector;

    /// An optimization barrier that returns `a`. For vectors of one block, it forces the compiler
    /// to compute `a` before this point; otherwise the compiler would undo the interleaving of AES
    /// and POLYVAL, which takes 30 % longer on Skylake.
    #[inline(always)]
    fn pin(self, a: Self::Vector) -> Self::Vector {
        a
    }

    /// XORs the start of the vector into a slice that is shorter than a vector.
    #[inline(always)]
    fn add_to_short(self, bytes: &mut [u8], a: Self::Vector) {
        let mut mask = [0; 4 * BLOCK_BYTES];
        self.store(&mut mask, a);
        for (byte, mask_byte) in bytes.iter_mut().zip(mask) {
            *byte ^= mask_byte;
        }
    }
}
