//! `import torrc --install`: what it adds to a configuration file, and what it leaves alone.

use std::os::unix::fs::OpenOptionsExt as _;

use support::manual::recipe;
use support::program::{Answer, NO_NETWORK, Place, without_connections};

use super::{CLIENT, SERVICE, directory, place, write};

const PACKAGE: &str = include_str!("../../../packaging/debian/rustbalance.toml");
const KEY: &str = "state/keys/site/master.key";
const SINGLE_ONION: &str = "HiddenServiceSingleHopMode 1\nHiddenServiceNonAnonymousMode 1\n";

/// A service of the operator's own.
const OWN: &str = "# mine\n[[service]]\n[[service.port]]\nvirtual = 81\nhello = true\n";

/// Returns a place with tor's service `site`, and a configuration with `text`.
fn configured(text: &str) -> Place {
    let place = place();
    directory(&place, "state");
    place.configure(&format!("state_dir = \"state\"\n{text}\n{NO_NETWORK}"));
    place
}

fn install(place: &Place, torrc: &str, flags: &[&str]) -> Answer {
    write(place, "torrc", torrc);
    let command = ["import", "torrc", "torrc", "--install", "--config", "rustbalance.toml"];
    without_connections(|| place.rustbalance(&[&command, flags].concat()))
}

fn text(place: &Place) -> String {
    std::fs::read_to_string(place.path("rustbalance.toml")).expect("it was written")
}

/// Installs a torrc, and returns what the command said and the tables of the file.
#[track_caller]
fn installed(place: &Place, torrc: &str, flags: &[&str]) -> (Answer, toml::Table) {
    let said = install(place, torrc, flags);
    assert!(said.code == 0 && said.out.contains("the configuration is right"), "{said:?}");
    (said, text(place).parse().expect("it is TOML"))
}

#[track_caller]
fn assert_unchanged(place: &Place, torrc: &str, code: i32, words: &str) {
    let before = text(place);
    let said = install(place, torrc, &[]);
    assert!(said.code == code && said.err.contains(words), "{words}: {said:?}");
    assert_eq!(text(place), before);
}

#[test]
fn a_private_service_replaces_the_packages_page_and_has_its_key_in_the_state_directory() {
    let place = configured(PACKAGE);
    write(&place, "site/authorized_clients/alice.auth", CLIENT);
    let (said, tables) = installed(&place, SERVICE, &[]);
    assert!(said.err.contains("tor's copy of the key") && said.err.contains("plain"), "{said:?}");
    assert!(said.err.contains("127.0.0.1:80"), "no warning of the web server: {said:?}");
    assert!(text(&place).contains("# The onion service that rustbalance.service runs"));
    let [service] = &tables["service"].as_array().expect("a list")[..] else { panic!("{tables}") };
    let read = |path: &str| std::fs::read(place.path(path)).expect("it exists");
    assert!(service["key"].as_str().is_some_and(|path| path.ends_with(KEY)), "{service}");
    assert!(read(KEY) == read("site/hs_ed25519_secret_key"), "the import changed the key");
    let clients = service["clients"]["directory"].as_str().expect("the service is private");
    assert_eq!(read(&format!("{clients}/alice.auth")), CLIENT.as_bytes());
    assert!(service.get("pow").is_none() && !tables.contains_key("admin"), "{tables}");
}

#[test]
fn production_gives_an_instance_of_onionbalance_no_puzzle() {
    let place = configured(PACKAGE);
    let master = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";
    write(&place, "site/ob_config", format!("MasterOnionAddress {master}\n"));
    let torrc = format!("{SERVICE}HiddenServiceOnionBalanceInstance 1\n");
    let (_, tables) = installed(&place, &torrc, &["--production"]);
    let service = &tables["service"][0];
    assert_eq!(service["master_onion_addresses"], vec![master].into());
    assert!(service.get("pow").is_none() && service.get("streams_per_circuit_max").is_some());
}

#[test]
fn production_has_the_tutorials_settings_unless_the_torrc_or_the_file_has_others() {
    let tutorial = recipe("docs/tutorials/production.md", "A complete configuration", &[]);
    let mut tutorial: toml::Table = tutorial.parse().expect("it is TOML");
    let services = tutorial.remove("service").expect("the tutorial has one");
    let (_, tables) = installed(&configured(PACKAGE), SERVICE, &["--production"]);
    for (key, value) in &tutorial {
        assert_eq!(tables.get(key), Some(value), "{key}");
    }
    for (key, value) in services[0].as_table().expect("a table") {
        let is_own = ["name", "port"].contains(&key.as_str());
        assert!(is_own || tables["service"][0].get(key) == Some(value), "{key}");
    }

    let place = configured(&format!("drain_s = 5\n{OWN}"));
    let torrc = format!("{SERVICE}HiddenServiceMaxStreams 7\n");
    let (_, tables) = installed(&place, &torrc, &["--production"]);
    assert_eq!(tables["drain_s"].as_integer(), Some(5));
    assert_eq!(tables["service"][1]["streams_per_circuit_max"].as_integer(), Some(7));
    assert!(tables["service"][0].get("pow").is_none(), "{tables}");
}

#[test]
fn the_files_own_services_and_settings_stay_and_the_torrcs_proxy_is_added() {
    let place = configured(&format!("{OWN}[turbo]\nsource_addresses = ['127.0.0.2'] # second"));
    write(&place, "rustbalance.toml", text(&place).trim_end().replace('\n', "\r\n"));
    let torrc = format!("OutboundBindAddress 127.0.0.1\nSocks5Proxy 127.0.0.1:9\n{SERVICE}");
    let (said, tables) = installed(&place, &torrc, &[]);
    assert!(said.err.contains("keeps its own turbo.source_addresses"), "{said:?}");
    assert_eq!(tables["turbo"]["source_addresses"][0].as_str(), Some("127.0.0.2"));
    assert_eq!(tables["arti"]["channel"]["outbound_proxy"].as_str(), Some("socks5://127.0.0.1:9"));
    let port = |index: usize| tables["service"][index]["port"][0]["virtual"].as_integer();
    assert_eq!([port(0), port(1)], [Some(81), Some(80)]);
    assert!(text(&place).contains("# mine") && text(&place).contains("# second"));
}

#[test]
fn a_repeated_import_adds_only_new_services_also_after_the_key_is_sealed() {
    let place = place();
    directory(&place, "state");
    place.configure("state_dir = \"state\"");
    installed(&place, SERVICE, &[]);
    let first = text(&place);
    installed(&place, SERVICE, &[]);
    assert_eq!(text(&place), first);

    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    std::fs::rename(place.path(KEY), place.path("plain")).expect("it was copied");
    assert_eq!(place.rustbalance(&["key", "seal", "plain", KEY, "--recipient", recipient]).code, 0);
    directory(&place, "shop");
    assert_eq!(place.rustbalance(&["key", "new", "shop/hs_ed25519_secret_key"]).code, 0);
    let torrc = format!("{SERVICE}{}", SERVICE.replace("site", "shop"));
    let (said, tables) = installed(&place, &torrc, &[]);
    assert!(said.out.contains("site: configured already"), "{said:?}");
    assert_eq!(tables["service"].as_array().map(Vec::len), Some(2));
    assert!(text(&place).starts_with(&first));

    directory(&place, "other/site");
    assert_eq!(place.rustbalance(&["key", "new", "other/site/hs_ed25519_secret_key"]).code, 0);
    assert_unchanged(&place, &SERVICE.replace("site", "other/site"), 1, "another service");
}

#[test]
fn the_import_can_be_repeated_after_the_move_and_publishes_no_new_service_unasked() {
    let place = configured(PACKAGE);
    let moved = format!("{SERVICE}\nPublishHidServDescriptors 0\n");
    assert_unchanged(&place, &moved, 78, "--without PublishHidServDescriptors");
    installed(&place, SERVICE, &[]);
    let first = text(&place);
    installed(&place, &moved, &[]);
    std::fs::remove_file(place.path("site/hs_ed25519_secret_key")).expect("tor has it");
    let (said, _) = installed(&place, &moved, &[]);
    assert!(said.out.contains("site: configured already"), "{said:?}");
    assert_eq!(text(&place), first);

    directory(&place, "shop");
    let shop = place.rustbalance(&["key", "new", "shop/hs_ed25519_secret_key"]).out;
    let torrc = format!("{moved}{}", SERVICE.replace("site", "shop"));
    assert_unchanged(&place, &torrc, 78, "--without PublishHidServDescriptors");
    let (_, tables) = installed(&place, &torrc, &["--without", "PublishHidServDescriptors"]);
    assert_eq!(tables["service"].as_array().map(Vec::len), Some(2));

    write(&place, "site/hostname", shop);
    assert_unchanged(&place, &moved, 1, "another service");
}

#[test]
fn a_repeated_import_fails_if_tors_clients_have_changed() {
    let public = configured(PACKAGE);
    installed(&public, SERVICE, &[]);
    write(&public, "site/authorized_clients/alice.auth", CLIENT);
    assert_unchanged(&public, SERVICE, 1, "serves everybody");
    std::fs::remove_file(public.path("site/hs_ed25519_secret_key")).expect("tor has it");
    assert_unchanged(&public, SERVICE, 1, "serves everybody");

    let private = configured(PACKAGE);
    write(&private, "site/authorized_clients/alice.auth", CLIENT);
    installed(&private, SERVICE, &[]);
    installed(&private, SERVICE, &[]);
    write(&private, "site/authorized_clients/alice.auth", CLIENT.replace("QUQP", "RUQP"));
    assert_unchanged(&private, SERVICE, 1, "differ from tor's");
    std::fs::remove_file(private.path("site/hs_ed25519_secret_key")).expect("tor has it");
    installed(&private, SERVICE, &[]);
}

#[test]
fn no_service_loses_its_anonymity() {
    let single = format!("{SINGLE_ONION}{SERVICE}");
    assert_unchanged(&configured(OWN), &single, 78, "the configuration's services are anonymous");
    let place = configured("[single_onion]\nenabled = true\nlocation_is_public = true");
    assert_unchanged(&place, SERVICE, 78, "the torrc's services are anonymous");
    let (_, tables) = installed(&configured(PACKAGE), &single, &[]);
    assert_eq!(tables["single_onion"]["enabled"].as_bool(), Some(true));
}

#[test]
fn a_refusal_leaves_the_file_as_it_was() {
    let place = configured(PACKAGE);
    assert_unchanged(&place, &format!("UseBridges 1\n{SERVICE}"), 78, "--without UseBridges");
    let without_key = format!("{SERVICE}{}", SERVICE.replace("site", "gone"));
    assert_unchanged(&place, &without_key, 1, "has no hs_ed25519_secret_key");
    assert!(!place.path(KEY).exists());

    let place = configured(&OWN.replace("[[service]]", "[[service]]\nkey = 'empty.key'"));
    let mut options = std::fs::File::options();
    options.write(true).create_new(true).mode(0o600).open(place.path("empty.key")).expect("room");
    assert_unchanged(&place, SERVICE, 1, "would not start");
}
