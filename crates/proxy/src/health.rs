//! Runs the health checks of backends, and resolves their host names. The control core runs
//! [`watch`] for each service, so that no data core waits for a backend that does not answer.
//!
//! A backend without configured checks is probed only from the time it refuses a stream until it
//! accepts a connection again. Otherwise its recovery would go unnoticed while no clients arrive.

pub(crate) mod answer;
mod connection;

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{Either, join_all, select};
use rand::RngExt as _;
use rustbalance_runtime::{self as runtime, net};

use self::answer::{AnswerError, ResponseReader};
use self::connection::CheckConnection;
use crate::backend::{Backend, is_exhaustion};
use crate::config::{BackendAddress, CheckConfig, CheckRequest};
use crate::limits::{BACKEND_RETRY_MS, ONION_CHECK_SECONDS_DEFAULT};
use crate::port::Port;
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
    /// There was no answer in time.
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
}

impl CheckError {
    /// Whether this process or machine ran out of a resource, so that the failure says nothing
    /// about the backend. `EADDRNOTAVAIL` does not count as a shortage, because it may be
    /// permanent, for example on a machine without IPv6.
    fn is_local_shortage(&self) -> bool {
        let (CheckError::Refused(error) | CheckError::BrokeOff(error)) = self else { return false };
        is_exhaustion(error) && error.kind() != io::ErrorKind::AddrNotAvailable
    }
}

/// Check the backends of a service's proxy until the proxy is dropped, and start over whenever its
/// backends change. Returns at once if another call already checks this proxy.
pub async fn watch(proxy: Weak<ServiceProxy>) {
    if proxy.upgrade().is_none_or(|proxy| proxy.has_health_task.swap(true, Ordering::Relaxed)) {
        return;
    }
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
    let mut checks = Vec::new();
    let mut look_ups = Vec::new();
    for port in ports.iter() {
        let timeout = port.config.connect_timeout;
        for entry in &port.backends {
            let backend: &Backend = &entry.backend;
            let check =
                port.config.check.clone().unwrap_or_else(|| recovery_check(backend, timeout));
            checks.push(WatchedBackend { backend, port, check }.watch());
            look_ups.push(look_up(Arc::clone(&entry.backend), port.config.resolve_interval));
        }
    }
    futures::future::join(join_all(checks), join_all(look_ups)).await;
    std::future::pending::<()>().await;
}

/// A backend, and how to check it.
struct WatchedBackend<'a> {
    backend: &'a Backend,
    port: &'a Port,
    /// The port's configured check, or else the [`recovery_check`].
    check: CheckConfig,
}

/// Returns the check for a port without configured checks. It runs only after the backend has
/// refused a stream.
fn recovery_check(backend: &Backend, timeout: Duration) -> CheckConfig {
    let interval = match backend.address {
        // Each probe is a stream through Tor, so probe less often.
        BackendAddress::Onion { .. } => Duration::from_secs(ONION_CHECK_SECONDS_DEFAULT),
        _ => PROBE_INTERVAL,
    };
    CheckConfig { request: CheckRequest::Tcp, interval, timeout, rise: 1, fall: 1 }
}

/// Resolve the backend's host name, if it has one, repeatedly and for as long as the future is
/// polled.
async fn look_up(backend: Arc<Backend>, interval: Duration) {
    if let Some(name) = backend.path.host_name() {
        name.look_up(interval, || backend.has_refused() || backend.is_checked_down()).await;
    }
}

impl WatchedBackend<'_> {
    /// Check the backend repeatedly, for as long as the future is polled.
    async fn watch(self) {
        // The numbers of consecutive checks that have passed, and that have failed.
        let mut passed = 0_u32;
        let mut failed = 0_u32;
        loop {
            // For a backend that is an onion service, wait until Tor is ready.
            self.backend.path.ready().await;
            if self.backend.command() == BackendCommand::Maintenance {
                (passed, failed) = (0, 0);
            } else if self.port.config.check.is_none() {
                if self.backend.has_refused() && self.run_check().await.is_ok() {
                    self.backend.note_healthy();
                }
            } else {
                let result = self.run_check().await;
                match &result {
                    Ok(()) => (passed, failed) = (passed.saturating_add(1), 0),
                    Err(error) if error.is_local_shortage() => {}
                    Err(_) => (passed, failed) = (0, failed.saturating_add(1)),
                }
                self.update_state(passed, failed, result.as_ref().err());
                self.backend.note_check(result);
            }
            let tenth_ms = self.check.interval.as_millis() as u64 / 10;
            let jitter = rand::rng().random_range(0..=2 * tenth_ms);
            let pause = self.check.interval.as_millis() as u64 - tenth_ms + jitter;
            runtime::sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Mark the backend up or down, if enough consecutive checks have `passed` or `failed`.
    fn update_state(&self, passed: u32, failed: u32, error: Option<&CheckError>) {
        let down = self.backend.is_checked_down();
        if down && passed >= self.check.rise {
            self.backend.set_checked_up(true);
            tracing::info!(backend = self.backend.address.in_log(), "the backend is up");
        } else if !down && failed >= self.check.fall {
            self.backend.set_checked_up(false);
            let error = error.map(ToString::to_string).unwrap_or_default();
            let backend = self.backend.address.in_log();
            tracing::warn!(backend, "the backend is down: {error}");
        }
    }

    /// Run one check, within its timeout.
    async fn run_check(&self) -> Result<(), CheckError> {
        let check = runtime::timeout(self.check.timeout, async {
            match self.backend.path.connect_to_check().await {
                Ok(Some(connection)) => self.exchange(connection).await,
                Ok(None) => Ok(()),
                Err(error) => Err(CheckError::Refused(error)),
            }
        });
        check.await.unwrap_or(Err(CheckError::Silent(self.check.timeout)))
    }

    /// Send the request over a new connection, and read the answer.
    async fn exchange(&self, connection: net::Stream) -> Result<(), CheckError> {
        let mut connection = CheckConnection::new(connection);
        let header = self.port.config.proxy_protocol.map(proxy_protocol::health_check_header);
        let mut request = header.unwrap_or_default();
        if self.port.check_tls && self.port.config.check.is_some() {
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
        let expected = self.port.check_status.map_or(200..=399, |status| status..=status);
        let mut response = ResponseReader::default();
        loop {
            let piece = connection.receive().await.map_err(CheckError::BrokeOff)?;
            match response.feed(&piece)? {
                Some(status) if expected.contains(&status) => return Ok(()),
                Some(status) => return Err(CheckError::Status(status)),
                None if piece.is_empty() => return Err(CheckError::Closed),
                None => {}
            }
        }
    }
}
