//! Looks up the route to the relays, for `check` and `doctor`. A start does not depend on it: the
//! process waits for its network, and its status says the same.

use rustbalance_config::FullConfig;
use rustbalance_tor::ArtiSettings;
use rustbalance_tor::network::missing_route;

/// Returns a warning if relays are dialled over IPv4 alone, and the first stack has no route.
pub fn route_warning(config: &FullConfig) -> Option<String> {
    let arti = ArtiSettings::check(&config.arti, &config.state_dir, None).ok()?;
    missing_route(&arti, config.turbo.source_addresses.first().copied())
}
