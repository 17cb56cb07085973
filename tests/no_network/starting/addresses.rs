//! No service becomes public, and none gets another address, without its operator's word.

use kit::Place;

use crate::common::{CLIENT, ONION, RECIPIENT, assert_no_start, configured, hello};

/// The key in a `HiddenServiceDir`.
const KEY: &str = "hs/hs_ed25519_secret_key";

/// Returns a place with the `HiddenServiceDir` of a public service, as C tor makes it, and with a
/// configuration that names its key.
fn public_service() -> Place {
    let place = configured(hello().set("service.key", KEY));
    place.directory("hs/authorized_clients");
    place.new_key(KEY);
    place
}

fn authorize(place: &Place) {
    place.write("hs/authorized_clients/one.auth", CLIENT);
}

#[test]
fn a_private_service_is_refused_by_every_way_to_its_key_until_it_is_declared_public() {
    let place = public_service();
    // C tor serves everybody.
    place.write("hs/authorized_clients/one.auth.off", "");
    place.run("check").ok();
    authorize(&place);
    place.directory("state");
    for (target, name) in [(KEY, "link"), ("../link", "state/main.key"), ("hs", "site")] {
        place.link(target, name);
    }
    place.rustbalance(format!("key derive {KEY} hs/main.periods --periods 2")).ok();
    for way in [
        &format!("key = '{KEY}'"),
        "key = 'link'",
        "key = 'site/hs_ed25519_secret_key'",
        "credentials = 'hs/main.periods'",
        "",
    ] {
        place.configure(hello().service(way));
        assert_no_start(&place, &["authorized_clients/one.auth"]);
        place.configure(hello().service(way).service("clients.public = true"));
        place.run("check").ok();
    }
    assert!(!place.has("state/lock"), "nothing was started");

    place.configure(hello());
    place.run("ctor generate out").fails(78, &["one.auth"]);
}

#[test]
fn authorized_clients_that_cannot_be_read_are_refused() {
    let place = public_service();
    // A loop of links, since root may read every directory.
    place.remove("hs/authorized_clients");
    place.link("authorized_clients", "hs/authorized_clients");
    assert_no_start(&place, &["cannot read"]);
}

#[test]
fn a_reload_does_not_make_a_private_service_public() {
    let place = public_service();
    authorize(&place);
    let process = hello().start_offline_in(&place);
    let onion = process.main()["onion"].take();
    process.reload(&hello().set("service.key", KEY));
    process.wait_for_log("one.auth", 90);
    assert_eq!(process.main()["onion"], onion);
}

#[test]
fn commands_that_copy_or_name_the_key_of_a_private_service_warn() {
    let place = public_service();
    assert_eq!(place.rustbalance(["key", "import", KEY, "public.key"]).err, "");
    authorize(&place);
    let yaml = format!("services:\n- key: {KEY}\n  instances:\n  - address: {ONION}\n");
    place.write("config.yaml", yaml);
    let backend = format!("[[backends]]\nname = 'a'\nonion_address = '{ONION}'\n");
    place.write("first.toml", format!("[master]\nidentity_key_path = '{KEY}'\n{backend}"));
    for command in [
        &format!("key import {KEY} imported.key"),
        &format!("key seal {KEY} sealed.key --recipient {RECIPIENT}"),
        &format!("key derive {KEY} main.periods --periods 2"),
        "import onionbalance config.yaml",
        "import rustbalance-v0 first.toml",
    ] {
        let said = place.rustbalance(command).warns(&[]);
        let warns = |line: &str| line.starts_with("warning: ") && line.contains("one.auth");
        assert!(said.lines().any(warns), "{command}: {said}");
    }
    place.rustbalance("check --onionbalance config.yaml --state-dir s").fails(78, &["one.auth"]);
}

#[test]
fn no_key_is_made_for_a_service_that_has_had_an_address() {
    for trace in ["revisions-main.json", "address-main", "main.periods"] {
        let place = configured(hello());
        place.directory("state");
        place.write(&format!("state/{trace}"), "{}");
        assert_no_start(&place, &[trace]);
        assert!(!place.has("state/main.key"), "{trace}");
        // The operator asks for a new address.
        place.new_key("state/main.key");
        place.run("check").ok();
    }
}
