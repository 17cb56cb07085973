//! Implements [`Vectors`] for vectors of one block ([`Avx2`]), two blocks ([`Vaes`]) and four
//! blocks ([`Avx512`]).
//!
//! These three types are *proofs*: a value exists only if the CPU has the type's instructions. That
//! is what "`self` proves" means in the safety comments.

use std::arch::asm;
use std::arch::x86_64::*;

use super::vectors::Vectors;
use super::{Avx2, Avx512, Vaes};
use crate::crypto::{BLOCK_BYTES, Block};

/// Defines the methods that are one instruction at every width.
macro_rules! instructions {
    ($load:ident, $store:ident, $swap:ident, $multiply:ident; $($name:ident = $call:ident),+) => {
        #[inline(always)]
        fn load(self, bytes: &[u8]) -> Self::Vector {
            // SAFETY: `self` proves the instruction, which needs no alignment and reads `BYTES`
            // bytes; the slicing checks that they exist.
            unsafe { $load(bytes[..Self::BYTES].as_ptr().cast()) }
        }

        #[inline(always)]
        fn store(self, bytes: &mut [u8], a: Self::Vector) {
            // SAFETY: `self` proves the instruction, which needs no alignment and writes `BYTES`
            // bytes; the slicing checks that they exist.
            unsafe { $store(bytes[..Self::BYTES].as_mut_ptr().cast(), a) }
        }

        #[inline(always)]
        fn swap_halves(self, a: Self::Vector) -> Self::Vector {
            // SAFETY: `self` proves the instruction, which touches no memory.
            unsafe { $swap::<0b01_00_11_10>(a) }
        }

        #[inline(always)]
        fn multiply<const HALVES: i32>(self, a: Self::Vector, b: Self::Vector) -> Self::Vector {
            // SAFETY: `self` proves the instruction, which touches no memory.
            unsafe { $multiply::<HALVES>(a, b) }
        }

        $(
            #[inline(always)]
            fn $name(self, a: Self::Vector, b: Self::Vector) -> Self::Vector {
                // SAFETY: `self` proves the instruction, which touches no memory.
                unsafe { $call(a, b) }
            }
        )+
    };
}

impl Vectors for Avx2 {
    type Vector = __m128i;
    const BLOCKS: usize = 1;

    instructions! {
        _mm_loadu_si128, _mm_storeu_si128, _mm_shuffle_epi32, _mm_clmulepi64_si128;
        xor = _mm_xor_si128, and = _mm_and_si128,
        add_halves = _mm_add_epi64, shuffle = _mm_shuffle_epi8,
        encrypt_round = _mm_aesenc_si128, encrypt_last = _mm_aesenclast_si128,
        decrypt_round = _mm_aesdec_si128, decrypt_last = _mm_aesdeclast_si128
    }

    #[inline(always)]
    fn load_end(self, bytes: &[u8]) -> __m128i {
        let last = self.load(&bytes[bytes.len() - Self::BYTES..]);
        // SAFETY: x86-64 always has SSE2; the instruction touches no memory.
        unsafe { _mm_srli_si128::<2>(last) }
    }

    #[inline(always)]
    fn splat(self, block: &Block) -> __m128i {
        self.load(block)
    }

    #[inline(always)]
    fn barrier(self, mut a: __m128i) -> __m128i {
        // SAFETY: the assembly is only a comment, and contains no instruction.
        unsafe { asm!("/* {} */", inout(xmm_reg) a, options(nomem, nostack, preserves_flags)) };
        a
    }

    #[inline(always)]
    fn xor_blocks(self, a: __m128i) -> Block {
        let mut block = [0; BLOCK_BYTES];
        self.store(&mut block, a);
        block
    }
}

impl Vaes {
    /// Returns the proof for half the width: `Vaes` includes all features of `Avx2`.
    #[inline(always)]
    fn half(self) -> Avx2 {
        Avx2(())
    }
}

impl Vectors for Vaes {
    type Vector = __m256i;
    const BLOCKS: usize = 2;

    instructions! {
        _mm256_loadu_si256, _mm256_storeu_si256, _mm256_shuffle_epi32, _mm256_clmulepi64_epi128;
        xor = _mm256_xor_si256, and = _mm256_and_si256,
        add_halves = _mm256_add_epi64, shuffle = _mm256_shuffle_epi8,
        encrypt_round = _mm256_aesenc_epi128, encrypt_last = _mm256_aesenclast_epi128,
        decrypt_round = _mm256_aesdec_epi128, decrypt_last = _mm256_aesdeclast_epi128
    }

    #[inline(always)]
    fn load_end(self, bytes: &[u8]) -> __m256i {
        let low = self.half().load(&bytes[bytes.len() - (Self::BYTES - 2)..]);
        // SAFETY: `self` proves AVX; the instruction touches no memory.
        unsafe { _mm256_set_m128i(self.half().load_end(bytes), low) }
    }

    #[inline(always)]
    fn splat(self, block: &Block) -> __m256i {
        // SAFETY: `self` proves AVX2; the instruction touches no memory.
        unsafe { _mm256_broadcastsi128_si256(self.half().load(block)) }
    }

    #[inline(always)]
    fn barrier(self, a: __m256i) -> __m256i {
        #[inline]
        #[target_feature(enable = "avx")]
        fn in_register(mut a: __m256i) -> __m256i {
            // SAFETY: the assembly is only a comment, and contains no instruction.
            unsafe { asm!("/* {} */", inout(ymm_reg) a, options(nomem, nostack, preserves_flags)) };
            a
        }
        // SAFETY: `self` proves AVX.
        unsafe { in_register(a) }
    }

    #[inline(always)]
    fn xor_blocks(self, a: __m256i) -> Block {
        // SAFETY: `self` proves AVX2; the instructions touch no memory.
        let (low, high) = unsafe { (_mm256_castsi256_si128(a), _mm256_extracti128_si256::<1>(a)) };
        self.half().xor_blocks(self.half().xor(low, high))
    }
}

impl Avx512 {
    /// Returns the proof for half the width: `Avx512` includes all features of `Vaes`.
    #[inline(always)]
    fn half(self) -> Vaes {
        Vaes(())
    }
}

impl Vectors for Avx512 {
    type Vector = __m512i;
    const BLOCKS: usize = 4;

    instructions! {
        _mm512_loadu_si512, _mm512_storeu_si512, _mm512_shuffle_epi32, _mm512_clmulepi64_epi128;
        xor = _mm512_xor_si512, and = _mm512_and_si512,
        add_halves = _mm512_add_epi64, shuffle = _mm512_shuffle_epi8,
        encrypt_round = _mm512_aesenc_epi128, encrypt_last = _mm512_aesenclast_epi128,
        decrypt_round = _mm512_aesdec_epi128, decrypt_last = _mm512_aesdeclast_epi128
    }

    #[inline(always)]
    fn load_end(self, bytes: &[u8]) -> __m512i {
        let end = &bytes[bytes.len() - (Self::BYTES - 2)..];
        // SAFETY: `self` proves AVX-512BW. The mask has the 62 bits of the bytes of `end`, and the
        // instruction neither reads nor faults on the other two.
        unsafe { _mm512_maskz_loadu_epi8(u64::MAX >> 2, end.as_ptr().cast()) }
    }

    #[inline(always)]
    fn splat(self, block: &Block) -> __m512i {
        // SAFETY: `self` proves AVX-512F; the instruction touches no memory.
        unsafe { _mm512_broadcast_i32x4(self.half().half().load(block)) }
    }

    #[inline(always)]
    fn xor_blocks(self, a: __m512i) -> Block {
        // SAFETY: `self` proves AVX-512F; the instructions touch no memory.
        let (low, high) = unsafe { (_mm512_castsi512_si256(a), _mm512_extracti64x4_epi64::<1>(a)) };
        self.half().xor_blocks(self.half().xor(low, high))
    }

    #[inline(always)]
    fn xor_into_short(self, bytes: &mut [u8], a: __m512i) {
        assert!(bytes.len() < Self::BYTES);
        let mask = (1 << bytes.len()) - 1;
        let start = bytes.as_mut_ptr().cast();
        // SAFETY: `self` proves AVX-512BW. The mask has one bit for each byte of the slice, and
        // the instructions neither touch nor fault on bytes beyond the mask.
        unsafe {
            _mm512_mask_storeu_epi8(start, mask, self.xor(_mm512_maskz_loadu_epi8(mask, start), a));
        }
    }
}
