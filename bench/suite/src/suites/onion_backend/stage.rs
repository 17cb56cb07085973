//! The visitors and the web server of `onion-backend`, and the start of a front end with its
//! backend.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use kit::{Client, Lab, Process, fresh_user};
use rustbalance_lab::pattern::WrongByte;
use rustbalance_lab::rough::PATIENCE;
use rustbalance_lab::{ClientCheck, Latency};

use crate::bench::Level;
use crate::cost::Tree;
use crate::ours;
use crate::processes::{start_server, wait};
use crate::site::{PAGE_BYTES, WEB};
use crate::suites::steady::deployment::Machine;
use crate::threads::try_side_by_side;
use crate::web::{self, WebServer};

/// Between each machine and the relays: a round trip of 250 ms.
const LATENCY: Latency = Latency::ms(125, 0);
/// The C tor processes that the visitors share.
const CLIENT_PROCESSES: usize = 2;
/// The SOCKS port of a C tor front end, on its own machine.
const SOCKS_PORT: u16 = 9050;
/// The port of its first socat.
const SOCAT_PORT: u16 = 8080;
/// Every file repeats so many random bytes. The number is prime, so no lost cell goes unnoticed.
const BLOCK_BYTES: usize = 1_000_003;

/// The program of a front end.
#[derive(Clone, Copy)]
pub(super) enum FrontEnd<'a> {
    /// This binary, with its defaults.
    RustBalance(&'a Path),
    /// An onion service of C tor, whose streams socat leads to the SOCKS port of the same tor.
    CTor {
        /// Its circuits to the backend. Each has a socat with a SOCKS user of its own.
        circuits: u16,
    },
}

/// All that the subjects of a case share.
pub(super) struct Stage {
    pub(super) level: Level,
    /// The visitors' processes.
    pub(super) clients: Vec<Client>,
    pub(super) check: ClientCheck,
    _machine: Machine,
    pub(super) web: WebServer,
    /// A small page.
    pub(super) page: Arc<WebFile>,
    pub(super) lab: Lab,
}

/// A file of the web server.
pub(super) struct WebFile {
    /// Its path in a request.
    path: String,
    content: Vec<u8>,
}

/// A front end and its backend. Their processes end with it.
pub(super) struct Chain {
    /// The front end's address, with `.onion`.
    onion: String,
    /// The front end's processes.
    pub(super) front_end: Tree,
    /// The backend's tor.
    pub(super) backend: Client,
    /// Its address, with `.onion`.
    backend_onion: String,
    /// Its `HiddenServiceDir`.
    pub(super) backend_dir: PathBuf,
    /// The front end, if that is RustBalance.
    _process: Option<Process>,
    _machines: [Machine; 2],
}

/// A user of a client process. All its requests share one circuit.
#[derive(Clone)]
pub(super) struct Visitor {
    client: Client,
    user: String,
    onion: String,
}

impl Stage {
    /// Starts the visitors' processes and the web server in `lab`.
    pub(super) fn start(lab: Lab, level: Level) -> Result<Stage> {
        let machine = Machine::with_latency(&lab, LATENCY)?;
        let clients = try_side_by_side(0..CLIENT_PROCESSES, |number| {
            Ok(machine.lab.client(&number.to_string())?.with_timeout(PATIENCE))
        })?;
        let check = ClientCheck::start(&lab, &clients)?;
        let web = WebServer::start(&lab)?;
        let page = Arc::new(WebFile::write(&web, PAGE_BYTES)?);
        Ok(Stage { level, clients, check, _machine: machine, web, page, lab })
    }

    /// Makes a machine that is as far from the relays as all others.
    pub(super) fn machine(&self) -> Result<Machine> {
        Machine::with_latency(&self.lab, LATENCY)
    }

    /// Starts a backend, and a front end for it. RustBalance writes `log` in `logs`.
    pub(super) fn chain(&self, of: FrontEnd<'_>, logs: Option<&Path>, log: &str) -> Result<Chain> {
        let machines = [self.machine()?, self.machine()?];
        let [back, front] = [&machines[0].lab, &machines[1].lab];
        let (backend, address) = start_service(back, &[self.web.unix_backend()], "")?;
        let (onion, roots, process) = match of {
            FrontEnd::RustBalance(binary) => {
                let config = ours::service(format!("{address}:{WEB}")).binary(binary);
                let config = ours::logging(config, logs, log)?;
                let process = ours::start(&config, front, &ours::place(front))?;
                (process.onion.clone(), vec![process.pid()], Some(process))
            }
            FrontEnd::CTor { circuits } => {
                let ports = SOCAT_PORT..SOCAT_PORT + circuits;
                let targets = Vec::from_iter(ports.clone().map(|port| format!("127.0.0.1:{port}")));
                let socks = format!("SocksPort 127.0.0.1:{SOCKS_PORT}");
                let (tor, onion) = start_service(front, &targets, &socks)?;
                let socats = ports.map(|port| start_socat(front, port, &address));
                (onion, socats.chain([Ok(tor.pid())]).collect::<Result<_>>()?, None)
            }
        };
        // No front end is asked before its backend is published.
        self.served(0, &address).context("the backend")?;
        Ok(Chain {
            onion,
            front_end: Tree { roots },
            backend,
            backend_onion: address,
            backend_dir: service_dir(back),
            _process: process,
            _machines: machines,
        })
    }

    /// Returns so many visitors of a front end, each of whom has had a page.
    pub(super) fn visitors(&self, chain: &Chain, count: usize) -> Result<Vec<Visitor>> {
        try_side_by_side(0..count, |at| self.served(at, &chain.onion)).context("the front end")
    }

    /// Waits until the backend's address serves a client that has no descriptor of it yet.
    pub(super) fn reach_backend_anew(&self, chain: &Chain) -> Result<()> {
        self.served(1, &chain.backend_onion).map(drop).context("the new backend")
    }

    /// Returns a visitor that has had a page. Its `number` decides its process.
    fn served(&self, number: usize, onion: &str) -> Result<Visitor> {
        let client = &self.clients[number % CLIENT_PROCESSES];
        wait("a first page", || {
            let visitor =
                Visitor { client: client.clone(), user: fresh_user(), onion: onion.to_owned() };
            visitor.fetch(&self.page).is_ok().then_some(visitor)
        })
    }
}

impl WebFile {
    /// Gives the web server a file of so many bytes.
    pub(super) fn write(web: &WebServer, bytes: usize) -> Result<WebFile> {
        let mut block = vec![0; BLOCK_BYTES.min(bytes)];
        rand::Rng::fill_bytes(&mut rand::rng(), &mut block);
        let mut content = block.repeat(bytes.div_ceil(block.len()));
        content.truncate(bytes);
        std::fs::write(web.root.join(bytes.to_string()), &content)?;
        Ok(WebFile { path: format!("/{bytes}"), content })
    }
}

impl Visitor {
    /// Fetches a whole file.
    pub(super) fn fetch(&self, file: &WebFile) -> Result<()> {
        self.fetch_while(file, |_| true)
    }

    /// Fetches a file, and checks its bytes as they arrive. `goes_on` gets the length of each
    /// piece, and can end the download.
    ///
    /// # Errors
    /// [`WrongByte`], or the reason why the answer is incomplete.
    pub(super) fn fetch_while(
        &self,
        file: &WebFile,
        goes_on: impl Fn(usize) -> bool,
    ) -> Result<()> {
        let stream = web::request(&self.client, &self.onion, &self.user, &file.path)?;
        let mut answer = BufReader::new(stream);
        let mut line = String::new();
        while line != "\r\n" {
            line.clear();
            ensure!(answer.read_line(&mut line)? > 0, "the answer has no head");
        }
        let (mut expected, mut piece) = (&file.content[..], vec![0; 64 * 1024]);
        while !expected.is_empty() {
            let count = answer.read(&mut piece)?;
            ensure!(count > 0, "the answer broke off");
            ensure!(expected.starts_with(&piece[..count]), WrongByte);
            expected = &expected[count..];
            if !goes_on(count) {
                break;
            }
        }
        Ok(())
    }
}

fn service_dir(machine: &Lab) -> PathBuf {
    machine.dir().join("hs")
}

/// Starts an onion service of C tor that leads each stream to a random one of `targets`, and
/// returns its address too. It is a client to the lab, which gives it a control socket that every
/// namespace reaches.
fn start_service(machine: &Lab, targets: &[String], torrc: &str) -> Result<(Client, String)> {
    let dir = service_dir(machine);
    let ports = targets.iter().map(|target| format!("HiddenServicePort {WEB} {target}\n"));
    let torrc = format!("HiddenServiceDir {}\n{}{torrc}", dir.display(), String::from_iter(ports));
    let tor = machine.client_with("service", &torrc)?;
    Ok((tor, std::fs::read_to_string(dir.join("hostname"))?.trim().to_owned()))
}

/// Starts socat, and returns its process. It forks for each stream.
fn start_socat(machine: &Lab, port: u16, backend: &str) -> Result<u32> {
    let mut socat = machine.command("socat");
    socat.arg(format!("TCP4-LISTEN:{port},bind=127.0.0.1,fork,backlog=128,nodelay"));
    let options = format!("socksport={SOCKS_PORT},socksuser={port},nodelay");
    socat.arg(format!("SOCKS4A:127.0.0.1:{backend}:{WEB},{options}"));
    start_server(machine, &mut socat, "/dev/null".as_ref())
}
