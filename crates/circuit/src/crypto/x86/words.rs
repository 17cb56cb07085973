//! Operations on the eight 64-bit words of an AVX-512 vector, for the modules `field` and `ladder`.

use std::arch::asm;
use std::arch::x86_64::*;
pub(super) use std::arch::x86_64::{
    __m512i as Words, _mm512_add_epi64 as add, _mm512_and_si512 as and,
    _mm512_mul_epu32 as multiply_halves, _mm512_sub_epi64 as sub, _mm512_xor_si512 as xor,
};

/// The number of words in a vector.
pub(super) const SLOTS: usize = 8;

#[inline]
#[target_feature(enable = "avx512f")]
pub(super) fn load(words: &[u64; SLOTS]) -> Words {
    // SAFETY: `words` has the 64 bytes that are read.
    unsafe { _mm512_loadu_si512(words.as_ptr().cast()) }
}

#[inline]
#[target_feature(enable = "avx512f")]
pub(super) fn store(words: &mut [u64; SLOTS], vector: Words) {
    // SAFETY: `words` has the 64 bytes that are written.
    unsafe { _mm512_storeu_si512(words.as_mut_ptr().cast(), vector) }
}

#[inline]
#[target_feature(enable = "avx512f")]
pub(super) fn splat(word: u64) -> Words {
    _mm512_set1_epi64(word.cast_signed())
}

#[inline]
#[target_feature(enable = "avx512f")]
pub(super) fn shift_left(vector: Words, bits: u32) -> Words {
    _mm512_sllv_epi64(vector, splat(bits.into()))
}

#[inline]
#[target_feature(enable = "avx512f")]
pub(super) fn shift_right(vector: Words, bits: u32) -> Words {
    _mm512_srlv_epi64(vector, splat(bits.into()))
}

/// Like [`multiply_halves`], but hides the product from the optimizer. Use it for a product that is
/// multiplied again. Otherwise the compiler would see that only the product's lower half is used,
/// and would emit five instructions instead of one.
#[inline]
#[target_feature(enable = "avx512f")]
pub(super) fn multiply_opaquely(a: Words, b: Words) -> Words {
    let mut product = multiply_halves(a, b);
    // SAFETY: the assembly is only a comment.
    unsafe {
        asm!("/* {} */", inout(zmm_reg) product, options(pure, nomem, nostack, preserves_flags))
    };
    product
}
