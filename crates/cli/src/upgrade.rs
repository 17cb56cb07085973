//! `rustbalance upgrade`: makes the running (old) process start a new process, its successor. The
//! command then waits until the successor has taken over or failed.
//!
//! ```text
//!   command --SIGUSR2--> old process --starts--> new process --reports--> command
//! ```
//!
//! The new process sends [`reports`] of its progress to the command. None arrive if it does not
//! start, runs in another network namespace, or finds the name of their socket taken. The command
//! then infers the outcome from `/proc`, the admin socket and the old process's event log.

mod after_reload;
mod reports;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail, ensure};
use clap::{Args, value_parser};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustbalance_admin::client;
use rustbalance_types::clock;
use serde_json::Value;

pub(crate) use self::after_reload::{is_reloading, wait_for_reload};
pub(crate) use self::reports::ReportSender;
use self::reports::{ReportReceiver, UpgradeReport};
use crate::args::{EXIT_FAILED, Target};
use crate::errors::Context as _;
use crate::limits::HANDOVER_SECONDS_MAX;
use crate::procfs::ProcessId;
use crate::{configuration, limits, logging, process, target};

/// The description at the top of `upgrade --help`.
pub(crate) const LONG: &str = "Replace the running process with the installed program, without a \
    gap.\n\n\
    The running process starts the program that is now at its path, as at SIGUSR2. The command \
    shows the progress, and exits with 0 when the new process has taken over; the old process \
    drains afterwards. If the new process fails, the old process continues, and the command prints \
    the reason and exits with 1. Interrupting the command does not stop the upgrade.";

/// Arguments of `upgrade`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance upgrade\n  \
        rustbalance upgrade --config /etc/rustbalance/shop.toml")]
pub(crate) struct UpgradeArgs {
    #[command(flatten)]
    pub(crate) target: Target,

    /// The process id of the running service, such as systemd's MainPID
    #[arg(
        long,
        value_parser = value_parser!(i32).range(1..),
        conflicts_with_all = ["config", "onionbalance", "socket"]
    )]
    pub(crate) pid: Option<i32>,

    /// Stop waiting after this time, and exit with 1; the upgrade continues
    #[arg(long, value_name = "SECONDS", default_value_t = HANDOVER_SECONDS_MAX)]
    pub(crate) timeout: u64,
}

const POLL: Duration = Duration::from_millis(limits::UPGRADE_POLL_MS);

/// An upgrade in progress.
struct Upgrade {
    old: ProcessId,
    /// The successor; `None` until it has been found.
    new: Option<ProcessId>,
    /// The admin socket; unknown with `--pid` if the configuration cannot be read.
    socket: Option<PathBuf>,
    /// The sequence number of the last entry in the old process's event log before the signal.
    last_event: u64,
    /// The names of the services that were added to the old process at run time.
    added: Vec<String>,
    reports: ReportReceiver,
    started: Instant,
}

/// Runs `rustbalance upgrade`.
pub(crate) fn run(args: &UpgradeArgs) -> ExitCode {
    let upgrade = match args.pid.map(ProcessId) {
        Some(old) => Upgrade::start(old, socket_of(old)),
        None => match target::socket(&args.target) {
            Ok(socket) => ProcessId::listening_on(&socket)
                .map_err(|error| anyhow!("{}", client::explain(&socket, Duration::ZERO, error)))
                .and_then(|old| Upgrade::start(old, Some(socket))),
            Err(error) => return error.report(),
        },
    };
    match upgrade.and_then(|upgrade| upgrade.wait_for_outcome(args.timeout)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            logging::print_stderr(&error);
            ExitCode::from(EXIT_FAILED)
        }
    }
}

/// Checks that the process on `socket` can be upgraded now.
#[cfg(feature = "cluster")]
pub(crate) fn check_possible(socket: &std::path::Path) -> anyhow::Result<()> {
    check_old_process(ProcessId::listening_on(socket)?)
}

/// Upgrades the process on `socket`, as `rustbalance upgrade` does.
#[cfg(feature = "cluster")]
pub(crate) fn replace(socket: &std::path::Path) -> anyhow::Result<()> {
    let upgrade = Upgrade::start(ProcessId::listening_on(socket)?, Some(socket.to_owned()))?;
    // Wait until the old process has given up too, so that an error is final.
    upgrade.wait_for_outcome(limits::HANDOVER_SECONDS_MAX + limits::NODE_START_SECONDS_MAX)
}

/// Fails if SIGUSR2 would harm the old process, or would start no upgrade.
fn check_old_process(old: ProcessId) -> anyhow::Result<()> {
    ensure!(old.0 > 0, "the service runs outside of this PID namespace; run the command there");
    ensure!(old.is_alive(), "there is no process {old}, or /proc hides it from this user");
    ensure!(
        old.run_args().is_some() && old.catches(Signal::SIGUSR2),
        "process {old} is not `rustbalance run`, and was left alone; a program that embeds \
         RustBalance is upgraded by starting its new version with `Launch::take_over`"
    );
    ensure!(
        !old.is_init(),
        "process {old} is the main process of a container, which would end with it; start a \
         second container with `run --take-over` instead"
    );
    if let Some(new) = find_successor(old) {
        bail!("an upgrade is under way: process {new} is taking over from process {old}");
    }
    Ok(())
}

impl Upgrade {
    /// Sends SIGUSR2 to the old process, unless the signal would harm that process.
    fn start(old: ProcessId, socket: Option<PathBuf>) -> anyhow::Result<Upgrade> {
        check_old_process(old)?;
        let events = socket.as_ref().and_then(|socket| client::events(socket, 0).ok());
        let last_event = events.unwrap_or_default().last().map_or(0, |event| event.number);
        let status = socket.as_ref().and_then(|socket| client::status_of_any_version(socket).ok());
        let version = status.as_ref().and_then(|status| status["version"].as_str());
        let version = version.unwrap_or("unknown").escape_debug();
        let reports = ReportReceiver::listen(old);
        kill(Pid::from_raw(old.0), Signal::SIGUSR2)
            .with_context(|| format!("cannot signal process {old}"))?;
        print(&format!("process {old}, version {version}, starts the new program"));
        let added = status.as_ref().map(added_services).unwrap_or_default();
        Ok(Upgrade { old, new: None, socket, last_event, added, reports, started: clock::now() })
    }

    /// Polls until the new process has taken over or failed, or until the timeout has passed.
    fn wait_for_outcome(mut self, timeout_seconds: u64) -> anyhow::Result<()> {
        let old = self.old;
        loop {
            std::thread::sleep(POLL);
            match self.poll() {
                Ok(Some(new)) => {
                    let seconds = clock::since(self.started).as_secs_f32();
                    print(&format!(
                        "process {new} has taken over after {seconds:.1} s; process {old} drains \
                         and ends"
                    ));
                    self.warn_of_lost_services();
                    return Ok(());
                }
                Ok(None) => ensure!(
                    clock::since(self.started).as_secs() < timeout_seconds,
                    "the upgrade has not finished after {timeout_seconds} s, and continues; see \
                     the service's log"
                ),
                Err(reason) => {
                    // Wait until the old process has the admin socket again. Until then, the
                    // operator's next command could reach the new process, or find no socket.
                    wait_briefly(|| self.is_rolled_back().then_some(()));
                    let old_state = if old.is_alive() { "continues" } else { "has ended too" };
                    bail!("the upgrade has failed, and process {old} {old_state}: {reason}");
                }
            }
        }
    }

    /// Warns of each added service of the old process that the new process does not serve.
    fn warn_of_lost_services(&self) {
        let Some(socket) = self.socket.as_ref().filter(|_| !self.added.is_empty()) else { return };
        let Ok(status) = client::status_of_any_version(socket) else {
            return logging::print_stderr(&"cannot tell whether the added services have passed");
        };
        let passed = added_services(&status);
        for name in self.added.iter().filter(|name| !passed.contains(name)) {
            logging::print_stderr(&format_args!(
                "the added service {name:?} has not passed to the new process, and ends; restart \
                 the program that has added it, or add it again"
            ));
        }
    }

    /// Returns the new process once it has taken over. An error says why the upgrade has failed.
    fn poll(&mut self) -> anyhow::Result<Option<ProcessId>> {
        // Check whether the new process has ended before reading its reports. In the other order, a
        // report that it sends just before it ends could be missed.
        let has_ended = match self.new {
            Some(new) => !new.is_alive(),
            None => self.logged_failure().is_some(),
        };
        self.new = self.reports.accept().or(self.new).or_else(|| find_successor(self.old));
        while let Some(report) = self.reports.receive() {
            match report {
                UpgradeReport::Progress(text) => print(&format!("new process: {text}")),
                UpgradeReport::TookOver => return Ok(self.new),
                UpgradeReport::Failed(reason) => bail!(reason),
            }
        }
        if has_ended {
            let reason = wait_briefly(|| self.logged_failure());
            let reason = reason.as_deref().unwrap_or("the new process has ended");
            bail!("{reason}; see the service's log");
        }
        let may_still_start = self.old.is_alive()
            && clock::since(self.started).as_secs() < limits::UPGRADE_START_SECONDS_MAX;
        ensure!(
            self.new.is_some() || may_still_start,
            "no new process runs; see the service's log"
        );
        Ok(self.new.filter(|new| !self.reports.is_connected() && self.has_taken_over(*new)))
    }

    /// Whether `new` has taken over, judged by `/proc` and the admin socket. This is for a new
    /// process that sends no reports.
    fn has_taken_over(&self, new: ProcessId) -> bool {
        let Some(socket) = &self.socket else { return !self.old.is_alive() && new.is_alive() };
        // A service that was added at run time does not have to be ready.
        let is_published =
            |service: &Value| service["state"] == "ready" || service["added"] == true;
        let all_published = |status: Value| match status["services"].as_array() {
            // A process without services has to report that it is ready itself.
            Some(services) if services.is_empty() => status["ready"] == true,
            Some(services) => services.iter().all(is_published),
            None => false,
        };
        if ProcessId::listening_on(socket).ok() != Some(new) {
            return false;
        }
        !self.old.is_alive() || client::status_of_any_version(socket).is_ok_and(all_published)
    }

    /// Returns the message with which the old process has logged that its successor has exited or
    /// could not be started, if there is one.
    fn logged_failure(&self) -> Option<String> {
        let events = client::events(self.socket.as_ref()?, self.last_event).ok()?;
        events.into_iter().map(|event| event.text).find(|text| process::is_successor_failure(text))
    }

    /// Whether the new process is gone, and the old one listens on the admin socket again.
    fn is_rolled_back(&self) -> bool {
        let has_socket = |socket: &PathBuf| ProcessId::listening_on(socket).ok() == Some(self.old);
        !self.new.is_some_and(ProcessId::is_alive) && self.socket.as_ref().is_none_or(has_socket)
    }
}

/// Returns the names of the services in a status that were added at run time.
fn added_services(status: &Value) -> Vec<String> {
    let services = status["services"].as_array().into_iter().flatten();
    let added = services.filter(|service| service["added"] == true);
    added.filter_map(|service| Some(service["name"].as_str()?.to_owned())).collect()
}

/// Finds the admin socket of a process from its command line.
fn socket_of(process: ProcessId) -> Option<PathBuf> {
    let socket = configuration::from_run_args(&process.run_args()?).ok()?.admin_socket();
    (ProcessId::listening_on(&socket).ok()? == process).then_some(socket)
}

/// Returns the child of `old` that runs with `--take-over`, if any.
fn find_successor(old: ProcessId) -> Option<ProcessId> {
    old.children().find(|child| child.run_args().is_some_and(|args| args.take_over))
}

/// Polls `check` until it returns a value, for as long as the old process may need to react to a
/// failure.
fn wait_briefly<T>(mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let started = clock::now();
    loop {
        let found = check();
        if found.is_some()
            || clock::since(started).as_secs() >= limits::UPGRADE_ROLLBACK_SECONDS_MAX
        {
            return found;
        }
        std::thread::sleep(POLL);
    }
}

fn print(line: &str) {
    // A closed standard output does not affect the upgrade.
    let _ = writeln!(crate::output::Stdout, "{line}");
}
