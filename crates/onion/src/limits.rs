//! The bounds of this crate, and the relations between them.

mod cluster;
mod eviction;
mod pow;
mod remote;
mod service;
mod verification;

pub use self::cluster::*;
pub use self::eviction::*;
pub use self::pow::*;
pub use self::remote::*;
pub use self::service::*;
pub use self::verification::*;
pub(crate) use rustbalance_runtime::limits::*;
pub(crate) use rustbalance_tor::limits::*;
pub(crate) use rustbalance_types::limits::*;
pub(crate) use rustbalance_vault::limits::*;

/// Introduction points that each instance keeps, unless configured (C tor: 3).
pub const INTRO_POINTS_PER_INSTANCE_DEFAULT: u8 = 3;

/// A rendezvous point is overused above so many times its share of the consensus weight.
pub const RENDEZVOUS_USE_RATIO_DEFAULT: u32 = 5;

/// Uses of all rendezvous points before any is overused: shares of fewer uses are noise.
pub(crate) const RENDEZVOUS_USES_MIN: u32 = 1000;

/// Uses of one rendezvous point before it is overused.
pub(crate) const RENDEZVOUS_POINT_USES_MIN: u32 = 100;

/// At so many uses all counts are halved, so that old ones fade. This also bounds the table.
pub(crate) const RENDEZVOUS_USES_HALVED_AT: u32 = 20_000;

/// The share of all relays together that the consensus does not list: a client's may be newer.
pub(crate) const RENDEZVOUS_UNLISTED_SHARE: f64 = 0.01;

/// Bytes of an HSDir's answer, unless the answer is a descriptor that its service has signed.
pub const HSDIR_ANSWER_BYTES_DEFAULT: u64 = 30 << 10;

/// The age at which a client's circuit closes.
pub const CIRCUIT_AGE_SECONDS_DEFAULT: u64 = 24 * 3600;

/// So long without a link is an outage.
pub const NO_LINK_SECONDS_DEFAULT: u64 = 15;

/// So long with only failing circuits is an outage.
pub const CIRCUITS_FAILING_SECONDS_DEFAULT: u64 = 30;

/// Between two warnings of one check: an attacker causes the findings, and shall not fill the log.
pub(crate) const DEFENCE_WARNING_SECONDS: u64 = 600;

/// The time in which an instance that leaves closes its points.
/// No client is sent to them any more, so there is no hurry; and a relay may hold a DESTROY
/// back that follows another one closely (`onion::instance`).
pub const POINTS_LEAVE_MS_MAX: u64 = 60_000;
/// The longest gap between two closings within [`POINTS_LEAVE_MS_MAX`].
pub const POINT_LEAVE_GAP_MS_MAX: u64 = 1_000;

/// The log tells of the end of credentials so often.
pub const CREDENTIALS_WARN_SECONDS: u64 = 24 * 3600;

const _: () = assert!(INTRO_POINTS_PER_INSTANCE_DEFAULT <= INTRO_POINTS_DEFAULT);
const _: () =
    assert!(INSTANCES_MAX as usize + EXTERNAL_INSTANCES_MAX <= LISTEN_INSTANCE_FIRST as usize);
