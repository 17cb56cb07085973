//! [`ServiceConfig`], a checked `[[service]]`. The components run a service from this one type.

use std::path::PathBuf;

use rustbalance_onion::config::ServiceSettings;
use rustbalance_proxy::config::{CircuitLimits, PortConfig};

/// A service: one onion address.
#[derive(Clone, Debug)]
pub struct ServiceConfig {
    /// The service's name, and the settings that `rustbalance-onion` needs. They have a copy of
    /// `[defence]` and `[single_onion]`.
    pub settings: ServiceSettings,
    /// The key file. With `None`, a key is generated in the state directory; see
    /// [`FullConfig::key_file`](crate::FullConfig::key_file).
    pub key_path: Option<PathBuf>,
    /// The credentials file that replaces the key, if any.
    pub credentials_path: Option<PathBuf>,
    /// Whether the service gets its key from another node of the cluster (`key = "cluster"`).
    pub has_clusters_key: bool,
    /// `[service.clients] public`: the service is meant to be public, even if there is a C tor
    /// `authorized_clients` directory with clients next to its key file.
    pub is_declared_public: bool,
    /// The limits of each client circuit.
    pub circuit_limits: CircuitLimits,
    /// The ports: at least one, with ranges that do not overlap.
    pub ports: Vec<PortConfig>,
    /// The file to which the onion address is written.
    pub hostname_file: Option<PathBuf>,
    /// The number of instances that keep introduction points, if the key is set.
    pub intro_instances: Option<u16>,
    /// How the process reaches relays. The state directory remembers that for each address.
    pub link_route: LinkRoute,
    /// `direct_links`: the route may hide the machine less than an earlier one of the address.
    pub has_direct_links: bool,
}

/// How the links to relays leave the machine. A later route hides more of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkRoute {
    /// From the address that the kernel chooses.
    #[default]
    Direct,
    /// From `[turbo] source_addresses`, which may be a tunnel's.
    SourceAddresses,
    /// Through `[arti.channel] outbound_proxy`.
    Proxy,
}

impl ServiceConfig {
    /// Returns a service with the defaults of all other keys.
    pub fn new(settings: ServiceSettings, ports: Vec<PortConfig>) -> ServiceConfig {
        ServiceConfig {
            settings,
            key_path: None,
            credentials_path: None,
            has_clusters_key: false,
            is_declared_public: false,
            circuit_limits: CircuitLimits::default(),
            ports,
            hostname_file: None,
            intro_instances: None,
            link_route: LinkRoute::Direct,
            has_direct_links: false,
        }
    }

    /// Whether the service has this virtual port.
    pub(crate) fn has_port(&self, port: u16) -> bool {
        self.ports.iter().any(|range| (range.virtual_first..=range.virtual_last).contains(&port))
    }
}
