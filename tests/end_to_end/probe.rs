//! `rustbalance probe`: through a running process to its own private service, and with its own Tor
//! stack to a service of C tor.

use kit::{Config, Json as _, Place, Value, echo};

use crate::scene::{PRIVATE, c_tor, lab, read_json, says};

/// An address that has no service in the lab.
const UNPUBLISHED: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";

/// Runs a probe, and returns its report. The exit code has to agree with the report.
fn probe(place: &Place, arguments: &str) -> Value {
    let done = place.run(format!("probe --json --timeout 90 {arguments}"));
    let report: Value = done.out.parse().expect(&done.err);
    assert_eq!(done.code, i32::from(report["served"] != true), "{report:#}");
    println!("{report}");
    report
}

/// Repeats a probe until it is served: HSDirs may lack the newest descriptor at first.
fn served(place: &Place, arguments: &str) -> Value {
    let served = || Some(probe(place, arguments)).filter(|report| report["served"] == true);
    kit::eventually("a probe is served", 180, served)
}

/// Returns the number of steps of a kind that have succeeded.
fn successes(report: &Value, kind: &str) -> usize {
    report["steps"].list().iter().filter(|step| step["step"] == kind && step["ok"] == true).count()
}

#[track_caller]
fn assert_fails(report: &Value, step: &str, words: &str) {
    assert!(report["failed_step"] == step && says(&report["cause"], words), "{report:#}");
}

#[test]
fn a_running_process_probes_its_private_service_and_names_the_step_that_fails() {
    let service = Config::new().with(PRIVATE).start(lab());
    let (place, onion) = (&service.place, &service.onion);
    place.write_private("alice.auth_private", service.ask("client add alice"));

    let report = served(place, &format!("{onion} --client-key alice.auth_private"));
    assert_eq!(report["http_status"], 200, "{report:#}");
    for kind in ["directory", "hsdir", "rendezvous_point", "rendezvous", "stream", "first_byte"] {
        assert!(successes(&report, kind) >= 1, "{kind}: {report:#}");
    }
    assert!(successes(&report, "introduction_point") > 1, "{report:#}");

    assert_fails(&probe(place, onion), "hsdir", "--client-key");
    assert_fails(
        &probe(place, &format!("{onion}:81 --client-key alice.auth_private")),
        "stream",
        "",
    );
    assert!(!service.state("probe").exists(), "no probe had a Tor stack of its own");
}

#[test]
fn a_probe_with_its_own_guards_is_served_by_c_tor_and_keeps_the_guards() {
    let (tor, place) = (c_tor(7, &echo(), ""), Place::new());
    place.configure(Config::bare().text(&lab().arti_toml()));
    let first_guard = || {
        let stored = read_json(place.path("state/probe/arti/state/state/guards.json"));
        ["id", "added_at"].map(|field| stored["default"]["guards"][0][field].clone())
    };

    let report = served(&place, &format!("{}:7", tor.hostname));
    assert_eq!(successes(&report, "first_byte"), 1, "{report:#}");
    assert!(report["http_status"].is_null(), "an echo is no HTTP answer: {report:#}");
    let guard = first_guard();
    assert!(!guard[0].is_null());

    assert_fails(&probe(&place, UNPUBLISHED), "hsdir", "no descriptor");
    assert_eq!(first_guard(), guard);
}
