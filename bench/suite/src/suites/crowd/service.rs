//! A service of `crowd`: its machine and limit, its web server, and its visitors' C tor processes.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use kit::{Client, Lab, Process, Value};
use rustbalance_lab::ClientCheck;
use rustbalance_lab::rough::{Machine, Rough, RoughRelay};

use super::plan::{
    CrowdCase, CrowdPlan, CrowdSubject, OBJECTS, PACKET_BYTES, PAGE_BYTES, SMALL_BYTES,
};
use crate::bench::Inputs;
use crate::processes::wait;
use crate::site::WEB;
use crate::threads::try_side_by_side;
use crate::{ours, recipe};

/// A page in one piece.
pub(crate) const PAGE: SiteFile = SiteFile { path: "/page", bytes: PAGE_BYTES };
/// An occasional small page.
pub(crate) const SMALL_PAGE: SiteFile = SiteFile { path: "/small", bytes: SMALL_BYTES };
/// Each part of a browser's page.
pub(crate) const OBJECT: SiteFile = SiteFile { path: "/object", bytes: PAGE_BYTES / OBJECTS };
/// The answer to the health check of the manual's configuration.
const HEALTH: SiteFile = SiteFile { path: "/healthz", bytes: 2 };

/// The SOCKS port of the first client process, in the namespace of the clients' machine.
const FIRST_SOCKS_PORT: u16 = 9050;

/// A file of the web site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SiteFile {
    /// Its path in a request.
    pub path: &'static str,
    bytes: usize,
}

/// A running service, which ends with this.
pub(crate) struct CrowdService<'a> {
    pub plan: &'a CrowdPlan,
    /// Its address, with `.onion`.
    pub onion: String,
    /// The clients' processes.
    pub clients: Vec<Client>,
    /// Their SOCKS ports, in their own network namespace.
    pub socks: Vec<SocketAddr>,
    pub check: ClientCheck,
    /// The directory for its logs.
    pub logs: PathBuf,
    /// Its process, unless it is C tor.
    process: Option<Process>,
    rough: &'a Rough,
    guards: &'a [RoughRelay],
    machine: Machine,
    _clients_machine: Machine,
}

/// The bytes that have left a service's machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentBytes {
    /// To the first guard, which is the limited one in [`CrowdCase::OneGuard`].
    pub first_guard: usize,
    /// To both guards.
    pub guards: usize,
    /// To all relays.
    pub all: usize,
}

impl SiteFile {
    /// Returns its bytes. Their period of 251 shows a cell that is lost or out of order.
    pub(crate) fn content(self) -> Vec<u8> {
        (0..251).cycle().take(self.bytes).collect()
    }
}

impl<'a> CrowdService<'a> {
    /// Starts the service and its clients, and waits until each of those has had an answer.
    pub(crate) fn start(
        rough: &'a Rough,
        plan: &'a CrowdPlan,
        inputs: Inputs<'_>,
        round: usize,
    ) -> Result<CrowdService<'a>> {
        let machine = rough.machine()?;
        let guards = plan.guard_pair.map_or(rough.guards(), |pair| rough.further_guards(pair));
        set_limit(plan, &machine, guards)?;
        start_web_server(&machine.lab)?;
        let name = format!("crowd-{:?}-{:?}-{round}", plan.case, plan.subject).to_lowercase();
        let logs = std::path::absolute(inputs.logs.unwrap_or(machine.lab.dir()).join(name))?;
        std::fs::create_dir_all(&logs)?;
        let start_subject = || -> Result<_> {
            let config = match plan.subject {
                CrowdSubject::Ours => recipe::config()?,
                CrowdSubject::Other => {
                    recipe::config()?.binary(inputs.other.context("no --other")?)
                }
                CrowdSubject::CTor => {
                    let tor = rough.c_tor_behind(&machine, recipe::c_tor_ports(), guards)?;
                    return Ok((tor.hostname, None));
                }
            };
            let place = ours::place(&machine.lab);
            rough.assign_roles_behind(&place.path("state"), guards)?;
            let config = ours::logging(config, Some(&logs), "rustbalance.log")?;
            let process = ours::start(&config, &machine.lab, &place)?;
            Ok((process.onion.clone(), Some(process)))
        };
        let port = |number| SocketAddr::from(([127, 0, 0, 1], FIRST_SOCKS_PORT + number));
        let socks = Vec::from_iter((0..inputs.level.pick(1, 3, 3)).map(port));
        let torrcs = Vec::from_iter(socks.iter().map(|address| client_torrc(*address, &logs)));
        let (subject, clients) = std::thread::scope(|scope| {
            let clients = scope.spawn(|| rough.clients_with(&torrcs));
            (start_subject(), clients.join().expect("no start panics"))
        });
        let (onion, process) = subject?;
        let (clients_machine, clients) = clients?;
        let check = ClientCheck::start(&clients_machine.lab, &clients)?;
        try_side_by_side(&clients, |client| {
            let page = || client.fetch_fresh(&onion, WEB, HEALTH.path);
            wait("a first page", || page().is_ok_and(|page| page.status == 200))
        })?;
        Ok(CrowdService {
            plan,
            onion,
            clients,
            socks,
            check,
            logs,
            process,
            rough,
            guards,
            machine,
            _clients_machine: clients_machine,
        })
    }

    /// Returns the bytes that the service has sent so far.
    pub(crate) fn sent_bytes(&self) -> SentBytes {
        let to = |relays: &[RoughRelay]| {
            relays.iter().map(|relay| self.machine.bytes_sent_to(relay)).sum()
        };
        SentBytes {
            first_guard: to(&self.guards[..1]),
            guards: to(self.guards),
            all: to(self.rough.relays()),
        }
    }

    /// Returns the bytes that have counted against the limit so far. A guard counts all that it
    /// reads, also the cells for the service.
    pub(crate) fn limited_bytes(&self) -> Result<usize> {
        let read = |guard: &RoughRelay| -> Result<usize> {
            let lines = guard.control()?.command("GETINFO traffic/read")?;
            let (_, bytes) = lines[0].split_once('=').context("tor names no traffic")?;
            Ok(bytes.parse()?)
        };
        match self.plan.case {
            CrowdCase::Uplink | CrowdCase::Browsers => Ok(self.sent_bytes().all),
            CrowdCase::Guards => self.guards.iter().map(read).sum(),
            CrowdCase::OneGuard => read(&self.guards[0]),
        }
    }

    /// Returns RustBalance's status; `None` for C tor, or if the process does not answer.
    pub(crate) fn status(&self) -> Option<Value> {
        ours::status(self.process.as_ref()?).ok()
    }
}

fn set_limit(plan: &CrowdPlan, machine: &Machine, guards: &[RoughRelay]) -> Result<()> {
    // A limited uplink would queue only three of the lab's large packets.
    machine.set_mtu(PACKET_BYTES)?;
    let rate = plan.limit_bytes_per_second();
    match plan.case {
        CrowdCase::Uplink | CrowdCase::Browsers => {
            machine.limit_uplink(rate);
            Ok(())
        }
        CrowdCase::Guards => guards.iter().try_for_each(|guard| guard.limit_bandwidth(rate / 2)),
        CrowdCase::OneGuard => guards[0].limit_bandwidth(rate),
    }
}

/// Starts an nginx that is sized as the manual says, and serves the files as both of its backends.
fn start_web_server(lab: &Lab) -> Result<()> {
    let dir = lab.dir().join("site");
    std::fs::create_dir_all(&dir)?;
    for file in [PAGE, SMALL_PAGE, OBJECT, HEALTH] {
        std::fs::write(dir.join(&file.path[1..]), file.content())?;
    }
    let [first, second, _] = recipe::BACKENDS;
    let http = format!("server {{ listen {first}; listen {second}; root .; }}");
    recipe::start_nginx(lab, &dir, "master_process off;", &http)
}

/// A process stands for many visitors, who would not share guards. With guards it can hold the
/// circuits that it has given up against them, and then finds no first hop.
fn client_torrc(socks: SocketAddr, logs: &Path) -> String {
    let log = logs.join(format!("client-{}.log", socks.port() - FIRST_SOCKS_PORT));
    format!("SocksPort {socks}\nUseEntryGuards 0\nLog notice file {}", log.display())
}
