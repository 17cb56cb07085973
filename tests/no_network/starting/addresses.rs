//! No service becomes public, and none gets another address, without its operator's word.

use std::os::unix::fs::{DirBuilderExt as _, symlink};

use nix::sys::signal::Signal;
use rustbalance::{FullConfig, Launch};

use super::{NO_NETWORK, Place, Process, RUN};

/// `check`, here.
const CHECK: [&str; 3] = ["check", "--config", "rustbalance.toml"];
/// The key in a `HiddenServiceDir`.
const KEY: &str = "hs/hs_ed25519_secret_key";

/// Make a directory for us alone.
fn directory(place: &Place, name: &str) {
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(place.path(name));
    made.expect("the place is ours");
}

/// A place with the `HiddenServiceDir` of a public service, as C tor makes it.
fn public_service() -> Place {
    let place = Place::new();
    directory(&place, "hs/authorized_clients");
    assert_eq!(place.rustbalance(&["key", "new", KEY]).code, 0);
    place
}

/// Make that service private.
fn authorize(place: &Place) {
    let line = "descriptor:x25519:N2NU7BSRL6YODZCYPN4CREB54TYLKGIE2KYOQWLFYC23ZJVCE5DQ\n";
    std::fs::write(place.path("hs/authorized_clients/one.auth"), line).expect("it is ours");
}

/// Configure a service with these lines.
fn configure(place: &Place, lines: &str) {
    place.configure(&format!(
        "state_dir = \"state\"\n[turbo]\ninstances = 1\n[[service]]\n{lines}\n\
         [[service.port]]\nvirtual = 80\nhello = true\n{NO_NETWORK}"
    ));
}

/// Both `check` and `run` end with 78, and say this.
fn assert_refused(place: &Place, words: &str) {
    for command in [CHECK, RUN] {
        let said = place.rustbalance(&command);
        assert!(said.code == 78 && said.err.contains(words), "{command:?}: {said:?}");
    }
}

#[test]
fn a_private_service_is_refused_by_every_way_to_its_key_until_it_is_declared_public() {
    let place = public_service();
    configure(&place, &format!("key = {KEY:?}"));
    std::fs::write(place.path("hs/authorized_clients/one.auth.off"), "").expect("it is ours");
    assert_eq!(place.rustbalance(&CHECK).code, 0, "C tor serves everybody");
    authorize(&place);
    directory(&place, "state");
    symlink(KEY, place.path("link")).expect("a new link");
    symlink("../link", place.path("state/main.key")).expect("a new link");
    symlink("hs", place.path("site")).expect("a new link");
    place.rustbalance(&["key", "derive", KEY, "hs/main.periods", "--periods", "2"]);
    for way in [
        &format!("key = {KEY:?}"),
        "key = \"link\"",
        "key = \"site/hs_ed25519_secret_key\"",
        "credentials = \"hs/main.periods\"",
        "",
    ] {
        configure(&place, way);
        assert_refused(&place, "authorized_clients/one.auth");
        configure(&place, &format!("{way}\n[service.clients]\npublic = true"));
        let said = place.rustbalance(&CHECK);
        assert_eq!(said.code, 0, "{way}: {said:?}");
    }
    assert!(!place.path("state/lock").exists(), "nothing was started");

    configure(&place, "");
    let generated = place.rustbalance(&["ctor", "generate", "--config", "rustbalance.toml", "out"]);
    assert!(generated.code == 78 && generated.err.contains("one.auth"), "{generated:?}");
    let config = FullConfig::load(&place.path("rustbalance.toml")).expect("its text is right");
    let error = Launch::new_full(config).spawn(drop).expect_err("the library refuses it");
    assert!(error.problems()[0].contains("one.auth"), "{error}");
}

#[test]
fn authorized_clients_that_cannot_be_read_are_refused() {
    let place = public_service();
    let clients = place.path("hs/authorized_clients");
    std::fs::remove_dir(&clients).expect("it is empty");
    // A loop of links, since root may read every directory.
    symlink(&clients, &clients).expect("a new link");
    configure(&place, &format!("key = {KEY:?}"));
    assert_refused(&place, "cannot read");
}

#[test]
fn a_reload_does_not_make_a_private_service_public() {
    let place = public_service();
    authorize(&place);
    configure(&place, "");
    let mut process = Process::start(&place);
    let onion = |process: &Process<'_>| {
        process.status().expect("it answers")["services"][0]["onion"].clone()
    };
    let before = onion(&process);
    configure(&place, &format!("key = {KEY:?}"));
    process.signal(Signal::SIGHUP);
    process.wait_for("it refuses", |process| process.read("err").find("one.auth"));
    assert_eq!(onion(&process), before);
}

#[test]
fn commands_that_copy_or_name_the_key_of_a_private_service_warn() {
    let place = public_service();
    assert_eq!(place.rustbalance(&["key", "import", KEY, "public.key"]).err, "");
    authorize(&place);
    let instance = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";
    let yaml = format!("services:\n- key: {KEY}\n  instances:\n  - address: {instance}\n");
    std::fs::write(place.path("config.yaml"), yaml).expect("it is ours");
    let first = format!(
        "[master]\nidentity_key_path = {KEY:?}\n[[backends]]\nname = \"a\"\n\
         onion_address = {instance:?}\n"
    );
    std::fs::write(place.path("first.toml"), first).expect("it is ours");
    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    for command in [
        &["key", "import", KEY, "imported.key"][..],
        &["key", "seal", KEY, "sealed.key", "--recipient", recipient],
        &["key", "derive", KEY, "main.periods", "--periods", "2"],
        &["import", "onionbalance", "config.yaml"],
        &["import", "rustbalance-v0", "first.toml"],
    ] {
        let said = place.rustbalance(command);
        let warns = |line: &str| line.starts_with("warning: ") && line.contains("one.auth");
        assert!(said.code == 0 && said.err.lines().any(warns), "{command:?}: {said:?}");
    }
    let said = place.rustbalance(&["check", "--onionbalance", "config.yaml", "--state-dir", "s"]);
    assert!(said.code == 78 && said.err.contains("one.auth"), "{said:?}");
}

#[test]
fn no_key_is_made_for_a_service_that_has_had_an_address() {
    for trace in ["revisions-main.json", "address-main", "main.periods"] {
        let place = Place::new();
        configure(&place, "");
        directory(&place, "state");
        std::fs::write(place.path("state").join(trace), "{}").expect("it is ours");
        assert_refused(&place, trace);
        assert!(!place.path("state/main.key").exists(), "{trace}");
        assert_eq!(place.rustbalance(&["key", "new", "state/main.key"]).code, 0);
        assert_eq!(place.rustbalance(&CHECK).code, 0, "the operator has asked for a new address");
    }
}
