//! What protects a service under tor is carried over, or ends the import.

use kit::{assert_has, assert_lacks};

use super::{
    CLIENT, SERVICE, assert_line_refused, assert_read_as_by_tor, assert_refused, follow, import,
    import_without, place, tables, tor,
};

#[test]
fn a_protection_that_would_be_lost_is_an_error_until_it_is_given_up_by_name() {
    let place = place();
    for line in [
        "UseBridges 1",
        "usebridges \"1\"",
        "+EntryNodes {de}",
        "MiddleNodes {de}",
        "HSLayer2Nodes {de}",
        "_HSLayer3Nodes {de}",
        "ExcludeNodes {de}",
        "NodeFamily a,b",
        "NumEntryGuards 1",
        "GuardLifetime 90 days",
        "TCPProxy haproxy 127.0.0.1:1",
        "Socks5ProxyPassword hunter2",
        "HTTPSProxyAuthenticator me:hunter2",
        "OutboundBindAddress [::1]",
        "ReachableAddresses *:443",
        "FascistFirewall 1",
        "ClientUseIPv4 0",
        "DirAuthority hunter2",
        "PublishHidServDescriptors 0",
        "AccountingMax 5 GBytes",
        "Sandbox 1",
        "HiddenServiceAuthorizeClient stealth hunter2",
    ] {
        let name = line.split(' ').next().expect("a line has a name").trim_start_matches('+');
        let refused = assert_line_refused(&place, line, &format!("`--without {name}`"));
        let said = import_without(&place, name);
        assert!(said.code == 0 && said.err.starts_with("warning: torrc:3: "), "{said:?}");
        assert_has(&said.out, &[&format!("{name} -> left out by --without")]);
        assert_lacks(&format!("{refused}{said:?}"), &["hunter2"]);
    }
}

#[test]
fn the_last_line_of_a_protection_holds() {
    let place = place();
    for lines in [
        "UseBridges 1\nUseBridges 0",
        "UseBridges 1\nUseBridges",
        "ExcludeNodes {de}\n/ExcludeNodes",
        "Socks5Proxy 127.0.0.1\nSocks5Proxy",
        "GuardLifetime 0days",
        "Sandbox 0",
    ] {
        let found = assert_read_as_by_tor(&place, &format!("{SERVICE}{lines}\n"));
        assert_eq!(found, tables(&place, SERVICE));
    }
    assert_line_refused(&place, "UseBridges 0\nUseBridges 1", "torrc:4: ");
}

/// Proves that a line without a value is 0, and not the default, and that it leaves a list alone.
#[test]
fn a_line_without_a_value_drops_no_protection() {
    let place = place();
    for (lines, in_force) in [
        ("PublishHidServDescriptors", "PublishHidServDescriptors 0"),
        ("/PublishHidServDescriptors 1", "PublishHidServDescriptors 0"),
        ("ClientUseIPv4 1\nClientUseIPv4 \"\"", "ClientUseIPv4 0"),
        ("ExcludeNodes {de}\nExcludeNodes", "ExcludeNodes {de}"),
    ] {
        assert_line_refused(&place, lines, "keep tor");
        let dump = tor(&place, "--dump-config short").expect("tor takes the lines");
        assert!(dump.contains(in_force), "{dump}");
    }
}

#[test]
fn a_torrc_without_ipv6_needs_no_setting() {
    let place = place();
    let found = assert_read_as_by_tor(&place, &format!("{SERVICE}ClientUseIPv6 0\n"));
    assert_eq!(found, tables(&place, SERVICE));
}

#[test]
fn single_onion_mode_is_on_only_where_tor_has_it_on() {
    let place = place();
    let set = "SocksPort 0\nHiddenServiceSingleHopMode 1\nHiddenServiceNonAnonymousMode 1\n";
    let unset = "HiddenServiceSingleHopMode\nHiddenServiceNonAnonymousMode\n";
    let found = assert_read_as_by_tor(&place, &format!("{set}{unset}{SERVICE}"));
    assert!(!found.contains_key("single_onion"), "{found}");
    for (line, words) in [
        ("HiddenServiceSingleHopMode", "both or neither"),
        ("HiddenServiceSingleHopMode 1 or 0", "write 0 or 1"),
    ] {
        assert_refused(&place, &format!("{set}{line}\n{SERVICE}"), words);
        assert_eq!(tor(&place, "--verify-config"), None, "tor takes {line:?}");
    }
}

#[test]
fn a_proxy_and_a_source_address_are_carried_over() {
    let place = place();
    for (line, url) in [
        ("Socks4Proxy 127.0.0.1", "socks4://127.0.0.1:1080"),
        ("HTTPSProxy [::1]", "http://[::1]:443"),
        ("Socks5Proxy 127.0.0.1:9", "socks5://127.0.0.1:9"),
    ] {
        let found = tables(&place, format!("{SERVICE}{line}\n"));
        assert_eq!(found["arti"]["channel"]["outbound_proxy"].as_str(), Some(url));
    }
    assert_line_refused(&place, "Socks5Proxy proxy.example:9", "IP address");
    let lines = "OutboundBindAddressOR 127.0.0.2\nOutboundBindAddress 127.0.0.3\n\
                 Socks5Proxy 127.0.0.1:9\nHashedControlPassword hunter2\nBridge hunter2\n";
    let said = import(&place, format!("{SERVICE}{lines}"));
    assert_has(&said.out, &["[turbo]\nsource_addresses = [\"127.0.0.2\"]\n"]);
    assert!(said.out.contains("[control] hashed_password\n") && !said.out.contains("hunter2"));
    follow(&place, &said.out).ok();
}

#[test]
fn a_single_onion_service_is_imported_with_a_warning() {
    let lines = "HiddenServiceSingleHopMode 1\nHiddenServiceNonAnonymousMode 1\n";
    let said = import(&place(), format!("{lines}{SERVICE}"));
    assert_eq!((said.code, said.err.matches("is public").count()), (0, 1));
    assert!(said.out.contains("[single_onion]\nenabled = true\nlocation_is_public = true\n"));
    import(&place(), format!("HiddenServiceSingleHopMode 1\n{SERVICE}"))
        .fails(78, &["both or neither"]);
}

#[test]
fn proof_of_work_has_the_rate_and_burst_that_the_torrc_sets() {
    let place = place();
    for (lines, keys) in [
        ("", ""),
        ("HiddenServicePoWQueueBurst 300\n", "queue_burst = 300"),
        ("HiddenServicePoWQueueRate 250\n", "queue_rate = 250\nqueue_burst = 2500"),
        (
            "HiddenServicePoWQueueRate 3\nHiddenServicePoWQueueBurst 10\n",
            "queue_rate = 3\nqueue_burst = 10",
        ),
        ("HiddenServicePoWQueueRate 0\n", "queue_rate = 1000000\nqueue_burst = 1000000"),
    ] {
        let found = tables(&place, format!("{SERVICE}{lines}HiddenServicePoWDefensesEnabled 1\n"));
        let expected = format!("enabled = true\n{keys}");
        assert_eq!(found["service"][0]["pow"].as_table(), expected.parse().ok().as_ref());
    }
}

#[test]
fn every_rate_and_burst_of_tors_proof_of_work_becomes_one_that_is_accepted() {
    for (rate, burst) in [(0, 0), (1, 1), (250, i32::MAX), (i32::MAX, i32::MAX)] {
        let place = place();
        let lines = format!(
            "HiddenServicePoWDefensesEnabled 1\nHiddenServicePoWQueueRate {rate}\n\
             HiddenServicePoWQueueBurst {burst}\n"
        );
        let said = import(&place, format!("{SERVICE}{lines}"));
        follow(&place, &said.out).ok();
    }
}

#[test]
fn clients_are_named_where_tor_has_some_and_an_unreadable_list_is_an_error() {
    let place = place();
    let clients = || tables(&place, SERVICE)["service"][0].get("clients").cloned();
    place.write("site/authorized_clients/one.auth.off", CLIENT);
    assert_eq!(clients(), None, "tor serves everybody");
    place.write("site/authorized_clients/one.auth", CLIENT);
    let named = clients().expect("tor serves one client")["directory"].clone();
    assert_eq!(named.as_str(), Some("site/authorized_clients"));
    follow(&place, &import(&place, SERVICE).out).ok();

    // The first is a loop of links, since root may read every directory.
    for target in ["authorized_clients", "unmounted"] {
        place.remove("site/authorized_clients");
        place.link(target, "site/authorized_clients");
        assert_refused(&place, SERVICE, "may be a private one");
    }
    import(&place, "HiddenServiceDir absent\nHiddenServicePort 80\n")
        .warns(&["there is no such directory"]);
}

#[test]
fn a_dropped_option_that_changes_the_choice_of_relays_is_a_warning() {
    let place = place();
    for line in [
        "Bridge 192.0.2.1:443",
        "UseEntryGuards 0",
        "VanguardsLiteEnabled 0",
        "EnforceDistinctSubnets 0",
        "LearnCircuitBuildTimeout 0",
        "CircuitBuildTimeout 5",
        "StrictNodes 1",
        "ExtendAllowPrivateAddresses 1",
        "GeoIPExcludeUnknown 1",
        "ClientPreferIPv6ORPort 1",
        "FirewallPorts 443",
        "LongLivedPorts 80",
        "PathsNeededToBuildCircuits 0.9",
        "UseGuardFraction 1",
        "FallbackDir 192.0.2.1:80 orport=443 id=0123456789012345678901234567890123456789",
        "ReachableDirAddresses *:80",
        "UseDefaultFallbackDirs 0",
        "FetchDirInfoEarly 1",
        "DirAuthorityFallbackRate 0",
        "ExitNodes {de}",
        "ExcludeExitNodes {de}",
    ] {
        let name = line.split(' ').next().expect("a line has a name");
        let said = import(&place, format!("{SERVICE}{line}\n"));
        let is_warned = said.err.starts_with(&format!("warning: torrc:3: {name}: "));
        assert!(said.code == 0 && is_warned && !said.err.contains("no such"), "{said:?}");
        assert_lacks(&format!("{said:?}"), &["192.0.2.1"]);
    }
    let harmless = "UseEntryGuards 1\nStrictNodes 0\nExitNodes {de}\n/ExitNodes\nSocksPort 0\n";
    let said = import(&place, format!("{SERVICE}{harmless}"));
    assert_eq!((said.code, said.err.as_str()), (0, ""));
}

#[test]
fn a_control_port_stays_closed_and_its_table_is_named() {
    let place = place();
    for line in ["ControlPort 9051", "ControlSocket /run/tor/control"] {
        let said = import(&place, format!("{SERVICE}{line}\nCookieAuthentication 1\n"));
        let words = ["write [control] listen", "write [control] cookie_file"];
        assert!(words.iter().all(|words| said.out.contains(words)), "{said:?}");
        assert!(said.code == 0 && !said.out.contains("\n[control]"), "{said:?}");
    }
}
