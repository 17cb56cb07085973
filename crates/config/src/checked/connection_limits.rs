//! Warns of a server whose `connections_max` is not its limit: each port counts only its own
//! connections, so the limits of several ports add up.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use rustbalance_proxy::config::{BackendAddress, BackendConfig, PortTarget};

use crate::service::ServiceConfig;

/// Returns a warning for each server that several ports use, if any of them limits it.
pub(super) fn warnings(services: &[ServiceConfig]) -> Vec<String> {
    let mut servers = BTreeMap::<String, Vec<(String, &BackendConfig)>>::new();
    for service in services {
        for port in &service.ports {
            let PortTarget::Backends(backends) = &port.target else { continue };
            for backend in backends {
                let place = format!("{}:{}", service.settings.name, port.virtual_first);
                servers.entry(server(&backend.address)).or_default().push((place, backend));
            }
        }
    }
    servers.values().filter_map(|uses| warning(uses)).collect()
}

/// Returns one text for the addresses that lead to one server.
fn server(address: &BackendAddress) -> String {
    match address {
        BackendAddress::Localhost { port } => format!("{}:{port}", Ipv4Addr::LOCALHOST),
        other => other.to_string(),
    }
}

/// Returns the warning for the `uses` of one server, each with its service and port.
fn warning(uses: &[(String, &BackendConfig)]) -> Option<String> {
    let limits = || uses.iter().map(|(_, backend)| backend.connections_max.map(u64::from));
    if uses.len() < 2 || limits().all(|limit| limit.is_none()) {
        return None;
    }
    let sum: Option<u64> = limits().sum();
    let sum = sum.map_or("any number of".to_owned(), |sum| sum.to_string());
    let parts = uses.iter().map(|(place, backend)| match backend.connections_max {
        Some(max) => format!("{max} from {place}"),
        None => format!("no limit for {place}"),
    });
    Some(format!(
        "connections_max counts for each port by itself, so the backend {} may get {sum} \
         connections ({}); choose limits whose sum it can take",
        uses[0].1.address.in_log(),
        Vec::from_iter(parts).join(", ")
    ))
}
