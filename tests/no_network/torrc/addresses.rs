//! Addresses in tor's spellings, and the rule that what an import prints passes `check`.

use std::net::ToSocketAddrs as _;

use kit::{NO_NETWORK, Place};

use super::{SERVICE, assert_line_refused, assert_read_as_by_tor, follow, import, place};
use crate::common::assert_only_says;

/// Returns the tables for these further lines, which tor takes and which pass `check`.
fn checked(lines: &str) -> toml::Table {
    let place = place();
    let torrc = format!("{SERVICE}{lines}\n");
    let found = assert_read_as_by_tor(&place, &torrc);
    follow(&place, &import(&place, torrc).out).ok();
    found
}

/// tor hands these hosts to getaddrinfo(3), and so does the test. None of them is a name.
#[test]
fn a_numeric_host_has_the_address_that_the_c_library_gives_tor() {
    let hosts =
        ["127.1", "127.1.258", "0x7F.0XA", "127.0.0.010", "2130706435", "0", "::ffff:127.0.0.1"];
    let hosts = [&hosts[..], &["0:0:0:0:0:0:0:1", "fe80::1%1", "fe80::2%lo"]].concat();
    let lines = hosts.iter().map(|host| format!("HiddenServicePort 81 {host}:+082\n"));
    let resolved = |host: &&str| Some((*host, 82).to_socket_addrs().ok()?.next()?.to_string());
    let expected = hosts.iter().map(resolved).collect::<Option<Vec<_>>>().expect("all are numeric");
    let found = checked(&lines.collect::<String>());
    assert_eq!(found["service"][0]["port"][1]["backends"], expected.into());

    let found = checked("HiddenServicePort 81 [::ffff:127.0.0.010]\nSocks5Proxy LocalHost:9");
    let backend = &found["service"][0]["port"][1]["backends"][0];
    assert_eq!(backend.as_str(), Some("[::ffff:127.0.0.10]:81"));
    assert_eq!(found["arti"]["channel"]["outbound_proxy"].as_str(), Some("socks5://127.0.0.1:9"));
}

#[test]
fn the_source_address_is_the_one_that_tor_binds_its_links_to() {
    for (lines, source) in [
        ("OutboundBindAddress 0.0.0.0\nOutboundBindAddress [::]", None),
        ("OutboundBindAddress 0.0.0.0\nOutboundBindAddress 127.0.0.2", Some("127.0.0.2")),
        ("OutboundBindAddressOR 0.0.0.0\nOutboundBindAddress 127.0.0.2", Some("127.0.0.2")),
        ("OutboundBindAddressOR [::1]\nOutboundBindAddress 127.0.0.2", Some("127.0.0.2")),
        ("OutboundBindAddress 127.0.0.2\nSocks5Proxy [::1]:9", None),
    ] {
        let found = checked(lines);
        let ours = found.get("turbo").and_then(|turbo| turbo["source_addresses"][0].as_str());
        assert_eq!(ours, source, "{lines}");
    }
    let place = place();
    for address in ["224.0.0.1", "255.255.255.255", "127.1"] {
        assert_line_refused(&place, &format!("OutboundBindAddress {address}"), "torrc:3: ");
    }
}

#[test]
fn the_other_imports_print_what_check_accepts_or_name_the_key() {
    let place = Place::new();
    let instance = place.new_key("instance.key");
    place.new_key("master.key");
    let old = format!(
        "[master]\nidentity_key_path = 'master.key'\n[target]\nonion_address = '{instance}'\n\
         [publish]\nmax_intro_points = 2\n"
    );
    place.write("config.toml", &old);
    let said = place.rustbalance("import rustbalance-v0 config.toml");
    place.configure(format!("{}{NO_NETWORK}", said.out));
    place.run("check").ok();

    let probe = format!("{old}[health]\nhttp_probe_enabled = true\nhttp_probe_path = 'a b'\n");
    let socket = format!(
        "services:\n- key: master.key\n  instances:\n  - address: {instance}\n\
         status-socket-location: /{}\n",
        "a".repeat(200)
    );
    for (kind, text, key) in
        [("rustbalance-v0", probe, "check.path"), ("onionbalance", socket, "onionbalance_socket")]
    {
        place.write("old", text);
        assert_only_says(place.rustbalance(["import", kind, "old"]), 78, &[key]);
    }
}
