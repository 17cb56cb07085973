//! The limits and defaults of this crate. Const assertions check the relations between them.

mod backends;
mod client_probe;
mod cluster;
mod eviction;
mod pow;
mod remote;
mod service;
mod verification;

pub(crate) use self::backends::*;
pub use self::client_probe::*;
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

/// A relay counts as *overused* when its share of all rendezvous is more than this many times its
/// share of the consensus weight. Overuse is a sign of a guard discovery attack.
pub const RENDEZVOUS_USE_RATIO_DEFAULT: u32 = 5;

/// No relay counts as overused before this many rendezvous in total: a smaller sample is noise.
pub(crate) const RENDEZVOUS_USES_MIN: u32 = 1000;

/// A relay does not count as overused before it was the rendezvous point this many times.
pub(crate) const RENDEZVOUS_POINT_USES_MIN: u32 = 100;

/// After this many rendezvous in total, every relay's count is halved, so that old uses fade. This
/// also bounds the table of counts.
pub(crate) const RENDEZVOUS_USES_HALVED_AT: u32 = 20_000;

/// The share of the consensus weight that is assumed for all unlisted relays together. A client
/// with a newer consensus may choose a rendezvous point that ours does not list.
pub(crate) const RENDEZVOUS_UNLISTED_SHARE: f64 = 0.01;

/// The default size limit of an HSDir's response. It does not apply to a correctly signed
/// descriptor.
pub const HSDIR_ANSWER_BYTES_DEFAULT: u64 = 30 << 10;

/// The default age at which a client's circuit is closed, once it has no stream.
pub const CIRCUIT_AGE_SECONDS_DEFAULT: u64 = 24 * 3600;

/// How often a circuit beyond that age is checked for streams.
pub(crate) const CIRCUIT_AGE_POLL_SECONDS: u64 = 5;

/// By default, an outage is reported after this long without a connection to any relay.
pub const NO_LINK_SECONDS_DEFAULT: u64 = 15;

/// By default, an outage is reported when all clients' circuits have failed for this long.
pub const CIRCUITS_FAILING_SECONDS_DEFAULT: u64 = 30;

/// The shortest time between two warnings about the same sign of an attack, so that an attacker
/// cannot fill the log.
pub(crate) const DEFENCE_WARNING_SECONDS: u64 = 600;

/// An instance that is being removed closes its introduction points one by one, within this time.
/// The points close apart because a relay may delay a DESTROY cell that closely follows another.
/// The time can be long, because no descriptor lists these points any more.
pub(crate) const POINTS_LEAVE_MS_MAX: u64 = 60_000;
/// The longest pause between closing two of the points, within [`POINTS_LEAVE_MS_MAX`].
pub(crate) const POINT_LEAVE_GAP_MS_MAX: u64 = 1_000;

/// How often the same warning about a service's keys is repeated, such as that its credentials for
/// publishing expire.
pub(crate) const CREDENTIALS_WARN_SECONDS: u64 = 24 * 3600;

const _: () =
    assert!(INSTANCES_MAX as usize + EXTERNAL_INSTANCES_MAX <= LISTEN_INSTANCE_FIRST as usize);
