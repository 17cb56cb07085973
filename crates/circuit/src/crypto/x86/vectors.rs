//! The operations on vectors of blocks that AES and POLYVAL need. `widths` implements them.

use crate::crypto::{BLOCK_BYTES, Block};

/// Operations on vectors. Unless its documentation says otherwise, each works block by block.
pub(super) trait Vectors: Copy {
    type Vector: Copy;
    /// Blocks of a vector.
    const BLOCKS: usize;
    /// Bytes of a vector.
    const BYTES: usize = Self::BLOCKS * BLOCK_BYTES;

    /// The first bytes of the slice, which must fill a vector.
    fn load(self, bytes: &[u8]) -> Self::Vector;
    /// Overwrites the first bytes of the slice, which must hold a vector.
    fn store(self, bytes: &mut [u8], a: Self::Vector);
    /// The last `BYTES - 2` bytes of the slice, which must fill a vector, and two zeros.
    fn load_end(self, bytes: &[u8]) -> Self::Vector;
    /// The block in each place.
    fn splat(self, block: &Block) -> Self::Vector;
    /// The sum of the vector's blocks.
    fn sum(self, a: Self::Vector) -> Block;

    fn xor(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn and(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    /// Adds each half of a block as an integer.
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

    /// Returns the vector. For vectors of one block, the compiler has to have computed it by then:
    /// it would otherwise separate AES from POLYVAL, which takes 30 % longer on Skylake.
    #[inline(always)]
    fn pin(self, a: Self::Vector) -> Self::Vector {
        a
    }

    /// Adds the start of the vector to a slice that is shorter than it.
    #[inline(always)]
    fn add_to_short(self, bytes: &mut [u8], a: Self::Vector) {
        let mut other = [0; 4 * BLOCK_BYTES];
        self.store(&mut other, a);
        for (byte, other) in bytes.iter_mut().zip(other) {
            *byte ^= other;
        }
    }
}
