//! Describes a service with `key = "cluster"`, whose keys another node of the cluster sends. The
//! module `transfer` uses the description to store those keys and to start the service.

use std::path::PathBuf;
use std::time::Duration;

use rustbalance_onion::ServiceSettings;
use rustbalance_proxy::config::{CircuitLimits, PortConfig};

/// A service whose keys come from another node.
#[derive(Clone, Debug)]
pub struct FromCluster {
    /// The service's settings.
    pub settings: ServiceSettings,
    /// The service's virtual ports.
    pub ports: Vec<PortConfig>,
    /// The limits for one client's circuit.
    pub circuit_limits: CircuitLimits,
    /// The file in which a received master key is stored.
    pub key_file: PathBuf,
    /// The file in which received credentials are stored. Credentials allow publishing for some
    /// time periods without the master key.
    pub credentials_file: PathBuf,
    /// The operator is warned this long before the credentials expire.
    pub warn_before: Duration,
}
