//! `import torrc`: what becomes of a torrc's lines. The installed tor says how a text is read.

mod addresses;
mod clients;
mod control;
mod generated;
mod input;
mod install;
mod instance;
mod keys;
mod names;
mod protections;

use std::os::unix::fs::DirBuilderExt as _;
use std::process::Command;

use support::program::{Answer, NO_NETWORK, Place, without_connections};

/// The least that a service has.
const SERVICE: &str = "HiddenServiceDir site\nHiddenServicePort 80\n";

/// A client's file.
const CLIENT: &str = "descriptor:x25519:QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA\n";

/// Make a directory for us alone.
fn directory(place: &Place, name: &str) {
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(place.path(name));
    made.expect("the place is ours");
}

/// Write a file.
fn write(place: &Place, name: &str, contents: impl AsRef<[u8]>) {
    std::fs::write(place.path(name), contents).expect("the place is ours");
}

/// A place with the `HiddenServiceDir` `site`, as tor makes it.
fn place() -> Place {
    let place = Place::new();
    directory(&place, "site/authorized_clients");
    let made = place.rustbalance(&["key", "new", "site/hs_ed25519_secret_key"]);
    write(&place, "site/hostname", made.out);
    place
}

/// Import a text.
fn import(place: &Place, torrc: impl AsRef<[u8]>) -> Answer {
    write(place, "torrc", torrc);
    place.rustbalance(&["import", "torrc", "torrc"])
}

/// The tables that a text becomes.
fn tables(place: &Place, torrc: impl AsRef<[u8]>) -> toml::Table {
    let said = import(place, torrc);
    assert_eq!(said.code, 0, "{said:?}");
    said.out.parse().unwrap_or_else(|error| panic!("{error}\n{}", said.out))
}

/// The import ends with 78, prints no configuration, and says this.
fn assert_refused(place: &Place, torrc: &str, words: &str) {
    let said = import(place, torrc);
    assert!(
        said.code == 78 && said.out.is_empty() && said.err.contains(words),
        "{words}: {said:?}"
    );
}

/// What tor prints with these arguments for the file `torrc`, unless it refuses the file. With
/// these arguments tor opens no socket.
fn tor(place: &Place, arguments: &[&str]) -> Option<String> {
    write(place, "defaults", "DataDirectory data\n");
    let mut tor = Command::new("tor");
    tor.args(["--quiet", "--defaults-torrc", "defaults", "-f", "torrc"]).args(arguments);
    let output = tor.current_dir(place.path("")).output().expect("tor is installed");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// tor and the import read a text alike: it becomes the same tables as tor's own dump of it.
fn assert_read_as_by_tor(place: &Place, torrc: &str) -> toml::Table {
    let ours = tables(place, torrc);
    let dump = tor(place, &["--dump-config", "short"]);
    let dump = dump.unwrap_or_else(|| panic!("tor refuses {torrc:?}"));
    assert_eq!(ours, tables(place, &dump), "{torrc:?} and {dump:?}");
    ours
}

/// Run the commands at the head of a printed configuration in a shell, and then `check`.
fn follow(place: &Place, printed: &str) -> Answer {
    for command in printed.lines().filter_map(|line| line.strip_prefix("#   rustbalance ")) {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("\"$0\" {command}"), support::binary()]);
        let output = shell.current_dir(place.path("etc")).output().expect("there is a shell");
        assert!(output.status.success(), "{command}: {output:?}");
    }
    write(place, "etc/rustbalance.toml", format!("{printed}{NO_NETWORK}"));
    let check = ["check", "--config", "etc/rustbalance.toml", "--state-dir", "state"];
    without_connections(|| place.rustbalance(&check))
}

#[test]
fn every_line_of_a_service_has_its_key_and_its_comment_and_the_result_is_accepted() {
    let place = place();
    let torrc = "HiddenServiceDir site/\nHiddenServiceVersion 3\nHiddenServiceDirGroupReadable 0\n\
        HiddenServicePort 80\nHiddenServicePort 80 8080\nHiddenServicePort 80 127.0.0.1:8080\n\
        HiddenServicePort 22 10.0.0.1\nHiddenServicePort 23 [::1]\nHiddenServicePort 23 [::1]:2\n\
        HiddenServicePort 24 unix:/run/a.sock\nHiddenServicePort 24 unix:\"/run/a b.sock\"\n\
        HiddenServicePort 25 localhost:26\nHiddenServiceMaxStreams 5\nHiddenServiceMaxStreams 7\n\
        HiddenServiceMaxStreamsCloseCircuit 1\nHiddenServiceNumIntroductionPoints 18\n\
        HiddenServiceAllowUnknownPorts 1\nHiddenServiceExportCircuitID HAProxy\n\
        HiddenServiceEnableIntroDoSDefense 1\nHiddenServiceEnableIntroDoSRatePerSec 30\n\
        HiddenServicePoWQueueRate 9\nHiddenServiceOnionBalanceInstance 0\n";
    let expected = r#"
        [[service]]
        name = "site"
        key = "site/master.key"
        allow_unknown_ports = true
        streams_per_circuit_max = 7
        over_limit = "close"
        intro_points_per_instance = 18
        intro_points_max = 18
        dos_rate_per_second = 30
        dos_burst = 200
        port = [
          { virtual = 22, proxy_protocol = "tor", backends = ["10.0.0.1:22"] },
          { virtual = 23, proxy_protocol = "tor", backends = ["[::1]:23", "[::1]:2"] },
          { virtual = 24, proxy_protocol = "tor", backends = [
              "unix:/run/a.sock", 'unix:"/run/a b.sock"'] },
          { virtual = 25, proxy_protocol = "tor", backends = ["localhost:26"] },
          { virtual = 80, proxy_protocol = "tor", backends = [
              "127.0.0.1:80", { address = "127.0.0.1:8080", weight = 2 }] },
        ]"#;
    assert_eq!(assert_read_as_by_tor(&place, torrc), expected.parse().expect("it is TOML"));
    let said = import(&place, torrc);
    for (line, number) in torrc.lines().zip(1..) {
        let comment = format!("# torrc:{number}: {line}\n#     -> ");
        let fate = said.out.split_once(&comment).and_then(|(_, rest)| rest.lines().next());
        assert!(fate.is_some_and(|fate| !fate.is_empty()), "{line}:\n{}", said.out);
    }
    assert!(said.out.contains("MaxStreams 5\n#     -> nothing: torrc:14 replaces it"), "{said:?}");
    directory(&place, "etc");
    let checked = follow(&place, &said.out);
    assert_eq!((checked.code, said.err.as_str()), (0, ""), "{checked:?}");
}

#[test]
fn check_in_these_tests_reaches_no_backend() {
    let place = place();
    let backend = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = backend.local_addr().expect("it is bound");
    let said = import(&place, format!("HiddenServiceDir site\nHiddenServicePort 80 {address}\n"));
    directory(&place, "etc");
    let checked = follow(&place, &said.out);
    let warning = format!("cannot connect to the backend {address}");
    assert!(checked.code == 0 && checked.err.contains(&warning), "{checked:?}");
}

#[test]
fn the_spellings_of_a_torrc_are_read_as_tor_reads_them() {
    let place = place();
    let plain = tables(&place, "HiddenServiceDir site\nHiddenServicePort 80 8080\n");
    for torrc in [
        "hiddenservicedir site\nHIDDENSERVICEPORT 80 8080",
        "  HiddenServiceDir\t\tsite  # the site\n\n\t+HiddenServicePort 80   8080#x\n",
        "HiddenServiceDir \"s\\x69t\\145\" # quoted\nHiddenServicePort \"80 8080\"\n",
        "HiddenServiceDir site\r\nHiddenServicePort 80 8080\r\n",
        "HiddenServiceDir site\r\nContactInfo a\\\r\nUseBridges 1\r\nHiddenServicePort 80 8080",
        "HiddenServiceDir site\nHiddenServicePort\nHiddenServicePort 80 8080\n\
         HiddenServiceMaxStreams 65536\nHiddenServiceMaxStreams -0\nHiddenServiceVersion -1",
        "HiddenServiceDir si\\\nte\nHiddenServicePort 80 \\\n# a comment\n  80\\\n80\n",
        "HiddenServiceDir site\nHiddenServicePort\\\n80 # goes on\n8080\n",
        "# not continued \\\nHiddenServiceDir site # nor this \\\nHiddenServicePort +80 08080\n",
        "ContactInfo a \\\nUseBridges 1\nHiddenServiceDir site\nSocksPort 0\n\
         HiddenServicePort 80 8080",
    ] {
        assert_eq!(assert_read_as_by_tor(&place, torrc), plain, "{torrc:?}");
    }
    // As editors save it.
    let saved = b"\xef\xbb\xbfHiddenServiceDir site\n# caf\xe9\nHiddenServicePort 80\t8080\n";
    assert_eq!(tables(&place, saved), plain);
}

#[test]
fn what_tor_refuses_in_a_service_is_refused_with_its_line() {
    let place = place();
    for line in [
        "HiddenServicePort 0",
        "HiddenServicePort 65536",
        "HiddenServicePort 81 80 80",
        "HiddenServicePort 81,8080",
        "HiddenServicePort 81 localhost",
        "HiddenServicePort 81 127.0.0.1:0",
        "HiddenServicePort 81 unix:/a b",
        "HiddenServicePort \"81",
        "HiddenServicePort \"81\" 82",
        "HiddenServicePort \"8\\q\"",
        "HiddenServiceVersion 2",
        "HiddenServiceMaxStreams 65536",
        "HiddenServiceMaxStreams -1",
        "HiddenServiceNumIntroductionPoints 2",
        "HiddenServiceNumIntroductionPoints 21",
        "HiddenServiceAllowUnknownPorts yes",
        "HiddenServiceAllowUnknownPorts 01",
        "HiddenServiceExportCircuitID v2",
        "HiddenServiceEnableIntroDoSDefense 1\nHiddenServiceEnableIntroDoSRatePerSec 201",
        "HiddenServicePoWDefensesEnabled 1\nHiddenServicePoWQueueBurst 249",
        "HiddenServiceMaxStreamz 1",
        "HiddenServiceMaxStreams=1",
        "HiddenServiceDir other",
        "HiddenServiceDir site\nHiddenServicePort 80",
    ] {
        assert_refused(&place, &format!("{SERVICE}{line}\n"), "torrc:3: ");
        assert_eq!(tor(&place, &["--verify-config"]), None, "tor takes {line:?}");
    }
    assert_refused(&place, &format!("HiddenServicePort 80\n{SERVICE}"), "torrc:1: ");
    assert_refused(&place, "SocksPort 9050\n", "there is no HiddenServiceDir");
}

#[test]
fn what_would_mean_something_else_here_is_refused() {
    let place = place();
    for (line, words) in [
        ("HiddenServicePort 81 handler:80", "ADDRESS:PORT"),
        ("HiddenServicePort 81 unix:", "torrc:3: "),
        ("HiddenServicePort 81 unix:@name", "absolute path"),
        ("HiddenServicePort 81 unix:run/a.sock", "absolute path"),
        ("HiddenServiceOnionBalanceInstance 1", "ob_config"),
        ("/HiddenServicePort", "remove the line"),
        ("HiddenServiceDir\nHiddenServicePort 81", "the path is empty"),
        ("ContactInfo a\rUseBridges 1", "carriage return"),
        ("# a comment\rUseBridges 1", "carriage return"),
    ] {
        assert_refused(&place, &format!("{SERVICE}{line}\n"), words);
    }
}

#[test]
fn a_host_name_is_allowed_by_name() {
    let found = tables(&place(), "HiddenServiceDir site\nHiddenServicePort 80 Web_1:81\n");
    let expected = "virtual = 80\nbackends = ['web_1:81']\nallow_hostnames = ['web_1']";
    assert_eq!(found["service"][0]["port"][0].as_table(), expected.parse().ok().as_ref());
}

#[test]
fn services_have_names_of_their_own_and_none_is_an_onion_address() {
    let place = place();
    let onion = format!("{}.onion", "a".repeat(56));
    let directories = ["a/site", "b/site", "service-4", &onion, "dashboard", "-my site.org"];
    let torrc = directories.map(|one| format!("HiddenServiceDir {one}\nHiddenServicePort 80\n"));
    let found = tables(&place, torrc.concat());
    let services = found["service"].as_array().expect("a list");
    let names: Vec<_> = services.iter().filter_map(|service| service["name"].as_str()).collect();
    assert_eq!(names, ["site", "service-2", "service-4", "service-5", "service-6", "my-site-org"]);
}

#[test]
fn check_names_the_import_for_a_torrc_and_for_no_other_file() {
    let place = place();
    write(&place, "torrc", SERVICE);
    let said = place.rustbalance(&["check", "--config", "torrc"]);
    assert!(said.code == 78 && said.err.contains("`rustbalance import torrc torrc`"), "{said:?}");
    for text in ["[[service]\n", "HiddenServiceDir = \"site\"\n", "# HiddenServiceDir site\n"] {
        place.configure(text);
        let said = place.rustbalance(&["check", "--config", "rustbalance.toml"]);
        assert!(said.code == 78 && !said.err.contains("torrc"), "{said:?}");
    }
}
