//! Describes a service with `key = "cluster"`, whose keys another node of the cluster sends. The
//! module `transfer` uses the description to store those keys and to start the service.

use std::path::PathBuf;
use std::time::Duration;

use rustbalance_config::ServiceConfig;

/// A service whose keys come from another node.
#[derive(Clone, Debug)]
pub struct ReceivingService {
    /// The configuration with which the service starts once its keys have arrived.
    pub config: ServiceConfig,
    /// The file in which a received master key is stored.
    pub key_file: PathBuf,
    /// The file in which received credentials are stored. Credentials allow publishing for some
    /// time periods without the master key.
    pub credentials_file: PathBuf,
    /// The operator is warned this long before the credentials expire.
    pub warn_before: Duration,
}

impl ReceivingService {
    /// The service's name.
    pub fn name(&self) -> &str {
        &self.config.settings.name
    }
}
