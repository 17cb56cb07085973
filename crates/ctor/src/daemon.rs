//! Runs one managed C tor daemon: starts it, watches it, restarts it with back-off, ends it.
//!
//! ```text
//!      .--------------------- wait, twice as long each time ---------------------.
//!      v                                                                         |
//!   files -> process -> control port -> ask for descriptors, each second and ----+--> end
//!                                       when an introduction circuit changes
//! ```
//!
//! The daemon carries an instance of every service and publishes nothing: this module reads the
//! instances' introduction points from its control port and reports them to the crate `components`,
//! which passes them on to be merged. tor closes all of the points at once when the shared random
//! value changes; the next query, within a second, finds the new ones.

use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustbalance_types::bounded_file::read_text;
use rustbalance_types::no_follow;
use tokio::sync::{mpsc, oneshot, watch};

use crate::control::{Control, ControlError};
use crate::limits::{self, LINE_FILE_BYTES_MAX};
use crate::process::Process;
use crate::torrc::{HiddenService, Torrc, TorrcError, ob_config};

/// What a daemon is started with.
#[derive(Clone, Debug)]
pub struct DaemonSettings {
    /// Its number, from 1.
    pub number: u16,
    /// tor's program.
    pub binary: PathBuf,
    /// Its own directory.
    pub directory: PathBuf,
    /// The CPU it shall run on.
    pub cpu: Option<usize>,
    /// The operator's lines for its torrc.
    pub extra: String,
}

/// A service that the daemon is to carry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Carried {
    /// Its name, which is also that of its directory.
    pub name: String,
    /// The address for which the instance answers as well, with `.onion`.
    pub master: String,
    /// The service's part of the torrc. Its directory is [`DaemonSettings::service_dir`].
    pub service: HiddenService,
}

/// What is reported of a daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DaemonReport<'a> {
    /// The current descriptor of a service, and the instance's address, without `.onion`.
    Descriptor {
        /// The service.
        name: &'a str,
        /// The instance's own address.
        address: &'a str,
        /// The descriptor's text.
        text: &'a str,
    },
    /// A service has no descriptor yet.
    NoDescriptor {
        /// The service.
        name: &'a str,
    },
    /// The daemon has links to these guards.
    Guards {
        /// Their identities.
        guards: &'a [String],
    },
    /// The daemon serves no client; the reason.
    Down {
        /// A sentence without addresses.
        reason: &'a str,
    },
}

impl DaemonReport<'_> {
    /// The daemon cannot start yet, in an upgrade.
    pub const WITH_PREDECESSOR: DaemonReport<'static> =
        DaemonReport::Down { reason: "the old process still runs the daemons" };
}

/// A request to close a client's circuit.
#[derive(Debug)]
pub struct Close {
    /// The circuit's number, as in tor's PROXY line.
    pub circuit: u32,
    /// Told whether it was open; dropped when the daemon is not there.
    pub closed: oneshot::Sender<bool>,
}

/// Why a daemon serves no client.
#[derive(Debug, thiserror::Error)]
enum DaemonError {
    #[error("cannot {action} {path}: {source}", path = .path.display())]
    File {
        /// What was done.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Torrc(#[from] TorrcError),
    /// The program could not be started.
    #[error("cannot start {binary}: {source}", binary = .binary.display())]
    Start {
        /// tor.
        binary: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The daemon has ended.
    #[error("the daemon ended ({how}){complaint}")]
    Ended {
        /// Its exit status.
        how: String,
        /// Its last warning, if it had not come up.
        complaint: String,
    },
    /// The conversation with its control port failed.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// Its control port did not appear in time.
    #[error("the daemon has no control port after {} s", limits::CTOR_START_SECONDS_MAX)]
    NoControl,
}

impl DaemonSettings {
    /// Where the instance of a service has its keys.
    pub fn service_dir(&self, name: &str) -> PathBuf {
        self.directory.join(format!("service-{name}"))
    }

    /// Its control port.
    fn control(&self) -> PathBuf {
        self.directory.join("control.sock")
    }

    /// Where tor keeps its state.
    fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Its torrc for these services.
    ///
    /// # Errors
    /// [`TorrcError`]: a path that a torrc cannot contain.
    pub fn torrc(&self, carried: &[Carried]) -> Result<String, TorrcError> {
        let torrc = Torrc {
            comment: vec![
                "Written by RustBalance at each start of this daemon; see [ctor] in its".to_owned(),
                "configuration.".to_owned(),
            ],
            data_directory: Some(self.data()),
            options: vec![("Log", "notice stdout".to_owned()), ("RunAsDaemon", "0".to_owned())],
            control_socket: Some(self.control()),
            owner: Some(std::process::id()),
            services: carried.iter().map(|one| one.service.clone()).collect(),
            extra: self.extra.clone(),
            ..Torrc::default()
        };
        torrc.text()
    }
}

/// Run a daemon until `stop` ends. `carried` may change: the daemon then reads its torrc again, and
/// keeps what has not changed. A request in `closes` is for the process that runs when the request
/// is read.
pub async fn run(
    settings: &DaemonSettings,
    mut carried: watch::Receiver<Vec<Carried>>,
    mut closes: mpsc::Receiver<Close>,
    mut report: impl FnMut(DaemonReport<'_>),
    stop: impl Future<Output = ()>,
) {
    let mut stop = std::pin::pin!(stop);
    let _locked = tokio::select! {
        locked = lock(&settings.directory, &mut report) => locked,
        () = stop.as_mut() => return,
    };
    let mut wait = Duration::from_millis(limits::CTOR_RESTART_MS_MIN);
    loop {
        let started = Instant::now();
        let ended = run_once(settings, &mut carried, &mut closes, &mut report, stop.as_mut()).await;
        let Some(error) = ended else { return };
        if started.elapsed() >= Duration::from_secs(limits::CTOR_RAN_WELL_SECONDS) {
            wait = Duration::from_millis(limits::CTOR_RESTART_MS_MIN);
        }
        let reason = error.to_string();
        tracing::warn!(daemon = settings.number, "{reason}; restarting it in {wait:?}");
        report(DaemonReport::Down { reason: &reason });
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = stop.as_mut() => return,
        }
        wait = (wait * 2).min(Duration::from_millis(limits::CTOR_RESTART_MS_MAX));
    }
}

/// Lock a daemon's directory (flock(2)). In an upgrade this waits until the old process has ended
/// its daemon: a second tor there would exit, and this process would end the first through its
/// control port. `None` if the directory cannot be locked at all; the start then reports why.
async fn lock(directory: &Path, report: &mut impl FnMut(DaemonReport<'_>)) -> Option<File> {
    make_directory(directory).ok()?;
    let directory = File::open(directory).ok()?;
    loop {
        match directory.try_lock() {
            Ok(()) => return Some(directory),
            Err(TryLockError::Error(_)) => return None,
            Err(TryLockError::WouldBlock) => report(DaemonReport::WITH_PREDECESSOR),
        }
        tokio::time::sleep(Duration::from_millis(limits::CTOR_POLL_MS)).await;
    }
}

/// Run one process, from writing its files to its end; `None` when `stop` ended it.
async fn run_once(
    settings: &DaemonSettings,
    carried: &mut watch::Receiver<Vec<Carried>>,
    closes: &mut mpsc::Receiver<Close>,
    report: &mut impl FnMut(DaemonReport<'_>),
    stop: impl Future<Output = ()>,
) -> Option<DaemonError> {
    let now = carried.borrow_and_update().clone();
    let started = write_files(settings, &now).and_then(|torrc| {
        let binary = &settings.binary;
        let failed = |source| DaemonError::Start { binary: binary.clone(), source };
        Process::start(settings.number, binary, &torrc, settings.cpu).map_err(failed)
    });
    let mut process = match started {
        Ok(process) => process,
        Err(error) => return Some(error),
    };
    // The circuits of earlier requests ended with the process before.
    while closes.try_recv().is_ok() {}
    let end = {
        let (up, is_up) = watch::channel(false);
        let talk = converse(settings, now, carried, closes, report, up);
        let mut talk = std::pin::pin!(talk);
        let mut stop = std::pin::pin!(stop);
        loop {
            process.is_up = *is_up.borrow();
            tokio::select! {
                ended = process.run() => break DaemonEnd::Process(ended),
                error = talk.as_mut() => break DaemonEnd::Talk(error),
                () = stop.as_mut() => break DaemonEnd::Stopped,
                // From now on warnings are no longer about its configuration.
                () = came_up(&is_up), if !process.is_up => {}
            }
        }
    };
    let end = match end {
        DaemonEnd::Stopped => None,
        DaemonEnd::Process(ended) => Some(ended_error(ended, &mut process)),
        DaemonEnd::Talk(error) => {
            report(DaemonReport::Down { reason: &error.to_string() });
            // The process often ends at the same moment, and its exit status and last warning say
            // more.
            let patience = Duration::from_millis(limits::CTOR_END_MS_MAX);
            let said = tokio::time::timeout(patience, process.run()).await;
            Some(said.map_or(error, |ended| ended_error(ended, &mut process)))
        }
    };
    process.end().await;
    end
}

/// How a process, or the conversation with it, has ended.
enum DaemonEnd {
    Stopped,
    Process(io::Result<std::process::ExitStatus>),
    Talk(DaemonError),
}

/// Wait until the daemon has answered.
async fn came_up(is_up: &watch::Receiver<bool>) {
    let mut is_up = is_up.clone();
    if is_up.wait_for(|up| *up).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// The error for a process that has ended.
fn ended_error(ended: io::Result<std::process::ExitStatus>, process: &mut Process) -> DaemonError {
    let how = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
    let complaint = process.complaint.take().filter(|_| !process.is_up);
    DaemonError::Ended {
        how,
        complaint: complaint.map_or_else(String::new, |text| format!(": {text}")),
    }
}

/// Poll the daemon's control port until the connection fails.
async fn converse(
    settings: &DaemonSettings,
    mut now: Vec<Carried>,
    carried: &mut watch::Receiver<Vec<Carried>>,
    closes: &mut mpsc::Receiver<Close>,
    report: &mut impl FnMut(DaemonReport<'_>),
    up: watch::Sender<bool>,
) -> DaemonError {
    let mut control = match connect(settings).await {
        Ok(control) => control,
        Err(error) => return error,
    };
    up.send_replace(true);
    tracing::info!(daemon = settings.number, "the daemon is up");
    let mut guards_at = Instant::now();
    loop {
        if Instant::now() >= guards_at {
            guards_at = Instant::now() + Duration::from_millis(limits::CTOR_GUARDS_POLL_MS);
            match guards(&mut control).await {
                Ok(guards) => report(DaemonReport::Guards { guards: &guards }),
                Err(error) => return error.into(),
            }
        }
        for one in &now {
            if let Err(error) = ask(settings, &mut control, one, report).await {
                return error.into();
            }
        }
        let least = tokio::time::Instant::now() + Duration::from_millis(limits::CTOR_POLL_MS_MIN);
        let next = tokio::time::Instant::now() + Duration::from_millis(limits::CTOR_POLL_MS);
        let changed = loop {
            let close = tokio::select! {
                () = tokio::time::sleep_until(next) => break false,
                event = control.intro_circuit() => match event {
                    Ok(()) => break false,
                    Err(error) => return error.into(),
                },
                changed = carried.changed() => break changed.is_ok(),
                Some(close) = closes.recv() => close,
            };
            if let Err(error) = close_circuit(&mut control, close).await {
                return error.into();
            }
        };
        if changed {
            now = carried.borrow_and_update().clone();
            let reloaded = match write_files(settings, &now) {
                Ok(_) => control.command("SIGNAL RELOAD").await.map_err(DaemonError::from),
                Err(error) => Err(error),
            };
            if let Err(error) = reloaded {
                return error;
            }
        }
        // Introduction circuits often come up three at a time: wait, and ask once for all.
        tokio::time::sleep_until(least).await;
    }
}

/// Connect to a daemon that was just started, and take ownership of it.
async fn connect(settings: &DaemonSettings) -> Result<Control, DaemonError> {
    let patience = Duration::from_secs(limits::CTOR_START_SECONDS_MAX);
    let deadline = Instant::now() + patience;
    let (socket, cookie) = (settings.control(), settings.data().join("control_auth_cookie"));
    let mut control = loop {
        match Control::connect(&socket, &cookie).await {
            Ok(control) => break control,
            // The socket exists before the cookie; an earlier run's socket may exist before both.
            Err(error) if Instant::now() >= deadline => {
                tracing::debug!(daemon = settings.number, "{error}");
                return Err(DaemonError::NoControl);
            }
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_millis(limits::CTOR_CONNECT_POLL_MS)).await;
    };
    // From now on the daemon ends when this connection closes.
    control.command("TAKEOWNERSHIP").await?;
    control.command("SETEVENTS CIRC").await?;
    Ok(control)
}

/// Ask for a service's descriptor.
async fn ask(
    settings: &DaemonSettings,
    control: &mut Control,
    one: &Carried,
    report: &mut impl FnMut(DaemonReport<'_>),
) -> Result<(), ControlError> {
    let name = &one.name;
    // tor makes the keys, and with them the host name.
    let hostname = read_text(&settings.service_dir(name).join("hostname"), LINE_FILE_BYTES_MAX);
    let hostname = hostname.unwrap_or_default();
    let address = hostname.trim().trim_end_matches(".onion");
    let is_address =
        address.len() == 56 && address.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_address {
        report(DaemonReport::NoDescriptor { name });
        return Ok(());
    }
    let key = format!("hs/service/desc/id/{address}");
    let reply = match control.command(&format!("GETINFO {key}")).await {
        Ok(reply) => reply,
        Err(ControlError::Refused { .. }) => Vec::new(),
        Err(error) => return Err(error),
    };
    match &descriptor_in(&reply, &key) {
        Some(text) => report(DaemonReport::Descriptor { name, address, text }),
        None => report(DaemonReport::NoDescriptor { name }),
    }
    Ok(())
}

/// The descriptor in the reply to `GETINFO key`.
pub(crate) fn descriptor_in(reply: &[String], key: &str) -> Option<String> {
    let text = reply.first()?.strip_prefix(key)?.strip_prefix("=\n")?;
    // Every line of a descriptor ends with a newline, the last one too.
    Some(format!("{text}\n"))
}

/// Close a circuit, by the number in tor's PROXY line.
async fn close_circuit(control: &mut Control, close: Close) -> Result<(), ControlError> {
    let Close { circuit, closed } = close;
    let was_open = match control.command(&format!("CLOSECIRCUIT {circuit}")).await {
        Ok(_) => true,
        // The circuit has already closed.
        Err(ControlError::Refused { .. }) => false,
        Err(error) => return Err(error),
    };
    // The requester may not wait for the answer.
    let _ = closed.send(was_open);
    Ok(())
}

/// The guards that it has links to.
async fn guards(control: &mut Control) -> Result<Vec<String>, ControlError> {
    Ok(guards_in(&control.command("GETINFO entry-guards orconn-status").await?))
}

/// The guards that a reply lists as up and as connected, each as `$` and its fingerprint.
pub(crate) fn guards_in(reply: &[String]) -> Vec<String> {
    let is_identity = |text: &&str| {
        text.strip_prefix('$').is_some_and(|hex| hex.bytes().all(|one| one.is_ascii_hexdigit()))
    };
    let relays = |which: &str, with: &str| -> Vec<String> {
        let text = reply.iter().find_map(|text| text.strip_prefix(which)).unwrap_or_default();
        let lines = text.lines().filter(|line| line.contains(with));
        lines.filter_map(|line| line.get(..41)).filter(is_identity).map(str::to_owned).collect()
    };
    let linked = relays("orconn-status=", " CONNECTED");
    let mut guards = relays("entry-guards=", " up");
    guards.retain(|guard| linked.contains(guard));
    guards
}

/// Write the torrc and the files beside it; returns the torrc's path.
fn write_files(settings: &DaemonSettings, carried: &[Carried]) -> Result<PathBuf, DaemonError> {
    let text = settings.torrc(carried)?;
    make_directory(&settings.data())?;
    for one in carried {
        let directory = settings.service_dir(&one.name);
        make_directory(&directory)?;
        write(&directory.join("ob_config"), &ob_config(&one.master))?;
    }
    let path = settings.directory.join("torrc");
    write(&path, &text)?;
    Ok(path)
}

/// Make a directory and those above it, with access for us alone.
fn make_directory(path: &Path) -> Result<(), DaemonError> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|source| DaemonError::File { action: "make", path: path.to_owned(), source })
}

/// Replace a file, whole or not at all.
fn write(path: &Path, text: &str) -> Result<(), DaemonError> {
    let beside = path.with_extension("new");
    no_follow::create(&beside, 0o600)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .and_then(|()| std::fs::rename(&beside, path))
        .map_err(|source| DaemonError::File { action: "write", path: path.to_owned(), source })
}

#[cfg(test)]
mod tests;
