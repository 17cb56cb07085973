//! X25519 for eight pairs of keys at once: the Montgomery ladder of RFC 7748, section 5,
//! whose names it uses. Each pair has a *slot* of the vectors. No branch and no address depends on
//! a key.

use zeroize::Zeroize as _;

use super::field::{self, Elements};
use super::words::{SLOTS, Words, and, load, shift_right, splat, sub, xor};
use crate::crypto::KeyPair;

/// The curve's `(A - 2) / 4`.
const A24: u64 = 121_665;

/// All values that depend on the private keys. Dropping it wipes them.
struct Ladder {
    /// The clamped private keys, by word and then by slot.
    scalars: [[u64; SLOTS]; 4],
    /// `x_2`, `z_2`, `x_3` and `z_3`.
    points: [Elements; 4],
    scratch: [Elements; 6],
}

impl Drop for Ladder {
    fn drop(&mut self) {
        self.scalars.zeroize();
        self.points.iter_mut().chain(&mut self.scratch).for_each(|value| value.0.zeroize());
    }
}

/// Writes the shared secret of each of up to [`SLOTS`] pairs to `shared`.
#[target_feature(enable = "avx512f")]
pub(super) fn agree(pairs: &[KeyPair<'_>], shared: &mut [[u8; 32]]) {
    let zero = Elements::small(0);
    let one = Elements::small(1);
    let mut x_1 = zero;
    for (slot, pair) in pairs.iter().enumerate() {
        x_1.decode(slot, pair.public);
    }
    let mut ladder =
        Ladder { scalars: [[0; SLOTS]; 4], points: [one, zero, x_1, one], scratch: [zero; 6] };
    for (slot, pair) in pairs.iter().enumerate() {
        for (words, bytes) in ladder.scalars.iter_mut().zip(pair.secret.as_chunks().0) {
            words[slot] = u64::from_le_bytes(*bytes);
        }
        ladder.scalars[0][slot] &= !7;
        ladder.scalars[3][slot] |= 1 << 62;
    }
    let mut previous = splat(0);
    for t in (0..255).rev() {
        let word = load(&ladder.scalars[t as usize / 64]);
        let k_t = and(shift_right(word, t % 64), splat(1));
        ladder.step(&x_1, sub(splat(0), xor(k_t, previous)));
        previous = k_t;
    }
    // The lowest bit of a clamped key is zero, so no last swap is due.
    let [x_2, z_2, inverse, result] = &mut ladder.points;
    invert(inverse, z_2, &mut ladder.scratch);
    field::multiply(result, x_2, inverse);
    for (slot, bytes) in shared.iter_mut().enumerate() {
        result.encode(slot, bytes);
    }
}

impl Ladder {
    /// One step of the ladder: computes the sum of the two points, and doubles one of them. `swap`
    /// has all bits set in the slots in which the second point is the one to double. The sum does
    /// not depend on the points' order, so only the doubling has to choose.
    #[target_feature(enable = "avx512f")]
    fn step(&mut self, x_1: &Elements, swap: Words) {
        let [x_2, z_2, x_3, z_3] = &mut self.points;
        let [a, b, c, d, da, cb] = &mut self.scratch;
        field::add_and_subtract([a, b], x_2, z_2);
        field::add_and_subtract([c, d], x_3, z_3);
        field::multiply(da, d, a);
        field::multiply(cb, c, b);
        field::replace_if(a, c, swap);
        field::replace_if(b, d, swap);
        let [aa, bb] = [c, d];
        field::square(aa, a);
        field::square(bb, b);
        field::add_and_subtract([a, b], da, cb);
        field::square(x_3, a);
        field::square(a, b);
        let e = da;
        field::subtract(e, aa, bb);
        field::scale_and_add(b, e, A24, aa);
        field::multiply(x_2, aa, bb);
        field::multiply(z_3, x_1, a);
        field::multiply(z_2, e, b);
    }
}

/// Sets `out` to `z^(p - 2)`: the inverse of `z`, or zero. In binary, the exponent is 250 ones
/// followed by `01011`.
#[target_feature(enable = "avx512f")]
fn invert(
    out: &mut Elements,
    z: &Elements,
    [eleven, run, shifted, ones_10, ones_50, spare]: &mut [Elements; 6],
) {
    // `eleven` becomes `z^11`. In the loop `run` is `z^(2^ones - 1)`, whose exponent is a run of
    // binary ones. Each pass appends `more` ones to that run.
    field::square(run, z);
    square_repeatedly(shifted, run, 2, spare);
    field::multiply(out, shifted, z);
    field::multiply(eleven, out, run);
    field::square(shifted, eleven);
    field::multiply(run, shifted, out);
    let mut ones = 5;
    for more in [5, 10, 20, 10, 50, 100, 50] {
        square_repeatedly(shifted, run, more, spare);
        let appended = match more {
            _ if more == ones => &*run,
            10 => &*ones_10,
            _ => &*ones_50,
        };
        field::multiply(out, shifted, appended);
        *run = *out;
        ones += more;
        match ones {
            10 => *ones_10 = *run,
            50 => *ones_50 = *run,
            _ => {}
        }
    }
    square_repeatedly(shifted, run, 5, spare);
    field::multiply(out, shifted, eleven);
}

/// Sets `out` to `a^(2^count)`.
#[target_feature(enable = "avx512f")]
fn square_repeatedly(out: &mut Elements, a: &Elements, count: u32, spare: &mut Elements) {
    if count % 2 == 1 {
        field::square(out, a);
    } else {
        *out = *a;
    }
    for _ in 0..count / 2 {
        field::square(spare, out);
        field::square(out, spare);
    }
}
