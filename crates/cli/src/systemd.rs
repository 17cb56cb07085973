//! Reports the process's state to systemd (`sd_notify(3)`). Does nothing without `NOTIFY_SOCKET`.
//!
//! * `STATUS=` has the current step or problem, as text.
//! * `READY=1` is sent once every service has been published, or waits only for the cluster or for
//!   `vault unlock`. In an upgrade the new process sends `MAINPID=` with it, and the old process
//!   stops reporting. `MAINPID=` is not sent earlier: if the new process then failed, systemd would
//!   stop the old process too.
//! * `RELOADING=1` is sent at SIGHUP, and `READY=1` when the configuration has been read again.
//! * `STOPPING=1` is sent when the main process begins to drain, with the time that this may take.
//! * `WATCHDOG=1` is sent three times per `WatchdogSec=`, provided that every core has run a task
//!   since the last time. So if a core hangs, systemd restarts the whole process. A core that has
//!   died does not hold the message back, because the process restarts that core itself.

use std::time::Duration;

use rustbalance_admin::status::ServiceStatus;
use rustbalance_node::{Progress, Running};
use rustbalance_onion::status::KeysState;
use rustbalance_types::redact::scrub;
use sd_notify::NotifyState;

use crate::limits;

/// The time that stopping may take beyond the drain.
const STOP_MARGIN: Duration = Duration::from_secs(10);

/// Sends each state to systemd once.
#[derive(Debug, Default)]
pub(crate) struct Notifier {
    ready: bool,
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
        !self.ready && !self.is_successor && is_supervised()
    }

    /// Sends `STATUS=` if it has changed, and `READY=1` once the start is complete.
    pub(crate) fn notify(&mut self, progress: &Progress, running: &Running) {
        self.handed_over = progress.handed_over;
        if self.handed_over {
            return;
        }
        let status = match (progress.text.as_str(), progress.ready) {
            ("", true) => "serving".to_owned(),
            ("", false) => "starting".to_owned(),
            (text, _) => text.to_owned(),
        };
        // Redact the status, because it ends up in the journal too.
        let status = scrub(&status).into_owned();
        if status != self.status {
            send(&[NotifyState::Status(&status)]);
            self.status = status;
        }
        let is_ready = has_started(progress) || self.is_starting() && waits_for_unlock(running);
        if is_ready && !self.ready {
            self.ready = true;
            let main = self.is_successor.then(|| NotifyState::MainPid(std::process::id()));
            send(&main.into_iter().chain([NotifyState::Ready]).collect::<Vec<_>>());
        }
    }

    /// Send `STATUS=` again at the next [`Notifier::notify`]: a successor has overwritten it.
    pub(crate) fn forget_status(&mut self) {
        self.status.clear();
    }

    /// Reports the beginning of a reload. Sends nothing during the start, because systemd would
    /// take the reload's `READY=1` for the end of the start.
    pub(crate) fn reloading(&self) {
        if !self.ready {
            return;
        }
        match NotifyState::monotonic_usec_now() {
            Ok(now) => send(&[NotifyState::Reloading, now]),
            Err(error) => tracing::debug!("no monotonic clock: {error}"),
        }
    }

    pub(crate) fn reloaded(&self) {
        if self.ready {
            send(&[NotifyState::Ready]);
        }
    }

    /// Reports a drain that may last for `drain`. Only the unit's main process reports this,
    /// because systemd then stops the whole unit.
    pub(crate) fn stopping(&mut self, drain: Duration) {
        if self.handed_over || self.is_successor && !self.ready {
            return;
        }
        let microseconds = u32::try_from((drain + STOP_MARGIN).as_micros()).unwrap_or(u32::MAX);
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

/// Whether the process runs in a unit that takes notifications.
pub(crate) fn is_supervised() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Whether a service's key is locked and all other services are ready. This counts as started,
/// because the operator may unlock the key hours later.
fn waits_for_unlock(running: &Running) -> bool {
    let configured = running.services();
    let mut services = running.status().services;
    services.retain(|service| configured.contains(&service.name));
    let is_locked = |service: &ServiceStatus| service.vault.state == KeysState::Locked;
    services.iter().any(is_locked)
        && services.iter().all(|service| is_locked(service) || service.is_ready())
}

/// Feed the watchdog for as long as the future is polled; it never ends.
pub(crate) async fn feed_watchdog(running: &Running) {
    let Some(period) = sd_notify::watchdog_enabled() else { return std::future::pending().await };
    loop {
        let stuck = running.stuck_cores(period / 4).await;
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
    if let Err(error) = sd_notify::notify(states) {
        tracing::debug!("systemd cannot be told: {error}");
    }
}
