//! The real binary and this machine's CPUs: `speed`, and `[turbo] pin`.

use kit::{Config, Json as _, Place, Value, assert_has};

#[test]
fn speed_reports_checked_bytes_from_one_thread_up_to_all_cpus() {
    let report = Place::new().rustbalance("speed --json").json();
    assert!(report["vector_backend"].is_string(), "{report}");
    assert_eq!(report["left_out"][0], "TLS");
    let usable = report["quota_cpus"].as_f64().map(f64::ceil).or(report["cpus"].as_f64());
    let is_positive = |figure: &Value| figure.as_f64() > Some(0.0);
    let introductions = report["introductions"].list();
    assert_eq!(introductions[introductions.len() - 1]["threads"].as_f64(), usable);
    for run in introductions {
        assert!(is_positive(&run["refusals_per_s"]) && is_positive(&run["clients_per_s"]), "{run}");
    }
    for relays in [5, 1] {
        let runs = Vec::from_iter(report["runs"].list().iter().filter(|it| it["relays"] == relays));
        assert!(runs[0]["threads"] == 1 && runs[0]["speedup"] == 1.0, "{}", runs[0]);
        assert_eq!(runs[runs.len() - 1]["threads"].as_f64(), usable);
        for run in runs {
            assert!(run["bytes"].number() > 0 && is_positive(&run["gbit_per_s"]), "{run}");
        }
    }
}

#[test]
fn speed_says_what_its_figures_leave_out() {
    let words =
        ["Vector back end: ", "Gbit/s", "refusals/s", "Left out: TLS, the kernel, backends"];
    assert_has(&Place::new().rustbalance("speed").ok(), &words);
}

#[test]
fn with_pinning_off_every_thread_may_use_every_cpu() {
    // The control core answers once every data core is up, and so past its pinning.
    let threads = Config::new().with("turbo.pin = false").start_offline().threads();
    for name in ["control", "data-0", "data-1"] {
        assert_eq!(threads[name], threads["rustbalance"], "{threads:?}");
    }
}
