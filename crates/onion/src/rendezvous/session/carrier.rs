//! Gives `session` one interface to a client's circuit and its streams, whichever engine carries
//! them: RustBalance's own (`Native`) or arti.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use futures::StreamExt as _;
use futures::io::{AsyncRead, AsyncWrite};
use futures::stream::BoxStream;
use rustbalance_tor::engine::{
    CircuitPreference, Delivery, NativeCircuit, NativeStream, RefusalCounter, StreamError,
};
use rustbalance_tor::load::CountedCircuit;
use rustbalance_types::stream::EndReason;
use tor_cell::relaycell::msg::{Connected, End, EndReason as WireReason};
use tor_circmgr::ServiceOnionServiceDataTunnel;
use tor_proto::circuit::CircHopSyncView;
use tor_proto::client::stream::DataStream;
use tor_proto::stream::{
    IncomingStream as WireStream, IncomingStreamRequest, IncomingStreamRequestContext,
    IncomingStreamRequestDisposition, IncomingStreamRequestFilter,
};

/// A handle on a circuit. The circuit closes when the last clone is dropped.
#[derive(Clone)]
pub(super) enum ClientCircuit {
    Native(Arc<NativeCircuit>),
    /// A circuit on arti. While the `CountedCircuit` exists, the circuit counts as open on its
    /// link.
    Arti(Arc<(ServiceOnionServiceDataTunnel, CountedCircuit)>),
}

/// Yields the streams that the client opens with BEGIN.
pub(super) enum BegunStreams {
    Native(Arc<NativeCircuit>),
    Arti(BoxStream<'static, WireStream>),
}

/// A stream whose BEGIN is not answered yet.
pub(super) enum BegunStream {
    Native(NativeStream),
    Arti(Box<WireStream>),
}

/// A stream whose BEGIN was answered with CONNECTED.
pub(super) enum AcceptedStream {
    Native(NativeStream),
    Arti(Box<DataStream>),
}

pub(super) trait StreamBytes: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> StreamBytes for S {}

/// The limit of a circuit's open streams. As in C tor, a stream counts until either side ends it.
///
/// An arti circuit applies it inside its reactor. The native engine only refuses streams, so it
/// lets one more through if the circuit is to close, and the session closes it.
#[derive(Clone)]
pub(crate) struct StreamLimit {
    pub(crate) streams_max: u32,
    /// Whether a further stream closes the circuit. Otherwise only that stream is refused.
    pub(crate) closes_circuit: bool,
    /// Counts each further stream, whichever part refuses it.
    pub(crate) on_refusal: RefusalCounter,
}

impl StreamLimit {
    /// Returns the number of open streams at which the native engine refuses another.
    pub(super) fn native_streams_max(&self) -> u32 {
        self.streams_max.saturating_add(self.closes_circuit.into())
    }

    /// Whether the session has to close `circuit`, on which a stream has just begun.
    pub(super) fn has_to_close(&self, circuit: &ClientCircuit) -> bool {
        self.closes_circuit && circuit.delivery().open_streams > self.streams_max
    }
}

impl IncomingStreamRequestFilter for StreamLimit {
    fn disposition(
        &mut self,
        _request: &IncomingStreamRequestContext<'_>,
        circuit: &CircHopSyncView<'_>,
    ) -> tor_proto::Result<IncomingStreamRequestDisposition> {
        if circuit.n_open_streams() >= self.streams_max as usize {
            (self.on_refusal)();
            if self.closes_circuit {
                return Ok(IncomingStreamRequestDisposition::CloseCircuit);
            }
            let end = End::new_with_reason(WireReason::RESOURCELIMIT);
            return Ok(IncomingStreamRequestDisposition::RejectRequest(end));
        }
        Ok(IncomingStreamRequestDisposition::Accept)
    }
}

impl ClientCircuit {
    pub(super) async fn closed(&self) {
        match self {
            ClientCircuit::Native(circuit) => drop(circuit.closed().await),
            ClientCircuit::Arti(circuit) => circuit.0.wait_for_close().await,
        }
    }

    /// Returns how far the client has acknowledged the cells sent to it. arti does not report this,
    /// so its circuits return the default value.
    pub(super) fn delivery(&self) -> Delivery {
        match self {
            ClientCircuit::Native(circuit) => circuit.delivery(),
            ClientCircuit::Arti(_) => Delivery::default(),
        }
    }

    /// Sets the circuit's place on an overloaded link. arti's circuits have none.
    pub(super) fn set_preference(&self, preference: CircuitPreference, until: Instant) {
        if let ClientCircuit::Native(circuit) = self {
            circuit.set_preference(preference, until);
        }
    }

    pub(super) fn close(&self) {
        match self {
            ClientCircuit::Native(circuit) => circuit.close(),
            ClientCircuit::Arti(circuit) => circuit.0.terminate(),
        }
    }
}

impl BegunStreams {
    /// The next stream; `None` once the circuit has closed.
    pub(super) async fn next(&mut self) -> Option<BegunStream> {
        match self {
            BegunStreams::Native(circuit) => circuit.next_stream().await.map(BegunStream::Native),
            BegunStreams::Arti(begun) => Some(BegunStream::Arti(Box::new(begun.next().await?))),
        }
    }
}

impl BegunStream {
    pub(super) fn port(&self) -> u16 {
        match self {
            BegunStream::Native(stream) => stream.port(),
            BegunStream::Arti(stream) => match stream.request() {
                IncomingStreamRequest::Begin(begin) => begin.port(),
                // Only BEGIN was allowed; 0 is no port, so such a stream is refused.
                _ => 0,
            },
        }
    }

    /// Send CONNECTED.
    pub(super) async fn accept(self) -> io::Result<AcceptedStream> {
        match self {
            BegunStream::Native(stream) => stream.accept().map(|()| AcceptedStream::Native(stream)),
            BegunStream::Arti(stream) => {
                let data = Box::pin(stream.accept_data(Connected::new_empty())).await;
                Ok(AcceptedStream::Arti(Box::new(data.map_err(io::Error::other)?)))
            }
        }
    }

    /// Send END.
    pub(super) async fn reject(self, reason: EndReason) -> io::Result<()> {
        match self {
            BegunStream::Native(mut stream) => stream.end(wire_reason(reason).into()),
            BegunStream::Arti(stream) => {
                let end = End::new_with_reason(wire_reason(reason));
                Box::pin(stream.reject(end)).await.map_err(io::Error::other)?;
            }
        }
        Ok(())
    }
}

impl AcceptedStream {
    /// Returns the stream as a reader and writer of bytes.
    pub(super) fn bytes(&mut self) -> Pin<&mut dyn StreamBytes> {
        Pin::new(match self {
            AcceptedStream::Native(stream) => stream,
            AcceptedStream::Arti(stream) => stream,
        })
    }

    /// Ends the stream with `reason`, after a failure. arti's streams ignore `reason`: tor-proto
    /// 0.47 always sends MISC.
    pub(super) fn abort(self, reason: EndReason) {
        if let AcceptedStream::Native(mut stream) = self {
            stream.end(wire_reason(reason).into());
        }
    }
}

/// Whether a read has failed because the client has sent END with MISC. C tor and arti give that
/// reason for every stream, also after a whole upload, so it is an orderly end like DONE.
pub(super) fn is_orderly_end(error: &io::Error) -> bool {
    let Some(cause) = error.get_ref() else { return false };
    cause.downcast_ref() == Some(&StreamError::Ended(WireReason::MISC.into()))
        || matches!(cause.downcast_ref(), Some(tor_proto::Error::EndReceived(WireReason::MISC)))
}

/// The reason of an END, as it goes over the wire (tor-spec, "Closing streams").
fn wire_reason(reason: EndReason) -> WireReason {
    match reason {
        EndReason::Done => WireReason::DONE,
        EndReason::ConnectRefused => WireReason::CONNECTREFUSED,
        EndReason::ExitPolicy => WireReason::EXITPOLICY,
        EndReason::Timeout => WireReason::TIMEOUT,
        EndReason::Internal => WireReason::INTERNAL,
        EndReason::ResourceLimit => WireReason::RESOURCELIMIT,
        EndReason::Destroy => WireReason::DESTROY,
        EndReason::ConnReset => WireReason::CONNRESET,
        _ => WireReason::MISC,
    }
}
