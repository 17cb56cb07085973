//! The limits by which [`crate::classes`] keeps the bandwidth classes of guards and vanguards.

use std::ops::Range;

/// A relay keeps its class until its bandwidth is beyond the class's edge by this factor.
pub(crate) const HYSTERESIS: f64 = 1.25;

/// A class changes a random time in this range after the relay has left it. The hour of the change
/// would otherwise show which relay has changed in the consensus.
pub(crate) const CHANGE_DELAY_SECONDS: Range<u64> = 2 * 86_400..7 * 86_400;

/// How often the classes are compared with the relays in use and with the consensus.
pub(crate) const REVIEW_SECONDS: u64 = 10;

/// The most guards that keep their class while they are not in use. The oldest is forgotten first.
pub(crate) const UNUSED_GUARDS_MAX: usize = 16;
