//! Every suite of `bench/run` once and small, with debug builds, so that none can rot. Starts a lab
//! of its own unless `RUSTBALANCE_LAB_DIR` names one.

use std::path::{Path, PathBuf};
use std::process::Command;

#[test]
fn every_suite_runs_and_its_rounds_count() {
    let suite = Path::new(env!("CARGO_BIN_EXE_suite"));
    // Of another package: built by whatever built the whole workspace.
    let rustbalance = suite.with_file_name("rustbalance");
    assert!(rustbalance.exists(), "{}: build the workspace first", rustbalance.display());
    let out = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let is_good = |run: &PathBuf| {
        let mut command = Command::new(suite);
        command.args(["--smoke", "--out"]).arg(run).arg("--rustbalance").arg(&rustbalance);
        command.status().expect("the suite starts").success()
    };
    // A request that is lost, or a machine that stands still for a second, makes a round void: that
    // happens once. What has rotted fails again.
    let mut runs = ["run", "again"].map(|name| out.path().join(name)).into_iter();
    let run = runs.find(is_good).expect("one of two runs has no void round");
    for file in ["README.md", "raw.jsonl", "binaries.txt"] {
        assert!(run.join(file).exists(), "no {file} in the run's directory");
    }
}
