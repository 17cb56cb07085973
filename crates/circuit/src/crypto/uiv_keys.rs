//! The keys of UIV+, the wide-block cipher of Counter Galois Onion (proposal 359), and the parts of
//! a cell that it works on. `cgo` and each back end use them.

use zeroize::Zeroize;

use super::{BLOCK_BYTES, Block};
use crate::cell::BODY_AT;

/// Offset of the left part in a cell.
pub(super) const LEFT_AT: usize = BODY_AT;

/// Offset of the right part in a cell.
pub(super) const RIGHT_AT: usize = LEFT_AT + BLOCK_BYTES;

/// Mask of the low bits that are cleared in the PRF's first counter, so that counting never carries
/// out of them.
pub(super) const COUNTER_BITS: u8 = 0x3f;

/// The keys of UIV+.
#[derive(Zeroize)]
pub(super) struct UivKeys {
    /// The AES key for the left part.
    pub kb: Block,
    /// The POLYVAL key for the tweak and the right part.
    pub ku: Block,
    /// The AES key for the PRF.
    pub k: Block,
    /// The POLYVAL key for the PRF's first counter.
    pub b: Block,
}
