//! The traits for a client's stream and for a stream to another onion service, and the ID of a
//! client's circuit.
//!
//! `rustbalance_onion` implements the traits for a client's stream, `rustbalance_proxy` uses them,
//! and `rustbalance_node` connects the two crates, which do not know each other. Clients can
//! also come through a *listener*: a socket on which another program, such as C tor, brings them.

use std::io;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use async_trait::async_trait;
use bytes::Bytes;
use futures::io::{AsyncRead, AsyncWrite};

/// Why a stream ends, in the words of tor-spec ("Closing streams", RELAY_END reasons).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EndReason {
    /// The application closed the connection in good order.
    Done,
    /// The backend refused the connection.
    ConnectRefused,
    /// The service does not serve this port.
    ExitPolicy,
    /// The backend did not answer in time.
    Timeout,
    /// Something failed on our side.
    Internal,
    /// A limit was reached.
    ResourceLimit,
    /// The backend reset the connection.
    ConnReset,
    /// The circuit is being destroyed.
    Destroy,
    /// Anything else.
    Misc,
}

/// Identifies a client's circuit within this process, and says nothing about the client. All
/// streams of a circuit have the same ID, so a handler can keep sessions or limits by it. It is
/// printed and parsed as `instance/serial`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CircuitId {
    /// The number of the instance, or of the listener, that carries the circuit.
    pub instance: u16,
    /// The circuit's serial number in this process.
    pub serial: u32,
}

/// C tor's /64 prefix for the IPv6 address that stands for a circuit in a PROXY header.
pub(crate) const CIRCUIT_PREFIX: [u16; 4] = [0xfc00, 0xdead, 0xbeef, 0x4dad];

impl CircuitId {
    /// The circuit's source address in a PROXY header, within C tor's `fc00:dead:beef:4dad::/64`.
    pub fn address(self) -> Ipv6Addr {
        let [a, b, c, d] = CIRCUIT_PREFIX;
        let high = (self.serial >> 16) as u16;
        let low = self.serial as u16;
        Ipv6Addr::new(a, b, c, d, 0, self.instance, high, low)
    }

    /// The inverse of [`CircuitId::address`]; `None` for any other address.
    pub fn of_address(address: Ipv6Addr) -> Option<CircuitId> {
        let [a, b, c, d, zero, instance, high, low] = address.segments();
        let serial = u32::from(high) << 16 | u32::from(low);
        ([a, b, c, d] == CIRCUIT_PREFIX && zero == 0).then_some(CircuitId { instance, serial })
    }
}

/// A group of streams that shares one turn in the queue for a free backend. Parties are served
/// round-robin, and so are the streams within one party.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Party {
    /// The streams of a circuit.
    Circuit(CircuitId),
    /// All streams of the listener with this number. Used if the program that brings the clients
    /// does not say which circuit a stream is on.
    Listener(u16),
}

/// The error for a text that is not a [`CircuitId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a circuit ID; write INSTANCE/NUMBER, or the circuit's address from a PROXY header")]
pub struct NoCircuitId;

impl std::str::FromStr for CircuitId {
    type Err = NoCircuitId;

    fn from_str(text: &str) -> Result<CircuitId, NoCircuitId> {
        if let Ok(address) = text.parse() {
            return CircuitId::of_address(address).ok_or(NoCircuitId);
        }
        let (instance, serial) = text.split_once('/').ok_or(NoCircuitId)?;
        let instance = instance.parse().map_err(|_| NoCircuitId)?;
        let serial = serial.parse().map_err(|_| NoCircuitId)?;
        Ok(CircuitId { instance, serial })
    }
}

impl std::fmt::Display for CircuitId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.instance, self.serial)
    }
}

/// An open stream to a client. Closing the writing side ends the stream: Tor's END ends both
/// directions.
///
/// Reading gives 0 bytes when the client has ended the stream in good order (END with DONE), and an
/// error when the client reset the stream or its circuit broke.
pub trait ClientStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// End the stream as a failed one; unflushed bytes are lost.
    ///
    /// An implementation that can send `reason` to the client does so. Otherwise the stream is
    /// dropped, and must not look like a stream that ended in good order.
    fn abort(self, reason: EndReason)
    where
        Self: Sized,
    {
        let _ = reason;
    }

    /// Close the circuit of the stream, with all its streams. Where this process cannot close the
    /// circuit, only the stream is aborted.
    fn close_circuit(self)
    where
        Self: Sized,
    {
        self.abort(EndReason::ResourceLimit);
    }

    /// Write without a copy: the stream may keep a reference to `bytes` until they are sent.
    fn poll_write_shared(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &Bytes,
    ) -> Poll<io::Result<usize>> {
        Pin::new(self).poll_write(cx, bytes)
    }

    /// Take the stream's own buffer with all unread bytes; `None` if the caller has to use
    /// `poll_read` instead.
    fn take_unread(&mut self) -> Option<Vec<u8>> {
        None
    }

    /// Count bytes that were meant for the client, and dropped because it has left, against the
    /// limits of its circuit.
    fn note_discarded(&mut self, bytes: usize) {
        let _ = bytes;
    }
}

/// A stream that a client has begun and that waits for an answer. Dropping it refuses the stream.
#[async_trait]
pub trait IncomingStream: Send + 'static {
    /// The type of the accepted stream.
    type Stream: ClientStream;

    /// The port that the client asked for.
    fn virtual_port(&self) -> u16;

    /// The circuit that carries the stream.
    fn circuit_id(&self) -> CircuitId;

    /// The stream's [`Party`] in fair queueing: its circuit, or its listener if the circuit is
    /// unknown.
    fn party(&self) -> Party {
        Party::Circuit(self.circuit_id())
    }

    /// Accept the stream.
    ///
    /// # Errors
    /// When the circuit has closed.
    async fn accept(self) -> io::Result<Self::Stream>;

    /// Refuse the stream.
    ///
    /// # Errors
    /// When the circuit has closed.
    async fn reject(self, reason: EndReason) -> io::Result<()>;

    /// Refuse the stream, and close its circuit with all its streams. Where this process cannot
    /// close the circuit, only the stream is dropped.
    fn close_circuit(self)
    where
        Self: Sized,
    {
    }
}

/// A stream isolation token, which keeps streams *apart*: only streams with the same token may
/// share a circuit to another onion service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Apart(u64);

impl Apart {
    /// Returns a new token, different from every other in this process.
    pub fn from_all_others() -> Apart {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Apart(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// The reading side of a stream to another onion service.
pub trait OnionRead: tokio::io::AsyncRead + std::fmt::Debug + Send + Unpin {}
impl<T: tokio::io::AsyncRead + std::fmt::Debug + Send + Unpin> OnionRead for T {}

/// The writing side of a stream to another onion service. Written bytes are sent without a flush.
/// Tor has no half-close: a shutdown ends the stream in both directions.
pub trait OnionWrite: tokio::io::AsyncWrite + std::fmt::Debug + Send + Unpin {}
impl<T: tokio::io::AsyncWrite + std::fmt::Debug + Send + Unpin> OnionWrite for T {}

/// An open stream to another onion service.
#[derive(Debug)]
pub struct OnionStream {
    /// The reading side.
    pub read: Box<dyn OnionRead>,
    /// The writing side.
    pub write: Box<dyn OnionWrite>,
}

/// Another onion service, as a backend. Only streams with equal targets share a circuit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BackendOnion {
    /// `<56 characters>.onion`.
    pub host: String,
    /// The file with the key of an authorized client, if the service is private.
    pub client_key: Option<PathBuf>,
    /// The same for all backends of one of our services.
    pub isolation: Apart,
}

/// Opens streams to other onion services: `rustbalance_onion` implements it for the proxy.
#[async_trait]
pub trait OpenOnion: std::fmt::Debug + Send + Sync {
    /// Open a stream to this port of `target`. There is no time limit. A data core uses its own
    /// circuits, and any other thread those of the core that had the last visitor.
    ///
    /// # Errors
    /// When the Tor client is not ready yet, or the service cannot be reached or refuses the
    /// stream. The text names neither the service nor a relay.
    async fn open_onion(&self, target: &BackendOnion, port: u16) -> io::Result<OnionStream>;

    /// Whether the calling core has a circuit to `target` that answers.
    fn has_circuit(&self, target: &BackendOnion) -> bool;

    /// Wait until the Tor client is ready. Before that, a failure of `open_onion` does not mean
    /// that the other service is down.
    async fn ready(&self) {}
}

#[cfg(test)]
mod tests {
    use super::{CircuitId, NoCircuitId};

    #[test]
    fn a_circuits_id_is_read_in_both_forms() {
        let circuit = CircuitId { instance: 3, serial: 0x0001_029a };
        assert_eq!("3/66202".parse(), Ok(circuit));
        assert_eq!(circuit.to_string().parse(), Ok(circuit));
        assert_eq!(circuit.address().to_string(), "fc00:dead:beef:4dad:0:3:1:29a");
        assert_eq!(circuit.address().to_string().parse(), Ok(circuit));
        for wrong in ["", "3", "3/", "/3", "3/4294967296", "65536/1", "-1/1", "::1", "3/1/1"] {
            assert_eq!(wrong.parse::<CircuitId>(), Err(NoCircuitId), "{wrong:?}");
        }
    }
    /// Returns the rows of the table of addresses in `docs/reference/backends.md`: an address, and
    /// its circuit's ID.
    fn documented() -> Vec<(String, String)> {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/backends.md");
        let page = std::fs::read_to_string(path).expect("the page is committed");
        let cells = |line: &str| {
            let mut cells = line.split('|').map(|cell| cell.trim().trim_matches('`').to_owned());
            Some((cells.nth(1)?, cells.next()?))
        };
        page.lines().filter(|line| line.starts_with("| `fc00:dead:")).filter_map(cells).collect()
    }

    #[test]
    fn the_documented_reading_of_an_address_round_trips() {
        let rows = documented();
        assert!(rows.len() >= 5, "{rows:?}");
        for (text, id) in rows {
            let circuit: CircuitId = text.parse().expect("the address names a circuit");
            assert_eq!(circuit.to_string(), id, "{text}");
            assert_eq!(id.parse(), Ok(circuit));
            let address: std::net::Ipv6Addr = text.parse().expect("the cell holds an address");
            assert_eq!(circuit.address(), address, "{text}");
            // As the documentation page says: the sixth group, and the last two.
            let groups = address.segments();
            let number = u32::from(groups[6]) * 65_536 + u32::from(groups[7]);
            assert_eq!(format!("{}/{number}", groups[5]), id);
        }
    }

    #[test]
    fn every_circuit_is_read_back_however_its_zeros_are_written() {
        let halves = [0, 1, 0x29a, 0x1000, u16::MAX];
        for instance in halves {
            for (high, low) in halves.iter().flat_map(|high| halves.map(|low| (*high, low))) {
                let circuit =
                    CircuitId { instance, serial: u32::from(high) << 16 | u32::from(low) };
                // As we write it; as RFC 5952 does, which compresses zeros; with leading zeros.
                let address = circuit.address();
                let ours = format!("fc00:dead:beef:4dad:0:{instance:x}:{high:x}:{low:x}");
                let padded = address.segments().map(|group| format!("{group:04x}")).join(":");
                for text in [ours, address.to_string(), padded] {
                    assert_eq!(text.parse(), Ok(circuit), "{text}");
                }
                if instance == 0 {
                    // As C tor does.
                    let tors = format!("fc00:dead:beef:4dad::{high:x}:{low:x}");
                    assert_eq!(tors.parse(), Ok(circuit), "{tors}");
                }
            }
        }
        assert_eq!("fc00:dead:beef:4dad:1:1:0:29a".parse::<CircuitId>(), Err(NoCircuitId));
    }
}
