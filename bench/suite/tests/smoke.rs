//! Every suite of `bench/run` once and small, with debug builds, so that none can rot. Starts a lab
//! of its own unless `RUSTBALANCE_LAB_DIR` names one.
//!
//! The suites mostly wait, so three tests run a third of them each, side by side.

use std::path::Path;
use std::process::Command;

const SUITE: &str = env!("CARGO_BIN_EXE_suite");

/// Returns the names of all suites, from `--help`, so that a new suite needs no entry here.
fn suite_names() -> Vec<String> {
    let help = Command::new(SUITE).arg("--help").output().expect("the suite starts");
    let help = String::from_utf8(help.stdout).expect("the help is UTF-8");
    let (arguments, _) = help.split_once("\nOptions:").expect("options follow the arguments");
    let entries = arguments.lines().filter_map(|line| line.trim_start().strip_prefix("- "));
    entries.filter_map(|entry| Some(entry.split_once(':')?.0.to_owned())).collect()
}

/// Runs every third suite, beginning with the one at `first`.
fn run_a_third(first: usize) {
    let names: Vec<String> = suite_names().into_iter().skip(first).step_by(3).collect();
    assert!(!names.is_empty(), "--help lists the suites");
    // Of another package: built by whatever built the whole workspace.
    let rustbalance = Path::new(SUITE).with_file_name("rustbalance");
    assert!(rustbalance.exists(), "{}: build the workspace first", rustbalance.display());
    let out = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let run = out.path().join("run");
    let mut command = Command::new(SUITE);
    command.args(["--smoke", "--out"]).arg(&run).arg("--rustbalance").arg(&rustbalance);
    assert!(command.args(&names).status().expect("the suite starts").success(), "{names:?}");
    for file in ["README.md", "raw.jsonl", "binaries.txt"] {
        assert!(run.join(file).exists(), "no {file} in the run's directory");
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
