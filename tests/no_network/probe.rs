//! `rustbalance probe` without a network: whose links it would use, and how it fails.

use std::net::TcpListener;

use nix::sys::signal::Signal;
use serde_json::Value;
use support::program::{Answer, NO_NETWORK, Place};
use support::running::Process;

const ONION: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";

/// Writes the configuration of a service. No other test's process has a file of this name.
fn configure(place: &Place, name: &str) {
    let text = format!(
        "state_dir = \"state\"\n[[service]]\nname = \"main\"\n[[service.port]]\nvirtual = 80\n\
         hello = true\n[turbo]\ninstances = 1\n{NO_NETWORK}"
    );
    std::fs::write(place.path(name), text).expect("the directory is writable");
}

fn probe(place: &Place, file: &str, more: &[&str]) -> Answer {
    let arguments = ["probe", ONION, "--json", "--timeout", "1", "--config", file];
    place.rustbalance(&[&arguments[..], more].concat())
}

fn assert_no_directory(said: &Answer) {
    assert_eq!(said.code, 1, "{said:?}");
    let report: Value =
        serde_json::from_str(&said.out).unwrap_or_else(|error| panic!("{error}: {said:?}"));
    assert_eq!(report["served"], false, "{report:#}");
    assert_eq!(report["failed_step"], "directory", "{report:#}");
    assert_eq!(report["address"], format!("{ONION}:80"));
}

fn assert_refused(said: &Answer) {
    assert_eq!((said.code, said.out.as_str()), (1, ""), "{said:?}");
    assert!(said.err.contains("--standalone"), "{said:?}");
}

#[test]
fn the_configuration_of_a_service_gives_a_probe_no_links_of_its_own_unless_it_is_asked_for() {
    let place = Place::new();
    configure(&place, "probed.toml");
    let mut process = Process::spawn(&place, place.command(&["run", "--config", "probed.toml"]));
    let foreign = probe(&place, "probed.toml", &[]);
    assert_refused(&foreign);
    assert!(foreign.err.contains("does not serve that address"), "{foreign:?}");
    let status = process.wait_for("it answers", |process| process.status());
    let own = status["services"][0]["onion"].as_str().expect("the service has an address");
    let said = place.rustbalance(&["probe", own, "--timeout", "1", "--config", "probed.toml"]);
    assert!(said.code == 1 && said.out.contains("; directory: "), "{said:?}");
    process.signal(Signal::SIGTERM);
    process.end();
    assert_refused(&probe(&place, "probed.toml", &[]));
    assert!(!place.path("state/probe").exists(), "no probe had a Tor stack");
    assert_no_directory(&probe(&place, "probed.toml", &["--standalone"]));
    assert!(place.path("state/probe/arti").is_dir());
}

#[test]
fn a_service_with_another_state_directory_than_its_file_names_is_noticed() {
    let place = Place::new();
    configure(&place, "moved.toml");
    let mut command = place.command(&["run", "--config", "moved.toml", "--state-dir", "other"]);
    let mut process = Process::begin(&place, &mut command);
    process.wait_for("it listens", |_| place.path("other/admin.sock").exists().then_some(()));
    assert_refused(&probe(&place, "moved.toml", &[]));
    assert!(!place.path("state").exists(), "no probe had a Tor stack");
}

#[test]
fn a_file_without_a_service_gives_a_probe_its_settings_and_a_wrong_key_file_is_78() {
    let place = Place::new();
    let text = format!("state_dir = \"state\"\n{NO_NETWORK}");
    std::fs::write(place.path("monitor.toml"), text).expect("the directory is writable");
    let said = probe(&place, "monitor.toml", &["--client-key", "missing.auth_private"]);
    assert_eq!((said.code, said.out.as_str()), (78, ""), "{said:?}");
    // The first run's directory must not look like a service's to the second.
    for _ in 0..2 {
        assert_no_directory(&probe(&place, "monitor.toml", &[]));
    }
    assert!(place.path("state/probe/arti").is_dir());
}

#[test]
fn a_standalone_probe_connects_from_the_source_address() {
    let place = Place::new();
    let relay = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = relay.local_addr().expect("it is bound").to_string();
    configure(&place, "sourced.toml");
    let text = std::fs::read_to_string(place.path("sourced.toml")).expect("it was written");
    let text = text.replace("[turbo]\n", "[turbo]\nsource_addresses = ['127.0.0.7']\n");
    let text = text.replace("127.0.0.1:1", &address);
    std::fs::write(place.path("sourced.toml"), text).expect("the directory is writable");
    relay.set_nonblocking(true).expect("it is a socket");
    // On a busy machine, a probe's second may be over before it has connected.
    let (_, source) = rustbalance_lab::wait_until("the probe connects", 60, || {
        assert_no_directory(&probe(&place, "sourced.toml", &["--standalone"]));
        relay.accept().ok()
    })
    .expect("it dials the only relay");
    assert_eq!(source.ip().to_string(), "127.0.0.7");
}
