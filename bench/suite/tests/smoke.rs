//! Every suite of `bench/run` once and small, with debug builds, so that none can rot. Starts a lab
//! of its own unless `RUSTBALANCE_LAB_DIR` names one.
//!
//! The suites mostly wait, so they run in six processes side by side: two for each of three tests.
//! In the order of `--help`, each process then has one of the six long suites.

use std::process::{Command, Stdio};

use kit::{Answer, Place, Program};

/// Longest that a run may take, if nextest does not end it earlier.
const SECONDS_MAX: u64 = 3600;
const SUITE: &str = env!("CARGO_BIN_EXE_suite");

/// Returns the names of all suites, from `--help`, so that a new suite needs no entry here.
fn suite_names() -> Vec<String> {
    let help = Answer::of(Command::new(SUITE).arg("--help")).ok();
    let (arguments, _) = help.split_once("\nOptions:").expect("options follow the arguments");
    let entries = arguments.lines().filter_map(|line| line.trim_start().strip_prefix("- "));
    entries.filter_map(|entry| Some(entry.split_once(':')?.0.to_owned())).collect()
}

/// Starts every sixth suite, beginning with the one at `first`. The results go to `run`.
fn start_a_sixth(first: usize) -> (Program, Place) {
    let names = Vec::from_iter(suite_names().into_iter().skip(first).step_by(6));
    assert!(!names.is_empty(), "--help lists the suites");
    let (place, mut command) = (Place::new(), Command::new(SUITE));
    command.args(names).args(["--smoke", "--out", &place.name("run"), "--rustbalance"]);
    let suite = Program::start_with(command.arg(kit::built("rustbalance")), |command| {
        command.stdout(Stdio::inherit()).stderr(Stdio::inherit());
    });
    (suite, place)
}

/// Runs every third suite, beginning with the one at `first`.
fn run_a_third(first: usize) {
    for (suite, place) in [first, first + 3].map(start_a_sixth) {
        suite.finish(SECONDS_MAX).ok();
        for file in ["README.md", "raw.jsonl", "binaries.txt"] {
            assert!(place.has(&format!("run/{file}")), "there is no {file}");
        }
    }
}

#[test]
fn the_first_third_of_the_suites_runs_without_a_void_round() {
    run_a_third(0);
}

#[test]
fn the_second_third_of_the_suites_runs_without_a_void_round() {
    run_a_third(1);
}

#[test]
fn the_last_third_of_the_suites_runs_without_a_void_round() {
    run_a_third(2);
}
