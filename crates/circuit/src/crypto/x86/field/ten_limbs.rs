//! Multiplies elements that have ten limbs, of 26 and 25 bits in turn, with instructions that
//! multiply 32 bits by 32.
//!
//! An element is *carried* if each limb is at most 2^width + 2^18. Every product is carried at
//! once, whatever [`Carry`] allows, so that sums and differences need no carry.
//!
//! The limbs of a sum or difference of two carried elements go up to about 3 * 2^width. It is still
//! a factor: 19 times such a limb fits into 32 bits, and each column of a product fits into 63
//! bits.

use super::{Carry, Elements};
use crate::crypto::x86::words::Multiply32;

/// The number of limbs in an element.
pub(in crate::crypto::x86) const LIMBS: usize = 10;

/// Each limb of twice the prime is above that of a carried element.
pub(in crate::crypto::x86) const PRIME_MULTIPLE: u64 = 2;

type TenLimbs<const SLOTS: usize> = Elements<SLOTS, LIMBS>;

/// Runs the body for each limb.
macro_rules! each_limb {
    ($index:ident, $body:block) => {
        unrolled!($index in [0 1 2 3 4 5 6 7 8 9] $body)
    };
}

/// Stores a sum or difference, which is a factor without a carry.
#[inline(always)]
pub(in crate::crypto::x86) fn store_factor<const SLOTS: usize, V: Multiply32<SLOTS>>(
    v: V,
    out: &mut TenLimbs<SLOTS>,
    limbs: [V::Vector; LIMBS],
) {
    out.store(v, limbs);
}

/// Sets `out` to `a * scale + b`, for a scale below 2^17.
#[inline(always)]
pub(in crate::crypto::x86) fn scale_and_add<const SLOTS: usize, V: Multiply32<SLOTS>>(
    v: V,
    out: &mut TenLimbs<SLOTS>,
    a: &TenLimbs<SLOTS>,
    scale: u64,
    b: &TenLimbs<SLOTS>,
) {
    let mut columns = [v.splat(0); LIMBS];
    each_limb!(limb, {
        let product = v.multiply_halves(v.load(&a.0[limb]), v.splat(scale));
        columns[limb] = v.add(product, v.load(&b.0[limb]));
    });
    carry(v, out, columns);
}

/// Sets `out` to `a * b`.
///
/// The product of limbs `i` and `j` belongs to column `i + j`. It is doubled if `i` and `j` are
/// both odd, because its bit position is then one above that of the column. A product for column 10
/// or higher is multiplied by 19 and added ten columns lower, because 2^255 equals 19 modulo the
/// prime.
#[inline(always)]
pub(in crate::crypto::x86) fn multiply<const SLOTS: usize, V: Multiply32<SLOTS>>(
    v: V,
    out: &mut TenLimbs<SLOTS>,
    a: &TenLimbs<SLOTS>,
    b: &TenLimbs<SLOTS>,
    _: Carry,
) {
    let mut wrapped = TenLimbs::small(0);
    each_limb!(j, {
        v.store(&mut wrapped.0[j], v.barrier(v.multiply_halves(v.load(&b.0[j]), v.splat(19))));
    });
    let mut columns = [v.splat(0); LIMBS];
    each_limb!(i, {
        let (b, wrapped) = (reread(b), reread(&wrapped));
        let left = v.load(&a.0[i]);
        let twice = v.add(left, left);
        each_limb!(j, {
            let left = if i % 2 == 1 && j % 2 == 1 { twice } else { left };
            let right = v.load(if i + j >= LIMBS { &wrapped.0[j] } else { &b.0[j] });
            let column = &mut columns[(i + j) % LIMBS];
            *column = v.barrier(v.add(*column, v.multiply_halves(left, right)));
        });
    });
    carry(v, out, columns);
}

/// Sets `out` to `a * a`. Each product of two different limbs is computed once, and doubled.
#[inline(always)]
pub(in crate::crypto::x86) fn square<const SLOTS: usize, V: Multiply32<SLOTS>>(
    v: V,
    out: &mut TenLimbs<SLOTS>,
    a: &TenLimbs<SLOTS>,
    _: Carry,
) {
    let mut limbs = [v.splat(0); LIMBS];
    let mut twice = limbs;
    let mut wrapped = limbs;
    let mut columns = limbs;
    each_limb!(i, {
        limbs[i] = v.load(&a.0[i]);
        twice[i] = v.add(limbs[i], limbs[i]);
        // An odd limb has a bit to spare, and so takes one of the product's factors of 2.
        wrapped[i] = v.barrier(v.multiply_halves(limbs[i], v.splat(19 << (i % 2))));
    });
    each_limb!(i, {
        each_limb!(j, {
            if i <= j {
                let wraps = i + j >= LIMBS;
                let doublings = usize::from(i != j) + (i % 2) * (j % 2);
                let (right, doublings) = match doublings {
                    _ if wraps => (wrapped[j], doublings - j % 2),
                    2 => (twice[j], 1),
                    _ => (limbs[j], doublings),
                };
                let left = if doublings == 1 { twice[i] } else { limbs[i] };
                let column = &mut columns[(i + j) % LIMBS];
                *column = v.add(*column, v.multiply_halves(left, right));
            }
        });
    });
    carry(v, out, columns);
}

/// Returns `elements`, and with AVX2 makes the compiler read them from memory again. It would
/// otherwise keep them in the 16 registers, and move the columns to the stack. The barrier after
/// each sum serves the same end: it keeps the additions in their order. AVX-512 has 32 registers.
#[inline(always)]
fn reread<const SLOTS: usize>(elements: &TenLimbs<SLOTS>) -> &TenLimbs<SLOTS> {
    if SLOTS == 4 { std::hint::black_box(elements) } else { elements }
}

/// Stores columns below 2^63 as a carried element. Two chains of carries run side by side.
#[inline(always)]
fn carry<const SLOTS: usize, V: Multiply32<SLOTS>>(
    v: V,
    out: &mut TenLimbs<SLOTS>,
    mut columns: [V::Vector; LIMBS],
) {
    unrolled!(limb in [0 4 1 5 2 6 3 7 4 8 9 0] {
        let mut excess = v.shift_right(columns[limb], TenLimbs::<SLOTS>::width(limb));
        columns[limb] = v.and(columns[limb], v.splat(TenLimbs::<SLOTS>::mask(limb)));
        if limb == LIMBS - 1 {
            excess = super::times_19(v, excess);
        }
        let next = &mut columns[(limb + 1) % LIMBS];
        *next = v.add(*next, excess);
    });
    out.store(v, columns);
}
