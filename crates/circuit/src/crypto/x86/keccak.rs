//! Permutes four or eight Keccak states at once. A *lane* is one of a state's 25 words, and one
//! vector holds the same lane of all states. A *slot* is the position of one state in the vectors.
//!
//! A *proof* is a value, such as [`Avx2`], that exists only if the CPU has those instructions.

use std::arch::x86_64::*;
use std::hint;

use super::{Avx2, Avx512F};
use crate::crypto::keccak::{KeccakStep, LANES, Lanes, RATE_BYTES, States, permute};

/// Moves words into the slots of a vector that holds one lane of `SLOTS` states.
///
/// # Safety
/// Any bytes must be a valid `Lane`.
pub(super) unsafe trait SlotVectors<const SLOTS: usize>: Lanes {
    /// Slot `s` gets the word of slot `sources[s]`.
    fn select(self, lane: Self::Lane, sources: [u8; SLOTS]) -> Self::Lane;
    /// Returns the two words at byte `at` of each block, as two lanes.
    fn transpose(self, blocks: &[&[u8; RATE_BYTES]; SLOTS], at: usize) -> [Self::Lane; 2];
}

/// The proof for vectors of 512 bits, which hold eight states.
#[derive(Clone, Copy)]
pub(super) struct Wide(pub Avx512F);

/// Marks the proofs whose vectors have 256 bits, and so hold four states. Each of them includes
/// AVX2.
pub(super) trait FourSlots: Lanes<Lane = __m256i> {}

impl FourSlots for Avx2 {}
impl FourSlots for Avx512F {}

/// Implements [`Lanes`] for a proof with so many registers, from expressions that touch no memory.
macro_rules! lanes {
    ($proof:ty, $lane:ty, $registers:literal:
     $($name:ident($($argument:ident: $type:ty),+) = $body:expr;)+) => {
        impl Lanes for $proof {
            type Lane = $lane;
            const STORES_ROWS: bool = $registers < LANES;
            $(
                #[inline(always)]
                fn $name(self, $($argument: $type),+) -> $lane {
                    // SAFETY: `self` proves the instructions, which touch no memory.
                    unsafe { $body }
                }
            )+
        }
    };
}

lanes! {
    Avx2, __m256i, 16:
    splat(word: u64) = _mm256_set1_epi64x(word.cast_signed());
    xor(a: __m256i, b: __m256i) = _mm256_xor_si256(a, b);
    xor3(a: __m256i, b: __m256i, c: __m256i) = _mm256_xor_si256(a, _mm256_xor_si256(b, c));
    chi(a: __m256i, b: __m256i, c: __m256i) = _mm256_xor_si256(a, _mm256_andnot_si256(b, c));
    rotate(a: __m256i, bits: u32) = _mm256_or_si256(
        _mm256_sllv_epi64(a, _mm256_set1_epi64x(bits.into())),
        _mm256_srlv_epi64(a, _mm256_set1_epi64x((u64::BITS - bits).into())),
    );
}

// The constant of a `ternarylogic` instruction is its truth table: the function's value for a =
// 0xf0, b = 0xcc and c = 0xaa.
lanes! {
    Avx512F, __m256i, 32:
    splat(word: u64) = _mm256_set1_epi64x(word.cast_signed());
    xor(a: __m256i, b: __m256i) = _mm256_xor_si256(a, b);
    xor3(a: __m256i, b: __m256i, c: __m256i) = _mm256_ternarylogic_epi64::<0x96>(a, b, c);
    chi(a: __m256i, b: __m256i, c: __m256i) = _mm256_ternarylogic_epi64::<0xd2>(a, b, c);
    rotate(a: __m256i, bits: u32) = _mm256_rolv_epi64(a, _mm256_set1_epi64x(bits.into()));
}

lanes! {
    Wide, __m512i, 32:
    splat(word: u64) = _mm512_set1_epi64(word.cast_signed());
    xor(a: __m512i, b: __m512i) = _mm512_xor_si512(a, b);
    xor3(a: __m512i, b: __m512i, c: __m512i) = _mm512_ternarylogic_epi64::<0x96>(a, b, c);
    chi(a: __m512i, b: __m512i, c: __m512i) = _mm512_ternarylogic_epi64::<0xd2>(a, b, c);
    rotate(a: __m512i, bits: u32) = _mm512_rolv_epi64(a, _mm512_set1_epi64(bits.into()));
}

// SAFETY: `__m256i` is plain integers.
unsafe impl<L: FourSlots> SlotVectors<4> for L {
    #[inline(always)]
    fn select(self, lane: __m256i, sources: [u8; 4]) -> __m256i {
        // The instruction moves 32-bit elements: slot s consists of elements 2s and 2s + 1.
        let [a, b, c, d] = sources.map(|slot| i64::from(slot) * 0x2_0000_0002 + (1 << 32));
        // SAFETY: `self` proves AVX2; the instructions touch no memory.
        unsafe { _mm256_permutevar8x32_epi32(lane, _mm256_setr_epi64x(a, b, c, d)) }
    }

    #[inline(always)]
    fn transpose(self, [a, b, c, d]: &[&[u8; RATE_BYTES]; 4], at: usize) -> [__m256i; 2] {
        let even = word_pairs(self, a, c, at);
        let odd = word_pairs(self, b, d, at);
        // SAFETY: `self` proves AVX2; the instructions touch no memory.
        unsafe { [_mm256_unpacklo_epi64(even, odd), _mm256_unpackhi_epi64(even, odd)] }
    }
}

// SAFETY: `__m512i` is plain integers.
unsafe impl SlotVectors<8> for Wide {
    #[inline(always)]
    fn select(self, lane: __m512i, sources: [u8; 8]) -> __m512i {
        // SAFETY: `self` proves AVX-512F; the instructions touch no memory.
        unsafe {
            let sources = _mm512_cvtepu8_epi64(_mm_cvtsi64_si128(i64::from_le_bytes(sources)));
            _mm512_permutexvar_epi64(sources, lane)
        }
    }

    #[inline(always)]
    fn transpose(self, blocks: &[&[u8; RATE_BYTES]; 8], at: usize) -> [__m512i; 2] {
        let [a, b, c, d, e, f, g, h] = blocks;
        // SAFETY: `self` proves AVX-512F; the instructions touch no memory.
        unsafe {
            let even = _mm512_castsi256_si512(word_pairs(self.0, a, c, at));
            let even = _mm512_inserti64x4::<1>(even, word_pairs(self.0, e, g, at));
            let odd = _mm512_castsi256_si512(word_pairs(self.0, b, d, at));
            let odd = _mm512_inserti64x4::<1>(odd, word_pairs(self.0, f, h, at));
            [_mm512_unpacklo_epi64(even, odd), _mm512_unpackhi_epi64(even, odd)]
        }
    }
}

/// XORs each slot's block of `step` into its state, and permutes all states at once.
#[inline(always)]
pub(super) fn absorb<const SLOTS: usize, L: SlotVectors<SLOTS>>(
    lanes: L,
    states: &mut States<SLOTS>,
    step: &KeccakStep<'_, SLOTS>,
) {
    // Putting a vector on the stack makes the compiler align the stack frame. Otherwise lanes that
    // are spilled to the stack can straddle cache lines.
    hint::black_box(&mut lanes.splat(0));
    const { assert!(size_of::<L::Lane>() == size_of::<[u64; SLOTS]>()) };
    const { assert!(align_of::<L::Lane>() <= align_of::<States<SLOTS>>()) };
    // SAFETY: the lanes are the words of `states`, with the size and alignment that are asserted
    // above. Any bytes are a valid lane, and valid words.
    let state = unsafe { &mut *std::ptr::from_mut(states).cast::<[L::Lane; LANES]>() };
    if step.sources != KeccakStep::<SLOTS>::OWN_SOURCES {
        for lane in &mut *state {
            *lane = lanes.select(*lane, step.sources);
        }
    }
    for lane in (0..RATE_BYTES / 16).map(|pair| 2 * pair) {
        let [first, second] = lanes.transpose(&step.blocks, 8 * lane);
        state[lane] = lanes.xor(state[lane], first);
        state[lane + 1] = lanes.xor(state[lane + 1], second);
    }
    let last = RATE_BYTES / 8 - 1;
    state[last] = lanes.xor(state[last], lanes.transpose(&step.blocks, RATE_BYTES - 16)[1]);

    permute(lanes, state);
}

/// Returns the two words at byte `at` of `low`, followed by the same two words of `high`.
#[inline(always)]
fn word_pairs(
    _: impl FourSlots,
    low: &[u8; RATE_BYTES],
    high: &[u8; RATE_BYTES],
    at: usize,
) -> __m256i {
    let [low, high] = [low, high].map(|block| block[at..at + 16].as_ptr().cast());
    // SAFETY: the first argument proves AVX2. The loads need no alignment and read 16 bytes at each
    // pointer; the slicing checks that they exist.
    unsafe { _mm256_loadu2_m128i(high, low) }
}
