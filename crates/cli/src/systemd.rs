//! Reports the process's state to systemd (`sd_notify(3)`). Does nothing without `NOTIFY_SOCKET`.
//!
//! * `STATUS=` has the current step or problem, as text.
//! * `READY=1` is sent once each service is published, or waits only for the cluster or for
//!   `vault unlock`. A cluster node first waits for the keys that other nodes can send it. After
//!   `READY=1`, a rolling restart may stop those nodes.
//! * `MAINPID=` is sent by the new process of an upgrade (the successor), together with `READY=1`.
//!   The old process then stops reporting. If `MAINPID=` were sent earlier and the successor
//!   failed, systemd would stop the old process too.
//! * `RELOADING=1` is sent at SIGHUP, and `READY=1` when the configuration has been read again.
//! * `STOPPING=1` is sent when the main process begins to drain (to wait for its open streams to
//!   end). The same message extends systemd's timeout by the time that the drain may take.
//! * `WATCHDOG=1` is sent three times per `WatchdogSec=`, but only if every core (worker thread)
//!   still runs tasks. So if a core hangs, systemd restarts the whole process. A core that has
//!   died does not hold the message back, because the process restarts that core itself.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustbalance_node::{Progress, Running, binary};
use rustbalance_status::{KeysState, ServiceStatus};
use rustbalance_types::redact::scrub;
use sd_notify::NotifyState;

use crate::limits;

/// The time that stopping may take beyond the drain. A node of a cluster hands over first.
const STOP_MARGIN: Duration = Duration::from_secs(crate::limits::DRAIN_SUCCESSOR_SECONDS_MAX + 10);

/// Remembers what systemd has been sent, so that each state is sent only once.
#[derive(Debug, Default)]
pub(crate) struct Notifier {
    /// Whether `READY=1` has been sent for the end of the start.
    ready_sent: bool,
    /// Whether this process was started with `--take-over`.
    is_successor: bool,
    /// Whether a successor has become the unit's main process.
    handed_over: bool,
    /// The last `STATUS=`.
    status: String,
}

impl Notifier {
    pub(crate) fn new(is_successor: bool) -> Notifier {
        Notifier { is_successor, ..Notifier::default() }
    }

    /// Whether systemd waits for the end of the unit's start.
    pub(crate) fn is_starting(&self) -> bool {
        !self.ready_sent && !self.is_successor && is_supervised()
    }

    /// Sends `STATUS=` if it has changed, and `READY=1` once the start is complete.
    pub(crate) fn notify(&mut self, progress: &Progress, running: &Running) {
        self.handed_over = progress.handed_over;
        if self.handed_over {
            return;
        }
        let status = match progress.text.as_str() {
            "" if progress.ready => "serving",
            "" => "starting",
            text => text,
        };
        // Redact the status, because it ends up in the journal too.
        let status = scrub(status).into_owned();
        if status != self.status {
            send(&[NotifyState::Status(&status)]);
            self.status = status;
        }
        if self.is_starting() && binary::expects_keys(running) {
            return;
        }
        let is_ready = has_started(progress) || (self.is_starting() && waits_for_unlock(running));
        if is_ready && !self.ready_sent {
            self.ready_sent = true;
            let main_pid = self.is_successor.then(|| NotifyState::MainPid(std::process::id()));
            send(&main_pid.into_iter().chain([NotifyState::Ready]).collect::<Vec<_>>());
        }
    }

    /// Makes the next [`Notifier::notify`] send `STATUS=` even if it is unchanged. This is needed
    /// after a successor has overwritten the unit's status.
    pub(crate) fn forget_status(&mut self) {
        self.status.clear();
    }

    /// Reports the beginning of a reload. Sends nothing during the start, because systemd would
    /// take the reload's `READY=1` for the end of the start.
    pub(crate) fn reloading(&self) {
        if !self.ready_sent {
            return;
        }
        match NotifyState::monotonic_usec_now() {
            Ok(now) => send(&[NotifyState::Reloading, now]),
            Err(error) => tracing::debug!("no monotonic clock: {error}"),
        }
    }

    pub(crate) fn reloaded(&self) {
        if self.ready_sent {
            send(&[NotifyState::Ready]);
        }
    }

    /// Reports that the process is stopping, and may drain for up to `drain_time`. Only the unit's
    /// main process reports this, because systemd then stops the whole unit.
    pub(crate) fn stopping(&mut self, drain_time: Duration) {
        if self.handed_over || (self.is_successor && !self.ready_sent) {
            return;
        }
        let microseconds =
            u32::try_from((drain_time + STOP_MARGIN).as_micros()).unwrap_or(u32::MAX);
        self.status = "draining".to_owned();
        send(&[
            NotifyState::Stopping,
            NotifyState::Status(&self.status),
            NotifyState::ExtendTimeoutUsec(microseconds),
        ]);
    }
}

/// Whether the start is complete: every service is published or waits only for its cluster, and no
/// take-over from an old process is still in progress.
pub(crate) fn has_started(progress: &Progress) -> bool {
    (progress.ready || progress.stands_by) && !progress.takes_over
}

/// Whether the process runs in a systemd unit that accepts notifications.
pub(crate) fn is_supervised() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Whether a service's key is locked and all other services are ready. This counts as started,
/// because the operator may unlock the key hours later.
fn waits_for_unlock(running: &Running) -> bool {
    let configured = running.services();
    let mut services = running.full_status().services;
    services.retain(|service| configured.contains(&service.name));
    let is_locked = |service: &ServiceStatus| service.vault.state == KeysState::Locked;
    services.iter().any(is_locked)
        && services.iter().all(|service| is_locked(service) || service.is_ready())
}

/// Sends `WATCHDOG=1` periodically while no core hangs. The future never completes.
pub(crate) async fn feed_watchdog(running: &Running) {
    let Some(period) = sd_notify::watchdog_enabled() else { return std::future::pending().await };
    loop {
        let stuck = binary::stuck_cores(running, period / 4).await;
        match stuck.as_slice() {
            [] => send(&[NotifyState::Watchdog]),
            // systemd logs the restart that follows.
            stuck => tracing::error!("not alive for {:?}: {}", period / 4, stuck.join(", ")),
        }
        tokio::time::sleep(period / 3).await;
    }
}

/// Returns how long a core may hang before the process exits. This is longer than the period of
/// systemd's watchdog, if that is enabled.
pub(crate) fn hang_timeout() -> Duration {
    let minimum = Duration::from_secs(limits::CORE_HUNG_SECONDS_MAX);
    sd_notify::watchdog_enabled().map_or(minimum, |period| minimum.max(period * 2))
}

/// Sends states to systemd. A failure does not stop the service: systemd may be restarting or
/// absent.
fn send(states: &[NotifyState<'_>]) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send_to(&socket, states) {
        tracing::debug!("systemd cannot be told: {error}");
    }
}

/// `socket` is a path, or `@` and an abstract name. `sd_notify::notify` knows only paths.
fn send_to(socket: &OsStr, states: &[NotifyState<'_>]) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let message: String = states.iter().map(|state| format!("{state}\n")).collect();
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address).map(drop)
}
