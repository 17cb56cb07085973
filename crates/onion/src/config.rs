//! Settings of an onion service; `config` checks them before they arrive here.

use std::path::PathBuf;
use std::time::Duration;

pub use rustbalance_vault::{OnionAddress, OnionAddressError};

use crate::limits;

/// Settings of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceSettings {
    /// The service's name in configuration, log and status.
    pub name: String,
    /// Where the `*.auth` files of its authorized clients are; `None` for a public service.
    pub clients_directory: Option<PathBuf>,
    /// Introduction points that each instance keeps.
    pub intro_points_per_instance: u8,
    /// Introduction points in the published descriptor at most.
    pub intro_points_max: u8,
    /// Whether HSDirs get different descriptors where there are more points than one holds.
    pub distinct_descriptors: bool,
    /// INTRODUCE2 a second and burst that an introduction point lets through, where it
    /// supports the DoS extension (rend-spec-v3, EST_INTRO_DOS_EXT). `None`: the relay's default.
    pub intro_dos: Option<IntroDos>,
    /// Streams that one client circuit may have open.
    pub streams_per_circuit_max: u32,
    /// Rendezvous circuits that each core builds at the same time:
    /// [`limits::RENDEZVOUS_BUILDING_MAX`]; only tests set less.
    pub rendezvous_building_max: usize,
    /// Remote instances, whose descriptors are fetched.
    pub remotes: Vec<RemoteConfig>,
    /// How often the publisher asks all HSDirs what they hold; `None`: only when the operator asks.
    pub verify_interval: Option<Duration>,
    /// How often the publisher asks one HSDir, for the theft alarm; `None`: never.
    pub theft_check_interval: Option<Duration>,
    /// How often remote instances are fetched and probed.
    pub remote_interval: RemoteInterval,
    /// The checks against guard discovery.
    pub defence: DefenceSettings,
    /// `None` for a service that hides where it runs.
    pub single_onion: Option<SingleOnion>,
    /// Proof of work.
    pub pow: PowSettings,
}

impl ServiceSettings {
    /// What holds for a service of this name where nothing else is configured.
    pub fn new(name: &str) -> ServiceSettings {
        ServiceSettings {
            name: name.to_owned(),
            clients_directory: None,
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

    /// As most tests want them: a test says what it changes.
    #[cfg(test)]
    pub fn for_tests(name: &str) -> ServiceSettings {
        ServiceSettings {
            intro_points_max: 20,
            streams_per_circuit_max: 8,
            rendezvous_building_max: 8,
            theft_check_interval: None,
            ..ServiceSettings::new(name)
        }
    }
}

/// Single onion mode: `[single_onion]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SingleOnion {
    /// Addresses that may be served so although they were served anonymously.
    pub confirmed: Vec<OnionAddress>,
}

/// The checks against guard discovery: `[defence]`. A zero switches its check off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DefenceSettings {
    /// A rendezvous point is overused above so many times its share of the consensus weight.
    pub rendezvous_use_ratio: u32,
    /// Whether an overused point gets no circuit.
    pub closes_overused: bool,
    /// Bytes of an HSDir's answer that is not the signed descriptor.
    pub hsdir_bytes_max: u64,
    /// Bytes that the streams of a client's circuit may carry.
    pub circuit_bytes_max: u64,
    /// The age at which a client's circuit closes.
    pub circuit_age_max: Duration,
    /// So long without a link is an outage.
    pub no_link: Duration,
    /// So long with only failing circuits is an outage.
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
            no_link: Duration::from_secs(limits::NO_LINK_SECONDS_DEFAULT),
            circuits_failing: Duration::from_secs(limits::CIRCUITS_FAILING_SECONDS_DEFAULT),
        }
    }
}

/// What `[service.pow]` says. Off by default; only a checked configuration turns it on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PowSettings {
    /// Whether descriptors have a puzzle, and introductions wait by effort.
    pub enabled: bool,
    /// Introductions that leave the queue in a second.
    pub queue_rate: u32,
    /// Introductions that leave it at once.
    pub queue_burst: u32,
}

impl Default for PowSettings {
    fn default() -> PowSettings {
        let queue_rate = limits::POW_QUEUE_RATE_DEFAULT;
        let queue_burst = queue_rate * limits::POW_QUEUE_BURST_SECONDS;
        PowSettings { enabled: false, queue_rate, queue_burst }
    }
}

/// Parameters of the introduction points' DoS defence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IntroDos {
    /// INTRODUCE2 cells a second.
    pub rate_per_second: u32,
    /// INTRODUCE2 cells in a burst.
    pub burst: u32,
}

/// How often remote instances are fetched and probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteInterval {
    /// Between two probes of their points, and between two fetches after something has changed.
    pub min: Duration,
    /// Between two fetches while nothing changes.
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

/// A remote instance: an onion service in OnionBalance's instance mode, whose descriptor is
/// fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteConfig {
    /// Its own address.
    pub address: OnionAddress,
    /// Its name in log and status.
    pub name: String,
    /// Its share of the points beside those of the others, 1 to `REMOTE_WEIGHT_MAX`.
    pub weight: u16,
    /// Whether the relays of its points are asked if they still have them.
    pub probe: bool,
    /// The file `.auth_private` with which its descriptor is read, if it has authorized clients.
    pub client_key: Option<PathBuf>,
}

impl RemoteConfig {
    /// The remote instance number `number` of a service, at the address that the operator typed.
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
