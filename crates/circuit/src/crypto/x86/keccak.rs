//! Four Keccak states side by side, one lane of all four in a vector of 256 bits.

use std::arch::x86_64::*;
use std::hint;

use super::{Avx2, Avx512};
use crate::crypto::keccak::{LANES, Lanes, RATE_BYTES, States, Step, permute};

/// [`Lanes`] by a proof that stands for AVX2.
pub(super) trait FourLanes: Lanes<Lane = __m256i> {}

impl FourLanes for Avx2 {}
impl FourLanes for Avx512 {}

/// Implements [`Lanes`] for a proof, from expressions that touch no memory.
macro_rules! lanes {
    ($proof:ty: $($name:ident($($argument:ident: $type:ty),+) = $body:expr;)+) => {
        impl Lanes for $proof {
            type Lane = __m256i;
            $(
                #[inline(always)]
                fn $name(self, $($argument: $type),+) -> __m256i {
                    // SAFETY: `self` proves the instructions, which touch no memory.
                    unsafe { $body }
                }
            )+
        }
    };
}

lanes! {
    Avx2:
    splat(word: u64) = _mm256_set1_epi64x(word.cast_signed());
    xor(a: __m256i, b: __m256i) = _mm256_xor_si256(a, b);
    xor3(a: __m256i, b: __m256i, c: __m256i) = _mm256_xor_si256(a, _mm256_xor_si256(b, c));
    chi(a: __m256i, b: __m256i, c: __m256i) = _mm256_xor_si256(a, _mm256_andnot_si256(b, c));
    rotate(a: __m256i, bits: u32) = _mm256_or_si256(
        _mm256_sllv_epi64(a, _mm256_set1_epi64x(bits.into())),
        _mm256_srlv_epi64(a, _mm256_set1_epi64x((u64::BITS - bits).into())),
    );
}

// The constant of ternary logic is the function's value for a = 0xf0, b = 0xcc and c = 0xaa.
lanes! {
    Avx512:
    splat(word: u64) = _mm256_set1_epi64x(word.cast_signed());
    xor(a: __m256i, b: __m256i) = _mm256_xor_si256(a, b);
    xor3(a: __m256i, b: __m256i, c: __m256i) = _mm256_ternarylogic_epi64::<0x96>(a, b, c);
    chi(a: __m256i, b: __m256i, c: __m256i) = _mm256_ternarylogic_epi64::<0xd2>(a, b, c);
    rotate(a: __m256i, bits: u32) = _mm256_rolv_epi64(a, _mm256_set1_epi64x(bits.into()));
}

/// Does a step for all slots at once.
#[inline(always)]
pub(super) fn absorb<L: FourLanes>(lanes: L, states: &mut States, step: &Step<'_>) {
    // A vector on the stack aligns the frame. Otherwise spilled lanes can straddle cache lines.
    hint::black_box(&mut lanes.splat(0));
    let mut state = [lanes.splat(0); LANES];
    for (lane, words) in state.iter_mut().zip(&states.0) {
        // SAFETY: `lanes` proves AVX; `words` has the 32 bytes that are read.
        *lane = unsafe { _mm256_loadu_si256(words.as_ptr().cast()) };
    }
    if step.sources != Step::OWN_SOURCES {
        // The instruction moves halves of words: slot s has halves 2s and 2s + 1.
        let [a, b, c, d] = step.sources.map(|slot| i64::from(slot) * 0x2_0000_0002 + (1 << 32));
        for lane in &mut state {
            // SAFETY: `lanes` proves AVX2; the instructions touch no memory.
            *lane = unsafe { _mm256_permutevar8x32_epi32(*lane, _mm256_setr_epi64x(a, b, c, d)) };
        }
    }
    let blocks = step.blocks;
    for lane in (0..RATE_BYTES / 16).map(|pair| 2 * pair) {
        let [first, second] = transpose(lanes, blocks, 8 * lane);
        state[lane] = lanes.xor(state[lane], first);
        state[lane + 1] = lanes.xor(state[lane + 1], second);
    }
    let last = RATE_BYTES / 8 - 1;
    state[last] = lanes.xor(state[last], transpose(lanes, blocks, RATE_BYTES - 16)[1]);

    permute(lanes, &mut state);
    for (lane, words) in state.into_iter().zip(&mut states.0) {
        // SAFETY: `lanes` proves AVX; `words` has the 32 bytes that are written.
        unsafe { _mm256_storeu_si256(words.as_mut_ptr().cast(), lane) };
    }
}

/// The two words from byte `at` on of each block, as two lanes.
#[inline(always)]
fn transpose(_: impl FourLanes, blocks: [&[u8; RATE_BYTES]; 4], at: usize) -> [__m256i; 2] {
    let [a, b, c, d] = blocks.map(|block| block[at..at + 16].as_ptr().cast());
    // SAFETY: the first argument proves AVX2. The loads need no alignment and read 16 bytes at each
    // pointer; the slicing checks that they exist.
    unsafe {
        let (even, odd) = (_mm256_loadu2_m128i(c, a), _mm256_loadu2_m128i(d, b));
        [_mm256_unpacklo_epi64(even, odd), _mm256_unpackhi_epi64(even, odd)]
    }
}
