//! The operations that AES and POLYVAL need on SIMD vectors of one, two or four 16-byte blocks. The
//! module `widths` implements them for each vector width.

use crate::crypto::{BLOCK_BYTES, Block};

/// The vector operations of one instruction set. `self` carries no data; it exists only if the CPU
/// has those instructions. Each operation works block by block, unless it says otherwise.
pub(super) trait Vectors: Copy {
    type Vector: Copy;
    /// The number of blocks in a vector.
    const BLOCKS: usize;
    /// The number of bytes in a vector.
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
    fn xor_blocks(self, a: Self::Vector) -> Block;

    fn xor(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn and(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    /// Adds the 64-bit halves of the blocks as integers.
    fn add_halves(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn swap_halves(self, a: Self::Vector) -> Self::Vector;
    /// Byte `i` becomes `a[indices[i]]`, or zero for an index from 128 on.
    fn shuffle(self, a: Self::Vector, indices: Self::Vector) -> Self::Vector;
    /// Returns the carry-less product of one 64-bit half of `a` and one of `b`. Bit 0 of `HALVES`
    /// selects the half of `a`, and bit 4 the half of `b`.
    fn multiply<const HALVES: i32>(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;

    // One AES round each: the instructions AESENC, AESENCLAST, AESDEC and AESDECLAST.
    fn encrypt_round(self, a: Self::Vector, key: Self::Vector) -> Self::Vector;
    fn encrypt_last(self, a: Self::Vector, key: Self::Vector) -> Self::Vector;
    fn decrypt_round(self, a: Self::Vector, key: Self::Vector) -> Self::Vector;
    fn decrypt_last(self, a: Self::Vector, key: Self::Vector) -> Self::Vector;

    /// An optimization barrier that returns `a`. For vectors of one or two blocks, it forces the
    /// compiler to compute `a` before this point. Otherwise the compiler would undo the
    /// interleaving of AES and POLYVAL, which costs 30 % on Skylake and 15 % on Zen 3.
    #[inline(always)]
    fn barrier(self, a: Self::Vector) -> Self::Vector {
        a
    }

    /// XORs the start of the vector into a slice that is shorter than a vector.
    #[inline(always)]
    fn xor_into_short(self, bytes: &mut [u8], a: Self::Vector) {
        let mut mask = [0; 4 * BLOCK_BYTES];
        self.store(&mut mask, a);
        for (byte, mask_byte) in bytes.iter_mut().zip(mask) {
            *byte ^= mask_byte;
        }
    }
}
