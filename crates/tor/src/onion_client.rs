//! Opens streams to other onion services, as a Tor client does. Each core has its own client, for
//! example to reach backends that are onion services.
//!
//! arti's `HsClientConnector` finds the service and caches its descriptor. It keeps a circuit for
//! ten minutes after the last stream began on it. These circuits come from the core's circuit pool,
//! and use the same vanguards as all other circuits. They are never shared with the clients of our
//! own services.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures::StreamExt as _;
use rustbalance_link::CoreRuntime;
use rustbalance_types::stream::{Apart, OnionStream};
use tokio::io::AsyncWrite;
use tor_circmgr::isolation::{IsolationHelper, StreamIsolation};
use tor_hsclient::{HsClientConnector, HsClientSecretKeys};
use tor_hscrypto::pk::HsId;
use tor_netdir::{DirEvent, NetDirProvider, Timeliness};
use tor_proto::client::stream::{DataWriter, StreamParameters};

use crate::config::{ArtiSettings, report};
use crate::error::{StackError, cannot};
use crate::stack::CircuitPool;

/// Opens streams to other onion services. Use it only on the core that its circuit pool belongs to.
pub struct OnionClient {
    connector: HsClientConnector<CoreRuntime>,
    directory: Arc<dyn NetDirProvider>,
    /// Lets the pool build circuits in advance. Set by the first stream.
    is_pool_used: Arc<AtomicBool>,
}

impl std::fmt::Debug for OnionClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OnionClient([redacted])")
    }
}

/// Wraps our stream isolation token (`Apart`) for arti. Only streams with equal tokens share a
/// circuit.
#[derive(Clone, Copy, Debug)]
struct Isolation(Apart);

impl IsolationHelper for Isolation {
    fn compatible_same_type(&self, other: &Isolation) -> bool {
        self.0 == other.0
    }

    fn join_same_type(&self, other: &Isolation) -> Option<Isolation> {
        self.compatible_same_type(other).then_some(*self)
    }
}

impl OnionClient {
    /// Create a client on the calling core, with circuits from its `pool`.
    ///
    /// # Errors
    /// When the core is shutting down.
    pub fn new(pool: &CircuitPool, settings: &ArtiSettings) -> Result<OnionClient, StackError> {
        let directory = pool.directory();
        // At each new consensus the connector drops its outdated state.
        let events = directory
            .events()
            .filter_map(async |event| matches!(event, DirEvent::NewConsensus).then_some(()));
        let circuits = Arc::clone(pool.circuits());
        let connector =
            HsClientConnector::new(CoreRuntime, circuits, settings.config(), events.boxed())
                .map_err(cannot("start a client of onion services"))?;
        Ok(OnionClient {
            connector,
            directory: Arc::clone(directory),
            is_pool_used: Arc::clone(&pool.is_used),
        })
    }

    /// Open a stream to `port` of `host`, which is `<56 characters>.onion`. There is no timeout.
    /// Only streams with the same `isolation` token share a circuit.
    ///
    /// # Errors
    /// When the service cannot be reached, or refuses.
    pub async fn open(&self, host: &str, port: u16, isolation: Apart) -> io::Result<OnionStream> {
        let service: HsId = host.parse().map_err(io::Error::other)?;
        self.is_pool_used.store(true, Ordering::Relaxed);
        let netdir = self.directory.netdir(Timeliness::Timely);
        let netdir = netdir.map_err(io::Error::other)?;
        let isolation = StreamIsolation::builder()
            .stream_isolation(Box::new(Isolation(isolation)))
            .build()
            .map_err(io::Error::other)?;
        let keys = HsClientSecretKeys::none();
        let tunnel = self.connector.get_or_launch_tunnel(&netdir, service, keys, isolation).await;
        let tunnel = tunnel.map_err(|error| io::Error::other(report(&error)))?;
        let mut parameters = StreamParameters::new();
        // Send only the port in BEGIN, as every Tor client does for an onion service.
        parameters.suppress_hostname().suppress_begin_flags().optimistic(false);
        let stream = tunnel.begin_stream(host, port, Some(parameters)).await;
        let stream = stream.map_err(|error| io::Error::other(report(&error)))?;
        let (read, write) = stream.split();
        let write = FlushingWriter { inner: write, accepted_bytes: None };
        Ok(OnionStream { read: Box::new(read), write: Box::new(write) })
    }
}

/// A writer that flushes after each write: arti's writer holds back a partly filled cell until it
/// is flushed.
#[derive(Debug)]
struct FlushingWriter {
    inner: DataWriter,
    /// How many bytes of the current write arti's writer has accepted, while their flush is
    /// pending. After `Pending`, the caller must call again with the same bytes.
    accepted_bytes: Option<usize>,
}

impl AsyncWrite for FlushingWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let accepted_bytes = match self.accepted_bytes {
            Some(accepted_bytes) => accepted_bytes,
            None => ready!(AsyncWrite::poll_write(Pin::new(&mut self.inner), cx, bytes))?,
        };
        self.accepted_bytes = Some(accepted_bytes);
        ready!(AsyncWrite::poll_flush(Pin::new(&mut self.inner), cx))?;
        self.accepted_bytes = None;
        Poll::Ready(Ok(accepted_bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.inner), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_shutdown(Pin::new(&mut self.inner), cx)
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::stream::Apart;
    use tor_circmgr::isolation::IsolationHelper as _;

    use super::Isolation;

    #[test]
    fn streams_of_two_services_share_no_circuit() {
        let [first, second] = [Apart::from_all_others(), Apart::from_all_others()];
        assert!(Isolation(first).compatible_same_type(&Isolation(first)));
        assert!(!Isolation(first).compatible_same_type(&Isolation(second)));
        assert!(Isolation(first).join_same_type(&Isolation(second)).is_none());
    }
}
