//! Runs code that uses secrets so that no copy of them stays on the stack.
//!
//! A key that is passed by value is copied wherever it moves, and arithmetic writes intermediate
//! numbers to the stack; no destructor knows of those copies. So the vault runs such code in
//! [`wiped`], which overwrites the part of the stack that the code has used. The code may return a
//! secret only behind a pointer.

use std::hint::black_box;

use zeroize::Zeroize as _;

use crate::limits::SECRET_STACK_BYTES;

/// Unused stack between the frame of [`wiped`] and the frames of the code that it runs.
/// [`overwrite`] wipes the stack by zeroing a local array. Its frame also has a few words above
/// that array, which are not wiped. The gap keeps secrets away from those addresses.
const GAP_BYTES: usize = 256;

/// Call `work`, then overwrite the stack below this frame. If `work` panics, nothing is
/// overwritten.
pub fn wiped<R>(work: impl FnOnce() -> R) -> R {
    let result = call_below_gap(work);
    overwrite();
    result
}

#[inline(never)]
fn call_below_gap<R>(work: impl FnOnce() -> R) -> R {
    let mut gap = [0_u8; GAP_BYTES];
    black_box(&mut gap);
    let result = call_in_own_frame(work);
    black_box(&mut gap);
    result
}

/// Call `work` in a separate stack frame, which lies below the gap even if `work` is inlined.
#[inline(never)]
fn call_in_own_frame<R>(work: impl FnOnce() -> R) -> R {
    work()
}

/// Overwrite the part of the stack that [`call_below_gap`] has used.
#[inline(never)]
fn overwrite() {
    let mut bytes = [0_u8; SECRET_STACK_BYTES];
    bytes.zeroize();
    black_box(&mut bytes);
}
