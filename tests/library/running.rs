//! The kinds and sources of the library's errors, the text of its notices, and its dependencies.

mod commands;
mod host;
mod memory_key;
mod ports;
mod upgrade;
mod without_tor;

use std::error::Error as _;
use std::io;
use std::process::Command;

use kit::{Answer, NO_NETWORK, Place};
use rustbalance::{
    ConfigBuilder, Error, ErrorKind, FullConfig, Launch, MasterKey, Notice, Running,
};
use support::embedded::KeptKey;
use support::occupied_address;

/// Write a configuration whose one service has this backend, with `tables` after the service.
fn configure(place: &Place, backend: &str, tables: &str) {
    place.configure(format!(
        "state_dir = \"state\"\n[turbo]\ninstances = 1\n[[service]]\nname = \"main\"\n\
         [[service.port]]\nvirtual = 80\n{backend}\n{tables}\n{NO_NETWORK}"
    ));
}

fn load(place: &Place) -> FullConfig {
    FullConfig::load(&place.path("rustbalance.toml")).expect("the file is right")
}

/// Load and start as a program does, with one error type for both.
fn spawn(place: &Place) -> Result<Running, Error> {
    Launch::new_full(FullConfig::load(&place.path("rustbalance.toml"))?).spawn(drop)
}

fn master(key: &KeptKey) -> MasterKey {
    MasterKey::from_pem(&key.pem).expect("OpenSSL has made a key")
}

fn refusal(place: &Place) -> Error {
    spawn(place).expect_err("the start is refused")
}

fn system_error(error: &Error) -> Option<io::ErrorKind> {
    error.source()?.downcast_ref::<io::Error>().map(io::Error::kind)
}

#[test]
fn an_address_in_use_is_transient_and_has_the_systems_error_as_its_source() {
    let place = Place::new();
    let (_listener, listen) = occupied_address();
    configure(&place, "hello = true", &listen);
    let at_start = refusal(&place);

    let with_listener = load(&place);
    configure(&place, "hello = true", "");
    let running = spawn(&place).expect("no network is needed");
    let at_reload = running.reconfigure(&with_listener, drop).expect_err("the address is in use");
    for error in [at_start, at_reload] {
        assert_eq!(error.kind(), ErrorKind::Address, "{error}");
        assert!(error.is_transient(), "{error}");
        assert_eq!(system_error(&error), Some(io::ErrorKind::AddrInUse), "{error}");
    }
}

#[test]
fn a_refused_start_lists_its_permanent_problems_and_no_transient_one() {
    let place = Place::new();
    let (_listener, listen) = occupied_address();
    configure(&place, "backends = [\"handler:shop\", \"handler:wiki\"]", &listen);
    let error = refusal(&place);
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Config, false), "{error}");
    assert!(error.source().is_none(), "{error}");
    let [first, second] = error.problems() else { panic!("one for each handler: {error}") };
    assert!(first.contains("shop") && second.contains("wiki"), "{error}");
    assert_eq!(error.to_string(), format!("{first}\n{second}"));
}

#[test]
fn each_thing_that_an_operator_has_to_mend_has_its_kind() {
    let place = Place::new();
    let error = refusal(&place);
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert_eq!(system_error(&error), Some(io::ErrorKind::NotFound), "there is no file yet");

    configure(&place, "hello = true", "");
    let config = load(&place);
    place.write("state", "");
    let error = Launch::new_full(config.clone()).spawn(drop).expect_err("`state` is a file");
    assert_eq!(error.kind(), ErrorKind::StateDir, "{error}");
    place.remove("state");

    let running = spawn(&place).expect("no network is needed");
    assert_eq!(refusal(&place).kind(), ErrorKind::AlreadyRunning);

    let empty = ConfigBuilder::new(place.path("state")).arti(config.arti.clone());
    let empty = empty.build_full().expect("no service is needed");
    let error = running.reconfigure(&empty, drop).expect_err("the last service would go");
    assert_eq!(error.problems(), ["no service would be left"]);
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Config, false));

    place.remove("state/main.key");
    let error = running.reconfigure(&config, drop).expect_err("the key is gone");
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Key, false), "{error}");
}

#[test]
fn a_program_tightens_the_admission_within_bounds_and_resets_it() {
    let place = Place::new();
    configure(&place, "hello = true", "[service.pow]\nenabled = true");
    let running = spawn(&place).expect("no network is needed");
    let tighten = |service, rate, effort, seconds| {
        running.tighten_admission(service, rate, effort, std::time::Duration::from_secs(seconds))
    };
    let rate = || running.full_status().services[0].pow_queue_rate;
    for refused in [
        tighten("other", 5, 50, 60),
        tighten("main", 0, 50, 60),
        tighten("main", 5, 10_001, 60),
        tighten("main", 5, 50, 3601),
    ] {
        assert_eq!(refused.map_err(|error| error.kind()), Err(ErrorKind::Config));
    }
    assert_eq!(rate(), Some(250));
    tighten("main", 5, 10_000, 3600).expect("the values are in bounds");
    assert_eq!(rate(), Some(5));
    running.reset_admission("main").expect("the service has proof of work");
    assert_eq!(rate(), Some(250));
}

#[test]
fn a_notice_prints_as_a_sentence_for_the_operator() {
    let place = Place::new();
    configure(&place, "hello = true", "");
    let mut lines = Vec::new();
    let launch = Launch::new_full(load(&place));
    let _running = launch.spawn(|notice| lines.push(notice.to_string())).expect("the node starts");
    let expected = format!("made a new key: {}", place.path("state/main.key").display());
    assert!(lines.contains(&expected), "{lines:?}");
    assert_eq!(Notice::Warning("the disk is full".to_owned()).to_string(), "the disk is full");
}

/// Returns the dependencies of a package of ours with all its features, each with its own features.
fn dependencies(package: &str) -> String {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--frozen", "--all-features", "--edges=no-dev", "--prefix=none"]);
    Answer::of(tree.args(["--format={p} {f}", "--package", package])).ok()
}

fn arti_crates_below(name: &str) -> Vec<String> {
    let prefixes = ["arti", "tor-", "fs-mistrust", "safelog"];
    let is_of_arti = |line: &&str| prefixes.iter().any(|prefix| line.starts_with(prefix));
    dependencies(&format!("rustbalance-{name}"))
        .lines()
        .filter(is_of_arti)
        .map(String::from)
        .collect()
}

#[test]
fn admin_and_host_build_without_arti() {
    assert_eq!(arti_crates_below("admin"), [""; 0]);
    assert_eq!(arti_crates_below("host"), [""; 0]);
    assert_ne!(arti_crates_below("tor"), [""; 0]);
}
