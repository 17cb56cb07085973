//! A configured service that waits for its keys.

use std::path::PathBuf;
use std::time::Duration;

use rustbalance_onion::ServiceSettings;
use rustbalance_proxy::config::{CircuitLimits, PortConfig};

/// A service whose keys come from another node.
#[derive(Clone, Debug)]
pub struct FromCluster {
    /// How it is served.
    pub settings: ServiceSettings,
    /// Its ports.
    pub ports: Vec<PortConfig>,
    /// What one client's circuit may do.
    pub circuit_limits: CircuitLimits,
    /// Where its master key is kept, if that comes.
    pub key_file: PathBuf,
    /// Where credentials are kept, if these come.
    pub credentials_file: PathBuf,
    /// How long before the credentials expire the operator is warned.
    pub warn_before: Duration,
}
