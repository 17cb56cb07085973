//! Builds registries and services for the unit tests of this crate and of the crate `node`.

use std::path::Path;
use std::sync::Arc;

use rustbalance_config::ServiceConfig;
use rustbalance_onion::ServiceSettings;
use rustbalance_vault::{MasterKey, ServiceKeys};

use super::{Common, ServiceRegistry, ServiceShared};

/// Returns the master key in the file `key` of `directory`, which is created if it is missing.
pub(crate) fn keys(directory: &Path, key: &str) -> Arc<ServiceKeys> {
    let (master, _) =
        MasterKey::load_or_create(&directory.join(key)).expect("the directory is private");
    Arc::new(master.into())
}

/// Returns the settings of a service with `points` introduction points for each instance.
pub(crate) fn settings(name: &str, points: u8) -> ServiceSettings {
    ServiceSettings { intro_points_per_instance: points, ..ServiceSettings::new(name) }
}

/// Returns an empty registry for a process with one core, whose state directory is `directory`.
pub(crate) fn registry(directory: &Path) -> ServiceRegistry {
    let state_dir = directory.to_owned();
    let instances = Arc::new(rustbalance_onion::Instances::new(1, 1));
    ServiceRegistry::new(Common { state_dir, instances, ..Common::default() })
}

/// Makes a service, but does not add it to `registry`. Its master key is the file `key` in the
/// state directory.
pub(crate) fn service(registry: &ServiceRegistry, key: &str, name: &str) -> Arc<ServiceShared> {
    service_with_keys(registry, keys(&registry.common.state_dir, key), name)
}

/// As [`service`], with these keys.
pub(crate) fn service_with_keys(
    registry: &ServiceRegistry,
    keys: Arc<ServiceKeys>,
    name: &str,
) -> Arc<ServiceShared> {
    let config = ServiceConfig::new(settings(name, 3), Vec::new());
    registry.make(config, keys, Vec::new()).expect("no counters yet")
}
