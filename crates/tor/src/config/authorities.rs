//! The default directory authorities and fallback directories, which `config.rs` puts into
//! `[arti.tor_network]`. The authorities replace the outdated list of the arti that we link.
//!
//! The authorities' addresses are left alone, since a client of arti dials no authority.

use arti_client::config::dir::{FallbackDir, NetworkConfig};
use tor_linkspec::{HasAddrs as _, HasRelayIdsLegacy as _};

/// The identities of the authorities, as in arti 2.9.0. tor 0.4.9.17 has the first eight.
///
/// More than half must sign a consensus: five, as for that tor. arti's request for a consensus
/// names no authority, so a cache sees this list only in the certificates that are fetched.
const IDENTITIES: [&str; 9] = [
    "0232AF901C31A04EE9848595AF9BB7620D4C5B2E", // dannenberg
    "E8A9C45EDE6D711294FADF8E7951F4DE6CA56B58", // dizum
    "70849B868D606BAECFB6128C5E3D782029AA394F", // faravahar
    "ED03BB616EB2F60BEC80151114BB25CEF515B226", // gabelmoo
    "23D15D965BC35114467363C165C4F724B64B4F66", // longclaw
    "49015F787433103580E3B66A1707A00E60F2D15B", // maatuska
    "F533C81CEF0BC0267857C99B2F471ADF249FA232", // moria1
    "2F3DF9CA0E5D36F2685A2DA67184EB8DCB8CBA8C", // tor26
    "E30CF7B3DFA63FBDC5FC9E46EC75C543AB6D7403", // sekhmet
];

/// Returns the value of `authorities.v3idents`.
pub(super) fn identities() -> toml::Value {
    IDENTITIES.to_vec().into()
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
