//! Services for unit tests, here and in the crate `node`.

use std::sync::Arc;

use rustbalance_onion::ServiceSettings;
use rustbalance_vault::MasterKey;

use super::{CircuitLimits, Common, ServiceOptions, ServiceRegistry, ServiceShared};

/// A service with the key in this directory, of this name, and so many points.
pub fn options(directory: &std::path::Path, key: &str, name: &str, points: u8) -> ServiceOptions {
    let (master, _) =
        MasterKey::load_or_create(&directory.join(key)).expect("the directory is private");
    let keys = Arc::new(master.into());
    let settings =
        ServiceSettings { intro_points_per_instance: points, ..ServiceSettings::new(name) };
    let circuit_limits = CircuitLimits::default();
    ServiceOptions { settings, ports: Vec::new(), circuit_limits, keys }
}

/// No service yet, of a process with one core and its state in this directory.
pub fn registry(directory: &std::path::Path) -> ServiceRegistry {
    let state_dir = directory.to_owned();
    let instances = std::sync::Arc::new(rustbalance_onion::Instances::new(1, 1));
    ServiceRegistry::new(Common { state_dir, instances, ..Common::default() })
}

/// A service that may come, with the key in this file, of this name.
pub fn service(registry: &ServiceRegistry, key: &str, name: &str) -> Arc<ServiceShared> {
    let options = options(&registry.common.state_dir, key, name, 3);
    registry.make(options, Vec::new()).expect("no counters yet")
}
