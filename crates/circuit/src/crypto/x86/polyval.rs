//! POLYVAL (RFC 8452, section 3) on vectors. A product here is the RFC's `dot`: `a * b * x^-128`.
//!
//! A vector holds one, two or four blocks, and a *half* is 64 bits of a block. The argument `v`
//! provides the vector operations for one instruction set.

use super::vectors::Vectors;
use crate::crypto::{BLOCK_BYTES, Block};

/// The number of blocks that Counter Galois Onion (proposal 359) hashes for each cell.
pub(super) const MESSAGE_BLOCKS: usize = 32;

/// The terms of the field's polynomial from x^64 to x^127, in the low half.
const POLYNOMIAL: Block = (1_u128 << 63 | 1 << 62 | 1 << 57).to_le_bytes();

/// Masks over the four blocks of the widest vector. Mask `i` selects the blocks whose distance from
/// the last block has bit `i` set.
const DISTANCE_BITS: [[Block; 4]; 2] = {
    let set = [0xff; BLOCK_BYTES];
    let clear = [0; BLOCK_BYTES];
    [[set, clear, set, clear], [set, set, clear, clear]]
};

/// A factor, and the XOR of its halves, for Karatsuba's multiplication.
#[derive(Clone, Copy)]
pub(super) struct Factor<V: Vectors> {
    value: V::Vector,
    halves: V::Vector,
}

/// A sum of products that is not reduced yet.
pub(super) struct Products<V: Vectors> {
    low: V::Vector,
    middle: V::Vector,
    high: V::Vector,
}

impl<V: Vectors> Factor<V> {
    #[inline(always)]
    pub(super) fn new(v: V, value: V::Vector) -> Self {
        Self { value, halves: v.xor(value, v.swap_halves(value)) }
    }

    #[inline(always)]
    pub(super) fn times(self, v: V, operand: V::Vector) -> V::Vector {
        Products::of(v, self, operand).reduce(v)
    }

    #[inline(always)]
    fn square(self, v: V) -> Self {
        let low = v.multiply::<0x00>(self.value, self.value);
        let high = v.multiply::<0x11>(self.value, self.value);
        Self::new(v, Products::<V> { low, middle: v.xor(low, high), high }.reduce(v))
    }
}

impl<V: Vectors> Products<V> {
    /// Returns the product of `a` and `b`, not reduced.
    #[inline(always)]
    pub(super) fn of(v: V, a: Factor<V>, b: V::Vector) -> Self {
        Self {
            low: v.multiply::<0x00>(a.value, b),
            middle: v.multiply::<0x00>(a.halves, Factor::new(v, b).halves),
            high: v.multiply::<0x11>(a.value, b),
        }
    }

    /// Adds the product of `a` and `b` to the sum.
    #[inline(always)]
    pub(super) fn add(&mut self, v: V, a: Factor<V>, b: V::Vector) {
        let product = Self::of(v, a, b);
        self.low = v.xor(self.low, product.low);
        self.middle = v.xor(self.middle, product.middle);
        self.high = v.xor(self.high, product.high);
    }

    #[inline(always)]
    pub(super) fn zero(v: V) -> Self {
        let zero = v.splat(&[0; BLOCK_BYTES]);
        Self { low: zero, middle: zero, high: zero }
    }

    /// An optimization barrier: keeps the compiler from delaying the earlier additions past this
    /// point.
    #[inline(always)]
    pub(super) fn barrier(&mut self, v: V) {
        *self = Self {
            low: v.barrier(self.low),
            middle: v.barrier(self.middle),
            high: v.barrier(self.high),
        };
    }

    /// Reduces the sum to a field element by Montgomery's method. Each of two steps adds a multiple
    /// of the polynomial that clears the lowest 64 bits.
    #[inline(always)]
    pub(super) fn reduce(self, v: V) -> V::Vector {
        let middle = v.xor(self.middle, v.xor(self.low, self.high));
        let mut sum = self.low;
        for next in [middle, self.high] {
            let multiple = v.multiply::<0x00>(sum, v.splat(&POLYNOMIAL));
            sum = v.xor(v.xor(next, v.swap_halves(sum)), multiple);
        }
        sum
    }
}

/// Returns the powers of `key` for a message of `N` vectors, last vector first: the last block is
/// multiplied by `key`, the block before it by `key` squared, and so on. `N` is a power of two.
#[inline(always)]
pub(super) fn powers<V: Vectors, const N: usize>(v: V, key: &Block) -> [Factor<V>; N] {
    // The first loop computes `last`, the powers for the last vector. After that loop, `step` is
    // `key` to the power of `V::BLOCKS`. A vector's powers times `step` are the powers for the
    // vector before it.
    let mut last = v.splat(key);
    let mut step = Factor::new(v, last);
    for mask in &DISTANCE_BITS[..V::BLOCKS.ilog2() as usize] {
        let mask = v.load(mask[4 - V::BLOCKS..].as_flattened());
        last = v.xor(last, v.and(mask, v.xor(last, step.times(v, last))));
        step = step.square(v);
    }
    let mut powers = [Factor::new(v, last); N];
    for doubling in 0..N.ilog2() {
        let filled = 1 << doubling;
        for index in 0..filled {
            powers[filled + index] = Factor::new(v, step.times(v, powers[index].value));
        }
        step = step.square(v);
    }
    powers
}
