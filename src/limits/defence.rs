//! Bounds of the checks against guard discovery. The defaults are those of the vanguards add-on.

/// A rendezvous point is overused above so many times its share of the consensus weight.
pub(crate) const RENDEZVOUS_USE_RATIO_DEFAULT: u32 = 5;

/// Uses of all rendezvous points before any is overused: shares of fewer uses are chance.
pub(crate) const RENDEZVOUS_USES_MIN: u32 = 1000;

/// Uses of one rendezvous point before it is overused.
pub(crate) const RENDEZVOUS_POINT_USES_MIN: u32 = 100;

/// At so many uses all counts are halved, so that old ones fade. This also bounds the table.
pub(crate) const RENDEZVOUS_USES_HALVED_AT: u32 = 20_000;

/// The share of all relays together that the consensus does not list: a client's may be newer.
pub(crate) const RENDEZVOUS_UNLISTED_SHARE: f64 = 0.01;

/// Bytes of an HSDir's answer, unless the answer is a descriptor that its service has signed.
pub(crate) const HSDIR_ANSWER_BYTES_DEFAULT: u64 = 30 << 10;

/// The age at which a client's circuit closes.
pub(crate) const CIRCUIT_AGE_SECONDS_DEFAULT: u64 = 24 * 3600;

/// So long without a link is an outage.
pub(crate) const NO_LINK_SECONDS_DEFAULT: u64 = 15;

/// So long with only failing circuits is an outage.
pub(crate) const CIRCUITS_FAILING_SECONDS_DEFAULT: u64 = 30;

/// The longest time in `[defence]`: a year.
pub(crate) const DEFENCE_SECONDS_MAX: u64 = 365 * 24 * 3600;

/// Between two warnings of one check: an attacker causes the findings, and shall not fill the log.
pub(crate) const DEFENCE_WARNING_SECONDS: u64 = 600;
