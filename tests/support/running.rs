//! `rustbalance run` without a network, watched from outside.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::{Child, Command, ExitStatus, Stdio};

use nix::sys::signal::Signal;
use rustbalance_lab::wait_until;
use serde_json::Value;

use crate::program::Place;

/// Longest wait for anything; a start takes less than a second.
const SECONDS_MAX: u64 = 30;

/// `rustbalance run`, here; its output goes to the files `out` and `err`. Killed when dropped.
pub struct Process<'a> {
    /// Where it runs.
    pub place: &'a Place,
    /// The process.
    pub child: Child,
}

impl Drop for Process<'_> {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl<'a> Process<'a> {
    /// Start it, and wait until it answers on its socket.
    pub fn start(place: &'a Place) -> Process<'a> {
        Process::spawn(place, place.command(&["run", "--config", "rustbalance.toml"]))
    }

    /// See [`Process::start`]; with this command.
    pub fn spawn(place: &'a Place, mut command: Command) -> Process<'a> {
        let mut process = Process::begin(place, &mut command);
        process.wait_for("it answers", |process| process.status());
        process
    }

    /// Start it with this command, and wait for nothing.
    pub fn begin(place: &'a Place, command: &mut Command) -> Process<'a> {
        let file = |name: &str| File::create(place.path(name)).expect("the directory is writable");
        let child = command.stdout(file("out")).stderr(file("err")).spawn();
        Process { place, child: child.expect("the binary was built") }
    }

    /// Wait for a condition, while it runs.
    pub fn wait_for<T>(&mut self, what: &str, condition: impl Fn(&Process<'_>) -> Option<T>) -> T {
        let found = wait_until(what, SECONDS_MAX, || {
            let ended = self.child.try_wait().expect("it is our child");
            assert!(ended.is_none(), "it ended: {ended:?}\n{}", self.read("err"));
            condition(self)
        });
        found.unwrap_or_else(|error| panic!("{error}\n{}", self.read("err")))
    }

    /// What it wrote to `out` or `err`.
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.place.path(name)).expect("it was made at the start")
    }

    /// Its status document, once it answers.
    pub fn status(&self) -> Option<Value> {
        let socket = self.place.path("state/admin.sock");
        let status = rustbalance_admin::client::status(&socket).ok()?;
        Some(serde_json::to_value(status).expect("a status is JSON"))
    }

    /// Send a signal.
    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).expect("pids are small");
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), signal).expect("it runs");
    }

    /// Wait for its end.
    pub fn end(&mut self) -> ExitStatus {
        let ended =
            wait_until("it ends", SECONDS_MAX, || self.child.try_wait().expect("it is our child"));
        ended.unwrap_or_else(|error| panic!("{error}\n{}", self.read("err")))
    }

    /// Start it with a log of everything, and its output elsewhere.
    pub fn with_output(
        place: &'a Place,
        out: impl Into<Stdio>,
        err: impl Into<Stdio>,
    ) -> Process<'a> {
        let mut command = place.command(&["run", "--config", "rustbalance.toml"]);
        command.env("RUSTBALANCE_LOG", "trace").stdout(out).stderr(err);
        let child = command.spawn().expect("the binary was built");
        // Nothing is in `err`, which is only there to be read.
        std::fs::write(place.path("err"), "").expect("the directory is writable");
        Process { place, child }
    }

    /// What the kernel tells of it.
    pub fn proc(&self, name: &str) -> String {
        let path = format!("/proc/{}/{name}", self.child.id());
        std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Its threads: name, and the CPUs that each may use.
    pub fn threads(&self) -> BTreeMap<String, String> {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.child.id()));
        let mut threads = BTreeMap::new();
        for task in tasks.expect("it runs") {
            let task = task.expect("it runs").path();
            // A thread may end meanwhile.
            let Ok(status) = std::fs::read_to_string(task.join("status")) else { continue };
            let field = |key: &str| {
                let value = status.lines().find_map(|line| line.strip_prefix(key));
                value.unwrap_or_else(|| panic!("no {key} in {status}")).trim().to_owned()
            };
            threads.insert(field("Name:"), field("Cpus_allowed_list:"));
        }
        threads
    }
}
