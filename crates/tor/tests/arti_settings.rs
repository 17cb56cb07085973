//! The tables of `[arti]`, as the program reads them.
//!
//! Not among the unit tests: serde makes 13,000 functions of arti's configuration, and here they
//! are the library's.

use std::path::Path;

use rustbalance_tor::ArtiSettings;
use rustbalance_tor::config::without_effect;

fn check(text: &str) -> Result<ArtiSettings, Vec<String>> {
    let table: toml::Table = text.parse().expect("the test's TOML is well-formed");
    ArtiSettings::check(&table, Path::new("/nonexistent/rustbalance"), None)
        .map_err(|errors| errors.iter().map(ToString::to_string).collect())
}

#[test]
fn vanguards_are_full_unless_asked_otherwise() {
    assert_eq!(check("").expect("no table is a fine table").vanguards(), "full");
    let lite = check("[vanguards]\nmode = \"lite\"").expect("lite is a mode");
    assert_eq!(lite.vanguards(), "lite");
}

#[test]
fn arti_builds_no_circuit_to_measure_build_times() {
    let settings = check("").expect("no table is a fine table");
    let directory = settings.config().dir_mgr_config().expect("it is complete");
    let params = tor_netdir::params::NetParameters::from_map(&directory.override_net_params);
    assert_eq!(params.cbt_max_open_circuits_for_testing.get(), 0);
}

#[test]
fn unknown_keys_are_errors() {
    let errors = check("[path_rules]\nipv4_subnet_family_prefxi = 33").expect_err("a typo");
    assert!(errors[0].contains("path_rules.ipv4_subnet_family_prefxi"), "{errors:?}");
    let errors = check("[no_such_table]\nx = 1").expect_err("no such table");
    assert!(errors[0].contains("no_such_table"), "{errors:?}");
}

#[test]
fn storage_is_ours() {
    let errors = check("[storage]\ncache_dir = \"/tmp\"").expect_err("storage is refused");
    assert!(errors[0].contains("state_dir"), "{errors:?}");
}

#[test]
fn a_restriction_of_guards_is_known_to_us_as_well() {
    let free = check("").expect("no table is a fine table");
    assert_eq!(free.reachable(), ["0.0.0.0/0:*".parse().expect("a pattern")]);
    let both = check("[path_rules]\nreachable_addrs = [\"*:443\", \"[::]/0:80\"]");
    let both = both.expect("they are patterns").reachable_addrs();
    let allows = |text: &str| (both.allows)(&text.parse().expect("an address"));
    assert!(allows("192.0.2.1:443") && allows("[2001:db8::1]:80") && !allows("[2001:db8::1]:443"));
    let bound = check("[path_rules]\nreachable_addrs = [\"192.0.2.0/24:443\"]");
    let bound = bound.expect("it is a pattern");
    assert_eq!(bound.reachable(), ["192.0.2.0/24:443".parse().expect("a pattern")]);
}

#[test]
fn the_memory_of_queues_is_bounded_as_configured_or_as_c_tor_does() {
    let free = check("").expect("no table is a fine table");
    let bound = check("[system.memory]\nmax = \"300 MB\"").expect("it is an amount");
    assert_ne!(free.memory(), bound.memory());
    let unlimited = tor_memquota::ConfigBuilder::default().max(usize::MAX).build();
    assert_ne!(*free.memory(), unlimited.expect("it is off"));
    check("[system.memory]\nmax = \"some\"").expect_err("no amount");
    let kept = bound.clone().bounded(100_000_000);
    assert_eq!(kept.memory(), bound.memory(), "what the user wrote holds");
    assert_ne!(free.clone().bounded(100_000_000).memory(), free.memory());
}

#[test]
fn a_wrong_value_is_refused_in_artis_words() {
    let errors = check("[vanguards]\nmode = \"some\"").expect_err("no such mode");
    assert!(errors[0].contains("vanguards.mode"), "{errors:?}");
}

#[test]
fn a_key_without_effect_is_taken_and_named() {
    for (text, named) in [
        ("[stream_timeouts]\nconnect_timeout = \"5 s\"", "stream_timeouts"),
        ("[address_filter]\nallow_resolving_local_addrs = true", "allow_resolving_local_addrs"),
        ("[address_filter]\nallow_onion_addrs = false", "allow_onion_addrs"),
        ("[path_rules]\nlong_lived_ports = [22]", "long_lived_ports"),
        ("[override_net_params]\ncbtmintimeuot = 5", "cbtmintimeuot"),
        ("[override_net_params]\ncbtmintimeout = 5\nDoSConnectionEnabled = 1", "DoSConnection"),
    ] {
        check(text).expect(text);
        let found: Vec<_> = without_effect(&text.parse().expect("it is TOML")).collect();
        assert!(matches!(&found[..], [one] if one.contains(named)), "{text}: {found:?}");
    }
}

#[test]
fn bridges_are_refused() {
    for (text, named) in [
        ("[bridges]\nenabled = true", "bridge"),
        (
            "[bridges]\nbridges = [\"192.0.2.1:443 0123456789ABCDEF0123456789ABCDEF01234567\"]",
            "bridge",
        ),
        ("[[bridges.transports]]\nprotocols = [\"obfs4\"]", "transports"),
    ] {
        let errors = check(text).expect_err(text);
        assert!(errors[0].contains(named), "{text}: {errors:?}");
    }
}

#[test]
fn the_password_of_a_proxy_is_in_no_error() {
    for proxy in ["socks5://me:hunter2@[::1:9", "socks5://me:hunter2@127.0.0.1:9/path"] {
        let errors = check(&format!("[channel]\noutbound_proxy = {proxy:?}")).expect_err(proxy);
        let said = errors.concat();
        assert!(said.contains("outbound_proxy") && !said.contains("hunter2"), "{said}");
    }
}
