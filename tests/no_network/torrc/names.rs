//! Earlier, abbreviated, misspelled and unknown names of options.

use kit::{assert_has, assert_lacks};

use super::{
    SERVICE, assert_line_refused, assert_read_as_by_tor, assert_refused, import, import_without,
    place, tables, tor,
};

#[test]
fn an_earlier_or_abbreviated_name_hides_no_protection() {
    let place = place();
    let authority = "a 127.0.0.1:9 0123456789012345678901234567890123456789";
    for (name, option, value) in [
        ("DirServer", "DirAuthority", authority),
        ("NumHelperNodes", "NumEntryGuards", "2"),
        ("BandwidthRateBytes", "BandwidthRate", "1048576"),
        ("ExcludeNod", "ExcludeNodes", "{de}"),
    ] {
        assert_line_refused(&place, &format!("{name} {value}"), &format!("as {option}, "));
        let dump = tor(&place, "--dump-config short").expect("tor takes the name");
        assert!(dump.contains(&format!("{option} {value}\n")), "{dump}");
        for without in [name, option] {
            import_without(&place, without).warns(&["left out"]);
        }
    }
    assert_read_as_by_tor(&place, &format!("{SERVICE}HiddenServiceAllow 1\nUseBr 0\n"));
    assert_line_refused(&place, "Exclude {de}", "may read this as ExcludeNodes");
}

#[test]
fn a_misspelled_option_of_a_service_or_a_protection_is_an_error_until_it_is_left_out() {
    let place = place();
    for (name, meant) in [
        ("HidenServiceDir", "HiddenServiceDir"),
        ("IddenSreviceDri", "HiddenServiceDir"),
        ("hidden_service_dir", "HiddenServiceDir"),
        ("OnionServiceDir", "HiddenServiceDir"),
        ("HSDir", "HiddenServiceDir"),
        ("HiddenServiceDirectory", "HiddenServiceDir"),
        ("HidenServicePort", "HiddenServicePort"),
        ("UseBriges", "UseBridges"),
        ("Sock5Proxy", "Socks5Proxy"),
        ("DirServers", "DirAuthority"),
        ("OutboundBindAdress", "OutboundBindAddress"),
    ] {
        let words = format!("torrc:3: {name}: tor 0.4.9 has no such option; write {meant} if");
        let refusal =
            assert_line_refused(&place, &format!("{name} admin\nHiddenServicePort 8080"), &words);
        assert_has(&refusal, &[&format!("`--without {name}`")]);
        assert_eq!(tor(&place, "--verify-config"), None, "tor takes {name}");
        for errors in [refusal, import_without(&place, name).warns(&["left out"])] {
            let is_named = errors.contains("ports below it join the service above");
            assert_eq!(is_named, meant == "HiddenServiceDir", "{errors}");
        }
    }
    assert_refused(&place, "HidenServiceDir site\n", "write HiddenServiceDir");
    assert_line_refused(&place, "HiddenServiceOfTomorrow 1", "--without");
}

#[test]
fn another_unknown_option_is_a_warning() {
    let place = place();
    let lines = "Frobnicate hunter2\nSocksPrt 0\nContactInof me\nExitNodez {de}\n";
    let said = import(&place, format!("{SERVICE}{lines}"));
    assert_eq!((said.code, said.err.matches("no such option").count()), (0, 4), "{said:?}");
    assert_lacks(&format!("{said:?}"), &["hunter2"]);
    assert_eq!(said.out.parse(), Ok(tables(&place, SERVICE)));
}

/// Proves that the import knows each option of the installed tor, and has a rule for each
/// `HiddenService*` option.
#[test]
fn every_option_of_tor_is_known_by_its_full_name() {
    let place = place();
    place.write("torrc", "");
    let options = tor(&place, "--list-torrc-options").expect("tor lists its options");
    let options: Vec<_> = options.lines().filter(|option| *option != "HiddenServiceDir").collect();
    assert!(options.len() > 300, "{options:?}");
    let said = import(&place, format!("{SERVICE}{} 1\n", options.join(" 1\n")));
    assert_lacks(&said.err, &["tor 0.4.9", "write it out", "reads this as", "more problems"]);
    // Warnings are printed only beside a configuration.
    let refused = said.err.lines().filter_map(|line| line.split(": ").nth(1));
    let without = refused.collect::<Vec<_>>().join(",");
    assert_lacks(&import_without(&place, &without).warns(&[]), &["tor 0.4.9"]);
}
