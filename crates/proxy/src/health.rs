//! Health checks, and the look-up of backends' names: both on the control core, so that no data
//! core waits for a backend that does not answer. A backend without health checks is connected to
//! only after it has refused a stream, until it accepts: without new clients, nothing else would
//! notice its recovery.

pub(crate) mod answer;

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{Either, join_all, select};
use rand::RngExt as _;
use rustbalance_runtime::{self as runtime, net};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use self::answer::{AnswerError, ResponseReader};
use crate::backend::{Backend, is_exhaustion};
use crate::config::{BackendAddress, CheckConfig, CheckRequest, ProxyProtocol};
use crate::limits::{BACKEND_RETRY_MS, CHECK_PIECE_BYTES, ONION_CHECK_SECONDS_DEFAULT};
use crate::status::BackendCommand;
use crate::{Plane, proxy_protocol};

/// From one try of a backend that has refused a stream to the next.
const RETRY: Duration = Duration::from_millis(if cfg!(test) { 20 } else { BACKEND_RETRY_MS });

/// What a health check found wrong; status and log show it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckError {
    /// There is no connection.
    #[error("refused: {0}")]
    Refused(#[source] io::Error),
    /// There was no answer in time.
    #[error("no answer within {} ms", .0.as_millis())]
    Silent(Duration),
    #[error("broke off: {0}")]
    BrokeOff(#[source] io::Error),
    /// It closed the connection.
    #[error("the backend closed without an answer")]
    Closed,
    /// Its answer has no status.
    #[error(transparent)]
    Answer(#[from] AnswerError),
    /// Its answer has this status, which is not one of a backend that is well.
    #[error("status {0}")]
    Status(u16),
}

impl CheckError {
    /// Whether it says nothing of the backend, since this process or machine lacks something. A
    /// machine may lack an address to connect from for good, as where it has no IPv6.
    fn is_our_own(&self) -> bool {
        let (CheckError::Refused(error) | CheckError::BrokeOff(error)) = self else { return false };
        is_exhaustion(error) && error.kind() != io::ErrorKind::AddrNotAvailable
    }
}

/// Check the backends of this proxy, in its current configuration, until the proxy is gone. Of
/// several calls for one proxy only one does the checks.
pub async fn watch(proxy: Weak<Plane>) {
    if proxy.upgrade().is_none_or(|proxy| proxy.watched.swap(true, Ordering::Relaxed)) {
        return;
    }
    loop {
        let (mut changed, watched, with_names) = match proxy.upgrade() {
            Some(proxy) => (proxy.changed.subscribe(), watched(&proxy), with_names(&proxy)),
            None => return,
        };
        let all = std::pin::pin!(async {
            let checks = join_all(watched.into_iter().map(WatchedBackend::watch));
            let look_ups = with_names.into_iter().map(|(one, interval)| look_up(one, interval));
            futures::future::join(checks, join_all(look_ups)).await;
            std::future::pending::<()>().await;
        });
        let changed = std::pin::pin!(changed.changed());
        if let Either::Right((Err(_), _)) = select(all, changed).await {
            return;
        }
    }
}

struct WatchedBackend {
    backend: Arc<Backend>,
    check: CheckConfig,
    /// Whether it is checked all the time, and not only after it has refused a stream.
    always: bool,
    proxy_protocol: Option<ProxyProtocol>,
}

/// Every backend of the proxy, and how it is checked.
fn watched(proxy: &Plane) -> Vec<WatchedBackend> {
    let mut all = Vec::new();
    for port in proxy.ports().iter() {
        let timeout = port.config.connect_timeout;
        let backends = port.backends.iter().map(|one| &one.backend);
        all.extend(backends.map(|backend| WatchedBackend {
            backend: Arc::clone(backend),
            check: port.config.check.clone().unwrap_or_else(|| after_refusal(backend, timeout)),
            always: port.config.check.is_some(),
            proxy_protocol: port.config.proxy_protocol,
        }));
    }
    all
}

/// How a backend is tried that has refused a stream, where none is configured.
fn after_refusal(backend: &Backend, timeout: Duration) -> CheckConfig {
    let interval = match backend.address() {
        // Each try is a stream through Tor.
        BackendAddress::Onion { .. } => Duration::from_secs(ONION_CHECK_SECONDS_DEFAULT),
        _ => RETRY,
    };
    CheckConfig { request: CheckRequest::Tcp, interval, timeout, rise: 1, fall: 1 }
}

/// Every backend of the proxy that has a name, and the time from one look-up to the next.
fn with_names(proxy: &Plane) -> Vec<(Arc<Backend>, Duration)> {
    let mut all = Vec::new();
    for port in proxy.ports().iter() {
        let backends = port.backends.iter().map(|one| &one.backend);
        let with_names = backends.filter(|backend| backend.path().name().is_some());
        all.extend(with_names.map(|backend| (Arc::clone(backend), port.config.resolve_interval)));
    }
    all
}

/// Look a backend's name up, for as long as this is polled.
async fn look_up(backend: Arc<Backend>, interval: Duration) {
    if let Some(name) = backend.path().name() {
        name.look_up(interval, || backend.has_refused() || backend.is_checked_down()).await;
    }
}

impl WatchedBackend {
    /// Check it for as long as this is polled.
    async fn watch(self) {
        let (mut good, mut bad) = (0_u32, 0_u32);
        loop {
            self.backend.path().ready().await;
            if self.backend.command() == BackendCommand::Maintenance {
                (good, bad) = (0, 0);
            } else if !self.always {
                if self.backend.has_refused() && self.ask().await.is_ok() {
                    self.backend.note_healthy();
                }
            } else {
                let found = self.ask().await;
                match &found {
                    Ok(()) => (good, bad) = (good.saturating_add(1), 0),
                    Err(error) if error.is_our_own() => {}
                    Err(_) => (good, bad) = (0, bad.saturating_add(1)),
                }
                self.conclude(good, bad, found.as_ref().err());
                self.backend.note_check(found);
            }
            let tenth = self.check.interval.as_millis() as u64 / 10;
            let jitter = rand::rng().random_range(0..=2 * tenth);
            let pause = self.check.interval.as_millis() as u64 - tenth + jitter;
            runtime::sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Change the backend's state when enough checks agree.
    fn conclude(&self, good: u32, bad: u32, wrong: Option<&CheckError>) {
        let down = self.backend.is_checked_down();
        if down && good >= self.check.rise {
            self.backend.set_checked(true);
            tracing::info!(backend = self.backend.address().in_log(), "the backend is up");
        } else if !down && bad >= self.check.fall {
            self.backend.set_checked(false);
            let wrong = wrong.map(ToString::to_string).unwrap_or_default();
            let backend = self.backend.address().in_log();
            tracing::warn!(backend, "the backend is down: {wrong}");
        }
    }

    async fn ask(&self) -> Result<(), CheckError> {
        let asked = runtime::timeout(self.check.timeout, async {
            match self.backend.path().connect_to_check().await {
                Ok(Some(connection)) => self.talk(connection).await,
                Ok(None) => Ok(()),
                Err(error) => Err(CheckError::Refused(error)),
            }
        });
        asked.await.unwrap_or(Err(CheckError::Silent(self.check.timeout)))
    }

    /// Send the request over a new connection, and read the answer.
    async fn talk(&self, connection: net::Stream) -> Result<(), CheckError> {
        let (mut read, mut write) = connection.into_split();
        let header = self.proxy_protocol.map(proxy_protocol::health_check_header);
        let mut request = header.unwrap_or_default();
        let CheckRequest::Http { path, host } = &self.check.request else {
            // Without the header a backend that expects it would log a broken connection.
            return write.write_all(&request).await.map_err(CheckError::BrokeOff);
        };
        let text = format!(
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: rustbalance-check\r\n\
             Accept: */*\r\nConnection: close\r\n\r\n"
        );
        request.extend_from_slice(text.as_bytes());
        write.write_all(&request).await.map_err(CheckError::BrokeOff)?;
        let (mut response, mut piece) = (ResponseReader::default(), [0; CHECK_PIECE_BYTES]);
        loop {
            let length = read.read(&mut piece).await.map_err(CheckError::BrokeOff)?;
            match response.take(&piece[..length])? {
                Some(200..=399) => return Ok(()),
                Some(status) => return Err(CheckError::Status(status)),
                None if length == 0 => return Err(CheckError::Closed),
                None => {}
            }
        }
    }
}
