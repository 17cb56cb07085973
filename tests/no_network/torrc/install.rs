//! `import torrc --install`: what it adds to a configuration file, and what it leaves alone.

use kit::manual::recipe;
use kit::{Answer, NO_NETWORK, Place, assert_has};
use support::seccomp::without_connections;

use super::{CLIENT, SERVICE, place};
use crate::common::{ONION, PACKAGE, RECIPIENT};

const KEY: &str = "state/keys/site/master.key";
const SINGLE_ONION: &str = "HiddenServiceSingleHopMode 1\nHiddenServiceNonAnonymousMode 1\n";

/// A service of the operator's own.
const OWN: &str = "# mine\n[[service]]\n[[service.port]]\nvirtual = 81\nhello = true\n";

/// Returns a place with tor's service `site`, and a configuration with `text`.
fn configured(text: &str) -> Place {
    let place = place();
    place.directory("state");
    place.configure(format!("state_dir = \"state\"\n{text}\n{NO_NETWORK}"));
    place
}

fn install(place: &Place, torrc: &str, flags: &str) -> Answer {
    place.write("torrc", torrc);
    without_connections(|| place.run(format!("import torrc torrc --install {flags}")))
}

fn text(place: &Place) -> String {
    place.read("rustbalance.toml")
}

/// Installs a torrc, and returns what the command said and the tables of the file.
#[track_caller]
fn installed(place: &Place, torrc: &str, flags: &str) -> (Answer, toml::Table) {
    let said = install(place, torrc, flags);
    assert!(said.code == 0 && said.out.contains("the configuration is right"), "{said:?}");
    (said, text(place).parse().expect("the file is TOML"))
}

#[track_caller]
fn assert_unchanged(place: &Place, torrc: &str, code: i32, words: &str) {
    let before = text(place);
    install(place, torrc, "").fails(code, &[words]);
    assert_eq!(text(place), before);
}

#[test]
fn a_private_service_replaces_the_packages_page_and_has_its_key_in_the_state_directory() {
    let place = configured(PACKAGE);
    place.write("site/authorized_clients/alice.auth", CLIENT);
    let (said, tables) = installed(&place, SERVICE, "");
    // The address is that of the web server, which does not answer.
    said.warns(&["tor's copy of the key", "plain", "127.0.0.1:80"]);
    assert!(text(&place).contains("# The onion service that rustbalance.service runs"));
    let [service] = &tables["service"].as_array().expect("a list")[..] else { panic!("{tables}") };
    assert!(service["key"].as_str().is_some_and(|path| path.ends_with(KEY)), "{service}");
    assert!(
        place.bytes(KEY) == place.bytes("site/hs_ed25519_secret_key"),
        "the import changed the key"
    );
    let clients = service["clients"]["directory"].as_str().expect("the service is private");
    assert_eq!(place.read(&format!("{clients}/alice.auth")), CLIENT);
    assert!(service.get("pow").is_none() && !tables.contains_key("admin"), "{tables}");
}

#[test]
fn production_gives_an_instance_of_onionbalance_no_puzzle() {
    let place = configured(PACKAGE);
    place.write("site/ob_config", format!("MasterOnionAddress {ONION}\n"));
    let torrc = format!("{SERVICE}HiddenServiceOnionBalanceInstance 1\n");
    let (_, tables) = installed(&place, &torrc, "--production");
    let service = &tables["service"][0];
    assert_eq!(service["master_onion_addresses"], vec![ONION].into());
    assert!(service.get("pow").is_none() && service.get("streams_per_circuit_max").is_some());
}

#[test]
fn production_has_the_tutorials_settings_unless_the_torrc_or_the_file_has_others() {
    let tutorial = recipe("docs/tutorials/production.md", "A complete configuration", &[]);
    let mut tutorial: toml::Table = tutorial.parse().expect("the tutorial is TOML");
    let services = tutorial.remove("service").expect("the tutorial has one");
    let (_, tables) = installed(&configured(PACKAGE), SERVICE, "--production");
    for (key, value) in &tutorial {
        assert_eq!(tables.get(key), Some(value), "{key}");
    }
    for (key, value) in services[0].as_table().expect("a table") {
        let is_own = ["name", "port"].contains(&key.as_str());
        assert!(is_own || tables["service"][0].get(key) == Some(value), "{key}");
    }

    let place = configured(&format!("drain_s = 5\n{OWN}"));
    let torrc = format!("{SERVICE}HiddenServiceMaxStreams 7\n");
    let (_, tables) = installed(&place, &torrc, "--production");
    assert_eq!(tables["drain_s"].as_integer(), Some(5));
    assert_eq!(tables["service"][1]["streams_per_circuit_max"].as_integer(), Some(7));
    assert!(tables["service"][0].get("pow").is_none(), "{tables}");
}

#[test]
fn the_files_own_services_and_settings_stay_and_the_torrcs_proxy_is_added() {
    let place = configured(&format!("{OWN}[turbo]\nsource_addresses = ['127.0.0.2'] # second"));
    place.write("rustbalance.toml", text(&place).trim_end().replace('\n', "\r\n"));
    let torrc = format!("OutboundBindAddress 127.0.0.1\nSocks5Proxy 127.0.0.1:9\n{SERVICE}");
    let (said, tables) = installed(&place, &torrc, "");
    assert_has(&said.err, &["keeps its own turbo.source_addresses"]);
    assert_eq!(tables["turbo"]["source_addresses"][0].as_str(), Some("127.0.0.2"));
    assert_eq!(tables["arti"]["channel"]["outbound_proxy"].as_str(), Some("socks5://127.0.0.1:9"));
    let port = |index: usize| tables["service"][index]["port"][0]["virtual"].as_integer();
    assert_eq!([port(0), port(1)], [Some(81), Some(80)]);
    assert!(text(&place).contains("# mine") && text(&place).contains("# second"));
}

#[test]
fn a_repeated_import_adds_only_new_services_also_after_the_key_is_sealed() {
    let place = place();
    place.directory("state");
    place.configure("state_dir = \"state\"");
    installed(&place, SERVICE, "");
    let first = text(&place);
    installed(&place, SERVICE, "");
    assert_eq!(text(&place), first);

    place.shell(&format!("mv {KEY} plain; \"$0\" key seal plain {KEY} --recipient {RECIPIENT}"));
    place.directory("shop");
    place.new_key("shop/hs_ed25519_secret_key");
    let torrc = format!("{SERVICE}{}", SERVICE.replace("site", "shop"));
    let (said, tables) = installed(&place, &torrc, "");
    assert_has(&said.out, &["site: configured already"]);
    assert_eq!(tables["service"].as_array().map(Vec::len), Some(2));
    assert!(text(&place).starts_with(&first));

    place.directory("other/site");
    place.new_key("other/site/hs_ed25519_secret_key");
    assert_unchanged(&place, &SERVICE.replace("site", "other/site"), 1, "another service");
}

#[test]
fn the_import_can_be_repeated_after_the_move_and_publishes_no_new_service_unasked() {
    let place = configured(PACKAGE);
    let moved = format!("{SERVICE}\nPublishHidServDescriptors 0\n");
    assert_unchanged(&place, &moved, 78, "--without PublishHidServDescriptors");
    installed(&place, SERVICE, "");
    let first = text(&place);
    installed(&place, &moved, "");
    place.remove("site/hs_ed25519_secret_key");
    let (said, _) = installed(&place, &moved, "");
    assert_has(&said.out, &["site: configured already"]);
    assert_eq!(text(&place), first);

    place.directory("shop");
    let shop = place.new_key("shop/hs_ed25519_secret_key");
    let torrc = format!("{moved}{}", SERVICE.replace("site", "shop"));
    assert_unchanged(&place, &torrc, 78, "--without PublishHidServDescriptors");
    let (_, tables) = installed(&place, &torrc, "--without PublishHidServDescriptors");
    assert_eq!(tables["service"].as_array().map(Vec::len), Some(2));

    place.write("site/hostname", shop + "\n");
    assert_unchanged(&place, &moved, 1, "another service");
}

#[test]
fn a_repeated_import_fails_if_tors_clients_have_changed() {
    let public = configured(PACKAGE);
    installed(&public, SERVICE, "");
    public.write("site/authorized_clients/alice.auth", CLIENT);
    assert_unchanged(&public, SERVICE, 1, "serves everybody");
    public.remove("site/hs_ed25519_secret_key");
    assert_unchanged(&public, SERVICE, 1, "serves everybody");

    let private = configured(PACKAGE);
    private.write("site/authorized_clients/alice.auth", CLIENT);
    installed(&private, SERVICE, "");
    installed(&private, SERVICE, "");
    private.write("site/authorized_clients/alice.auth", CLIENT.replace("QUQP", "RUQP"));
    assert_unchanged(&private, SERVICE, 1, "differ from tor's");
    private.remove("site/hs_ed25519_secret_key");
    installed(&private, SERVICE, "");
}

#[test]
fn no_service_loses_its_anonymity() {
    let single = format!("{SINGLE_ONION}{SERVICE}");
    assert_unchanged(&configured(OWN), &single, 78, "the configuration's services are anonymous");
    let place = configured("[single_onion]\nenabled = true\nlocation_is_public = true");
    assert_unchanged(&place, SERVICE, 78, "the torrc's services are anonymous");
    let (_, tables) = installed(&configured(PACKAGE), &single, "");
    assert_eq!(tables["single_onion"]["enabled"].as_bool(), Some(true));
}

#[test]
fn a_refusal_leaves_the_file_as_it_was() {
    let place = configured(PACKAGE);
    assert_unchanged(&place, &format!("UseBridges 1\n{SERVICE}"), 78, "--without UseBridges");
    let without_key = format!("{SERVICE}{}", SERVICE.replace("site", "gone"));
    assert_unchanged(&place, &without_key, 1, "has no hs_ed25519_secret_key");
    assert!(!place.has(KEY));

    let place = configured(&OWN.replace("[[service]]", "[[service]]\nkey = 'empty.key'"));
    place.write_private("empty.key", "");
    assert_unchanged(&place, SERVICE, 1, "would not start");
}
