//! Bounds of verification and theft checks, and of the record of our own descriptors.

use super::{
    CLUSTER_ROTATION_SECONDS_MIN, DESCRIPTOR_CERT_LIFETIME_SECONDS, HSDIRS_OF_A_SERVICE,
    LOSS_ROUND_INTERVAL_SECONDS, LOSS_ROUNDS_BURST, PUBLISH_ROUND_INTERVAL_SECONDS,
    PUBLISH_ROUNDS_BURST, REPUBLISH_SECONDS_MIN,
};

/// The shortest and longest configurable time between two checks of all HSDirs. By default there is
/// no such check: no other software asks all HSDirs of a service, so it would reveal RustBalance.
pub const VERIFY_SECONDS_MIN: u64 = 60;
/// See [`VERIFY_SECONDS_MIN`].
pub const VERIFY_SECONDS_MAX: u64 = 24 * 3600;

/// How often one HSDir is asked for a foreign descriptor, unless configured: some hours, since an
/// HSDir sees each fetch, and a thief of the key wants to stay.
pub const THEFT_CHECK_SECONDS_DEFAULT: u64 = 4 * 3600;

/// The shortest and longest time between two such looks that can be configured.
pub const THEFT_CHECK_SECONDS_MIN: u64 = 60;
/// See [`THEFT_CHECK_SECONDS_MIN`].
pub const THEFT_CHECK_SECONDS_MAX: u64 = 7 * 24 * 3600;

/// The time to the next such look is drawn between these percents of what was configured.
pub const THEFT_CHECK_PERCENT_MIN: u32 = 50;
/// See [`THEFT_CHECK_PERCENT_MIN`].
pub const THEFT_CHECK_PERCENT_MAX: u32 = 150;

/// An HSDir that refused a descriptor for a higher counter is asked what it holds after this time:
/// the next round, whose counter is higher, has reached it by then.
pub const DOUBT_LOOK_SECONDS_MIN: u64 = 60;
/// See [`DOUBT_LOOK_SECONDS_MIN`].
pub const DOUBT_LOOK_SECONDS_MAX: u64 = 180;

/// HSDirs that are in doubt at the same time: those of two periods, with a margin for a change of
/// their positions. Further ones are not noted.
pub const DOUBTS_MAX: usize = 64;

/// HSDirs that are asked at the same time: a few, so that clients' circuits do not wait.
pub const QUESTIONS_AT_ONCE_MAX: usize = 4;

/// Answers that the publisher has not taken in yet: those of a check, those of checks that were
/// given up, and a margin. A check would not end if an answer found the queue full.
pub const ANSWERS_WAITING_MAX: usize = 256;

/// Time for a check that the operator asks for: four rounds of questions, and a margin.
pub const VERIFY_SECONDS_WAIT_MAX: u64 = 180;

/// How long a descriptor may be taken for that of a node of the cluster which does not answer. Then
/// it is foreign, and the alarm begins.
pub const UNCLAIMED_SECONDS_MAX: u64 = 3600;

/// While a foreign descriptor was found lately, the HSDirs are asked at least this often.
pub const ALARM_CHECK_SECONDS: u64 = 600;

/// Checks in a row without a foreign descriptor after which the alarm is over.
pub const ALARM_CLEAN_CHECKS: u32 = 2;

/// Time periods that are published for at the same time (rend-spec-v3, section 2.2.4).
pub const PERIODS_LIVE_MAX: usize = 2;

/// Different documents of one period: one for each of three positions that clients ask of two
/// replicas (`hsdir_spread_fetch`, `hsdir_n_replicas`).
pub const DOCUMENTS_PER_PERIOD_MAX: usize = 6;

/// Rounds of one period for as long as a descriptor's certificates hold: the bursts, then one in
/// [`PUBLISH_ROUND_INTERVAL_SECONDS`], and one in [`LOSS_ROUND_INTERVAL_SECONDS`].
const ROUNDS_WHILE_CERTIFIED: u64 = DESCRIPTOR_CERT_LIFETIME_SECONDS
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

const _: () = assert!(THEFT_CHECK_SECONDS_DEFAULT >= THEFT_CHECK_SECONDS_MIN);
const _: () = assert!(THEFT_CHECK_SECONDS_DEFAULT <= THEFT_CHECK_SECONDS_MAX);
const _: () = assert!(THEFT_CHECK_PERCENT_MIN < 100 && THEFT_CHECK_PERCENT_MAX > 100);
const _: () = assert!(ANSWERS_WAITING_MAX as u64 >= 2 * HSDIRS_OF_A_SERVICE);
const _: () = assert!(ANSWERS_WAITING_MAX >= QUESTIONS_AT_ONCE_MAX);
const _: () = assert!(DOUBT_LOOK_SECONDS_MIN < DOUBT_LOOK_SECONDS_MAX);
const _: () = assert!(DOUBT_LOOK_SECONDS_MAX < REPUBLISH_SECONDS_MIN);
const _: () = assert!(PUBLISHED_FILE_GROWTH >= 2 && PUBLISHED_REWRITTEN_MIN < PUBLISHED_KEPT_MAX);
// Four rounds a minute for 54 hours, with twelve documents.
const _: () = assert!(PUBLISHED_KEPT_MAX >= 54 * 60 * 48 && PUBLISHED_KEPT_MAX < 160_000);
