//! `rustbalance probe`: through a running process to its own private service, and with its own Tor
//! stack to a service of C tor.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rustbalance_lab::service::OnionServiceSpec;
use rustbalance_lab::wait_until;
use serde_json::Value;
use support::program::Place;

use crate::clients::{PRIVATE, run};
use crate::service::{Service, Spec, echo, state_dir};

/// An address that has no service in the lab.
const UNPUBLISHED: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";

/// Runs a probe, and returns its report. The exit code has to agree with the report.
fn probe(config: &Path, arguments: &[&str]) -> Value {
    let mut command = crate::lab().0.command(support::binary());
    command.args(["probe", "--json", "--timeout", "90", "--config"]).arg(config).args(arguments);
    let done = command.output().expect("the binary was built");
    let report: Value =
        serde_json::from_slice(&done.stdout).unwrap_or_else(|error| panic!("{error}: {done:?}"));
    assert_eq!(done.status.code(), Some(i32::from(report["served"] != true)), "{report:#}");
    report
}

/// Repeats a probe until it is served: HSDirs may lack the newest descriptor at first.
fn served(config: &Path, arguments: &[&str]) -> Value {
    wait_until("a probe is served", 180, || {
        let report = probe(config, arguments);
        println!("{report}");
        (report["served"] == true).then_some(report)
    })
    .expect("the service is reachable")
}

/// The number of steps of a kind that have succeeded.
fn successes(report: &Value, kind: &str) -> usize {
    let steps = report["steps"].as_array().expect("a list");
    steps.iter().filter(|step| step["step"] == kind && step["ok"] == true).count()
}

fn assert_fails(report: &Value, step: &str, words: &str) {
    assert_eq!(report["failed_step"], step, "{report:#}");
    assert!(report["cause"].as_str().is_some_and(|cause| cause.contains(words)), "{report:#}");
}

#[test]
fn a_running_process_probes_its_private_service_and_names_the_step_that_fails() {
    let (lab, _) = crate::lab();
    let service =
        Service::start(lab, &Spec { service_lines: PRIVATE.to_owned(), ..Spec::default() });
    let config = state_dir(&service).with_file_name("rustbalance.toml");
    let place = Place::new();
    let key = place.path("alice.auth_private");
    std::fs::write(&key, run(&service, &["client", "add", "alice"])).expect("there is room");
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).expect("it is ours");
    let key = key.to_str().expect("the path is text");
    let onion = service.onion.as_str();

    let report = served(&config, &[onion, "--client-key", key]);
    assert_eq!(report["http_status"], 200, "{report:#}");
    for kind in ["directory", "hsdir", "rendezvous_point", "rendezvous", "stream", "first_byte"] {
        assert!(successes(&report, kind) >= 1, "{kind}: {report:#}");
    }
    assert!(successes(&report, "introduction_point") > 1, "{report:#}");

    assert_fails(&probe(&config, &[onion]), "hsdir", "--client-key");
    let closed_port = format!("{onion}:81");
    assert_fails(&probe(&config, &[closed_port.as_str(), "--client-key", key]), "stream", "");
    assert!(!state_dir(&service).join("probe").exists(), "no probe had a Tor stack of its own");
}

#[test]
fn a_probe_with_its_own_guards_is_served_by_c_tor_and_keeps_the_guards() {
    let (lab, _) = crate::lab();
    let ports = vec![(7, echo())];
    let spec = OnionServiceSpec { ports, vanguards_lite: true, extra: String::new() };
    let service = lab.onion_service(&spec).expect("tor starts");
    let place = Place::new();
    let config = place.path("lab-monitor.toml");
    let text = format!("state_dir = \"state\"\n{}", lab.arti_toml());
    std::fs::write(&config, text).expect("there is room");
    let first_guard = || {
        let file = place.path("state/probe/arti/state/state/guards.json");
        let stored = std::fs::read(file).expect("the probe has stored its guards");
        let stored: Value = serde_json::from_slice(&stored).expect("they are JSON");
        let guard = &stored["default"]["guards"][0];
        (guard["id"].clone(), guard["added_at"].clone())
    };

    let address = format!("{}:7", service.hostname);
    let report = served(&config, &[address.as_str()]);
    assert_eq!(successes(&report, "first_byte"), 1, "{report:#}");
    assert!(report["http_status"].is_null(), "an echo is no HTTP answer: {report:#}");
    let guard = first_guard();
    assert!(!guard.0.is_null());

    assert_fails(&probe(&config, &[UNPUBLISHED]), "hsdir", "no descriptor");
    assert_eq!(first_guard(), guard);
}
