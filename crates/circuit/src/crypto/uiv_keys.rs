//! The keys of UIV+, the wide-block cipher of Counter Galois Onion (proposal 359), and the offsets
//! of its two inputs in a cell: the *left part* is the first 16 bytes of the body, and the *right
//! part* is the rest. `cgo` and each implementation of the cipher use them.

use zeroize::Zeroize;

use super::{BLOCK_BYTES, Block};
use crate::cell::BODY_AT;

/// Offset of the left part in a cell.
pub(super) const LEFT_AT: usize = BODY_AT;

/// Offset of the right part in a cell.
pub(super) const RIGHT_AT: usize = LEFT_AT + BLOCK_BYTES;

/// The right part is encrypted by a PRF, which is AES-CTR from a hashed first counter. These low
/// bits of the first counter are cleared, so that counting a cell's blocks never carries out of
/// them.
pub(super) const COUNTER_BITS: u8 = 0x3f;

/// The keys of UIV+, with the names that the proposal gives them.
#[derive(Zeroize)]
pub(super) struct UivKeys {
    /// The AES key for the left part.
    pub kb: Block,
    /// The POLYVAL key that hashes the tweak and the right part.
    pub ku: Block,
    /// The AES key for the PRF.
    pub k: Block,
    /// The POLYVAL key that hashes the PRF's input to get its first counter.
    pub b: Block,
}
