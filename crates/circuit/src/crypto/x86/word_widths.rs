//! Implements [`Words`] for four words with AVX2, and for eight with AVX-512.

use std::arch::asm;
use std::arch::x86_64::*;

use super::field::{self, Elements};
use super::words::Words;
use super::{Avx2, Avx512F, ladder};
use crate::crypto::KeyPair;

/// Implements [`Words`] for a proof, with the intrinsics of its `feature`.
macro_rules! words {
    (
        $proof:ident, $feature:literal, $slots:literal, $vector:ty, $register:ident,
        $load:ident, $store:ident, $splat:ident, [$($shift:ident: $shift_each:ident),+],
        [$($method:ident: $intrinsic:ident),+]
    ) => {
        impl Words<$slots> for $proof {
            type Vector = $vector;

            #[inline(always)]
            fn load(self, words: &[u64; $slots]) -> $vector {
                // SAFETY: `self` stands for the feature, and `words` has the size of a vector.
                unsafe { $load(words.as_ptr().cast()) }
            }

            #[inline(always)]
            fn store(self, words: &mut [u64; $slots], a: $vector) {
                // SAFETY: `self` stands for the feature, and `words` has the size of a vector.
                unsafe { $store(words.as_mut_ptr().cast(), a) }
            }

            #[inline(always)]
            fn splat(self, word: u64) -> $vector {
                // SAFETY: `self` stands for the feature.
                unsafe { $splat(word.cast_signed()) }
            }

            $(#[inline(always)]
            fn $shift(self, a: $vector, bits: u32) -> $vector {
                // SAFETY: `self` stands for the feature.
                unsafe { $shift_each(a, self.splat(bits.into())) }
            })+

            $(#[inline(always)]
            fn $method(self, a: $vector, b: $vector) -> $vector {
                // SAFETY: `self` stands for the feature.
                unsafe { $intrinsic(a, b) }
            })+

            #[inline(always)]
            fn barrier(self, a: $vector) -> $vector {
                #[inline]
                #[target_feature(enable = $feature)]
                fn run(mut a: $vector) -> $vector {
                    // SAFETY: the assembly is only a comment.
                    unsafe {
                        asm!("/* {} */", inout($register) a,
                            options(pure, nomem, nostack, preserves_flags));
                    }
                    a
                }
                // SAFETY: `self` stands for the feature.
                unsafe { run(a) }
            }

            #[inline(always)]
            fn multiply(
                self, out: &mut Elements<$slots>, a: &Elements<$slots>, b: &Elements<$slots>,
            ) {
                #[inline(never)]
                #[target_feature(enable = $feature)]
                fn run(
                    v: $proof, out: &mut Elements<$slots>, a: &Elements<$slots>,
                    b: &Elements<$slots>,
                ) {
                    field::multiply(v, out, a, b);
                }
                // SAFETY: `self` stands for the feature.
                unsafe { run(self, out, a, b) }
            }

            #[inline(always)]
            fn square(self, out: &mut Elements<$slots>, a: &Elements<$slots>) {
                #[inline(never)]
                #[target_feature(enable = $feature)]
                fn run(v: $proof, out: &mut Elements<$slots>, a: &Elements<$slots>) {
                    field::square(v, out, a);
                }
                // SAFETY: `self` stands for the feature.
                unsafe { run(self, out, a) }
            }

            fn agree(self, pairs: &[KeyPair<'_>], shared: &mut [[u8; 32]]) {
                #[target_feature(enable = $feature)]
                fn run(v: $proof, pairs: &[KeyPair<'_>], shared: &mut [[u8; 32]]) {
                    ladder::agree(v, pairs, shared);
                }
                // SAFETY: `self` stands for the feature.
                unsafe { run(self, pairs, shared) }
            }
        }
    };
}

words! {
    Avx2, "avx2", 4, __m256i, ymm_reg,
    _mm256_loadu_si256, _mm256_storeu_si256, _mm256_set1_epi64x,
    [shift_left: _mm256_sllv_epi64, shift_right: _mm256_srlv_epi64],
    [add: _mm256_add_epi64, sub: _mm256_sub_epi64, and: _mm256_and_si256, xor: _mm256_xor_si256,
        multiply_halves: _mm256_mul_epu32]
}

words! {
    Avx512F, "avx512f", 8, __m512i, zmm_reg,
    _mm512_loadu_si512, _mm512_storeu_si512, _mm512_set1_epi64,
    [shift_left: _mm512_sllv_epi64, shift_right: _mm512_srlv_epi64],
    [add: _mm512_add_epi64, sub: _mm512_sub_epi64, and: _mm512_and_si512, xor: _mm512_xor_si512,
        multiply_halves: _mm512_mul_epu32]
}
