//! Runs the health checks of backends, and resolves their host names. The control core runs
//! [`watch`] for each service, so that no data core waits for a backend that does not answer.
//!
//! A backend without configured checks is probed only from the time it refuses a stream, or leaves
//! maintenance, until it accepts a connection. Otherwise its recovery would go unnoticed while no
//! clients arrive.

pub(crate) mod answer;
mod connection;

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, Either, join_all, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rand::RngExt as _;
use rustbalance_runtime::{self as runtime, net};
use rustbalance_types::clock;
use tokio::sync::watch;

use self::answer::{AnswerError, ResponseReader};
use self::connection::CheckConnection;
use crate::backend::{Backend, is_exhaustion};
use crate::check_record::{CheckOutcome, CheckRecord, CheckVerdict};
use crate::config::has_onion_backend;
use crate::config::{BackendAddress, CheckConfig, CheckRequest};
use crate::endpoint::{CheckRule, Endpoint};
use crate::limits::{
    BACKEND_RETRY_MS, CHECK_HOST_DEFAULT, CHECK_OUTAGE_SPEED_UP, CHECK_OVERDUE_MS_MAX,
    CHECK_OVERDUE_PAUSES_MAX, ONION_CHECK_SECONDS_DEFAULT,
};
use crate::name::HostName;
use crate::port::{Port, PortBackend};
use crate::status::BackendCommand;
use crate::{ServiceProxy, proxy_protocol};

/// The interval between probes of a backend that has refused a stream and has no configured checks.
const PROBE_INTERVAL: Duration =
    Duration::from_millis(if cfg!(test) { 20 } else { BACKEND_RETRY_MS });

/// Why a health check failed. The status and the log show this text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckError {
    /// The connection could not be opened.
    #[error("refused: {0}")]
    Refused(#[source] io::Error),
    /// The connection did not open in time.
    #[error("no connection within {} ms", .0.as_millis())]
    Unreached(Duration),
    /// The connection has opened, and there was no answer in time.
    #[error("no answer within {} ms", .0.as_millis())]
    Silent(Duration),
    /// Reading or writing failed after the connection was opened.
    #[error("broke off: {0}")]
    BrokeOff(#[source] io::Error),
    /// The TLS handshake failed.
    #[error("no TLS handshake: {0}")]
    Tls(#[source] io::Error),
    /// The backend closed the connection before it sent a status.
    #[error("the backend closed without an answer")]
    Closed,
    /// The backend's answer has no HTTP status.
    #[error(transparent)]
    Answer(#[from] AnswerError),
    /// The backend answered with this status, which the check does not expect.
    #[error("status {0}")]
    Status(u16),
    /// The same, where the server may have refused the default `Host` header.
    #[error(
        "status {0}; if the server does not accept the name {CHECK_HOST_DEFAULT:?}, set `host` in \
         [service.port.check]"
    )]
    StatusForDefaultHost(u16),
}

impl CheckError {
    /// Returns the error for a wrong `status`. A server refuses a name that is not its own as a bad
    /// or forbidden request, as an unknown site, or as misdirected (RFC 9110, section 15.5.20).
    fn of_status(status: u16, host: &str) -> CheckError {
        match status {
            400 | 403 | 404 | 421 if host == CHECK_HOST_DEFAULT => {
                Self::StatusForDefaultHost(status)
            }
            _ => Self::Status(status),
        }
    }

    /// Whether this process or machine ran out of a resource, so that the failure says nothing
    /// about the backend.
    fn is_local_shortage(&self) -> bool {
        let (CheckError::Refused(error) | CheckError::BrokeOff(error)) = self else { return false };
        is_exhaustion(error)
    }
}

/// Classifies the result of a check.
fn outcome(result: &Result<(), CheckError>) -> CheckOutcome {
    use CheckError as E;
    match result {
        Ok(()) => CheckOutcome::Passed,
        Err(E::Silent(_)) => CheckOutcome::Unanswered,
        Err(E::Refused(_) | E::Unreached(_) | E::BrokeOff(_) | E::Closed) => CheckOutcome::Broken,
        Err(E::Tls(_) | E::Answer(_) | E::Status(_) | E::StatusForDefaultHost(_)) => {
            CheckOutcome::Wrong
        }
    }
}

/// Check the backends of a service's proxy until the proxy is dropped, and start over whenever its
/// backends change. Returns at once if another call already checks this proxy.
pub async fn watch(proxy: Weak<ServiceProxy>) {
    if proxy.upgrade().is_none_or(|proxy| proxy.has_health_task.swap(true, Ordering::Relaxed)) {
        return;
    }
    rustbalance_runtime::supervised("health checks", || follow_backends(&proxy)).await;
}

async fn follow_backends(proxy: &Weak<ServiceProxy>) {
    loop {
        let Some(current) = proxy.upgrade() else { return };
        let mut changed = current.backends_changed.subscribe();
        let ports = current.ports();
        // The checks must not keep the proxy alive.
        drop(current);
        let tasks = std::pin::pin!(watch_ports(ports));
        let changed = std::pin::pin!(changed.changed());
        if let Either::Right((Err(_), _)) = select(tasks, changed).await {
            return;
        }
    }
}

/// Checks every backend of `ports`, and resolves their host names. Never returns.
async fn watch_ports(ports: Arc<[Port]>) {
    let mut backends = Vec::new();
    for port in ports.iter() {
        backends.extend(port.backends.iter().map(|entry| watch_backend(port, entry)));
    }
    join_all(backends).await;
    std::future::pending::<()>().await;
}

/// Checks each address of a backend for as long as the backend has it.
async fn watch_backend(port: &Port, entry: &PortBackend) {
    let backend = &*entry.backend;
    let recovery = || recovery_check(backend, port.config.connect_timeout);
    let check =
        &port.config.check.clone().filter(|_| !entry.config.skips_check).unwrap_or_else(recovery);
    let (on_change, mut changed) = watch::channel(());
    let mut look_ups = std::pin::pin!(look_up(backend, port.config.resolve_interval, &on_change));
    let mut watched: Vec<Arc<Endpoint>> = Vec::new();
    let mut checks = FuturesUnordered::new();
    loop {
        let before = std::mem::replace(&mut watched, backend.endpoints().clone());
        for endpoint in watched.iter().filter(|endpoint| !endpoint.is_among(&before)) {
            checks.push(
                WatchedEndpoint { endpoint: Arc::clone(endpoint), entry, port, check }.watch(),
            );
        }
        tokio::select! {
            () = &mut look_ups => {}
            _ = changed.changed() => {}
            Some(()) = checks.next() => {}
        }
    }
}

/// One address of a backend, and how to check it.
struct WatchedEndpoint<'a> {
    endpoint: Arc<Endpoint>,
    entry: &'a PortBackend,
    port: &'a Port,
    /// The port's configured check, or else the [`recovery_check`].
    check: &'a CheckConfig,
}

/// The rest of a check that has connected and timed out.
type OverdueCheck<'a> = BoxFuture<'a, Result<(), CheckError>>;

/// Returns the check for a backend without configured checks. It runs only while the backend is
/// down.
fn recovery_check(backend: &Backend, timeout: Duration) -> CheckConfig {
    let interval = match backend.address {
        // Each probe is a stream through Tor, so probe less often.
        BackendAddress::Onion { .. } => Duration::from_secs(ONION_CHECK_SECONDS_DEFAULT),
        _ => PROBE_INTERVAL,
    };
    CheckConfig::new(CheckRequest::Tcp, interval, timeout)
}

/// Resolves the backend's host name, if it has one, and signals each answer. Never returns.
async fn look_up(backend: &Backend, interval: Duration, on_change: &watch::Sender<()>) {
    let BackendAddress::Name { host, port } = &backend.address else {
        return std::future::pending().await;
    };
    // An address that has never worked, as one of IPv6 may, is no sign of a change.
    let has_failed = |endpoint: &Arc<Endpoint>| endpoint.was_reached() && !endpoint.is_up();
    let is_down = || !backend.is_up() || backend.endpoints().iter().any(has_failed);
    let set_addresses = |addresses: &[_]| {
        backend.set_addresses(addresses);
        on_change.send_replace(());
    };
    HostName::new(host.clone(), *port).look_up(interval, is_down, set_addresses).await;
}

impl WatchedEndpoint<'_> {
    /// Checks the address repeatedly, until the backend no longer has it. At most one overdue check
    /// waits beside the regular ones.
    async fn watch(self) {
        let mut overdue = None;
        while self.endpoint.is_among(&self.entry.backend.endpoints()) {
            let timed_out = self.beside_overdue(&mut overdue, self.check_once()).await;
            // An answer in time is newer than any that an overdue check can bring.
            overdue = timed_out.map(|newer| overdue.unwrap_or(newer));
            for _ in 0..CHECK_OVERDUE_PAUSES_MAX {
                self.beside_overdue(&mut overdue, runtime::sleep(self.pause())).await;
                if overdue.is_none() || !self.endpoint.verdict().is_down() {
                    break;
                }
            }
        }
    }

    /// Runs `work`, and records the result of the `overdue` check if that ends meanwhile.
    async fn beside_overdue<T>(
        &self,
        overdue: &mut Option<OverdueCheck<'_>>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = std::pin::pin!(work);
        if let Some(check) = overdue {
            let result = tokio::select! {
                output = &mut work => return output,
                result = check => result,
            };
            *overdue = None;
            self.record(&result, |checks| checks.note_overdue(outcome(&result)));
        }
        work.await
    }

    /// Runs a check, if one is needed, and records its result. Returns the rest of an overdue one.
    async fn check_once(&self) -> Option<OverdueCheck<'_>> {
        let backend = &self.entry.backend;
        // For a backend that is an onion service, wait until Tor is ready.
        self.endpoint.path.ready().await;
        let is_checked = self.entry.check_rule != CheckRule::None;
        if backend.command() == BackendCommand::Maintenance
            || !(is_checked || self.endpoint.has_refused())
        {
            return None;
        }
        let (result, overdue) = self.run_check().await;
        if is_checked {
            self.record(&result, |checks| {
                if !result.as_ref().is_err_and(CheckError::is_local_shortage) {
                    checks.note(outcome(&result), self.check);
                }
                let text = result.as_ref().map_or_else(ToString::to_string, |()| "ok".to_owned());
                checks.last_result = Some(text);
            });
        } else if let Err(error) = &result
            && !backend.is_unused_address(&self.endpoint)
        {
            backend.activity.note_error(error.to_string());
        }
        if result.is_ok() && (self.check.tls || self.check.request != CheckRequest::Tcp) {
            backend.activity.note_check_answered();
        }
        if result.is_ok() && !self.endpoint.verdict().is_down() {
            backend.note_healthy(&self.endpoint);
        }
        overdue.filter(|_| is_checked)
    }

    /// Returns the time until the next check, give or take a tenth.
    fn pause(&self) -> Duration {
        let is_outage = self.entry.check_rule == CheckRule::Lenient
            && self.endpoint.verdict().is_down()
            && !has_onion_backend(&self.port.config.target)
            && self.port.best_preference(self.entry.config.lane).is_none();
        let interval = self.check.interval / if is_outage { CHECK_OUTAGE_SPEED_UP } else { 1 };
        interval.mul_f64(rand::rng().random_range(0.9..=1.1))
    }

    /// Updates the record of the checks after a check with this `result`, and logs a change.
    fn record(&self, result: &Result<(), CheckError>, update: impl FnOnce(&mut CheckRecord)) {
        let before = self.endpoint.verdict();
        let was_down = before.is_down();
        self.endpoint.update_checks(|checks| {
            update(checks);
            if result.is_ok() {
                checks.passed_at = Some(clock::now());
            }
        });
        let is_down = self.endpoint.verdict().is_down();
        let shared = &self.entry.backend;
        shared.note_state();
        if outcome(result) == CheckOutcome::Broken && shared.is_unused_address(&self.endpoint) {
            return;
        }
        let backend = shared.address.in_log();
        let subject =
            if shared.endpoints().len() > 1 { "an address of the backend" } else { "the backend" };
        match result {
            Ok(()) if was_down && !is_down => tracing::info!(backend, "{subject} is up"),
            Ok(()) => {}
            Err(error) => {
                shared.activity.note_error(format!("health check: {error}"));
                if is_down && (!was_down || before == CheckVerdict::Returning) {
                    tracing::warn!(backend, "{subject} is down: {error}");
                }
            }
        }
    }

    /// Runs one check until its timeout. If the check is overdue then, also returns its rest.
    async fn run_check(&self) -> (Result<(), CheckError>, Option<OverdueCheck<'_>>) {
        let timeout = self.check.timeout;
        let begun = clock::now();
        let connection =
            match runtime::timeout(timeout, self.endpoint.path.connect_to_check()).await {
                Ok(Ok(Some(connection))) => connection,
                Ok(Ok(None)) => return (Ok(()), None),
                Ok(Err(error)) => return (Err(CheckError::Refused(error)), None),
                Err(_) => return (Err(CheckError::Unreached(timeout)), None),
            };
        let mut exchange = self.exchange(connection).boxed();
        let time_left = timeout.saturating_sub(clock::since(begun));
        if let Ok(result) = runtime::timeout(time_left, &mut exchange).await {
            return (result, None);
        }
        let wait = Duration::from_millis(CHECK_OVERDUE_MS_MAX);
        let rest = runtime::timeout(wait, exchange);
        let rest =
            rest.map(move |result| result.unwrap_or(Err(CheckError::Silent(timeout + wait))));
        (Err(CheckError::Silent(timeout)), Some(rest.boxed()))
    }

    /// Send the request over a new connection, and read the answer.
    async fn exchange(&self, connection: net::Stream) -> Result<(), CheckError> {
        let ends = match &connection {
            net::Stream::Tcp(socket) => socket.local_addr().ok().zip(socket.peer_addr().ok()),
            _ => None,
        };
        let version = self.port.config.proxy_protocol;
        let header = version.map(|version| proxy_protocol::health_check_header(version, ends));
        let mut connection = CheckConnection::new(connection);
        let mut request = header.unwrap_or_default();
        if self.check.tls {
            // The PROXY header precedes the handshake.
            connection.send(&request).await.map_err(CheckError::BrokeOff)?;
            request.clear();
            let host = match &self.check.request {
                CheckRequest::Http { host, .. } => host.as_str(),
                CheckRequest::Tcp => "",
            };
            connection.start_tls(host).await.map_err(CheckError::Tls)?;
        }
        let CheckRequest::Http { path, host } = &self.check.request else {
            // A TCP check sends only the PROXY header, if any. A backend that expects the header
            // would otherwise log a broken connection.
            return connection.send(&request).await.map_err(CheckError::BrokeOff);
        };
        let text = format!(
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: rustbalance-check\r\n\
             Accept: */*\r\nConnection: close\r\n\r\n"
        );
        request.extend_from_slice(text.as_bytes());
        connection.send(&request).await.map_err(CheckError::BrokeOff)?;
        let expected = self.check.status.map_or(200..=399, |status| status..=status);
        let mut response = ResponseReader::default();
        loop {
            let piece = connection.receive().await.map_err(CheckError::BrokeOff)?;
            match response.feed(&piece)? {
                Some(status) if expected.contains(&status) => return Ok(()),
                Some(status) => return Err(CheckError::of_status(status, host)),
                None if piece.is_empty() => return Err(CheckError::Closed),
                None => {}
            }
        }
    }
}
