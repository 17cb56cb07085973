//! A service of `crowd`: its machine and limit, its web server, and its visitors' C tor processes.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result};
use rustbalance_lab::open_loop::PORT;
use rustbalance_lab::rough::{Machine, Rough, RoughRelay};
use rustbalance_lab::{Client, ClientCheck, Lab, require, wait_until};
use serde_json::Value;

use super::Inputs;
use super::plan::{
    CrowdCase, CrowdPlan, CrowdSubject, OBJECTS, PACKET_BYTES, PAGE_BYTES, SMALL_BYTES,
};
use crate::inside;
use crate::suites::far::side_by_side;
use crate::suites::rough::subject::start_configured;
use crate::suites::steady::production::{BACKENDS, recipe};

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
/// The longest wait for a first page.
const START_SECONDS_MAX: u64 = 240;

/// A file of the web site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SiteFile {
    /// Its path in a request.
    pub path: &'static str,
    /// Its size.
    bytes: usize,
}

/// A running service, which ends with this.
pub(crate) struct CrowdService<'a> {
    /// Its trial.
    pub plan: &'a CrowdPlan,
    /// Its address, with `.onion`.
    pub onion: String,
    /// The clients' processes.
    pub clients: Vec<Client>,
    /// Their SOCKS ports, in their own network namespace.
    pub socks: Vec<SocketAddr>,
    /// Their control.
    pub check: ClientCheck,
    /// The directory for its logs.
    pub logs: PathBuf,
    /// The program and its configuration file, unless it is C tor.
    rustbalance: Option<(&'a Path, PathBuf)>,
    /// The network.
    rough: &'a Rough,
    /// Its two guards.
    guards: &'a [RoughRelay],
    /// Its machine.
    machine: Machine,
    /// The clients' machine.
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
        inputs: Inputs<'a>,
        round: usize,
    ) -> Result<CrowdService<'a>> {
        let machine = rough.machine()?;
        let guards = plan.guard_pair.map_or(rough.guards(), |pair| rough.further_guards(pair));
        set_limit(plan, &machine, guards)?;
        start_web_server(&machine.lab)?;
        let name = format!("crowd-{:?}-{:?}-{round}", plan.case, plan.subject).to_lowercase();
        let logs = std::path::absolute(inputs.logs.unwrap_or(machine.lab.dir()).join(name))?;
        std::fs::create_dir_all(&logs)?;
        let binary = match plan.subject {
            CrowdSubject::Ours => Some(inputs.binary),
            CrowdSubject::Other => Some(inputs.other.context("there is no --other")?),
            CrowdSubject::CTor => None,
        };
        let start_subject = || -> Result<_> {
            let Some(binary) = binary else {
                let ports = BACKENDS[..2].iter().map(|backend| (PORT, (*backend).to_owned()));
                return Ok((None, rough.c_tor_behind(&machine, ports.collect(), guards)?.hostname));
            };
            rough.assign_roles_behind(&machine.lab.dir().join("state"), guards)?;
            let log = logs.join("rustbalance.log");
            let ours = start_configured(&machine.lab, binary, &recipe("toml")?, &log)?;
            Ok((Some((binary, ours.config)), ours.onion))
        };
        let port = |number| SocketAddr::from(([127, 0, 0, 1], FIRST_SOCKS_PORT + number));
        let socks = Vec::from_iter((0..inputs.level.pick(1, 3, 3)).map(port));
        let torrcs = Vec::from_iter(socks.iter().map(|address| client_torrc(*address, &logs)));
        let (subject, clients) = std::thread::scope(|scope| {
            let clients = scope.spawn(|| rough.clients_with(&torrcs));
            (start_subject(), clients.join().expect("no start panics"))
        });
        let (rustbalance, onion) = subject?;
        let (clients_machine, clients) = clients?;
        let check = ClientCheck::start(&clients_machine.lab, &clients)?;
        side_by_side(&clients, |client| wait_until_served(client, &onion))
            .into_iter()
            .collect::<Result<()>>()?;
        Ok(CrowdService {
            plan,
            onion,
            clients,
            socks,
            check,
            logs,
            rustbalance,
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
        let (binary, config) = self.rustbalance.as_ref()?;
        inside::status(binary, config).ok()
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
    require(&["nginx"])?;
    let dir = lab.dir().join("site");
    std::fs::create_dir_all(&dir)?;
    for file in [PAGE, SMALL_PAGE, OBJECT, HEALTH] {
        std::fs::write(dir.join(&file.path[1..]), file.content())?;
    }
    let [first, second, _] = BACKENDS;
    let text = format!(
        "{}daemon off; master_process off; user root; pid nginx.pid;\n\
         http {{ access_log off; server {{ listen {first}; listen {second}; root .; }} }}\n",
        recipe("nginx")?
    );
    std::fs::write(dir.join("nginx.conf"), text)?;
    let log = dir.join("log");
    let mut command = lab.command("nginx");
    command.args(["-p", ".", "-c", "nginx.conf", "-e", "stderr"]).current_dir(&dir);
    lab.keep(command.stdin(Stdio::null()).stderr(File::create(&log)?).spawn()?.id())?;
    // nginx writes this file after it has opened its ports.
    wait_until("nginx listens", START_SECONDS_MAX, || dir.join("nginx.pid").exists().then_some(()))
        .with_context(|| std::fs::read_to_string(&log).unwrap_or_default())
}

/// A process stands for many visitors, who would not share guards. With guards it can hold the
/// circuits that it has given up against them, and then finds no first hop.
fn client_torrc(socks: SocketAddr, logs: &Path) -> String {
    let log = logs.join(format!("client-{}.log", socks.port() - FIRST_SOCKS_PORT));
    format!("SocksPort {socks}\nUseEntryGuards 0\nLog notice file {}", log.display())
}

fn wait_until_served(client: &Client, onion: &str) -> Result<()> {
    wait_until("a first page", START_SECONDS_MAX, || {
        let answer = client.fetch_fresh(onion, PORT, HEALTH.path).ok()?;
        (answer.status == 200).then_some(())
    })
}
