//! What most tests begin and end with: two circuits on one link, of which the second has to
//! outlast whatever happens to the first.

use rustbalance_circuit::handshake::HandshakeKind;
use rustbalance_circuit::{CloseCause, EngineEvent, StreamError, StreamKey, VegasParameters};

use crate::client::Client;
use crate::network::{Network, Path, VEGAS};

/// The number of the circuit under test.
pub(crate) const FIRST: usize = 0;
/// The number of the other one.
pub(crate) const SECOND: usize = 1;
/// Memory for a circuit's full queue of DATA, and a batch that is unread.
pub(crate) const USUAL_BYTES: usize = 400_000;

/// Both circuits have a client with stream 1, which the service has accepted.
pub(crate) struct Visit {
    pub network: Network,
    /// The stream of the first circuit.
    pub stream: StreamKey,
    /// The stream of the second.
    pub other: StreamKey,
}

impl Visit {
    /// The first circuit has one relay.
    pub(crate) fn new(vegas: Option<VegasParameters>) -> Visit {
        Visit::through(Network::new(1), &[HandshakeKind::NtorV3Congestion], vegas)
    }

    pub(crate) fn through(
        mut network: Network,
        handshakes: &[HandshakeKind],
        vegas: Option<VegasParameters>,
    ) -> Visit {
        let circuits = [(handshakes, vegas), (&[HandshakeKind::Ntor], VEGAS)];
        let [stream, other] = circuits.map(|(handshakes, vegas)| {
            let path = network.build(0, handshakes);
            network.meet(path, vegas);
            network.open(path, 1)
        });
        Visit { network, stream, other }
    }

    pub(crate) fn client(&mut self) -> &mut Client {
        self.network.client(FIRST)
    }

    pub(crate) fn path(&mut self) -> &mut Path {
        &mut self.network.paths[FIRST]
    }

    /// The service writes so many bytes on the first circuit; returns how many it could.
    pub(crate) fn download(&mut self, length: usize) -> usize {
        self.network.write(self.stream, &vec![7; length])
    }

    /// Nothing has closed so far.
    #[track_caller]
    pub(crate) fn assert_open(&mut self) {
        self.network.settle();
        let events = &self.network.events;
        assert!(!events.iter().any(|event| matches!(event, EngineEvent::Closed(..))), "{events:?}");
    }

    /// A circuit closes for this cause, with a DESTROY unless the far side has ended it.
    #[track_caller]
    pub(crate) fn assert_closes(&mut self, path: usize, cause: CloseCause) {
        self.network.settle();
        let closed = EngineEvent::Closed(self.network.paths[path].key, cause);
        assert!(self.network.take(closed), "not {cause:?}: {:?}", self.network.events.last());
        use CloseCause::{Destroyed, LinkLost, Refused, ResourceLimit};
        let is_remote = matches!(cause, Destroyed | Refused | LinkLost | ResourceLimit);
        assert_eq!(self.network.paths[path].is_destroyed, !is_remote);
    }

    /// The first circuit closes for this cause, which its writer learns; then [`Visit::finish`].
    #[track_caller]
    pub(crate) fn finish_with(mut self, cause: CloseCause, memory_bytes_max: usize) {
        self.assert_closes(FIRST, cause);
        let written = self.network.engine.write(self.stream, b"late", self.network.now);
        assert_eq!(written, Err(StreamError::Closed(cause)));
        self.finish(memory_bytes_max);
    }

    /// The second circuit carries bytes both ways, memory has kept its bound, and returns to 0.
    #[track_caller]
    pub(crate) fn finish(mut self, memory_bytes_max: usize) {
        self.assert_open();
        let peak = self.network.memory_bytes_peak;
        assert!(peak <= memory_bytes_max, "{peak} bytes");
        self.network.client(SECOND).stream(1).received.clear();
        assert_carries(&mut self.network, (SECOND, 1), self.other, 16_000);
        self.network.finish();
    }
}

/// A stream that has not been used carries so many random bytes down, and then up.
pub(crate) fn assert_carries(
    network: &mut Network,
    (path, id): (usize, u16),
    key: StreamKey,
    n: usize,
) {
    let (down, up) = (network.random_bytes(n), network.random_bytes(n));
    assert_eq!(network.write(key, &down), n);
    let stream = network.client(path).stream(id);
    assert!(stream.received == down, "{} of {n} bytes down", stream.received.len());
    stream.upload.clone_from(&up);
    let (read, last) = network.read(key);
    assert!(read == up, "{} of {n} bytes up", read.len());
    assert_eq!(last, Err(StreamError::Blocked));
}
