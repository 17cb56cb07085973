//! `hostname_file`, a key and a status field that only `FullConfig` and `FullStatus` carry.

use nix::sys::signal::Signal;
use rustbalance::{FullConfig, Launch};
use serde_json::Value;
use support::program::{NO_NETWORK, Place};
use support::running::Process;

fn configure(place: &Place, file: &str) {
    place.configure(&format!(
        "state_dir = \"state\"\n[turbo]\ninstances = 1\n[[service]]\nhostname_file = \"{file}\"\n\
         [[service.port]]\nvirtual = 80\nhello = true\n{NO_NETWORK}"
    ));
}

/// The standard output of a command that is given the configuration, and has to succeed.
fn output(place: &Place, command: &[&str]) -> String {
    let answer = place.rustbalance(&[command, &["--config", "rustbalance.toml"]].concat());
    assert_eq!(answer.code, 0, "{command:?}: {answer:?}");
    answer.out
}

fn service_status(place: &Place) -> Value {
    let status = serde_json::from_str::<Value>(&output(place, &["status", "--json"]));
    status.expect("the command prints JSON")["services"][0].take()
}

#[test]
fn the_address_is_written_at_the_start_and_at_a_reload_but_never_over_a_key() {
    let place = Place::new();
    let read = |file: &str| std::fs::read(place.path(file)).ok();
    configure(&place, "hostname");
    assert!(output(&place, &["check", "--explain"]).contains("/hostname\"\n"));
    let mut process = Process::start(&place);
    let line = format!("{}\n", service_status(&place)["onion"].as_str().expect("an address"));
    assert_eq!(process.wait_for("the file", |_| read("hostname")), line.as_bytes());

    let key = read("state/main.key").expect("the start has made a key");
    configure(&place, "state/main.key");
    process.signal(Signal::SIGHUP);
    let error = |_: &Process<'_>| service_status(&place)["hostname_file_error"].take();
    let text = process.wait_for("the error", |process| error(process).as_str().map(str::to_owned));
    assert!(text.contains("main.key: the file holds something else"), "{text}");
    assert!(support::unfolded(&output(&place, &["status"])).contains(&text));
    assert_eq!(read("state/main.key"), Some(key));

    std::fs::write(place.path("other"), "earlier.onion\n").expect("the place is writable");
    configure(&place, "other");
    process.signal(Signal::SIGHUP);
    process.wait_for("no error", |process| error(process).is_null().then_some(()));
    assert_eq!(read("other"), Some(line.into_bytes()));
}

/// A `FullConfig` dereferences to a `Config`, so the call of `apply` compiles.
#[test]
fn a_released_reload_does_not_drop_the_key_in_silence() {
    let place = Place::new();
    configure(&place, "hostname");
    let config = FullConfig::load(&place.path("rustbalance.toml")).expect("the file is right");
    let running = Launch::new_full(config.clone()).start(drop).expect("no network is needed");
    let error = running.apply(&config, drop).expect_err("`Config` has no field for the key");
    assert!(error.to_string().contains("`apply_full`"), "{error}");
    running.apply_full(&config, drop).expect("nothing changes");
}
