//! The import against `tor --verify-config` and `tor --dump-config`, on generated files.
//!
//! `RUSTBALANCE_TEST_SEED` chooses other files. Every host in them is numeric or `localhost`, so
//! tor asks no name server.

use std::collections::BTreeSet;

use kit::{NO_NETWORK, Place};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use support::seccomp::without_connections;

use super::{SERVICE, follow, import, place, tables, tor};

/// Files in one run.
const FILES: usize = 60;

/// An option's names, values that tor takes, and values that it refuses; `|` separates them.
type Spellings = (&'static str, &'static str, &'static str);

const OF_SERVICES: &[Spellings] = &[
    (
        "HiddenServicePort|HiddenServicePor",
        "22|+23 024|80 127.1|80 0x7f.0.0.02:81|80 2130706433:82|81 [::1]|81 ::1|81 [::1]:+2|\
         82 LocalHost:1|83 unix:/run/a|83 unix:\"/run/a b\"|84 0.0.0.0:1|84 ::ffff:127.0.0.1:80",
        "0|80 localhost|80 127.0.0.1:|80 1 2|80 unix:/a b",
    ),
    ("HiddenServiceVersion", "3|-1|03", "2|auto"),
    ("HiddenServiceMaxStreams", "0|-0|7|+65535", "65536|-1|7 8"),
    ("HiddenServiceMaxStreamsCloseCircuit|HiddenServiceMaxStreamsC", "0|1", "01|2"),
    ("HiddenServiceAllowUnknownPorts", "0|1", "+1|true"),
    ("HiddenServiceNumIntroductionPoints|HiddenServiceNum", "3|17|20", "2|21"),
    ("HiddenServiceExportCircuitID", "haproxy|None", "v2"),
    ("HiddenServiceEnableIntroDoSDefense", "0|1", "on"),
    ("HiddenServiceEnableIntroDoSRatePerSec", "0|200|201", "2147483648"),
    ("HiddenServiceEnableIntroDoSBurstPerSec", "25|2147483647", "x"),
    ("HiddenServicePoWDefensesEnabled", "0|1", "auto"),
    ("HiddenServicePoWQueueRate", "0|1|2500", "-1"),
    ("HiddenServicePoWQueueBurst", "250|2147483647", "1.5"),
];

/// The options that an import carries over, and one that concerns no service.
const OF_PROCESS: &[Spellings] = &[
    ("HiddenServiceSingleHopMode|HiddenServiceSingle", "0|1", "yes|1 1"),
    ("Socks5Proxy", "127.0.0.1|localhost:9|127.1:+9|[::1]:9|::1", "127.0.0.1:0"),
    ("HTTPSProxy", "127.0.0.1:9|localhost", "127.0.0.1:65536"),
    ("OutboundBindAddress", "0.0.0.0|127.0.0.2|[::]|::", "127.1|localhost|[127.0.0.1]"),
    ("OutboundBindAddressOR|OutboundBindAddressO", "0.0.0.0|127.0.0.3|[::]", "127.0.0.3:1"),
    ("ContactInfo|Contact", "UseBridges 1", "a"),
];

/// The protections that an import refuses, by the names in tor's dump.
const PROTECTIONS: &[Spellings] = &[
    ("PublishHidServDescriptors|PublishHid", "0|1", "no"),
    ("ClientUseIPv4", "0|1", "auto"),
    ("FascistFirewall|Fascist", "0|1", "00"),
    ("DisableNetwork", "0|1", "0 0"),
    ("NumEntryGuards|NumHelperNodes|NumEntryNodes", "0|00|2", "x"),
    ("GuardLifetime", "0|0 days|0days|90 days", "1 age"),
    ("ExcludeNodes|ExcludeNode", "{de}", "!"),
    ("HSLayer2Nodes|_HSLayer2Nodes", "{de}", "!"),
    ("ReachableAddresses", "*:443", "x"),
    ("TCPProxy", "haproxy 127.0.0.1:9", "x"),
    ("DirAuthority|DirServer", "a 127.0.0.1:9 0123456789012345678901234567890123456789", "x"),
];

/// Both options of single onion mode, set to 1.
const SINGLE_ONION: [&str; 2] = ["HiddenServiceSingleHopMode", "HiddenServiceNonAnonymousMode"];

/// Returns one of the texts between `|`.
fn pick(texts: &'static str, rng: &mut StdRng) -> &'static str {
    texts.split('|').collect::<Vec<_>>().choose(rng).expect("a split has a part")
}

/// Returns a line with a name and a value, in one of the ways to write them.
fn line(name: &str, value: &str, rng: &mut StdRng) -> String {
    let name = match rng.random_range(0..6) {
        0 => name.to_lowercase(),
        1 => format!("\t+{}", name.to_uppercase()),
        _ => name.to_owned(),
    };
    match rng.random_range(0..8) {
        0 => format!("{name} {value:?} # quoted\n"),
        1 => format!("{name}\t{value}#\n\n"),
        2 => format!("{name} \\\n# continued\n{value}\n"),
        _ => format!("{name} {value}\n"),
    }
}

/// Returns one or two lines of an option. Each may have a wrong value, or none, or clear it.
fn lines(options: &[Spellings], rng: &mut StdRng) -> String {
    let (names, right, wrong) = *options.choose(rng).expect("every table has options");
    let mut text = String::new();
    for _ in 0..rng.random_range(1..=2) {
        let name = pick(names, rng);
        text += &match rng.random_range(0..40) {
            0 => line(name, pick(wrong, rng), rng),
            1..=6 => format!("{name}{}\n", pick("| \"\"| # none", rng)),
            7..=9 if options != OF_SERVICES => format!("/{name} {}\n", pick(right, rng)),
            _ => line(name, pick(right, rng), rng),
        };
    }
    text
}

/// Returns a torrc with one or two services.
fn generate(rng: &mut StdRng) -> String {
    let mut text = format!("SocksPort 0\n{SERVICE}");
    if rng.random_bool(0.3) {
        text.extend(SINGLE_ONION.map(|name| line(name, "1", rng)));
        let ending = ["", "", "{}\n", "/{}\n", "{} 0\n"].choose(rng).expect("there are endings");
        text.extend(SINGLE_ONION.map(|name| ending.replace("{}", name)));
    }
    let second_service_at = rng.random_range(0..8);
    for index in 0..rng.random_range(2..=5) {
        if index == second_service_at {
            text += &line("HiddenServiceDir", "admin", rng);
            text += "HiddenServicePort 443\n";
        }
        let tables = [OF_SERVICES, OF_SERVICES, OF_SERVICES, OF_PROCESS, OF_PROCESS, PROTECTIONS];
        text += &lines(tables.choose(rng).expect("there are tables"), rng);
    }
    if rng.random_bool(0.2) { text.replace('\n', "\r\n") } else { text }
}

/// Returns the values of an option in tor's dump, which leaves defaults out.
fn values<'dump>(dump: &'dump str, option: &str) -> Vec<&'dump str> {
    dump.lines().filter_map(|line| line.strip_prefix(option)?.strip_prefix(' ')).collect()
}

/// Asserts that the tables say what the dump says, by a reading that is not the import's.
fn assert_same_as_dump(found: &toml::Table, dump: &str) {
    let is_public = values(dump, SINGLE_ONION[0]) == ["1"];
    assert_eq!(found.contains_key("single_onion"), is_public, "{found}{dump}");
    let has_proxy = ["Socks5Proxy", "HTTPSProxy"].iter().any(|name| !values(dump, name).is_empty());
    assert_eq!(found.contains_key("arti"), has_proxy, "{found}{dump}");
    let sources = [values(dump, "OutboundBindAddressOR"), values(dump, "OutboundBindAddress")];
    let source = sources.concat().into_iter().find(|address| address.starts_with("127."));
    let source = source.filter(|_| !values(dump, "Socks5Proxy").concat().contains("::"));
    let ours = found.get("turbo").and_then(|turbo| turbo["source_addresses"][0].as_str());
    assert_eq!(ours, source, "{found}{dump}");

    let virtual_port = |value: &str| value.trim_start_matches('"').split(' ').next()?.parse().ok();
    let tors = dump.split("HiddenServiceDir ").skip(1).map(|service| {
        values(service, "HiddenServicePort").into_iter().map(virtual_port).collect::<BTreeSet<_>>()
    });
    let ours = found["service"].as_array().expect("services are a list").iter().map(|service| {
        let ports = service["port"].as_array().expect("ports are a list");
        ports.iter().map(|port| port["virtual"].as_integer()).collect::<BTreeSet<_>>()
    });
    assert_eq!(Vec::from_iter(ours), Vec::from_iter(tors), "{found}{dump}");
}

/// Compares the import of a text with tor's reading. Returns 0 if both refuse the text, 1 if it has
/// a protection that the import refuses, and 2 if it is imported.
fn compare(place: &Place, torrc: &str) -> usize {
    let said = import(place, torrc);
    // Only the dump finds a second source address.
    let verified = tor(place, "--verify-config");
    let Some(dump) = verified.and_then(|_| tor(place, "--dump-config short")) else {
        assert_eq!((said.code, said.out.as_str()), (78, ""), "tor refuses the file");
        return 0;
    };
    let names = PROTECTIONS.iter().filter_map(|(names, ..)| names.split('|').next());
    let protections = names.filter(|name| !values(&dump, name).is_empty()).count();
    assert_eq!(said.err.matches("keep tor, or import").count(), protections, "{said:?}\n{dump}");
    assert_eq!(said.code, if protections > 0 { 78 } else { 0 }, "{said:?}\n{dump}");
    if protections > 0 {
        return 1;
    }
    let found = said.out.parse().expect("an import prints TOML");
    assert_same_as_dump(&found, &dump);
    assert_eq!(found, tables(place, &dump), "{dump}");
    place.write("etc/rustbalance.toml", format!("{}{NO_NETWORK}", said.out));
    without_connections(|| place.rustbalance("check --config etc/rustbalance.toml")).ok();
    2
}

#[test]
fn a_generated_torrc_is_read_as_tor_reads_it_and_its_import_passes_check() {
    let seed = std::env::var("RUSTBALANCE_TEST_SEED").map_or(Ok(1), |seed| seed.parse());
    let seed = seed.expect("RUSTBALANCE_TEST_SEED is a number");
    let mut rng = StdRng::seed_from_u64(seed);
    let place = place();
    place.directory("admin");
    place.new_key("admin/hs_ed25519_secret_key");
    let both = import(&place, format!("{SERVICE}{}", SERVICE.replace("site", "admin")));
    follow(&place, &both.out).ok();
    let mut outcomes = [0; 3];
    for number in 0..FILES {
        let torrc = generate(&mut rng);
        println!("seed {seed}, file {number}: {torrc:?}");
        outcomes[compare(&place, &torrc)] += 1;
    }
    println!("refused by tor, refused for a protection, imported: {outcomes:?}");
    assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
}
