//! Lets an embedding program serve clients' streams with axum. The streams come from an [`Inbox`],
//! the queue of a backend inside this process.

use std::io;
use std::sync::Arc;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use rustbalance_types::stream::CircuitId;

use super::{HandlerStream, Inbox};

/// An [`Inbox`] as an axum listener: `axum::serve(OnionListener::from(inbox), router)`.
///
/// A route can extract the client's circuit as `ConnectInfo<OnionPeer>`, if the router is served
/// with `into_make_service_with_connect_info::<OnionPeer>()`. Use [`OnionOrigin`] instead to get
/// the service's name too.
///
/// When the onion service ends, axum would wait for further streams for ever. So pass
/// `Running::ended` to axum as its graceful shutdown signal.
#[derive(Debug)]
pub struct OnionListener(Inbox);

impl From<Inbox> for OnionListener {
    fn from(inbox: Inbox) -> OnionListener {
        OnionListener(inbox)
    }
}

impl Listener for OnionListener {
    type Io = HandlerStream;
    type Addr = CircuitId;

    async fn accept(&mut self) -> (HandlerStream, CircuitId) {
        match self.0.next().await {
            Some(stream) => {
                let circuit = stream.circuit_id();
                (stream, circuit)
            }
            None => std::future::pending().await,
        }
    }

    /// Always fails: an inbox has no local address.
    fn local_addr(&self) -> io::Result<CircuitId> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// The circuit that carried a request, for axum's `ConnectInfo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OnionPeer(pub CircuitId);

impl Connected<IncomingStream<'_, OnionListener>> for OnionPeer {
    fn connect_info(stream: IncomingStream<'_, OnionListener>) -> OnionPeer {
        OnionPeer(*stream.remote_addr())
    }
}

/// The circuit and the service of a request, for axum's `ConnectInfo`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct OnionOrigin {
    /// The client's circuit.
    pub circuit: CircuitId,
    /// The name of the service that the client has connected to.
    pub service: Arc<str>,
}

impl Connected<IncomingStream<'_, OnionListener>> for OnionOrigin {
    fn connect_info(stream: IncomingStream<'_, OnionListener>) -> OnionOrigin {
        OnionOrigin { circuit: stream.io().circuit, service: Arc::clone(&stream.io().service) }
    }
}
