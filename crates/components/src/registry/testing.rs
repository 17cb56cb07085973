//! Builds registries and services for the unit tests of this crate and of the crate `node`.

use std::sync::Arc;

use rustbalance_onion::ServiceSettings;
use rustbalance_vault::MasterKey;

use super::{CircuitLimits, Common, ServiceOptions, ServiceRegistry, ServiceShared};

/// Returns the options of a service with `points` introduction points for each instance. Its master
/// key is the file `key` in `directory`, which is created if it is missing.
pub fn options(directory: &std::path::Path, key: &str, name: &str, points: u8) -> ServiceOptions {
    let (master, _) =
        MasterKey::load_or_create(&directory.join(key)).expect("the directory is private");
    let keys = Arc::new(master.into());
    let settings =
        ServiceSettings { intro_points_per_instance: points, ..ServiceSettings::new(name) };
    let circuit_limits = CircuitLimits::default();
    ServiceOptions { settings, ports: Vec::new(), circuit_limits, keys }
}

/// Returns an empty registry for a process with one core, whose state directory is `directory`.
pub fn registry(directory: &std::path::Path) -> ServiceRegistry {
    let state_dir = directory.to_owned();
    let instances = std::sync::Arc::new(rustbalance_onion::Instances::new(1, 1));
    ServiceRegistry::new(Common { state_dir, instances, ..Common::default() })
}

/// Makes a service, but does not add it to `registry`. Its master key is the file `key` in the
/// state directory.
pub fn service(registry: &ServiceRegistry, key: &str, name: &str) -> Arc<ServiceShared> {
    let options = options(&registry.common.state_dir, key, name, 3);
    registry.make(options, Vec::new()).expect("no counters yet")
}
