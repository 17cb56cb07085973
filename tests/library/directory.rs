//! The authorities of the default network.

use std::collections::BTreeSet;

use arti_client::config::dir::NetworkConfig;
use rustbalance_tor::ArtiSettings;
use test_directory::{Directory, folder_of_2019};

/// Returns the network of a process without `[arti]` tables. No socket is opened.
fn default_network() -> NetworkConfig {
    let settings = ArtiSettings::check(&toml::Table::new(), "/nonexistent".as_ref(), None);
    let settings = settings.expect("the defaults are valid");
    settings.config().dir_mgr_config().expect("the defaults are complete").network
}

/// Fails with an arti whose own list of authorities is newer than ours.
#[test]
fn the_default_network_has_sekhmet_for_bastet() {
    let identities = |network: &NetworkConfig| {
        BTreeSet::from_iter(network.authorities().v3idents().iter().map(|key| key.as_hex_upper()))
    };
    let (ours, artis) = (default_network(), NetworkConfig::default());
    let mut expected = identities(&artis);
    assert!(expected.remove("27102BC123E7AF1D4741AE047E160C91ADC76B21"), "bastet");
    assert!(expected.insert("E30CF7B3DFA63FBDC5FC9E46EC75C543AB6D7403".to_owned()), "sekhmet");
    assert_eq!(identities(&ours), expected);
    assert_eq!(ours.authorities().v3idents().len(), 9);
    assert_eq!(ours.fallback_caches(), artis.fallback_caches());
}

/// Five of today's nine keys have signed it, and five are needed.
#[test]
fn the_default_authorities_verify_the_consensus_of_2019() {
    let Some(folder) = folder_of_2019() else { return };
    let directory = Directory::read(&folder);
    let network = default_network();
    let authorities = network.authorities().v3idents();
    assert!(directory.is_signed_by(authorities));
    assert!(!directory.is_signed_by(&[&authorities[..4], &[[0; 20].into(); 5]].concat()));
}
