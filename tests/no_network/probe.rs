//! `rustbalance probe` without a network: whose links it would use, and how it fails.
//!
//! A probe looks for a process by the name of its file, so each test has a name of its own.

use kit::{Answer, Config, Json as _, NO_NETWORK, Place, Process, Program, Value, eventually};

use crate::common::{ONION, assert_only_says, hello, listener, stop};

/// Probes [`ONION`] for a second, with the configuration and the flags of `more`.
fn probe(place: &Place, more: &str) -> Answer {
    place.rustbalance(format!("probe {ONION} --json --timeout 1 --config {more}"))
}

#[track_caller]
fn assert_no_directory(said: &Answer) {
    let report: Value = said.out.parse().unwrap_or_default();
    assert!(said.code == 1 && report["served"] == false, "{said:?}");
    assert_eq!(report["failed_step"], "directory", "{report:#}");
    assert_eq!(report["address"], format!("{ONION}:80"));
}

#[test]
fn the_configuration_of_a_service_gives_a_probe_no_links_of_its_own_unless_it_is_asked_for() {
    let place = Place::new();
    place.write("probed.toml", hello().to_string());
    let process = Process::spawn(&place, &mut place.command("run --config probed.toml"));
    let words = ["--standalone", "does not serve that address"];
    assert_only_says(probe(&place, "probed.toml"), 1, &words);
    let own = process.main()["onion"].take();
    let said =
        place.rustbalance(["probe", own.text(), "--timeout", "1", "--config", "probed.toml"]);
    assert!(said.code == 1 && said.out.contains("; directory: "), "{said:?}");
    stop(&process);
    assert_only_says(probe(&place, "probed.toml"), 1, &["--standalone"]);
    assert!(!place.has("state/probe"), "no probe had a Tor stack");
    assert_no_directory(&probe(&place, "probed.toml --standalone"));
    assert!(place.path("state/probe/arti").is_dir());
}

#[test]
fn a_service_with_another_state_directory_than_its_file_names_is_noticed() {
    let place = Place::new();
    place.write("moved.toml", hello().to_string());
    let _process = Program::start(&mut place.command("run --config moved.toml --state-dir other"));
    eventually("the process listens", 90, || place.has("other/admin.sock"));
    assert_only_says(probe(&place, "moved.toml"), 1, &["--standalone"]);
    assert!(!place.has("state"), "no probe had a Tor stack");
}

#[test]
fn a_file_without_a_service_gives_a_probe_its_settings_and_a_wrong_key_file_is_78() {
    let place = Place::new();
    place.write("monitor.toml", Config::bare().to_string());
    assert_only_says(probe(&place, "monitor.toml --client-key missing.auth_private"), 78, &[]);
    // The first run's directory must not look like a service's to the second.
    for _ in 0..2 {
        assert_no_directory(&probe(&place, "monitor.toml"));
    }
    assert!(place.path("state/probe/arti").is_dir());
}

#[test]
fn a_standalone_probe_connects_from_the_source_address() {
    let (place, (relay, address)) = (Place::new(), listener());
    let config = hello().with("turbo.source_addresses = ['127.0.0.7']");
    place.write("sourced.toml", config.text(&NO_NETWORK.replace("127.0.0.1:1", &address)));
    let line = format!("probe {ONION} --timeout 90 --config sourced.toml --standalone");
    let patient = Program::start(&mut place.command(line));
    let (_, source) = eventually("the probe dials the only relay", 90, || relay.accept().ok());
    assert_eq!(source.ip().to_string(), "127.0.0.7");
    drop(patient);
    assert_no_directory(&probe(&place, "sourced.toml --standalone"));
}
