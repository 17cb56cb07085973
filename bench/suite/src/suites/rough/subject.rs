//! A service of `rough`, with its machine and its own clients.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use kit::{Client, Process, fetch_page};
use rustbalance_lab::rough::{Machine, Rough};
use rustbalance_lab::{ClientCheck, OnionService};

use crate::ours;
use crate::processes::wait;
use crate::site::WEB;
use crate::suites::steady::case::Program;

/// C tor processes that a subject's clients share. Each has its own memory of failed points.
const CLIENT_PROCESSES: usize = 3;
/// The time after which a client of a smoke run gives up.
const SMOKE_PATIENCE: Duration = Duration::from_secs(5);
/// The time between two questions whether the service is ready.
const READINESS_INTERVAL: Duration = Duration::from_secs(3);

/// A running service.
pub(crate) struct Subject {
    pub program: Program,
    server: Server,
    pub machine: Machine,
    /// Its address, with `.onion`.
    pub onion: String,
    pub clients: Vec<Client>,
    pub check: ClientCheck,
    _clients_machine: Machine,
    /// Whether it has said that it is ready; written by [`Subject::poll_readiness`].
    answers: Mutex<Vec<(Instant, bool)>>,
}

/// A service's process.
enum Server {
    Ours(Box<Process>),
    Tor(OnionService),
}

impl Subject {
    /// Starts a program with its defaults, and its clients. RustBalance's log goes to `logs`.
    pub(crate) fn start(
        rough: &Rough,
        program: Program,
        logs: Option<&Path>,
        is_smoke: bool,
    ) -> Result<Subject> {
        eprintln!("starting {}", program.name());
        let machine = rough.machine()?;
        let backend = machine.lab.pattern_backend()?;
        let (onion, server) = if program == Program::RustBalance {
            let place = ours::place(&machine.lab);
            rough.assign_roles(&place.path("state"))?;
            let config = ours::logging(ours::service(backend), logs, "rough.log")?;
            let process = ours::start(&config, &machine.lab, &place)?;
            (process.onion.clone(), Server::Ours(process.into()))
        } else {
            let service = rough.c_tor(&machine, vec![(WEB, backend)])?;
            (service.hostname.clone(), Server::Tor(service))
        };
        let (_clients_machine, mut clients) =
            rough.clients(if is_smoke { 1 } else { CLIENT_PROCESSES })?;
        if is_smoke {
            clients = clients.into_iter().map(|one| one.with_timeout(SMOKE_PATIENCE)).collect();
        }
        let check = ClientCheck::start(&machine.lab, &clients)?;
        let answers = Mutex::default();
        Ok(Subject { program, server, machine, onion, clients, check, _clients_machine, answers })
    }

    /// Waits until each client has had a page.
    pub(crate) fn wait_until_served(&self) -> Result<()> {
        let what = format!("a first page of {}", self.program.name());
        let served = |client| wait(&what, || fetch_page(client, &self.onion).is_ok());
        self.clients.iter().try_for_each(served)
    }

    /// Asks the service again and again whether it is ready, until `end`.
    pub(crate) fn poll_readiness(&self, end: Instant) {
        while Instant::now() < end {
            let answer = (Instant::now(), self.is_ready().unwrap_or(false));
            self.answers.lock().unwrap_or_else(PoisonError::into_inner).push(answer);
            kit::pause(READINESS_INTERVAL);
        }
    }

    /// Returns the service's last answer before `time`.
    pub(crate) fn was_ready(&self, time: Instant) -> bool {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers[..answers.partition_point(|(at, _)| *at <= time)].last().is_some_and(|last| last.1)
    }

    /// Returns `ready` of RustBalance's status, or C tor's `status/circuit-established`.
    fn is_ready(&self) -> Result<bool> {
        Ok(match &self.server {
            Server::Ours(process) => ours::status(process)?["ready"] == true,
            Server::Tor(service) => {
                let mut tor = self.machine.control(service)?;
                tor.command("GETINFO status/circuit-established")?[0].ends_with("=1")
            }
        })
    }
}
