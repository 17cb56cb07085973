//! The real binary gets a false answer from the first directory cache that it asks, and has each of
//! its tasks panic.

use std::path::{Path, PathBuf};
use std::process::Command;

use rustbalance_types::clock;
use rustbalance_types::testing::wait_until;
use serde_json::{Value, json};

use super::{Program, SERVICE};

const UNSIGNED: &str = "a consensus that the authorities have not signed";

/// The far end, and the files of a service that knows it.
struct Setting {
    far: Program,
    dir: tempfile::TempDir,
}

impl Setting {
    fn new(relays: &str) -> Setting {
        let dir = tempfile::tempdir().expect("a directory");
        let mut far = Program::start(Command::new(env!("CARGO_BIN_EXE_far-end")).arg(relays));
        let network: Value = far.line().parse().expect("it prints JSON");
        let config = format!(
            "state_dir = \"state\"\nturbo.instances = 1\n\
             control.listen = \"unix:{0}/control.sock\"\n\
             control.cookie_file = \"{0}/cookie\"\n{1}{2}",
            dir.path().display(),
            SERVICE.replace("BACKEND", &network["backend"].to_string()),
            network["arti"].as_str().expect("it is text"),
        );
        std::fs::write(dir.path().join("rustbalance.toml"), config).expect("there is room");
        Setting { far, dir }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let built = Path::new(env!("CARGO_BIN_EXE_far-end")).with_file_name("rustbalance");
        let mut command =
            Command::new(std::env::var_os("RUSTBALANCE_TEST_BINARY").map_or(built, PathBuf::from));
        command.args(arguments).args(["--config", "rustbalance.toml"]).current_dir(&self.dir);
        command
    }

    fn start(&self) -> Program {
        let fault = format!("tasks-died:{}", self.dir.path().join("fault").display());
        Program::start(self.command(&["run"]).env("RUSTBALANCE_FAULT", fault))
    }

    /// Waits until `service` is ready and its status is as `wanted`, and returns that.
    fn wait(&self, service: &mut Program, wanted: impl Fn(&Value) -> bool) -> Value {
        let status = wait_until("the status", 60, || {
            assert_eq!(service.child.try_wait().expect("it is our child"), None, "it has ended");
            let status = self.command(&["status", "--json"]).output().expect("it was built");
            let status: Value = serde_json::from_slice(&status.stdout).ok()?;
            let is_published =
                status["services"][0]["descriptors"][0]["hsdirs_ok"].as_u64() > Some(0);
            (is_published && wanted(&status)).then_some(status)
        });
        status.expect("the service goes on")
    }

    /// Starts the service while one relay tells this `lie`, and proves that it gets the current
    /// consensus, names the lie as `refusal`, and has stored only a true consensus.
    fn assert_survives(&mut self, lie: &Value, refusal: &str) {
        self.far.ask(&json!({ "directory": { "age_hours": 0, "lie": lie } }));
        let mut service = self.start();
        let status = self.wait(&mut service, |status| {
            status["consensus"]["age_s"].as_u64().is_some_and(|age| age < 2 * 3600)
        });
        let files = self.dir.path().join("state/arti/cache/dir_blobs").read_dir();
        for file in files.expect("there is a cache").flatten() {
            let text = std::fs::read_to_string(file.path()).expect("it is text");
            assert!(!text.contains("99-12-31"), "{text:.200}");
        }
        assert!(!service.log().contains("panic"));
        assert_eq!(status["network"]["directory_refusals_total"], 1, "{status:#}");
        assert_eq!(status["network"]["last_directory_refusal"], refusal);
    }
}

/// Whether the HSDirs have the descriptor of the consensus's time period. A consensus of the far
/// end is valid for 9 hours, and its periods begin 36 hours after the epoch.
fn has_current_period(status: &Value) -> bool {
    let until = status["consensus"]["valid_until"].as_str().and_then(clock::unix_seconds);
    let period = until.map(|seconds| (seconds / 3600 - 9 - 36) / 24);
    let mut descriptors = status["services"][0]["descriptors"].as_array().into_iter().flatten();
    descriptors.any(|it| it["period"].as_u64() == period && it["hsdirs_ok"].as_u64() > Some(0))
}

fn first_start(day: &str) {
    Setting::new("40").assert_survives(&json!({ "valid_until": day }), UNSIGNED);
}

fn start_with_a_cache(day: &str) {
    let mut setting = Setting::new("40");
    // This consensus has expired, so the next start asks for another one at once.
    setting.far.ask(&json!({ "directory": { "age_hours": 9 } }));
    setting.wait(&mut setting.start(), |_| true);
    setting.assert_survives(&json!({ "valid_until": day }), UNSIGNED);
}

#[test]
fn a_first_start_survives_a_consensus_until_9999() {
    first_start("9999-12-31");
}

#[test]
fn a_first_start_survives_a_consensus_until_2099() {
    first_start("2099-12-31");
}

#[test]
fn a_start_with_a_cache_survives_a_consensus_until_9999() {
    start_with_a_cache("9999-12-31");
}

#[test]
fn a_start_with_a_cache_survives_a_consensus_until_2099() {
    start_with_a_cache("2099-12-31");
}

/// tor-dirclient takes 8 KiB for each microdescriptor of a request.
#[test]
fn a_first_start_survives_a_million_empty_lines() {
    let refusal = "microdescriptors that were not asked for";
    Setting::new("130").assert_survives(&json!({ "empty_lines": 1_000_000 }), refusal);
}

#[test]
fn after_a_panic_of_every_lasting_task_the_directory_is_renewed_and_users_are_served() {
    let mut setting = Setting::new("40");
    setting.far.ask(&json!({ "directory": { "age_hours": 9 } }));
    let mut service = setting.start();
    let before = setting.wait(&mut service, |_| true);
    assert_eq!(before["tasks_restarted_total"], 0);

    std::fs::write(setting.dir.path().join("fault"), "").expect("there is room");
    let names = ["directory", "publisher", "admin socket", "control port", "health checks"];
    let has_panicked = |name: &&str| service.log().contains(&format!("`{name}` has panicked"));
    wait_until("the panics", 60, || names.iter().all(has_panicked).then_some(())).expect("logged");
    setting.far.ask(&json!({ "directory": { "age_hours": 0 } }));
    let after = setting.wait(&mut service, |status| {
        let is_renewed = status["consensus"]["age_s"].as_u64().is_some_and(|age| age < 2 * 3600);
        is_renewed && status["services"][0]["state"] == "ready" && has_current_period(status)
    });
    assert!(after["tasks_restarted_total"].as_u64() >= Some(25), "{after:#}");
    assert_eq!([&after["pid"], &after["tasks_lost_total"]], [&before["pid"], &json!(0)]);
    let said = setting.command(&["status"]).output().expect("it was built").stdout;
    assert!(String::from_utf8_lossy(&said).contains("has panicked"));
    let onion = &after["services"][0]["onion"];
    assert_eq!(setting.far.ask(&json!({ "join": { "onion": onion, "users": 4 } }))["users"], 4);
}
