//! A service of `rough`, with its machine and its own clients.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rustbalance_lab::open_loop::{PORT, fetch_page};
use rustbalance_lab::rough::{Machine, Rough};
use rustbalance_lab::{Client, ClientCheck, Lab, OnionService, wait_until};

use crate::inside;
use crate::suites::steady::case::Program;

/// C tor processes that a subject's clients share. Each has its own memory of failed points.
const CLIENT_PROCESSES: usize = 3;
/// The time after which a client of a smoke run gives up.
const SMOKE_PATIENCE: Duration = Duration::from_secs(5);
/// The longest wait for each step of a start.
const START_SECONDS_MAX: u64 = 240;
/// The time between two questions whether the service is ready.
const READINESS_INTERVAL: Duration = Duration::from_secs(3);

/// A running service.
pub(crate) struct Subject {
    /// The program.
    pub program: Program,
    /// Its machine.
    pub machine: Machine,
    /// Its address, with `.onion`.
    pub onion: String,
    /// Its clients.
    pub clients: Vec<Client>,
    /// Their control.
    pub check: ClientCheck,
    /// Their machine.
    _clients_machine: Machine,
    /// How it is asked.
    process: Process,
    /// Whether it has said that it is ready; written by [`Subject::poll_readiness`].
    answers: Mutex<Vec<(Instant, bool)>>,
}

/// A service's process.
enum Process {
    /// RustBalance.
    Ours {
        /// The program.
        binary: PathBuf,
        /// Its configuration file.
        config: PathBuf,
    },
    /// C tor.
    Tor(OnionService),
}

/// A RustBalance that is ready.
pub(crate) struct Started {
    /// Its configuration file.
    pub config: PathBuf,
    /// Its address, with `.onion`.
    pub onion: String,
    /// Its process.
    pub pid: u32,
}

impl Subject {
    /// Starts a program with its defaults, and its clients. RustBalance's log goes to `logs`.
    pub(crate) fn start(
        rough: &Rough,
        program: Program,
        binary: &Path,
        logs: Option<&Path>,
        is_smoke: bool,
    ) -> Result<Subject> {
        eprintln!("starting {}", program.name());
        let machine = rough.machine()?;
        let backend = machine.lab.pattern_backend()?;
        let (process, onion) = if program == Program::RustBalance {
            rough.assign_roles(&machine.lab.dir().join("state"))?;
            let log = logs.unwrap_or(machine.lab.dir()).join("rough.log");
            let ours = start_ours(&machine.lab, binary, &backend, "", &log)?;
            (Process::Ours { binary: binary.to_owned(), config: ours.config }, ours.onion)
        } else {
            let service = rough.c_tor(&machine, vec![(PORT, backend)])?;
            (Process::Tor(service.clone()), service.hostname)
        };
        let (_clients_machine, mut clients) =
            rough.clients(if is_smoke { 1 } else { CLIENT_PROCESSES })?;
        if is_smoke {
            clients = clients.into_iter().map(|one| one.with_timeout(SMOKE_PATIENCE)).collect();
        }
        let check = ClientCheck::start(&machine.lab, &clients)?;
        let answers = Mutex::default();
        Ok(Subject { program, machine, onion, clients, check, _clients_machine, process, answers })
    }

    /// Waits until each client has had a page.
    pub(crate) fn wait_until_served(&self) -> Result<()> {
        let what = format!("a first page of {}", self.program.name());
        let served =
            |client| wait_until(&what, START_SECONDS_MAX, || fetch_page(client, &self.onion).ok());
        self.clients.iter().try_for_each(served)
    }

    /// Asks the service again and again whether it is ready, until `end`.
    pub(crate) fn poll_readiness(&self, end: Instant) {
        while Instant::now() < end {
            let answer = (Instant::now(), self.is_ready().unwrap_or(false));
            self.answers.lock().unwrap_or_else(PoisonError::into_inner).push(answer);
            std::thread::sleep(READINESS_INTERVAL);
        }
    }

    /// Returns the service's last answer before `time`.
    pub(crate) fn was_ready(&self, time: Instant) -> bool {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers[..answers.partition_point(|(at, _)| *at <= time)].last().is_some_and(|last| last.1)
    }

    /// Returns `ready` of RustBalance's status, or C tor's `status/circuit-established`.
    fn is_ready(&self) -> Result<bool> {
        Ok(match &self.process {
            Process::Ours { binary, config } => inside::status(binary, config)?["ready"] == true,
            Process::Tor(service) => {
                let mut tor = self.machine.control(service)?;
                tor.command("GETINFO status/circuit-established")?[0].ends_with("=1")
            }
        })
    }
}

/// Starts RustBalance with further `tables`, and the directory `state` of its machine. Returns once
/// it is ready.
pub(crate) fn start_ours(
    machine: &Lab,
    binary: &Path,
    backend: &str,
    tables: &str,
    log: &Path,
) -> Result<Started> {
    let text = format!(
        "[[service]]\n[[service.port]]\nvirtual = {PORT}\nbackends = [{backend:?}]\n{tables}"
    );
    log.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    start_configured(machine, binary, &text, log)
}

/// As [`start_ours`], with this `text` as the configuration and a log at `path`.
pub(crate) fn start_configured(
    lab: &Lab,
    binary: &Path,
    text: &str,
    path: &Path,
) -> Result<Started> {
    let config = lab.dir().join("rustbalance.toml");
    std::fs::write(&config, format!("state_dir = \"state\"\n{text}{}", lab.arti_toml()))?;
    let log = File::create(path)?;
    let mut command = lab.command(&binary.to_string_lossy());
    command.args(["run", "--config"]).arg(&config).stdin(Stdio::null());
    let mut child = command.stdout(log.try_clone()?).stderr(log).spawn()?;
    lab.keep(child.id())?;
    let read = || std::fs::read_to_string(path).unwrap_or_default();
    let mut is_over = || read().contains("\nready\n") || !matches!(child.try_wait(), Ok(None));
    wait_until("ready", START_SECONDS_MAX, || is_over().then_some(())).with_context(read)?;
    let status = inside::status(binary, &config).with_context(read)?;
    let onion = status["services"][0]["onion"].as_str().context("the status has no address")?;
    Ok(Started { config, onion: onion.to_owned(), pid: child.id() })
}
