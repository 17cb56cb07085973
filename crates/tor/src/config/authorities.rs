//! The default directory authorities and fallback directories, which `config.rs` puts into
//! `[arti.tor_network]`. The lists are arti's built-in ones, without the authorities whose keys the
//! Tor Project has withdrawn since that version of arti was released.

use arti_client::config::dir::{FallbackDir, NetworkConfig};
use tor_linkspec::{HasAddrs as _, HasRelayIdsLegacy as _};

/// The identities of the authorities whose signatures on a consensus do not count. The only entry
/// is `bastet`, which tor 0.4.9.17 removed after a possible compromise.
const WITHDRAWN: [&str; 1] = ["27102BC123E7AF1D4741AE047E160C91ADC76B21"];

/// Returns the value of `authorities.v3idents`.
pub(super) fn identities() -> toml::Value {
    let network = NetworkConfig::default();
    let listed = network.authorities().v3idents().iter().map(|identity| identity.as_hex_upper());
    let trusted = listed.filter(|identity| !WITHDRAWN.contains(&identity.as_str()));
    trusted.collect::<Vec<String>>().into()
}

/// Returns the value of `fallback_caches`: arti's own list.
pub(super) fn fallback_caches() -> toml::Value {
    let network = NetworkConfig::default();
    network.fallback_caches().iter().map(fallback_cache).collect::<Vec<toml::Table>>().into()
}

fn fallback_cache(cache: &FallbackDir) -> toml::Table {
    let orports: Vec<String> = cache.addrs().map(|address| address.to_string()).collect();
    toml::Table::from_iter([
        ("rsa_identity".to_owned(), cache.rsa_identity().as_hex_upper().into()),
        ("ed_identity".to_owned(), cache.ed_identity().to_string().into()),
        ("orports".to_owned(), orports.into()),
    ])
}
