//! Extracts a configuration's [`Workload`], which is all that the crate `host` needs to know of it.

use std::collections::BTreeSet;

use rustbalance_proxy::config::{BackendAddress, PortTarget};
use rustbalance_types::workload::{TurboCount, Workload};

use crate::full::FullConfig;
use crate::settings::{InstanceCount, TurboConfig};

/// Returns the CPUs, ports and files that `config` uses on its machine.
pub fn workload(config: &FullConfig) -> Workload {
    Workload {
        config_file: config.file.clone(),
        state_dir: config.state_dir.clone(),
        turbo: TurboCount::from(&config.turbo),
        cores: config.turbo.cores.clone(),
        is_pinned: config.turbo.pin,
        daemons: config.ctor.instances,
        listener_ports: listener_ports(config),
    }
}

impl From<&TurboConfig> for TurboCount {
    fn from(turbo: &TurboConfig) -> TurboCount {
        let instances = match turbo.instances {
            InstanceCount::Auto => None,
            InstanceCount::Fixed(instances) => Some(instances),
        };
        TurboCount { enabled: turbo.enabled, instances }
    }
}

/// Returns the TCP ports on which RustBalance listens, and the ports of its backends on loopback.
fn listener_ports(config: &FullConfig) -> BTreeSet<u16> {
    let port = |address: &BackendAddress, is_listener: bool| match address {
        BackendAddress::Tcp(address) if is_listener || address.ip().is_loopback() => {
            Some(address.port())
        }
        BackendAddress::Localhost { port } => Some(*port),
        _ => None,
    };
    let own_addresses =
        [config.admin.listen, config.cluster.listen.filter(|_| config.cluster.enabled)];
    let mut ports: BTreeSet<u16> =
        own_addresses.into_iter().flatten().map(|address| address.port()).collect();
    ports.extend(config.listens.iter().filter_map(|listen| port(&listen.address, true)));
    for service_port in config.services.iter().flat_map(|service| &service.ports) {
        if let PortTarget::Backends(backends) = &service_port.target {
            ports.extend(backends.iter().filter_map(|backend| port(&backend.address, false)));
        }
    }
    // Port 0 is not a real port: it lets the kernel choose one.
    ports.remove(&0);
    ports
}
