//! Runs one managed C tor daemon: starts it, watches it, restarts it with back-off, ends it.
//!
//! Each run writes the daemon's files, starts the process and connects to its control port. It then
//! queries the daemon's onion service descriptors every second, and whenever an introduction
//! circuit changes. After a failure the next run begins; the wait before it doubles with each
//! failure in a row.
//!
//! The daemon runs an instance of every service, as an OnionBalance backend does: an onion service
//! with its own address, whose introduction points are published under the service's address. The
//! daemon itself publishes no descriptor. The crate `node` calls [`run`], receives the
//! instances' descriptors as reports, and passes their introduction points on to the code that
//! publishes the service's descriptor.
//!
//! tor closes all its introduction points at once when the shared random value changes. The next
//! query, within a second, finds the new points.
//!
//! In an *upgrade*, a new RustBalance process takes over while the old one still runs. The new
//! process starts its daemon only after the old process has ended its own.

use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustbalance_types::bounded_file::read_text;
use rustbalance_types::clock;
use rustbalance_types::no_follow;
use tokio::sync::{mpsc, oneshot, watch};

use crate::control::{Control, ControlError};
use crate::limits::{self, LINE_FILE_BYTES_MAX};
use crate::process::Process;
use crate::torrc::{HiddenService, Torrc, TorrcError, ob_config};

/// The settings with which a daemon is started.
#[derive(Clone, Debug)]
pub struct DaemonSettings {
    /// The daemon's number, from 1.
    pub number: u16,
    /// The tor executable.
    pub binary: PathBuf,
    /// The directory for the daemon's files.
    pub directory: PathBuf,
    /// The CPU to pin the daemon to.
    pub cpu: Option<usize>,
    /// The operator's extra lines for the torrc.
    pub extra: String,
}

/// A service that the daemon *carries*, which means that it runs an instance of the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Carried {
    /// The service's name, which also names the instance's directory.
    pub name: String,
    /// The service's onion address, with `.onion`: the `MasterOnionAddress` of the instance.
    pub master: String,
    /// The instance's section of the torrc. Its directory is [`DaemonSettings::service_dir`].
    pub service: HiddenService,
}

/// A status update about a daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DaemonReport<'a> {
    /// The current descriptor of the daemon's instance of a service.
    Descriptor {
        /// The service's name.
        name: &'a str,
        /// The instance's own onion address, without `.onion`.
        address: &'a str,
        /// The descriptor's text.
        text: &'a str,
    },
    /// The daemon's instance of a service has no descriptor yet.
    NoDescriptor {
        /// The service's name.
        name: &'a str,
    },
    /// The daemon has open connections to these guards.
    Guards {
        /// The guards' identities, each as `$` and the fingerprint.
        guards: &'a [String],
    },
    /// The daemon is down and serves no client.
    Down {
        /// The reason, as a sentence that is safe to log: it contains no onion or IP address.
        reason: &'a str,
    },
}

impl DaemonReport<'_> {
    /// The report that the daemon cannot start yet, because the old process of an upgrade (the
    /// predecessor) still runs its own daemon.
    pub const WITH_PREDECESSOR: DaemonReport<'static> =
        DaemonReport::Down { reason: "the old process still runs the daemons" };
}

/// A request to close a client's circuit.
#[derive(Debug)]
pub struct Close {
    /// The circuit's ID in the daemon. tor sends it in the PROXY header of each of the circuit's
    /// streams (`HiddenServiceExportCircuitID`).
    pub circuit: u32,
    /// Sends the answer: whether the circuit was open. It is dropped without an answer if the
    /// daemon is down.
    pub closed: oneshot::Sender<bool>,
}

/// Why a daemon serves no client.
#[derive(Debug, thiserror::Error)]
enum DaemonError {
    #[error("cannot {action} {path}: {source}", path = .path.display())]
    File {
        /// The failed action, as a verb.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Torrc(#[from] TorrcError),
    /// The daemon has ended.
    #[error("the daemon ended ({exit_status}){last_warning}")]
    Ended {
        /// The exit status.
        exit_status: String,
        /// `: ` and the daemon's last warning, if the daemon ended before its control port
        /// answered. Otherwise empty.
        last_warning: String,
    },
    /// The control connection failed.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The control port did not appear in time.
    #[error("the daemon has no control port after {} s", limits::CTOR_START_SECONDS_MAX)]
    ControlPortTimeout,
}

impl DaemonSettings {
    /// The `HiddenServiceDir` of the daemon's instance of a service.
    pub fn service_dir(&self, name: &str) -> PathBuf {
        self.directory.join(format!("service-{name}"))
    }

    /// The path of the daemon's control socket.
    fn control_socket(&self) -> PathBuf {
        self.directory.join("control.sock")
    }

    /// The daemon's `DataDirectory`.
    fn data_directory(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Returns the daemon's torrc for these services.
    ///
    /// # Errors
    /// [`TorrcError`]: a path that a torrc cannot contain.
    pub fn torrc(&self, services: &[Carried]) -> Result<String, TorrcError> {
        let torrc = Torrc {
            comment: vec![
                "Written by RustBalance at each start of this daemon; see [ctor] in its".to_owned(),
                "configuration.".to_owned(),
            ],
            data_directory: Some(self.data_directory()),
            options: vec![("Log", "notice stdout".to_owned()), ("RunAsDaemon", "0".to_owned())],
            control_socket: Some(self.control_socket()),
            owner: Some(std::process::id()),
            services: services.iter().map(|instance| instance.service.clone()).collect(),
            extra: self.extra.clone(),
            ..Torrc::default()
        };
        torrc.text()
    }
}

/// Runs a daemon until `stop` completes, and calls `report` with each status update.
///
/// `service_updates` holds the list of services. When the list changes, the daemon reloads its
/// torrc; unchanged services keep running. Each of the `close_requests` goes to the tor process
/// that is running when the request is received.
pub async fn run(
    settings: &DaemonSettings,
    mut service_updates: watch::Receiver<Vec<Carried>>,
    mut close_requests: mpsc::Receiver<Close>,
    mut report: impl FnMut(DaemonReport<'_>),
    stop: impl Future<Output = ()>,
) {
    let mut stop = std::pin::pin!(stop);
    let _directory_lock = tokio::select! {
        lock = lock_directory(&settings.directory, &mut report) => lock,
        () = stop.as_mut() => return,
    };
    let mut back_off = Duration::from_millis(limits::CTOR_RESTART_MS_MIN);
    loop {
        let started = clock::now();
        let outcome = run_once(
            settings,
            &mut service_updates,
            &mut close_requests,
            &mut report,
            stop.as_mut(),
        )
        .await;
        let Err(error) = outcome else { return };
        if clock::since(started) >= Duration::from_secs(limits::CTOR_RAN_WELL_SECONDS) {
            back_off = Duration::from_millis(limits::CTOR_RESTART_MS_MIN);
        }
        let reason = error.to_string();
        tracing::warn!(daemon = settings.number, "{reason}; restarting it in {back_off:?}");
        report(DaemonReport::Down { reason: &reason });
        tokio::select! {
            () = tokio::time::sleep(back_off) => {}
            () = stop.as_mut() => return,
        }
        back_off = (back_off * 2).min(Duration::from_millis(limits::CTOR_RESTART_MS_MAX));
    }
}

/// Locks a daemon's directory (flock(2)). Returns `None` if the directory cannot be locked at all;
/// starting the daemon then reports why.
///
/// In an upgrade, this waits until the old process has ended its daemon. Without the wait, the new
/// tor would exit because the old tor still uses the directory. This process would also connect to
/// the old tor's control port and send `TAKEOWNERSHIP`. The old tor would then exit as soon as
/// that connection closed.
async fn lock_directory(
    directory: &Path,
    report: &mut impl FnMut(DaemonReport<'_>),
) -> Option<File> {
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

/// Writes the daemon's files, and runs one tor process until it ends. Fails unless `stop` has
/// ended the process.
async fn run_once(
    settings: &DaemonSettings,
    service_updates: &mut watch::Receiver<Vec<Carried>>,
    close_requests: &mut mpsc::Receiver<Close>,
    report: &mut impl FnMut(DaemonReport<'_>),
    stop: impl Future<Output = ()>,
) -> Result<(), DaemonError> {
    let services = service_updates.borrow_and_update().clone();
    let torrc = write_files(settings, &services)?;
    let failed =
        |source| DaemonError::File { action: "start", path: settings.binary.clone(), source };
    let mut process =
        Process::start(settings.number, &settings.binary, &torrc, settings.cpu).map_err(failed)?;
    // Drop the queued requests: their circuits ended with the previous tor process.
    while close_requests.try_recv().is_ok() {}
    let is_up = Arc::clone(&process.is_up);
    let polling = poll_control(settings, services, service_updates, close_requests, report, &is_up);
    let outcome = tokio::select! {
        ended = process.run() => Err(ended_error(ended, &process)),
        polled = polling => {
            let Err(error) = polled;
            report(DaemonReport::Down { reason: &error.to_string() });
            // The process often exits at the same moment. Its exit status and last warning are then
            // the more useful error.
            let grace = Duration::from_millis(limits::CTOR_END_MS_MAX);
            let exited = tokio::time::timeout(grace, process.run()).await;
            Err(exited.map_or(error, |ended| ended_error(ended, &process)))
        }
        () = stop => Ok(()),
    };
    process.end().await;
    outcome
}

/// Returns the error for a tor process that has exited. If its control port never answered, the
/// error includes tor's last warning, which is then about its configuration.
fn ended_error(ended: io::Result<std::process::ExitStatus>, process: &Process) -> DaemonError {
    let exit_status = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
    let last_warning = match &process.last_startup_warning {
        Some(text) if !process.is_up.load(Ordering::Relaxed) => format!(": {text}"),
        _ => String::new(),
    };
    DaemonError::Ended { exit_status, last_warning }
}

/// Connects to the daemon's control port, and sets `is_up`. Then polls the guards and the
/// descriptors, closes circuits on request, and reloads tor when the services change. Returns only
/// when one of these steps fails.
async fn poll_control(
    settings: &DaemonSettings,
    mut services: Vec<Carried>,
    service_updates: &mut watch::Receiver<Vec<Carried>>,
    close_requests: &mut mpsc::Receiver<Close>,
    report: &mut impl FnMut(DaemonReport<'_>),
    is_up: &AtomicBool,
) -> Result<!, DaemonError> {
    let mut control = connect(settings).await?;
    is_up.store(true, Ordering::Relaxed);
    tracing::info!(daemon = settings.number, "the daemon is up");
    let mut next_guards_poll = clock::now();
    loop {
        if clock::now() >= next_guards_poll {
            next_guards_poll = clock::now() + Duration::from_millis(limits::CTOR_GUARDS_POLL_MS);
            let reply = control.command("GETINFO entry-guards orconn-status").await?;
            report(DaemonReport::Guards { guards: &parse_guards_reply(&reply) });
        }
        for service in &services {
            query_descriptor(settings, &mut control, service, report).await?;
        }
        let polled_at = tokio::time::Instant::from_std(clock::now());
        let next_poll = polled_at + Duration::from_millis(limits::CTOR_POLL_MS);
        let services_changed = loop {
            tokio::select! {
                () = tokio::time::sleep_until(next_poll) => break false,
                event = control.intro_circuit() => {
                    event?;
                    break false;
                }
                changed = service_updates.changed() => break changed.is_ok(),
                Some(close) = close_requests.recv() => close_circuit(&mut control, close).await?,
            }
        };
        if services_changed {
            services = service_updates.borrow_and_update().clone();
            write_files(settings, &services)?;
            control.command("SIGNAL RELOAD").await?;
        }
        // Introduction circuits often open three at a time. Wait, so that one query covers them.
        tokio::time::sleep_until(polled_at + Duration::from_millis(limits::CTOR_POLL_MS_MIN)).await;
    }
}

/// Connects to the control port of a daemon that was just started. Takes ownership of the daemon,
/// which makes it exit when this connection closes. Also subscribes to its circuit events.
async fn connect(settings: &DaemonSettings) -> Result<Control, DaemonError> {
    let timeout = Duration::from_secs(limits::CTOR_START_SECONDS_MAX);
    let deadline = clock::now() + timeout;
    let socket = settings.control_socket();
    let cookie = settings.data_directory().join("control_auth_cookie");
    let mut control = loop {
        match Control::connect(&socket, &cookie).await {
            Ok(control) => break control,
            // Retry until the deadline: tor creates the socket before the cookie, and a stale
            // socket of an earlier run may exist before either.
            Err(error) if clock::now() >= deadline => {
                tracing::debug!(daemon = settings.number, "{error}");
                return Err(DaemonError::ControlPortTimeout);
            }
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_millis(limits::CTOR_CONNECT_POLL_MS)).await;
    };
    control.command("TAKEOWNERSHIP").await?;
    control.command("SETEVENTS CIRC").await?;
    Ok(control)
}

/// Queries the daemon for a service's descriptor, and reports the result.
async fn query_descriptor(
    settings: &DaemonSettings,
    control: &mut Control,
    service: &Carried,
    report: &mut impl FnMut(DaemonReport<'_>),
) -> Result<(), ControlError> {
    let name = &service.name;
    // tor writes this file when it generates the instance's keys.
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
    match &parse_descriptor_reply(&reply, &key) {
        Some(text) => report(DaemonReport::Descriptor { name, address, text }),
        None => report(DaemonReport::NoDescriptor { name }),
    }
    Ok(())
}

/// Extracts the descriptor from the reply to `GETINFO <key>`.
pub(crate) fn parse_descriptor_reply(reply: &[String], key: &str) -> Option<String> {
    let text = reply.first()?.strip_prefix(key)?.strip_prefix("=\n")?;
    // Every line of a descriptor ends with a newline, the last one too.
    Some(format!("{text}\n"))
}

/// Asks tor to close the requested circuit, and answers the request with whether it was open.
async fn close_circuit(control: &mut Control, close: Close) -> Result<(), ControlError> {
    let Close { circuit, closed } = close;
    let was_open = match control.command(&format!("CLOSECIRCUIT {circuit}")).await {
        Ok(_) => true,
        // The circuit has already closed.
        Err(ControlError::Refused { .. }) => false,
        Err(error) => return Err(error),
    };
    // The requester may have stopped waiting for the answer.
    let _ = closed.send(was_open);
    Ok(())
}

/// Parses the reply to `GETINFO entry-guards orconn-status`. Returns the guards that are both up
/// and connected, each as `$` followed by its fingerprint.
pub(crate) fn parse_guards_reply(reply: &[String]) -> Vec<String> {
    let is_identity = |text: &&str| {
        text.strip_prefix('$').is_some_and(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    let relays = |key: &str, state: &str| -> Vec<String> {
        let text = reply.iter().find_map(|text| text.strip_prefix(key)).unwrap_or_default();
        let lines = text.lines().filter(|line| line.contains(state));
        lines.filter_map(|line| line.get(..41)).filter(is_identity).map(str::to_owned).collect()
    };
    let connected = relays("orconn-status=", " CONNECTED");
    let mut guards = relays("entry-guards=", " up");
    guards.retain(|guard| connected.contains(guard));
    guards
}

/// Creates the daemon's directories, and writes its torrc and each instance's `ob_config`. Returns
/// the torrc's path.
fn write_files(settings: &DaemonSettings, services: &[Carried]) -> Result<PathBuf, DaemonError> {
    let text = settings.torrc(services)?;
    make_directory(&settings.data_directory())?;
    for service in services {
        let directory = settings.service_dir(&service.name);
        make_directory(&directory)?;
        write(&directory.join("ob_config"), &ob_config(&service.master))?;
    }
    let path = settings.directory.join("torrc");
    write(&path, &text)?;
    Ok(path)
}

/// Creates a directory and its missing parents, with mode 0700.
fn make_directory(path: &Path) -> Result<(), DaemonError> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|source| DaemonError::File { action: "make", path: path.to_owned(), source })
}

/// Replaces a file atomically.
fn write(path: &Path, text: &str) -> Result<(), DaemonError> {
    let temporary = path.with_extension("new");
    no_follow::create(&temporary, 0o600)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .and_then(|()| std::fs::rename(&temporary, path))
        .map_err(|source| DaemonError::File { action: "write", path: path.to_owned(), source })
}

#[cfg(test)]
mod tests;
