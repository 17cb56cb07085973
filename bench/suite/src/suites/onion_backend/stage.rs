//! The visitors and the web server of `onion-backend`, and the start of a front end with its
//! backend.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use rustbalance_lab::client::{fresh_user, random_file};
use rustbalance_lab::open_loop::PORT;
use rustbalance_lab::pattern::WrongByte;
use rustbalance_lab::rough::PATIENCE;
use rustbalance_lab::{Client, ClientCheck, Lab, Latency, wait_until};

use crate::bench::Level;
use crate::cost::Tree;
use crate::site::PAGE_BYTES;
use crate::suites::far::side_by_side;
use crate::suites::rough::subject::start_ours;
use crate::suites::steady::deployment::{Machine, WAIT_SECONDS_MAX};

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
    /// How thorough the run is.
    pub(super) level: Level,
    /// The visitors' processes.
    pub(super) clients: Vec<Client>,
    /// Their control.
    pub(super) check: ClientCheck,
    /// Their machine.
    _machine: Machine,
    /// The web server, as `unix:PATH`.
    pub(super) web_server: String,
    /// The directory that it serves.
    root: PathBuf,
    /// The bytes that its files repeat.
    block: Vec<u8>,
    /// A small page.
    pub(super) page: Arc<WebFile>,
    /// The network.
    pub(super) lab: Lab,
}

/// A file of the web server.
pub(super) struct WebFile {
    /// Its path in a request.
    path: String,
    /// Its bytes.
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
    /// Their machines.
    _machines: [Machine; 2],
}

/// A user of a client process. All its requests share one circuit.
#[derive(Clone)]
pub(super) struct Visitor {
    /// The process.
    client: Client,
    /// The SOCKS user.
    user: String,
    /// The address that it visits.
    onion: String,
}

impl Stage {
    /// Starts the visitors' processes and the web server in `lab`.
    pub(super) fn start(lab: Lab, level: Level) -> Result<Stage> {
        let machine = machine(&lab)?;
        let start =
            |number: &usize| Ok(machine.lab.client(&number.to_string())?.with_timeout(PATIENCE));
        let clients = side_by_side(&Vec::from_iter(0..CLIENT_PROCESSES), start);
        let clients = clients.into_iter().collect::<Result<Vec<_>>>()?;
        let check = ClientCheck::start(&lab, &clients)?;
        let root = lab.dir().join("www");
        std::fs::create_dir(&root)?;
        random_file(&root, "block", BLOCK_BYTES)?;
        let block = std::fs::read(root.join("block"))?;
        let page = Arc::new(WebFile::write(&root, &block, PAGE_BYTES)?);
        let web_server = format!("unix:{}", lab.nginx(&root)?.socket.display());
        Ok(Stage { level, clients, check, _machine: machine, web_server, root, block, page, lab })
    }

    /// Gives the web server a file of so many bytes.
    pub(super) fn file(&self, bytes: usize) -> Result<WebFile> {
        WebFile::write(&self.root, &self.block, bytes)
    }

    /// Makes a machine that is as far from the relays as all others.
    pub(super) fn machine(&self) -> Result<Machine> {
        machine(&self.lab)
    }

    /// Starts a backend, and a front end for it. RustBalance writes its `log`.
    pub(super) fn chain(&self, program: FrontEnd<'_>, log: &Path) -> Result<Chain> {
        let machines = [self.machine()?, self.machine()?];
        let [back, front] = [&machines[0].lab, &machines[1].lab];
        let (backend, address) = start_service(back, std::slice::from_ref(&self.web_server), "")?;
        let (onion, roots) = match program {
            FrontEnd::RustBalance(binary) => {
                let ours = start_ours(front, binary, &format!("{address}:{PORT}"), "", log)?;
                (ours.onion, vec![ours.pid])
            }
            FrontEnd::CTor { circuits } => {
                let ports = SOCAT_PORT..SOCAT_PORT + circuits;
                let targets = Vec::from_iter(ports.clone().map(|port| format!("127.0.0.1:{port}")));
                let socks = format!("SocksPort 127.0.0.1:{SOCKS_PORT}");
                let (tor, onion) = start_service(front, &targets, &socks)?;
                let socats = ports.map(|port| start_socat(front, port, &address));
                (onion, socats.chain([Ok(tor.pid())]).collect::<Result<_>>()?)
            }
        };
        // No front end is asked before its backend is published.
        self.served(0, &address).context("the backend")?;
        let backend_dir = service_dir(back);
        Ok(Chain {
            onion,
            front_end: Tree { roots },
            backend,
            backend_onion: address,
            backend_dir,
            _machines: machines,
        })
    }

    /// Returns so many visitors of a front end, each of whom has had a page.
    pub(super) fn visitors(&self, chain: &Chain, count: usize) -> Result<Vec<Visitor>> {
        let served = |number: &usize| self.served(*number, &chain.onion).context("the front end");
        side_by_side(&Vec::from_iter(0..count), served).into_iter().collect()
    }

    /// Waits until the backend's address serves a client that has no descriptor of it yet.
    pub(super) fn reach_backend_anew(&self, chain: &Chain) -> Result<()> {
        self.served(1, &chain.backend_onion).map(drop).context("the new backend")
    }

    /// Returns a visitor that has had a page. Its `number` decides its process.
    fn served(&self, number: usize, onion: &str) -> Result<Visitor> {
        let client = &self.clients[number % CLIENT_PROCESSES];
        wait_until("a first page", WAIT_SECONDS_MAX, || {
            let visitor =
                Visitor { client: client.clone(), user: fresh_user(), onion: onion.to_owned() };
            visitor.fetch(&self.page).is_ok().then_some(visitor)
        })
    }
}

impl WebFile {
    fn write(root: &Path, block: &[u8], bytes: usize) -> Result<WebFile> {
        let mut content = block.repeat(bytes.div_ceil(block.len()));
        content.truncate(bytes);
        std::fs::write(root.join(bytes.to_string()), &content)?;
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
        let mut stream = self.client.stream(&self.onion, PORT, &self.user)?;
        stream.write_all(format!("GET {} HTTP/1.0\r\n\r\n", file.path).as_bytes())?;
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

fn machine(lab: &Lab) -> Result<Machine> {
    Machine::with_latency(lab, LATENCY)
}

fn service_dir(machine: &Lab) -> PathBuf {
    machine.dir().join("hs")
}

/// Starts an onion service of C tor that leads each stream to a random one of `targets`, and
/// returns its address too. It is a client to the lab, which gives it a control socket that every
/// namespace reaches.
fn start_service(machine: &Lab, targets: &[String], torrc: &str) -> Result<(Client, String)> {
    let dir = service_dir(machine);
    let ports = targets.iter().map(|target| format!("HiddenServicePort {PORT} {target}\n"));
    let torrc = format!("HiddenServiceDir {}\n{}{torrc}", dir.display(), String::from_iter(ports));
    let tor = machine.client_with("service", &torrc)?;
    Ok((tor, std::fs::read_to_string(dir.join("hostname"))?.trim().to_owned()))
}

/// Starts socat, and returns its process. It forks for each stream.
fn start_socat(machine: &Lab, port: u16, backend: &str) -> Result<u32> {
    let mut socat = machine.command("socat");
    socat.arg(format!("TCP4-LISTEN:{port},bind=127.0.0.1,fork,backlog=128,nodelay"));
    let options = format!("socksport={SOCKS_PORT},socksuser={port},nodelay");
    socat.arg(format!("SOCKS4A:127.0.0.1:{backend}:{PORT},{options}"));
    let pid = socat.stdin(Stdio::null()).stderr(Stdio::null()).spawn()?.id();
    machine.keep(pid)?;
    Ok(pid)
}
