//! A circuit to another onion service that runs on arti: that of a probe, and any with
//! `circuits = "arti"`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustbalance_types::stream::OnionStream;
use tokio::io::AsyncWrite;
use tokio::sync::oneshot;
use tor_cell::relaycell::RelayMsg as _;
use tor_cell::relaycell::msg::{AnyRelayMsg, EstablishRendezvous};
use tor_circmgr::ClientOnionServiceDataTunnel;
use tor_circmgr::build::onion_circparams_from_netparams;
use tor_netdir::params::NetParameters;
use tor_netdir::{NetDir, Relay};
use tor_proto::client::circuit::handshake::{HandshakeRole, KeyGenerator, RelayProtocol};
use tor_proto::client::stream::{DataWriter, StreamParameters};
use tor_proto::{MetaCellDisposition, MsgHandler, TargetHop};

use super::BeginError;
use crate::circuits::CircuitError;
use crate::load::CountedCircuit;
use crate::stack::CircuitPool;
use crate::virtual_hop;

pub(super) struct ArtiOutgoing {
    pub(super) tunnel: ClientOnionServiceDataTunnel,
    /// Receives the data of the RENDEZVOUS2.
    joined: oneshot::Receiver<Vec<u8>>,
    _counted: CountedCircuit,
}

/// Passes on the two messages of a rendezvous point. It runs inside arti's reactor of the circuit.
struct RendezvousMessages {
    established: Option<oneshot::Sender<()>>,
    joined: Option<oneshot::Sender<Vec<u8>>>,
}

impl MsgHandler for RendezvousMessages {
    fn handle_msg(&mut self, message: AnyRelayMsg) -> tor_proto::Result<MetaCellDisposition> {
        // Sending fails if the caller has stopped waiting.
        match (message, self.established.take()) {
            (AnyRelayMsg::RendezvousEstablished(_), Some(established)) => {
                let _ = established.send(());
                Ok(MetaCellDisposition::Consumed)
            }
            (AnyRelayMsg::Rendezvous2(answer), None) => {
                if let Some(joined) = self.joined.take() {
                    let _ = joined.send(answer.handshake_info().to_vec());
                }
                Ok(MetaCellDisposition::ConversationFinished)
            }
            (other, _) => {
                let command = other.cmd();
                Err(tor_proto::Error::CircProto(format!("unexpected {command} at a rendezvous")))
            }
        }
    }
}

impl ArtiOutgoing {
    /// Returns a circuit whose last relay has `cookie`, and that relay.
    pub(super) async fn establish<'a>(
        pool: &CircuitPool,
        netdir: &'a NetDir,
        cookie: [u8; 20],
    ) -> Result<(ArtiOutgoing, Relay<'a>), CircuitError> {
        let build = Box::pin(pool.circuits().get_or_launch_client_rend(netdir));
        let (tunnel, point) = pool.build(build).await?;
        let _counted = pool.count_open(&tunnel.unique_id());
        let (established_sender, established) = oneshot::channel();
        let (joined_sender, joined) = oneshot::channel();
        let handler = RendezvousMessages {
            established: Some(established_sender),
            joined: Some(joined_sender),
        };
        let message = Some(AnyRelayMsg::from(EstablishRendezvous::new(cookie.into())));
        tunnel
            .start_conversation(message, handler, TargetHop::LastHop)
            .await
            .map_err(CircuitError::after("send ESTABLISH_RENDEZVOUS"))?;
        established.await.map_err(|_| CircuitError::Closed("RENDEZVOUS_ESTABLISHED"))?;
        Ok((ArtiOutgoing { tunnel, joined, _counted }, point))
    }

    /// Waits for the data of the RENDEZVOUS2; `None` if the circuit closes first.
    pub(super) async fn answer(&mut self) -> Option<Vec<u8>> {
        (&mut self.joined).await.ok()
    }

    pub(super) async fn join(
        &self,
        keys: impl KeyGenerator,
        params: &NetParameters,
        congestion_control: bool,
    ) -> Result<(), CircuitError> {
        let params =
            onion_circparams_from_netparams(params).map_err(|_| CircuitError::Parameters)?;
        let protocols = virtual_hop::capabilities(congestion_control);
        self.tunnel
            .extend_virtual(RelayProtocol::HsV3, HandshakeRole::Initiator, keys, params, &protocols)
            .await
            .map_err(CircuitError::after("add the service as a hop"))
    }

    pub(super) async fn begin(&self, port: u16) -> Result<OnionStream, BeginError> {
        let mut parameters = StreamParameters::new();
        // Send only the port in BEGIN, as every Tor client does for an onion service.
        parameters.suppress_hostname().suppress_begin_flags().optimistic(false);
        let stream = self.tunnel.begin_stream("", port, Some(parameters)).await;
        let (read, write) = stream.map_err(begin_error)?.split();
        let write = FlushingWriter { inner: write, accepted_bytes: None };
        Ok(OnionStream { read: Box::new(read), write: Box::new(write) })
    }
}

fn begin_error(error: tor_circmgr::Error) -> BeginError {
    match error {
        tor_circmgr::Error::Protocol { error: tor_proto::Error::EndReceived(reason), .. } => {
            BeginError::Refused(reason)
        }
        _ => BeginError::Closed,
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
