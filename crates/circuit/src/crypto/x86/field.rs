//! Arithmetic modulo 2^255 - 19 on four or eight elements at once, for the module `ladder`.
//!
//! An element has ten *limbs*, of 26 and 25 bits in turn, because the vector instructions multiply
//! 32 bits by 32. One vector holds the same limb of all elements, and a *slot* is the position of
//! one element in the vectors. No branch and no address depends on an element.
//!
//! An element is *carried* if each limb is at most 2^width + 2^18, where the width is 26 or 25.
//! Every product is carried.
//!
//! The sum or difference of two carried elements is not carried: its limbs go up to about 3 *
//! 2^width. It may be used only as a factor in a multiplication. That cannot overflow: 19 times
//! such a limb fits into 32 bits, and each column of the product fits into 63 bits.

use super::words::Words;

/// The number of limbs in an element.
const LIMBS: usize = 10;

/// An element for each slot, indexed by limb and then by slot.
#[derive(Clone, Copy)]
#[repr(align(64))]
pub(super) struct Elements<const SLOTS: usize>(pub [[u64; SLOTS]; LIMBS]);

/// Runs the body for each limb, in ten copies, so that every index is a constant.
macro_rules! each_limb {
    ($index:ident, $body:block) => {
        each_limb!($index, $body, 0 1 2 3 4 5 6 7 8 9)
    };
    ($index:ident, $body:block, $($value:literal)+) => {
        $({
            let $index: usize = $value;
            $body
        })+
    };
}

/// Returns the width of a limb, in bits.
const fn width(limb: usize) -> u32 {
    26 - (limb % 2) as u32
}

/// Returns the largest value of a limb's width.
const fn mask(limb: usize) -> u64 {
    (1 << width(limb)) - 1
}

impl<const SLOTS: usize> Elements<SLOTS> {
    /// Returns a number below 2^26 in every slot.
    pub(super) fn small(number: u64) -> Self {
        let mut limbs = [[0; SLOTS]; LIMBS];
        limbs[0] = [number; SLOTS];
        Elements(limbs)
    }

    /// Sets a slot to the 255 lower bits of a little-endian number.
    pub(super) fn decode(&mut self, slot: usize, bytes: &[u8; 32]) {
        let mut bytes = bytes.iter();
        let mut bits = 0;
        let mut count = 0;
        for (limb, words) in self.0.iter_mut().enumerate() {
            while count < width(limb) {
                bits |= u64::from(*bytes.next().expect("ten limbs have 255 bits")) << count;
                count += u8::BITS;
            }
            words[slot] = bits & mask(limb);
            bits >>= width(limb);
            count -= width(limb);
        }
    }

    /// Writes the carried element of a slot as a little-endian number, fully reduced.
    pub(super) fn encode(&self, slot: usize, bytes: &mut [u8; 32]) {
        // The element is below twice the prime, so at most one subtraction is needed. It is needed
        // if the element plus 19 reaches 2^255. Adding 19 and dropping bit 255 then subtracts the
        // prime.
        let overflow =
            (0..LIMBS).fold(19, |carry, limb| (self.0[limb][slot] + carry) >> width(limb));
        let mut carry = 19 * overflow;
        let mut bytes = bytes.iter_mut();
        let mut bits = 0;
        let mut count = 0;
        for (limb, words) in self.0.iter().enumerate() {
            let sum = words[slot] + carry;
            carry = sum >> width(limb);
            bits |= (sum & mask(limb)) << count;
            count += width(limb);
            while count >= u8::BITS {
                *bytes.next().expect("ten limbs have 255 bits") = bits as u8;
                bits >>= u8::BITS;
                count -= u8::BITS;
            }
        }
        *bytes.next().expect("seven bits are left") = bits as u8;
    }
}

/// Sets `sum` to `a + b` and `difference` to `a - b`, for carried elements.
#[inline(always)]
pub(super) fn add_and_subtract<const SLOTS: usize, V: Words<SLOTS>>(
    v: V,
    [sum, difference]: [&mut Elements<SLOTS>; 2],
    a: &Elements<SLOTS>,
    b: &Elements<SLOTS>,
) {
    each_limb!(limb, {
        v.store(&mut sum.0[limb], v.add(v.load(&a.0[limb]), v.load(&b.0[limb])));
    });
    subtract(v, difference, a, b);
}

/// Sets `out` to `a - b`, for carried elements.
#[inline(always)]
pub(super) fn subtract<const SLOTS: usize, V: Words<SLOTS>>(
    v: V,
    out: &mut Elements<SLOTS>,
    a: &Elements<SLOTS>,
    b: &Elements<SLOTS>,
) {
    each_limb!(limb, {
        // Adding twice the prime keeps every limb positive.
        let prime = if limb == 0 { mask(0) - 18 } else { mask(limb) };
        let raised = v.add(v.load(&a.0[limb]), v.splat(2 * prime));
        v.store(&mut out.0[limb], v.sub(raised, v.load(&b.0[limb])));
    });
}

/// Replaces `out` by `other` in the slots in which `choice` has all bits set. The other slots of
/// `choice` must be zero.
#[inline(always)]
pub(super) fn replace_if<const SLOTS: usize, V: Words<SLOTS>>(
    v: V,
    out: &mut Elements<SLOTS>,
    other: &Elements<SLOTS>,
    choice: V::Vector,
) {
    each_limb!(limb, {
        let own = v.load(&out.0[limb]);
        let change = v.and(v.xor(own, v.load(&other.0[limb])), choice);
        v.store(&mut out.0[limb], v.xor(own, change));
    });
}

/// Sets `out` to `a * factor + b`, for a factor below 2^17.
#[inline(always)]
pub(super) fn scale_and_add<const SLOTS: usize, V: Words<SLOTS>>(
    v: V,
    out: &mut Elements<SLOTS>,
    a: &Elements<SLOTS>,
    factor: u64,
    b: &Elements<SLOTS>,
) {
    let mut columns = [v.splat(0); LIMBS];
    each_limb!(limb, {
        let product = v.multiply_halves(v.load(&a.0[limb]), v.splat(factor));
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
pub(super) fn multiply<const SLOTS: usize, V: Words<SLOTS>>(
    v: V,
    out: &mut Elements<SLOTS>,
    a: &Elements<SLOTS>,
    b: &Elements<SLOTS>,
) {
    let mut right = [v.splat(0); LIMBS];
    let mut wrapped = right;
    let mut columns = right;
    each_limb!(j, {
        right[j] = v.load(&b.0[j]);
        wrapped[j] = v.barrier(v.multiply_halves(right[j], v.splat(19)));
    });
    each_limb!(i, {
        let left = v.load(&a.0[i]);
        let twice = v.add(left, left);
        each_limb!(j, {
            let left = if i % 2 == 1 && j % 2 == 1 { twice } else { left };
            let right = if i + j >= LIMBS { wrapped[j] } else { right[j] };
            let column = &mut columns[(i + j) % LIMBS];
            *column = v.add(*column, v.multiply_halves(left, right));
        });
    });
    carry(v, out, columns);
}

/// Sets `out` to `a * a`. Each product of two different limbs is computed once, and doubled.
#[inline(always)]
pub(super) fn square<const SLOTS: usize, V: Words<SLOTS>>(
    v: V,
    out: &mut Elements<SLOTS>,
    a: &Elements<SLOTS>,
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

/// Stores columns below 2^63 as a carried element. Two chains of carries run side by side.
#[inline(always)]
fn carry<const SLOTS: usize, V: Words<SLOTS>>(
    v: V,
    out: &mut Elements<SLOTS>,
    mut columns: [V::Vector; LIMBS],
) {
    each_limb!(limb, {
        let mut excess = v.shift_right(columns[limb], width(limb));
        columns[limb] = v.and(columns[limb], v.splat(mask(limb)));
        if limb == LIMBS - 1 {
            // Multiply by 19 with shifts: `multiply_halves` takes only 32 bits.
            excess = v.add(v.add(excess, v.shift_left(excess, 1)), v.shift_left(excess, 4));
        }
        let next = &mut columns[(limb + 1) % LIMBS];
        *next = v.add(*next, excess);
    }, 0 4 1 5 2 6 3 7 4 8 9 0);
    each_limb!(limb, { v.store(&mut out.0[limb], columns[limb]) });
}
