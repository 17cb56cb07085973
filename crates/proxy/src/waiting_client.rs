//! Accepts or refuses a client's stream that has no backend yet.

use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::stream::{ClientStream as _, EndReason, IncomingStream};

use crate::ending::StreamOutcome;
use crate::gate::GateRefusal;

/// A client's stream, while backends are tried. No byte of it is read meanwhile, so it can still go
/// to any backend.
pub(crate) enum WaitingClient<I: IncomingStream> {
    Begun(I),
    /// See `BackendSlot::accepts_client_first`.
    Accepted(I::Stream),
}

impl<I: IncomingStream> WaitingClient<I> {
    pub(crate) async fn accept(self) -> Result<I::Stream, StreamOutcome> {
        match self {
            WaitingClient::Begun(incoming) => {
                incoming.accept().await.map_err(|_| StreamOutcome::ClientGone)
            }
            WaitingClient::Accepted(stream) => Ok(stream),
        }
    }

    pub(crate) async fn refuse(
        self,
        reason: EndReason,
        counters: &InstanceCounters,
    ) -> StreamOutcome {
        counters.note_stream_refused();
        match self {
            // An error means that the circuit has closed, which has ended the stream too.
            WaitingClient::Begun(incoming) => drop(incoming.reject(reason).await),
            WaitingClient::Accepted(stream) => stream.abort(reason),
        }
        StreamOutcome::Refused(reason)
    }
}

/// End the stream, or close its circuit, because the circuit has exceeded a limit, is banned, or
/// asks for a port that is not served.
pub(crate) async fn refuse_or_close(
    incoming: impl IncomingStream,
    refusal: GateRefusal,
    reason: EndReason,
    counters: &InstanceCounters,
) -> StreamOutcome {
    if !refusal.closes_circuit {
        return WaitingClient::Begun(incoming).refuse(reason, counters).await;
    }
    counters.note_stream_refused();
    incoming.close_circuit();
    StreamOutcome::Refused(reason)
}
