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

use kit::{Answer, NO_NETWORK, Place, assert_has, assert_lacks};
use support::seccomp::without_connections;

use crate::common::{CLIENT, listener};

/// The least that a service has.
const SERVICE: &str = "HiddenServiceDir site\nHiddenServicePort 80\n";

/// Returns a place with the `HiddenServiceDir` `site`, as tor makes it, and the directory `etc`.
fn place() -> Place {
    let place = Place::new();
    place.directory("site/authorized_clients");
    place.directory("etc");
    place.write("site/hostname", place.new_key("site/hs_ed25519_secret_key") + "\n");
    place
}

fn import(place: &Place, torrc: impl AsRef<[u8]>) -> Answer {
    place.write("torrc", torrc);
    place.rustbalance("import torrc torrc")
}

/// Imports the last text again, and leaves these options out.
fn import_without(place: &Place, options: &str) -> Answer {
    place.rustbalance(["import", "torrc", "torrc", "--without", options])
}

/// Returns the tables that a text becomes.
fn tables(place: &Place, torrc: impl AsRef<[u8]>) -> toml::Table {
    import(place, torrc).ok().parse().expect("an import prints TOML")
}

/// Asserts that the import ends with 78, prints nothing, and says this. Returns its errors.
#[track_caller]
fn assert_refused(place: &Place, torrc: &str, words: &str) -> String {
    let said = import(place, torrc);
    assert_eq!(said.out, "", "{torrc}");
    said.fails(78, &[words])
}

/// As [`assert_refused`], for `lines` after [`SERVICE`].
#[track_caller]
fn assert_line_refused(place: &Place, lines: &str, words: &str) -> String {
    assert_refused(place, &format!("{SERVICE}{lines}\n"), words)
}

/// Returns what tor prints with these arguments for the file `torrc`, unless it refuses the file.
/// With these arguments tor opens no socket.
fn tor(place: &Place, arguments: &str) -> Option<String> {
    place.write("defaults", "DataDirectory data\n");
    let mut tor = std::process::Command::new("tor");
    tor.args(["--quiet", "--defaults-torrc", "defaults", "-f", "torrc"]).args(arguments.split(' '));
    let output = place.enter(&mut tor).output().expect("tor is installed");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Asserts that a text becomes the same tables as tor's own dump of it, and returns them.
fn assert_read_as_by_tor(place: &Place, torrc: &str) -> toml::Table {
    let ours = tables(place, torrc);
    let dump = tor(place, "--dump-config short").expect(torrc);
    assert_eq!(ours, tables(place, &dump), "{torrc:?} and {dump:?}");
    ours
}

/// Runs the commands at the head of a printed configuration in a shell, and then `check`.
fn follow(place: &Place, printed: &str) -> Answer {
    for command in printed.lines().filter_map(|line| line.strip_prefix("#   rustbalance ")) {
        place.shell(&format!("cd etc; \"$0\" {command}"));
    }
    place.write("etc/rustbalance.toml", format!("{printed}{NO_NETWORK}"));
    without_connections(|| {
        place.rustbalance("check --config etc/rustbalance.toml --state-dir state")
    })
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
    assert_eq!(
        assert_read_as_by_tor(&place, torrc),
        expected.parse().expect("the expected text is TOML")
    );
    let said = import(&place, torrc);
    for (line, number) in torrc.lines().zip(1..) {
        let comment = format!("# torrc:{number}: {line}\n#     -> ");
        let fate = said.out.split_once(&comment).and_then(|(_, rest)| rest.lines().next());
        assert!(fate.is_some_and(|fate| !fate.is_empty()), "{line}:\n{}", said.out);
    }
    assert_has(&said.out, &["MaxStreams 5\n#     -> nothing: torrc:14 replaces it"]);
    assert_eq!(said.err, "");
    follow(&place, &said.out).ok();
}

#[test]
fn check_in_these_tests_reaches_no_backend() {
    let place = place();
    let (_backend, address) = listener();
    let said = import(&place, format!("HiddenServiceDir site\nHiddenServicePort 80 {address}\n"));
    follow(&place, &said.out).warns(&[&format!("cannot connect to the backend {address}")]);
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
        assert_line_refused(&place, line, "torrc:3: ");
        assert_eq!(tor(&place, "--verify-config"), None, "tor takes {line:?}");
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
        assert_line_refused(&place, line, words);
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
    place.write("torrc", SERVICE);
    place.rustbalance("check --config torrc").fails(78, &["`rustbalance import torrc torrc`"]);
    for text in ["[[service]\n", "HiddenServiceDir = \"site\"\n", "# HiddenServiceDir site\n"] {
        place.configure(text);
        assert_lacks(&place.run("check").fails(78, &[]), &["torrc"]);
    }
}
