//! Bounds of verification and theft checks, and of the record of our own descriptors.

use super::{
    CLUSTER_ROTATION_SECONDS_MIN, DESCRIPTOR_CERT_LIFETIME_SECONDS, DOCUMENTS_PER_PERIOD_MAX,
    LOSS_ROUND_INTERVAL_SECONDS, LOSS_ROUNDS_BURST, PERIODS_LIVE_MAX,
    PUBLISH_ROUND_INTERVAL_SECONDS, PUBLISH_ROUNDS_BURST, REPUBLISH_SECONDS_MIN,
};

/// How often one HSDir is asked for a foreign descriptor, unless configured: some hours, since an
/// HSDir sees each fetch, and a thief of the key wants to stay.
pub const THEFT_CHECK_SECONDS_DEFAULT: u64 = 4 * 3600;

/// The time to the next theft check is drawn between these percents of what was configured.
pub const THEFT_CHECK_PERCENT_MIN: u32 = 50;
/// The upper end of the range that begins at [`THEFT_CHECK_PERCENT_MIN`].
pub const THEFT_CHECK_PERCENT_MAX: u32 = 150;

/// An HSDir that refused a descriptor for a higher counter is asked what it holds after this time:
/// the next round, whose counter is higher, has reached it by then.
pub const SUSPECT_POLL_SECONDS_MIN: u64 = 60;
/// The upper end of the range that begins at [`SUSPECT_POLL_SECONDS_MIN`].
pub const SUSPECT_POLL_SECONDS_MAX: u64 = 180;

/// HSDirs that are suspect at the same time: those of two periods, with a margin for a change of
/// their positions. Further ones are not noted.
pub const SUSPECT_HSDIRS_MAX: usize = 64;

/// HSDirs that are asked at the same time: a few, so that clients' circuits do not wait.
pub const QUESTIONS_AT_ONCE_MAX: usize = 4;

/// Answers that the publisher has not taken in yet: those of a check, those of checks that were
/// given up, and a margin. A check would not end if an answer found the queue full.
pub const ANSWERS_WAITING_MAX: usize = 256;

/// How long a descriptor may be taken for that of a node of the cluster which does not answer. Then
/// it is foreign, and the alarm begins.
pub const UNCLAIMED_SECONDS_MAX: u64 = 3600;

/// While a foreign descriptor was found lately, the HSDirs are asked at least this often.
pub const ALARM_CHECK_SECONDS: u64 = 600;

/// Checks in a row without a foreign descriptor after which the alarm is over.
pub const ALARM_CLEAN_CHECKS: u32 = 2;

/// Rounds of one period for as long as a descriptor's certificates hold: the bursts, then one in
/// `PUBLISH_ROUND_INTERVAL_SECONDS`, and one in `LOSS_ROUND_INTERVAL_SECONDS`.
pub(crate) const ROUNDS_WHILE_CERTIFIED: u64 = DESCRIPTOR_CERT_LIFETIME_SECONDS
    / PUBLISH_ROUND_INTERVAL_SECONDS
    + PUBLISH_ROUNDS_BURST as u64
    + DESCRIPTOR_CERT_LIFETIME_SECONDS / LOSS_ROUND_INTERVAL_SECONDS
    + LOSS_ROUNDS_BURST as u64
    // Each node of a cluster that takes over publishes at once.
    + DESCRIPTOR_CERT_LIFETIME_SECONDS / CLUSTER_ROTATION_SECONDS_MIN;

/// Descriptors that are remembered as our own: all that may be published while an HSDir may still
/// hold them. About 156,000, of 24 bytes in memory and up to 50 in the file; a service whose points
/// stay has some hundreds.
pub const PUBLISHED_KEPT_MAX: usize =
    ROUNDS_WHILE_CERTIFIED as usize * PERIODS_LIVE_MAX * DOCUMENTS_PER_PERIOD_MAX;

/// The file of them is rewritten once it has this many times the entries that are kept, ...
pub const PUBLISHED_FILE_GROWTH: usize = 2;

/// ... but not below this many entries, which are 50 kB.
pub const PUBLISHED_REWRITTEN_MIN: usize = 1024;

const _: () = assert!(THEFT_CHECK_PERCENT_MIN < 100 && THEFT_CHECK_PERCENT_MAX > 100);
const _: () = assert!(ANSWERS_WAITING_MAX >= QUESTIONS_AT_ONCE_MAX);
const _: () = assert!(SUSPECT_POLL_SECONDS_MIN < SUSPECT_POLL_SECONDS_MAX);
const _: () = assert!(SUSPECT_POLL_SECONDS_MAX < REPUBLISH_SECONDS_MIN);
const _: () = assert!(PUBLISHED_FILE_GROWTH >= 2 && PUBLISHED_REWRITTEN_MIN < PUBLISHED_KEPT_MAX);
// Four rounds a minute for 54 hours, with twelve documents.
const _: () = assert!(PUBLISHED_KEPT_MAX >= 54 * 60 * 48 && PUBLISHED_KEPT_MAX < 160_000);
