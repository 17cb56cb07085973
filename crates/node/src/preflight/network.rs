//! Looks for what would keep the process from the Tor network or from its clients, for `check` and
//! `doctor`. A start does not depend on any of it: the process waits, and its status says the same.

use rustbalance_config::{ControlAddress, FullConfig};
use rustbalance_proxy::config::BackendAddress;
use rustbalance_runtime::listen::is_unassigned;
use rustbalance_tor::network::{missing_route, try_proxy};
use rustbalance_tor::{ArtiSettings, protocols};

/// Returns a warning if relays are dialled over IPv4 alone, and the first stack has no route.
pub fn route_warning(config: &FullConfig) -> Option<String> {
    missing_route(&arti(config)?, config.turbo.source_addresses.first().copied())
}

/// Asks the `outbound_proxy`, if there is one, for a connection to a relay. Returns a sentence on
/// the result.
pub fn proxy_result(config: &FullConfig) -> Option<Result<String, String>> {
    Some(match try_proxy(&arti(config)?, config.turbo.source_addresses.first().copied())? {
        Ok(address) => Ok(format!("the outbound_proxy {address} reaches a relay")),
        Err(failure) => Err(failure.to_string()),
    })
}

/// Returns the subprotocols that the cached consensus asks for, and that this program lacks.
pub fn missing_protocols(config: &FullConfig) -> Option<protocols::MissingProtocols> {
    protocols::cached(&arti(config)?)
}

/// Returns a warning for each address to listen at that this machine does not have now.
pub fn address_warnings(config: &FullConfig) -> Vec<String> {
    let mut addresses = Vec::from_iter(config.admin.listen.map(|at| ("[admin] listen", at)));
    if let Some(ControlAddress::Tcp(address)) = &config.control.listen {
        addresses.push(("[control] listen", *address));
    }
    for listen in &config.listens {
        if let BackendAddress::Tcp(address) = &listen.address {
            addresses.push(("[[listen]]", *address));
        }
    }
    addresses.retain(|(_, address)| is_unassigned(*address));
    let warning = |(key, address)| {
        format!("{key}: this machine lacks the address {address}; it is served once it is assigned")
    };
    addresses.into_iter().map(warning).collect()
}

fn arti(config: &FullConfig) -> Option<ArtiSettings> {
    ArtiSettings::check(&config.arti, &config.state_dir, None).ok()
}
