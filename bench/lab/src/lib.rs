//! A private Tor network on one machine: C tor authorities and relays, clients, onion services,
//! and the programs that RustBalance is measured against.
//!
//! ```text
//!   Lab::start --> exit handler (a shell that holds nothing but a pipe)
//!        |            '-- the pipe closes (drop, panic, Ctrl-C, SIGKILL): every process ends,
//!        |                the directory goes
//!        |-- network: 3 authorities + relays, each with an address of its own (127.N.B.1)
//!        '-- client, onion_service, nginx, haproxy, onionbalance: started on demand
//! ```
//!
//! Used by tests (which share a lab through `RUSTBALANCE_LAB_DIR`, see [`Lab::shared`]), by the
//! demo and by benchmarks; for people there is the binary `lab`. It does not use arti: the
//! measuring code must not be the measured code.

pub mod age;
mod assignment;
mod backend;
pub mod client;
mod client_check;
pub mod control;
pub mod directory;
pub mod disk;
mod exit_handler;
mod far;
mod first_consensus;
pub mod limited;
pub mod measure;
pub mod namespaces;
mod network;
mod nginx;
mod node;
mod parameters;
mod path;
pub mod pattern;
pub mod peers;
mod ports;
mod program;
pub mod quota;
pub mod rough;
pub mod service;
mod socks;
#[expect(unreachable_pub, reason = "the file is also a public module of the crate `types`")]
#[path = "../../../crates/types/src/testing.rs"]
mod testing;
mod wait;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};

pub use self::backend::backend;
pub use self::client::{Client, Response};
pub use self::client_check::ClientCheck;
use self::exit_handler::ExitHandler;
pub use self::far::Far;
use self::namespaces::Namespaces;
pub use self::network::Relay;
pub use self::nginx::{Nginx, NginxConfig};
pub use self::parameters::consensus_params;
pub use self::path::{Latency, NetworkPath};
pub use self::peers::{Frontend, Haproxy, OnionBalance};
pub use self::ports::free_port;
pub use self::program::{Answer, Program, send_signal};
pub use self::service::{OnionService, OnionServiceSpec};
pub use self::testing::{replay_corpus, repository, skipped, skipped_in_part};
pub use self::wait::{Progress, or_panic, require, wait_until};

/// `[arti]` tables with which nothing leaves this machine, and nothing is found on it.
pub const NO_NETWORK: &str = "\
[arti.tor_network]
fallback_caches = [ { rsa_identity = \"23061d3f4c1a7b8f23061d3f4c1a7b8f23061d3f\", \
ed_identity = \"iwpE9XjMO1n2S8Uz9sQm2nsbGgSN0SCQWzRQ8fWl3W8\", orports = [\"127.0.0.1:1\"] } ]
[arti.tor_network.authorities]
v3idents = [\"23061d3f4c1a7b8f23061d3f4c1a7b8f23061d3f\"]
";

/// How many relays a lab has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Size {
    /// 3 authorities and 6 relays: quick, but full vanguards take nearly all of them.
    #[default]
    Small,
    /// 3 authorities and 13 relays, so that vanguards `full` really run.
    Full,
}

impl Size {
    /// Relays besides the authorities, which are relays as well.
    fn relays(self) -> usize {
        match self {
            Size::Small => 6,
            Size::Full => 13,
        }
    }
}

/// What a lab is made with.
#[derive(Clone, Debug, Default)]
pub struct LabOptions {
    /// How many relays.
    pub size: Size,
    /// Relays in one network namespace and all other processes in another, joined by veth, with the
    /// public network's DoS parameters in the consensus. Needs root.
    pub netns: bool,
    /// Every relay also has an ORPort at `[::1]`. Not with `netns`.
    pub ipv6: bool,
    /// Parameters for the consensus, besides or in place of the public network's.
    pub extra_params: Vec<(String, i64)>,
    /// Seconds between two consensuses; 20 by default. A time period is 24 times as long. With 300,
    /// the least for a client without `TestingTorNetwork`, the lab is up after some eight minutes.
    pub voting_seconds: Option<u32>,
    /// Where everything lies; a temporary directory by default. Removed at the end.
    pub dir: Option<PathBuf>,
    /// No progress on standard error.
    pub quiet: bool,
}

impl LabOptions {
    /// Returns the options of a lab with the public network's calendar: a consensus every hour,
    /// and time periods from noon to noon UTC. It has enough relays for full vanguards.
    pub fn hourly() -> LabOptions {
        let voting_seconds = Some(network::HOURLY_SECONDS);
        LabOptions { size: Size::Full, voting_seconds, ..LabOptions::default() }
    }
}

/// The record of a running lab, with which other processes attach to it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    /// How many relays.
    pub(crate) size: Size,
    /// Its nodes.
    pub(crate) relays: Vec<Relay>,
    /// The `DirAuthority` lines.
    pub(crate) dir_authorities: String,
    /// The namespaces, if it has any.
    pub(crate) namespaces: Option<Namespaces>,
    /// Seconds between two consensuses.
    pub(crate) voting_seconds: u32,
    /// The process that holds it.
    pub(crate) holder: u32,
}

/// A private Tor network. Dropping it ends everything that was started through it.
pub struct Lab {
    /// Where everything lies.
    dir: PathBuf,
    /// What it is made of.
    record: Record,
    /// Ends what was started; `None` once it has, or for a handle whose processes outlive it.
    exit_handler: ExitHandler,
    /// Makes names unique within this handle.
    counter: AtomicU32,
    /// Say less.
    quiet: bool,
    /// The namespace of this handle's processes, for [`Lab::far`] and [`Lab::for_many_users`].
    far: Option<String>,
}

/// The file that [`Record`] is in.
const RECORD: &str = "lab.json";

impl Lab {
    /// Bring a network up. Comes back when every node is in the consensus, after about 20 s.
    ///
    /// # Errors
    /// When a program is missing, a node does not start, or no consensus comes.
    pub fn start(options: LabOptions) -> Result<Lab> {
        require(&["tor", "tor-gencert"])?;
        let dir = match &options.dir {
            Some(dir) => dir.clone(),
            None => tempfile::Builder::new().prefix("rustbalance-lab-").tempdir()?.keep(),
        };
        std::fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
        // Tor insists on directories that other users cannot read.
        set_private(&dir)?;
        let exit_handler = ExitHandler::start(&dir)?;
        let namespaces =
            if options.netns { Some(Namespaces::create(&exit_handler)?) } else { None };
        let record = network::bring_up(&dir, &exit_handler, &options, namespaces)?;
        let text = serde_json::to_vec_pretty(&record)?;
        std::fs::write(dir.join(RECORD), text).context("cannot write the lab's record")?;
        let mut lab = Lab::of(dir, record, exit_handler);
        lab.quiet = options.quiet;
        Ok(lab)
    }

    /// Use a lab that another process holds. Processes started through this handle end with the
    /// handle; the lab goes on.
    ///
    /// # Errors
    /// When there is no lab in `dir`.
    pub fn attach(dir: &Path) -> Result<Lab> {
        let (dir, record) = read_record(dir)?;
        Lab::below(&dir, record)
    }

    /// Another handle of this lab. Processes that are started through it end with it.
    ///
    /// # Errors
    /// When its directory cannot be made.
    pub fn handle(&self) -> Result<Lab> {
        Lab::below(&self.dir, self.record.clone())
    }

    /// A handle that shows no progress.
    fn of(dir: PathBuf, record: Record, exit_handler: ExitHandler) -> Lab {
        Lab { dir, record, exit_handler, counter: AtomicU32::new(0), quiet: true, far: None }
    }

    /// A handle with a directory of its own below `dir`, and an exit handler of its own.
    fn below(dir: &Path, record: Record) -> Result<Lab> {
        let own = tempfile::Builder::new().prefix("user-").tempdir_in(dir)?.keep();
        let exit_handler = ExitHandler::start(&own)?;
        Ok(Lab::of(own, record, exit_handler))
    }

    /// Use a lab that another process holds; what is started through this handle ends with the lab.
    ///
    /// # Errors
    /// When there is no lab in `dir`.
    pub fn join(dir: &Path) -> Result<Lab> {
        let (dir, record) = read_record(dir)?;
        let exit_handler = ExitHandler::of_another(&dir);
        Ok(Lab::of(dir, record, exit_handler))
    }

    /// The lab that the caller's environment names in `RUSTBALANCE_LAB_DIR`, or a new one.
    ///
    /// # Errors
    /// As [`Lab::attach`] and [`Lab::start`].
    pub fn shared(size: Size) -> Result<Lab> {
        Lab::shared_or(LabOptions { size, ..LabOptions::default() })
    }

    /// The same, with these `options` for a new one.
    ///
    /// # Errors
    /// As [`Lab::shared`].
    pub fn shared_or(options: LabOptions) -> Result<Lab> {
        match std::env::var_os("RUSTBALANCE_LAB_DIR") {
            Some(dir) if !dir.is_empty() => Lab::attach(Path::new(&dir)),
            _ => Lab::start(options),
        }
    }

    /// Where this handle's files lie.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The relays, authorities first.
    pub fn relays(&self) -> &[Relay] {
        &self.record.relays
    }

    /// Returns the length of a time period. The periods begin half a period after the epoch.
    pub fn period(&self) -> Duration {
        Duration::from_secs((network::PERIOD_INTERVALS * self.record.voting_seconds).into())
    }

    /// Whether the relays have the public network's DoS defence: see [`LabOptions::netns`].
    pub fn has_dos_defence(&self) -> bool {
        self.record.namespaces.is_some()
    }

    /// Stop a relay at once, as if its machine had lost power.
    ///
    /// # Errors
    /// When it does not run.
    pub fn stop_relay(&self, relay: &Relay) -> Result<()> {
        relay.stop()
    }

    /// Start a relay that was stopped.
    ///
    /// # Errors
    /// When it does not start.
    pub fn start_relay(&self, relay: &Relay) -> Result<()> {
        relay.start(&self.exit_handler, self.record.namespaces.as_ref())
    }

    /// The `[arti]` tables with which arti, and so RustBalance, finds this network.
    pub fn arti_toml(&self) -> String {
        network::arti_toml(&self.record.relays)
    }

    /// The lines of a torrc with which any tor on this machine finds this network.
    pub fn torrc_lines(&self) -> String {
        format!("{}{}", node::COMMON, self.record.dir_authorities)
    }

    /// A command that runs where services run: in the service side's namespace, if there is one.
    pub fn command(&self, program: &str) -> Command {
        match (&self.far, &self.record.namespaces) {
            (Some(far), _) => namespaces::inside(far, program),
            (None, Some(namespaces)) => namespaces.service_command(program),
            (None, None) => Command::new(program),
        }
    }

    /// A further address of the machine that services run on.
    ///
    /// # Errors
    /// Without namespaces: there every address of 127.0.0.0/8 is the machine's own.
    pub fn add_address(&self) -> Result<String> {
        let namespaces = self.record.namespaces.as_ref();
        namespaces.context("the lab has no namespaces")?.add_service_address()
    }

    /// Have a process of the caller's ended when this handle ends, if it still runs then.
    ///
    /// # Errors
    /// When the list cannot be written.
    pub fn keep(&self, pid: u32) -> Result<()> {
        self.exit_handler.note(pid)
    }

    /// The text of the consensus as the first authority has it.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn consensus(&self) -> Result<String> {
        let first = &self.record.relays[0];
        let path = first.dir.join("cached-microdesc-consensus");
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    /// A new directory for a process of this kind, also beside other handles of the same lab.
    ///
    /// # Errors
    /// When it cannot be made.
    pub(crate) fn new_directory(&self, kind: &str) -> Result<PathBuf> {
        loop {
            let number = self.counter.fetch_add(1, Ordering::Relaxed);
            let dir = self.dir().join(format!("{kind}-{number}"));
            match std::fs::create_dir(&dir) {
                Ok(()) => {
                    node::make_directory(&dir)?;
                    return Ok(dir);
                }
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(error) => {
                    return Err(error).with_context(|| format!("cannot make {}", dir.display()));
                }
            }
        }
    }

    /// Ends what is started.
    pub(crate) fn exit_handler(&self) -> &ExitHandler {
        &self.exit_handler
    }

    /// What the lab is made of.
    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    /// Progress for people, unless they want none.
    pub(crate) fn progress(&self, what: &str, expected_seconds: u64) -> Progress {
        Progress::new(what, expected_seconds, self.quiet)
    }
}

/// Read what is written down about the lab in `dir`, and check that it lives.
fn read_record(dir: &Path) -> Result<(PathBuf, Record)> {
    let dir = std::fs::canonicalize(dir)
        .with_context(|| format!("no lab in {}; `lab up` makes one", dir.display()))?;
    let text = std::fs::read(dir.join(RECORD))
        .with_context(|| format!("no lab is up in {}; `lab up` makes one", dir.display()))?;
    let record: Record = serde_json::from_slice(&text).context("the lab's record is damaged")?;
    if !Path::new("/proc").join(record.holder.to_string()).exists() {
        bail!("the lab in {} is dead; remove the directory", dir.display());
    }
    Ok((dir, record))
}

/// Returns a temporary directory in `parent` that only its owner can use.
pub fn private_dir_in(parent: &Path) -> tempfile::TempDir {
    let dir = tempfile::tempdir_in(parent).expect("a temporary directory can be made");
    set_private(dir.path()).expect("the directory is ours");
    dir
}

/// Make a directory readable for its owner alone.
pub(crate) fn set_private(dir: &Path) -> Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700))
        .with_context(|| format!("cannot protect {}", dir.display()))
}
