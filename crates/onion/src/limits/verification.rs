//! Limits for checking which descriptors the HSDirs hold, and for the list of the descriptors that
//! this service has published.
//!
//! A *foreign* descriptor is signed with the service's key, but is not in that list. Finding one
//! raises an *alarm*, because the key may be stolen. A *theft check* asks a single HSDir, to look
//! for one.

use super::{
    CLUSTER_ROTATION_SECONDS_MIN, DESCRIPTOR_CERT_LIFETIME_SECONDS, DOCUMENTS_PER_PERIOD_MAX,
    LOSS_ROUND_INTERVAL_SECONDS, LOSS_ROUNDS_BURST, PERIODS_LIVE_MAX,
    PUBLISH_ROUND_INTERVAL_SECONDS, PUBLISH_ROUNDS_BURST, REPUBLISH_SECONDS_MIN,
};

/// The default interval between theft checks. It is long because an HSDir sees each fetch, and
/// because a thief of the key would keep publishing for longer than this.
pub const THEFT_CHECK_SECONDS_DEFAULT: u64 = 4 * 3600;

/// The time to the next theft check is random, and at least this percentage of the configured
/// interval.
pub(crate) const THEFT_CHECK_PERCENT_MIN: u32 = 50;
/// The upper end of the range that begins at [`THEFT_CHECK_PERCENT_MIN`].
pub(crate) const THEFT_CHECK_PERCENT_MAX: u32 = 150;

/// An HSDir is *suspect* if it has refused a descriptor and may hold one with a higher revision
/// counter. The service downloads the descriptor that a suspect HSDir holds after a random wait.
/// This is the shortest wait. By then the HSDir has received our next descriptor, whose counter is
/// higher.
pub(crate) const SUSPECT_POLL_SECONDS_MIN: u64 = 60;
/// The upper end of the range that begins at [`SUSPECT_POLL_SECONDS_MIN`].
pub(crate) const SUSPECT_POLL_SECONDS_MAX: u64 = 180;

/// The most suspect HSDirs that are tracked; further ones are ignored. This is enough for all
/// HSDirs of two time periods, with a margin for changes of the hash ring.
pub(crate) const SUSPECT_HSDIRS_MAX: usize = 64;

/// The most HSDirs that are asked for their descriptor at the same time. The number is small, so
/// that clients' circuits are not delayed.
pub(crate) const QUESTIONS_AT_ONCE_MAX: usize = 4;

/// The room for HSDirs' answers in the publisher's queue. It is enough for the
/// answers of one check, those of abandoned checks, and a margin, because a check whose answer was
/// dropped would never end.
pub const ANSWERS_WAITING_MAX: usize = 256;

/// While a node of the cluster does not answer, an unknown descriptor is assumed to be that node's.
/// After this long the descriptor counts as foreign, and raises the alarm.
pub(crate) const UNCLAIMED_SECONDS_MAX: u64 = 3600;

/// During an alarm, the HSDirs are checked at least this often.
pub(crate) const ALARM_CHECK_SECONDS: u64 = 600;

/// The alarm ends after this many checks in a row that find no foreign descriptor.
pub(crate) const ALARM_CLEAN_CHECKS: u32 = 2;

/// The most *rounds* (new descriptors for one time period) during the lifetime of a descriptor's
/// certificates. Two rate limits allow rounds: one for ordinary changes, and one for lost
/// instances. Each limit allows a burst, and then one round for each interval.
pub(crate) const ROUNDS_WHILE_CERTIFIED: u64 = DESCRIPTOR_CERT_LIFETIME_SECONDS
    / PUBLISH_ROUND_INTERVAL_SECONDS
    + PUBLISH_ROUNDS_BURST as u64
    + DESCRIPTOR_CERT_LIFETIME_SECONDS / LOSS_ROUND_INTERVAL_SECONDS
    + LOSS_ROUNDS_BURST as u64
    // A node that becomes the publisher of a cluster begins a round at once.
    + DESCRIPTOR_CERT_LIFETIME_SECONDS / CLUSTER_ROTATION_SECONDS_MIN;

/// The most entries in the list of published descriptors: enough for all that an HSDir may still
/// hold. That is about 156,000 entries, each of 24 bytes in memory and up to 50 bytes in the list's
/// file. A service whose points do not change has some hundreds.
pub(crate) const PUBLISHED_KEPT_MAX: usize =
    ROUNDS_WHILE_CERTIFIED as usize * PERIODS_LIVE_MAX * DOCUMENTS_PER_PERIOD_MAX;

/// The list's file is only appended to. It is compacted once it has this many times as many entries
/// as the list in memory.
pub(crate) const PUBLISHED_FILE_GROWTH: usize = 2;

/// In deciding whether to compact the file, the list in memory counts as having at least this many
/// entries, which are 50 kB in the file.
pub(crate) const PUBLISHED_REWRITTEN_MIN: usize = 1024;

const _: () = assert!(THEFT_CHECK_PERCENT_MIN < 100 && THEFT_CHECK_PERCENT_MAX > 100);
const _: () = assert!(ANSWERS_WAITING_MAX >= QUESTIONS_AT_ONCE_MAX);
const _: () = assert!(SUSPECT_POLL_SECONDS_MIN < SUSPECT_POLL_SECONDS_MAX);
const _: () = assert!(SUSPECT_POLL_SECONDS_MAX < REPUBLISH_SECONDS_MIN);
const _: () = assert!(PUBLISHED_FILE_GROWTH >= 2 && PUBLISHED_REWRITTEN_MIN < PUBLISHED_KEPT_MAX);
// Room for four rounds a minute, each with twelve descriptors, during the 54 hours for which a
// descriptor's certificates are valid.
const _: () = assert!(PUBLISHED_KEPT_MAX >= 54 * 60 * 48 && PUBLISHED_KEPT_MAX < 160_000);
