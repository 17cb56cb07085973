//! Bounds of the change of the number of instances at run time.

use super::PUBLISH_ROUND_INTERVAL_SECONDS;

/// How often a change under way is looked at.
pub const TURBO_LOOK_MS: u64 = 200;

/// After an instance could not be added, the next try.
pub const TURBO_RETRY_SECONDS: u64 = 5;

/// The time in which an instance that leaves closes its points, and the longest between two of
/// them. No client is sent to them any more, so there is no hurry; and a relay may hold a DESTROY
/// back that follows another one closely (`onion::instance`).
pub const POINTS_LEAVE_MS_MAX: u64 = 60_000;
/// See [`POINTS_LEAVE_MS_MAX`].
pub const POINT_LEAVE_GAP_MS_MAX: u64 = 1_000;

/// How long an instance that drains waits for the last HSDirs that clients ask to take descriptors
/// without it; then half of each period's HSDirs are enough, as for `ready`.
pub const TURBO_UPLOADS_SECONDS_MAX: u64 = 10;

/// The longest that an instance drains before it closes its points: rounds are one a minute when
/// there were many, and then the uploads begin.
pub const TURBO_LEAVE_SECONDS_MAX: u64 = 180;

const _: () = assert!(TURBO_UPLOADS_SECONDS_MAX < TURBO_LEAVE_SECONDS_MAX);
const _: () = assert!(2 * PUBLISH_ROUND_INTERVAL_SECONDS < TURBO_LEAVE_SECONDS_MAX);
