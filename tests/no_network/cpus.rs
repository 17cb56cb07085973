//! The real binary and this machine's CPUs: `speed`, and `[turbo] pin`.

use serde_json::Value;
use support::program::{NO_NETWORK, Place};
use support::running::Process;

#[test]
fn speed_reports_checked_bytes_from_one_thread_up_to_all_cpus() {
    let said = Place::new().rustbalance(&["speed", "--json"]);
    assert_eq!(said.code, 0, "{}", said.err);
    let report: Value = serde_json::from_str(&said.out).expect("one JSON object");
    assert!(report["vector_backend"].is_string(), "{report}");
    assert_eq!(report["left_out"][0], "TLS");
    let usable = report["quota_cpus"].as_f64().map(f64::ceil).or(report["cpus"].as_f64());
    let introductions = report["introductions"].as_array().expect("a list");
    assert_eq!(introductions[introductions.len() - 1]["threads"].as_f64(), usable);
    for run in introductions {
        let [refusals, clients] =
            ["refusals_per_s", "clients_per_s"].map(|name| run[name].as_f64());
        assert!(refusals > Some(0.0) && clients > Some(0.0), "{run}");
    }
    for relays in [5, 1] {
        let runs = report["runs"].as_array().expect("a list").iter();
        let runs: Vec<&Value> = runs.filter(|run| run["relays"] == relays).collect();
        assert_eq!(
            (runs[0]["threads"].as_u64(), runs[0]["speedup"].as_f64()),
            (Some(1), Some(1.0))
        );
        assert_eq!(runs[runs.len() - 1]["threads"].as_f64(), usable);
        for run in runs {
            assert!(
                run["bytes"].as_u64() > Some(0) && run["gbit_per_s"].as_f64() > Some(0.0),
                "{run}"
            );
        }
    }
}

#[test]
fn speed_says_what_its_figures_leave_out() {
    let said = Place::new().rustbalance(&["speed"]);
    assert_eq!(said.code, 0, "{}", said.err);
    for words in
        ["Vector back end: ", "Gbit/s", "refusals/s", "Left out: TLS, the kernel, backends"]
    {
        assert!(said.out.contains(words), "{}", said.out);
    }
}

#[test]
fn with_pinning_off_every_thread_may_use_every_cpu() {
    let place = Place::new();
    place.configure(&format!(
        "state_dir = \"state\"\n[[service]]\n[[service.port]]\nvirtual = 80\nhello = true\n\
         [turbo]\ninstances = 2\npin = false\n{NO_NETWORK}"
    ));
    let mut process = Process::start(&place);
    // The control core answers once every data core is up, and so past its pinning.
    process.wait_for("it answers", |process| process.status());
    let threads = process.threads();
    for name in ["control", "data-0", "data-1"] {
        assert_eq!(threads[name], threads["rustbalance"], "{threads:?}");
    }
}
