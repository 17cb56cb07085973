//! The permutation of SHA-3, Keccak-f\[1600\], on one state or on several states in parallel. Names
//! follow FIPS 202, section 3. `sponge` uses it to hash the cells of several circuits at once.
//!
//! A *lane* is one of a state's 25 words; a *slot* is the position of one state among several. A
//! *step* absorbs one block into each state that is in use, which takes one permutation.

use std::hint;

use zeroize::Zeroize;

/// The number of lanes in a state. Lane (x, y) is at `x + 5 * y`.
pub(super) const LANES: usize = 25;
/// Bytes that SHA3-256 absorbs for one permutation.
pub(super) const RATE_BYTES: usize = 136;

/// Rounds of the permutation.
const ROUNDS: usize = 24;

/// The constant that iota adds in each round (FIPS 202, algorithms 5 and 6).
const ROUND_CONSTANTS: [u64; ROUNDS] = {
    let mut constants = [0; ROUNDS];
    let mut register = 1_u8;
    let mut step = 0;
    while step < 7 * ROUNDS {
        constants[step / 7] |= ((register & 1) as u64) << ((1 << (step % 7)) - 1);
        register = (register << 1) ^ ((register >> 7) * 0x71);
        step += 1;
    }
    constants
};

/// How far rho rotates each lane (FIPS 202, algorithm 2).
const ROTATIONS: [u32; LANES] = {
    let mut rotations = [0; LANES];
    let mut x = 1;
    let mut y = 0;
    let mut t = 0;
    while t < 24 {
        rotations[x + 5 * y] = (t + 1) * (t + 2) / 2 % u64::BITS;
        (x, y) = (y, (2 * x + 3 * y) % 5);
        t += 1;
    }
    rotations
};

/// Several states, indexed by lane and then by slot, so that the same lane of all states is one
/// vector.
#[repr(C, align(64))]
pub(super) struct States<const SLOTS: usize>(pub [[u64; SLOTS]; LANES]);

/// The input of one step: which slots of a [`States`] are permuted, and what they absorb.
pub(super) struct KeccakStep<'a, const SLOTS: usize> {
    /// Slot `s` starts from the state of slot `sources[s]`; this is how a state is copied. A slot
    /// from which another slot copies must start from its own state.
    pub sources: [u8; SLOTS],
    /// One bit for each slot that is in use.
    pub used_slots: u8,
    /// The block that each used slot absorbs.
    pub blocks: [&'a [u8; RATE_BYTES]; SLOTS],
}

/// A back end that permutes `SLOTS` states at a time.
pub(super) trait Absorb<const SLOTS: usize>: Copy {
    /// Absorbs a block into each state that is in use. The other states become garbage.
    fn absorb(self, states: &mut States<SLOTS>, step: &KeccakStep<'_, SLOTS>);

    /// Returns the smallest number of used slots at which [`Self::absorb`] runs them in parallel.
    /// From that number on, using more slots costs no extra time, and a slot may start from the
    /// state of another slot.
    fn parallel_states_min(self) -> usize;
}

/// The operations that the permutation needs. A `Lane` is a word of one state, or a vector with the
/// same word of several states.
pub(super) trait Lanes: Copy {
    type Lane: Copy;
    /// Whether a round stores each row as soon as it is finished. With AVX2, the state does not fit
    /// into the registers, and the compiler's own choice of spills takes 6 % longer on Zen 3.
    const STORES_ROWS: bool = false;

    fn splat(self, word: u64) -> Self::Lane;
    fn xor(self, a: Self::Lane, b: Self::Lane) -> Self::Lane;
    fn xor3(self, a: Self::Lane, b: Self::Lane, c: Self::Lane) -> Self::Lane;
    /// `a ^ (!b & c)`.
    fn chi(self, a: Self::Lane, b: Self::Lane, c: Self::Lane) -> Self::Lane;
    fn rotate(self, a: Self::Lane, bits: u32) -> Self::Lane;
}

/// Implements [`Lanes`] for one state, in general-purpose registers.
#[derive(Clone, Copy)]
struct ScalarLanes;

impl<const SLOTS: usize> KeccakStep<'_, SLOTS> {
    /// The value of `sources` with which every slot starts from its own state.
    pub(super) const OWN_SOURCES: [u8; SLOTS] =
        *[0, 1, 2, 3, 4, 5, 6, 7].first_chunk().expect("a byte has a bit for each slot");
}

impl<const SLOTS: usize> Default for States<SLOTS> {
    fn default() -> Self {
        Self([[0; SLOTS]; LANES])
    }
}

impl<const SLOTS: usize> Drop for States<SLOTS> {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl Lanes for ScalarLanes {
    type Lane = u64;

    #[inline(always)]
    fn splat(self, word: u64) -> u64 {
        word
    }

    #[inline(always)]
    fn xor(self, a: u64, b: u64) -> u64 {
        a ^ b
    }

    #[inline(always)]
    fn xor3(self, a: u64, b: u64, c: u64) -> u64 {
        a ^ (b ^ c)
    }

    #[inline(always)]
    fn chi(self, a: u64, b: u64, c: u64) -> u64 {
        a ^ (!b & c)
    }

    #[inline(always)]
    fn rotate(self, a: u64, bits: u32) -> u64 {
        a.rotate_left(bits)
    }
}

/// Runs a step slot by slot. Every slot must start from its own state.
#[inline(always)]
pub(super) fn absorb_each(states: &mut States<4>, step: &KeccakStep<'_, 4>) {
    debug_assert_eq!(step.sources, KeccakStep::<4>::OWN_SOURCES);
    for (slot, block) in step.blocks.iter().enumerate() {
        if step.used_slots & 1 << slot == 0 {
            continue;
        }
        let mut state = [0; LANES];
        for (lane, lanes) in state.iter_mut().zip(&states.0) {
            *lane = lanes[slot];
        }
        xor_block(&mut state, block);
        permute(ScalarLanes, &mut state);
        for (lane, lanes) in state.into_iter().zip(&mut states.0) {
            lanes[slot] = lane;
        }
    }
}

/// XORs a block into the first lanes of a state.
#[inline(always)]
pub(super) fn xor_block(state: &mut [u64; LANES], block: &[u8; RATE_BYTES]) {
    for (lane, bytes) in state.iter_mut().zip(block.as_chunks().0) {
        *lane ^= u64::from_le_bytes(*bytes);
    }
}

/// Applies Keccak-f\[1600\] to `state`.
#[inline(always)]
pub(super) fn permute<L: Lanes>(lanes: L, state: &mut [L::Lane; LANES]) {
    let mut after_first = [lanes.splat(0); LANES];
    for [first, second] in ROUND_CONSTANTS.as_chunks().0 {
        round(lanes, state, &mut after_first, *first);
        round(lanes, &after_first, state, *second);
    }
}

/// Runs the body for 0 to 4.
macro_rules! five_times {
    ($index:ident, $body:block) => {
        unrolled!($index in [0 1 2 3 4] $body)
    };
}

/// Sets `next` to the state `a` after one round. `c` and `d` are the arrays C and D of theta.
#[inline(always)]
fn round<L: Lanes>(lanes: L, a: &[L::Lane; LANES], next: &mut [L::Lane; LANES], constant: u64) {
    let mut c = [a[0]; 5];
    let mut d = [a[0]; 5];
    five_times!(x, { c[x] = lanes.xor3(a[x], a[x + 5], a[x + 10]) });
    five_times!(x, { c[x] = lanes.xor3(c[x], a[x + 15], a[x + 20]) });
    five_times!(x, { d[x] = lanes.xor(c[(x + 4) % 5], lanes.rotate(c[(x + 1) % 5], 1)) });
    // Otherwise the compiler keeps copies of the lanes that theta has loaded.
    let a = if L::STORES_ROWS { hint::black_box(a) } else { a };
    // Rotations take two cycles, so each row's rotations begin before chi of the previous row.
    let mut rows = [rotated_row(lanes, a, &d, 0); 5];
    five_times!(y, {
        if let Some(next_row) = rows.get_mut(y + 1) {
            *next_row = rotated_row(lanes, a, &d, y + 1);
        }
        let row = rows[y];
        five_times!(x, { next[x + 5 * y] = lanes.chi(row[x], row[(x + 1) % 5], row[(x + 2) % 5]) });
        if y == 0 {
            next[0] = lanes.xor(next[0], lanes.splat(constant));
        }
        if L::STORES_ROWS && y < 4 {
            hint::black_box(&mut *next);
        }
    });
}

/// Returns row `y` after theta (which adds `d`), rho and pi.
#[inline(always)]
fn rotated_row<L: Lanes>(
    lanes: L,
    a: &[L::Lane; LANES],
    d: &[L::Lane; 5],
    y: usize,
) -> [L::Lane; 5] {
    let mut row = *d;
    // Pi moves the lane at (x + 3y, x) to (x, y).
    let column = |x| (x + 3 * y) % 5;
    five_times!(x, { row[x] = lanes.xor(a[column(x) + 5 * x], d[column(x)]) });
    five_times!(x, { row[x] = lanes.rotate(row[x], ROTATIONS[column(x) + 5 * x]) });
    row
}
