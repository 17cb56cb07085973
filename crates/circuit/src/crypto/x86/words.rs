//! Operations on the 64-bit words of a vector, for the modules `field` and `ladder`. The module
//! `word_widths` implements them.

use super::field::Elements;
use crate::crypto::KeyPair;

/// The operations of one instruction set on vectors of `SLOTS` words. `self` is its proof.
pub(super) trait Words<const SLOTS: usize>: Copy {
    type Vector: Copy;

    fn load(self, words: &[u64; SLOTS]) -> Self::Vector;
    fn store(self, words: &mut [u64; SLOTS], a: Self::Vector);
    fn splat(self, word: u64) -> Self::Vector;
    fn add(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn sub(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn and(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn xor(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn shift_left(self, a: Self::Vector, bits: u32) -> Self::Vector;
    fn shift_right(self, a: Self::Vector, bits: u32) -> Self::Vector;
    /// Multiplies the lower halves of the words.
    fn multiply_halves(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    /// Returns `a`, and hides it from the optimizer. Use it for a product that is multiplied again.
    /// Otherwise the compiler would see that only the product's lower half is used, and would emit
    /// five instructions instead of one.
    fn barrier(self, a: Self::Vector) -> Self::Vector;

    /// `field::multiply`, compiled for these instructions. Neither this nor [`Self::square`] is
    /// inlined, so that a step of the ladder fits into the processor's cache of decoded
    /// instructions.
    fn multiply(self, out: &mut Elements<SLOTS>, a: &Elements<SLOTS>, b: &Elements<SLOTS>);
    /// `field::square`, likewise.
    fn square(self, out: &mut Elements<SLOTS>, a: &Elements<SLOTS>);
    /// `ladder::agree`, likewise.
    fn agree(self, pairs: &[KeyPair<'_>], shared: &mut [[u8; 32]]);
}
