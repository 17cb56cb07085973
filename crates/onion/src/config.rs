//! The settings of an onion service. The crate `config` reads them from the configuration, and
//! validates them.

use std::path::PathBuf;
use std::time::Duration;

pub use rustbalance_vault::{OnionAddress, OnionAddressError};

use crate::limits;

/// Settings of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceSettings {
    /// The service's name in configuration, log and status.
    pub name: String,
    /// The directory with the `*.auth` files of the authorized clients; `None` for a public
    /// service.
    pub clients_directory: Option<PathBuf>,
    /// The addresses under which a [frontend](crate::frontend) publishes this service's points.
    pub master_addresses: Vec<OnionAddress>,
    /// The number of introduction points that each instance keeps.
    pub intro_points_per_instance: u8,
    /// The maximum number of introduction points in a published descriptor.
    pub intro_points_max: u8,
    /// Whether different HSDirs get different descriptors if the service has more introduction
    /// points than fit in one descriptor.
    pub distinct_descriptors: bool,
    /// The rate limit for INTRODUCE2 cells. Each introduction point is asked to enforce it, if the
    /// relay supports the DoS extension (rend-spec-v3, EST_INTRO_DOS_EXT). With `None` the relay
    /// uses its default.
    pub intro_dos: Option<IntroDos>,
    /// The maximum number of open streams on one client's circuit.
    pub streams_per_circuit_max: u32,
    /// The maximum number of rendezvous circuits that each core builds at the same time. It is
    /// [`limits::RENDEZVOUS_BUILDING_MAX`], except in tests.
    pub rendezvous_building_max: usize,
    /// The remote instances: other onion services whose introduction points this service publishes.
    pub remotes: Vec<RemoteConfig>,
    /// How often the publisher asks all HSDirs which descriptor they hold. With `None` it does so
    /// only at the operator's request.
    pub verify_interval: Option<Duration>,
    /// How often the publisher fetches the descriptor from a single HSDir, to detect that someone
    /// else publishes with a stolen key. With `None` it never does.
    pub theft_check_interval: Option<Duration>,
    /// How often the remote instances' descriptors are fetched, and their introduction points
    /// probed.
    pub remote_interval: RemoteInterval,
    /// The checks against guard discovery.
    pub defence: DefenceSettings,
    /// The settings of single onion mode; `None` for an ordinary service, which hides its location.
    pub single_onion: Option<SingleOnion>,
    /// The settings of the proof-of-work defence.
    pub pow: PowSettings,
}

impl ServiceSettings {
    /// Returns the default settings for a service with this name.
    pub fn new(name: &str) -> ServiceSettings {
        ServiceSettings {
            name: name.to_owned(),
            clients_directory: None,
            master_addresses: Vec::new(),
            intro_points_per_instance: limits::INTRO_POINTS_PER_INSTANCE_DEFAULT,
            intro_points_max: limits::INTRO_POINTS_DEFAULT,
            distinct_descriptors: true,
            intro_dos: None,
            streams_per_circuit_max: limits::STREAMS_PER_CIRCUIT_DEFAULT,
            rendezvous_building_max: limits::RENDEZVOUS_BUILDING_MAX,
            remotes: Vec::new(),
            verify_interval: None,
            theft_check_interval: Some(Duration::from_secs(limits::THEFT_CHECK_SECONDS_DEFAULT)),
            remote_interval: RemoteInterval::default(),
            defence: DefenceSettings::default(),
            single_onion: None,
            pow: PowSettings::default(),
        }
    }

    /// Whether the service is an instance of a [frontend](crate::frontend).
    pub fn has_frontend(&self) -> bool {
        !self.master_addresses.is_empty()
    }

    /// Returns the settings that suit most tests. A test overrides the fields that matter to it.
    #[cfg(test)]
    pub(crate) fn for_tests(name: &str) -> ServiceSettings {
        ServiceSettings {
            intro_points_max: 20,
            streams_per_circuit_max: 8,
            rendezvous_building_max: 8,
            theft_check_interval: None,
            ..ServiceSettings::new(name)
        }
    }
}

/// The settings of single onion mode, in which a service does not hide its location: the table
/// `[single_onion]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SingleOnion {
    /// Onion addresses that were once served anonymously, and for which the operator has confirmed
    /// that their location may become public.
    pub confirmed: Vec<OnionAddress>,
}

/// The thresholds of the checks against guard discovery: the table `[defence]`. A threshold of zero
/// switches its check off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DefenceSettings {
    /// A rendezvous point counts as overused if clients choose it more than this many times as
    /// often as its consensus weight predicts.
    pub rendezvous_use_ratio: u32,
    /// Whether the service refuses to build circuits to an overused rendezvous point.
    pub closes_overused: bool,
    /// An HSDir's answer of more than this many bytes is reported as a possible attack. A correctly
    /// signed descriptor is never reported, whatever its size.
    pub hsdir_bytes_max: u64,
    /// A client's circuit is closed when its streams have carried this many bytes.
    pub circuit_bytes_max: u64,
    /// The age at which a client's circuit closes.
    pub circuit_age_max: Duration,
    /// Whether a circuit of that age closes even with open streams: the operator has set the age.
    pub age_cuts_streams: bool,
    /// Having no link to any relay for this long counts as an outage.
    pub no_link: Duration,
    /// If all circuits to clients fail for this long, that counts as an outage.
    pub circuits_failing: Duration,
}

impl Default for DefenceSettings {
    fn default() -> DefenceSettings {
        DefenceSettings {
            rendezvous_use_ratio: limits::RENDEZVOUS_USE_RATIO_DEFAULT,
            closes_overused: false,
            hsdir_bytes_max: limits::HSDIR_ANSWER_BYTES_DEFAULT,
            circuit_bytes_max: 0,
            circuit_age_max: Duration::from_secs(limits::CIRCUIT_AGE_SECONDS_DEFAULT),
            age_cuts_streams: false,
            no_link: Duration::from_secs(limits::NO_LINK_SECONDS_DEFAULT),
            circuits_failing: Duration::from_secs(limits::CIRCUITS_FAILING_SECONDS_DEFAULT),
        }
    }
}

/// The settings of the proof-of-work defence: the table `[service.pow]`. The defence is off by
/// default; only a validated configuration turns it on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PowSettings {
    /// Whether descriptors announce a puzzle, and introductions wait in a queue that is ordered by
    /// the effort of their solutions.
    pub enabled: bool,
    /// How many introductions are taken from the queue per second. `None` stands for `"auto"`: the
    /// rate follows the rendezvous that guards and cores complete.
    pub queue_rate: Option<u32>,
    /// How many introductions may be taken from the queue in one burst.
    pub queue_burst: u32,
}

impl Default for PowSettings {
    fn default() -> PowSettings {
        let queue_burst = limits::POW_QUEUE_RATE_DEFAULT * limits::POW_QUEUE_BURST_SECONDS;
        PowSettings { enabled: false, queue_rate: None, queue_burst }
    }
}

/// Parameters of the introduction points' DoS defence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IntroDos {
    /// How many INTRODUCE2 cells an introduction point lets through per second.
    pub rate_per_second: u32,
    /// How many INTRODUCE2 cells an introduction point lets through in one burst.
    pub burst: u32,
}

/// How often the descriptors of remote instances are fetched, and their introduction points probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteInterval {
    /// The time between two probes of an instance's introduction points. It is also the time
    /// between two fetches of its descriptor after something has changed.
    pub min: Duration,
    /// The time between two fetches of the descriptor while nothing changes.
    pub max: Duration,
}

impl Default for RemoteInterval {
    fn default() -> RemoteInterval {
        RemoteInterval {
            min: Duration::from_secs(limits::REMOTE_INTERVAL_SECONDS_MIN_DEFAULT),
            max: Duration::from_secs(limits::REMOTE_INTERVAL_SECONDS_MAX_DEFAULT),
        }
    }
}

/// A remote instance: another onion service that runs in OnionBalance's instance mode. This service
/// fetches that service's descriptor, and publishes the introduction points in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteConfig {
    /// The instance's own onion address.
    pub address: OnionAddress,
    /// The instance's name in log and status.
    pub name: String,
    /// The instance's share of the published introduction points, relative to the other instances:
    /// 1 to `REMOTE_WEIGHT_MAX`.
    pub weight: u16,
    /// Whether to probe the instance's introduction points: to ask each relay whether the point
    /// still exists.
    pub probe: bool,
    /// The `.auth_private` file with the key that decrypts the instance's descriptor, if the
    /// instance requires client authorization.
    pub client_key: Option<PathBuf>,
}

impl RemoteConfig {
    /// Returns the default settings for a remote instance at `address`, which is parsed as an onion
    /// address. The instance is named `remote-{number}`.
    ///
    /// # Errors
    /// [`OnionAddressError`].
    pub fn new(address: &str, number: usize) -> Result<RemoteConfig, OnionAddressError> {
        let address = address.parse()?;
        Ok(RemoteConfig {
            address,
            name: format!("remote-{number}"),
            weight: 1,
            probe: true,
            client_key: None,
        })
    }
}
