//! A circuit on which we are the client of an onion service (rend-spec-v3, section 4). It runs on
//! the native circuit engine if the calling core has one, and otherwise on [`arti`].
//! `rustbalance_onion::client` performs the steps, and sets their time limits.

mod arti;
mod native;

use std::sync::Arc;

use rustbalance_circuit::StreamError;
use rustbalance_types::stream::OnionStream;
use tor_cell::relaycell::msg::EndReason;
use tor_linkspec::{CircTarget, EncodedLinkSpec};
use tor_llcrypto::pk::curve25519;
use tor_netdir::params::NetParameters;
use tor_proto::client::circuit::handshake::KeyGenerator as _;
use tor_proto::client::circuit::handshake::hs_ntor::HsNtorClientState;

use self::arti::ArtiOutgoing;
use super::CircuitError;
use crate::engine::NativeCircuit;
use crate::stack::CircuitPool;

/// The bytes of the virtual hop's keys.
const HOP_KEY_BYTES: usize = 128;

/// A circuit to a rendezvous point that has our cookie. Dropping it closes it.
pub struct WaitingCircuit {
    circuit: AnyOutgoing,
    /// The rendezvous point's onion key.
    pub onion_key: curve25519::PublicKey,
    /// The rendezvous point's addresses and identities.
    pub specifiers: Vec<EncodedLinkSpec>,
}

/// A circuit that is joined with a service. It closes when it and its streams are dropped.
pub struct OutgoingCircuit(AnyOutgoing);

enum AnyOutgoing {
    Native(Arc<NativeCircuit>),
    Arti(Box<ArtiOutgoing>),
}

/// Why a stream did not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BeginError {
    /// The service has sent END.
    Refused(EndReason),
    /// The circuit has closed, or has no stream ID left.
    Closed,
}

impl CircuitPool {
    /// Build a circuit to a rendezvous point of our choice, and leave `cookie` there. The caller
    /// must first await [`Self::turn`].
    ///
    /// # Errors
    /// [`CircuitError`].
    pub async fn establish_rendezvous(
        &self,
        cookie: [u8; 20],
    ) -> Result<WaitingCircuit, CircuitError> {
        let netdir = self.netdir()?;
        let Some(engine) = &self.engine else {
            let (circuit, point) = ArtiOutgoing::establish(self, &netdir, cookie).await?;
            return WaitingCircuit::new(AnyOutgoing::Arti(Box::new(circuit)), &point);
        };
        let (circuit, point) = engine.rendezvous_stem(&netdir).await?;
        circuit.establish_rendezvous(&cookie).await?;
        WaitingCircuit::new(AnyOutgoing::Native(Arc::new(circuit)), &point)
    }
}

impl WaitingCircuit {
    fn new(circuit: AnyOutgoing, point: &impl CircTarget) -> Result<WaitingCircuit, CircuitError> {
        let specifiers = point.linkspecs().map_err(super::introduce::not_encoded)?;
        Ok(WaitingCircuit { circuit, onion_key: *point.ntor_onion_key(), specifiers })
    }

    /// Wait for RENDEZVOUS2, verify it, and add the service as the virtual hop with these `params`.
    /// `congestion_control` is whether the introduction has asked for it.
    ///
    /// # Errors
    /// [`CircuitError`].
    pub async fn join(
        mut self,
        handshake: HsNtorClientState,
        params: &NetParameters,
        congestion_control: bool,
    ) -> Result<OutgoingCircuit, CircuitError> {
        let answer = match &mut self.circuit {
            AnyOutgoing::Native(circuit) => circuit.relay_answer().await,
            AnyOutgoing::Arti(circuit) => circuit.answer().await,
        };
        let answer = answer.ok_or(CircuitError::Closed("RENDEZVOUS2"))?;
        let keys = handshake.client_receive_rend(&answer).map_err(|_| CircuitError::Handshake)?;
        match &self.circuit {
            AnyOutgoing::Native(circuit) => {
                let keys = keys.expand(HOP_KEY_BYTES).map_err(|_| CircuitError::Handshake)?;
                let keys = keys.first_chunk().ok_or(CircuitError::Handshake)?;
                circuit.join_service(keys, params, congestion_control)?;
            }
            AnyOutgoing::Arti(circuit) => circuit.join(keys, params, congestion_control).await?,
        }
        Ok(OutgoingCircuit(self.circuit))
    }
}

impl OutgoingCircuit {
    /// Open a stream to `port`. There is no time limit.
    ///
    /// # Errors
    /// [`BeginError`].
    pub async fn begin(&self, port: u16) -> Result<OnionStream, BeginError> {
        let circuit = match &self.0 {
            AnyOutgoing::Native(circuit) => circuit,
            AnyOutgoing::Arti(circuit) => return Box::pin(circuit.begin(port)).await,
        };
        let stream = circuit.begin(port).map_err(|_| BeginError::Closed)?;
        match stream.connected().await {
            Ok(()) => Ok(native::split(stream)),
            Err(StreamError::Ended(reason)) => Err(BeginError::Refused(reason.into())),
            Err(_) => Err(BeginError::Closed),
        }
    }

    /// Whether the circuit has not closed.
    pub fn is_open(&self) -> bool {
        match &self.0 {
            AnyOutgoing::Native(circuit) => circuit.is_open(),
            AnyOutgoing::Arti(circuit) => !circuit.tunnel.is_closed(),
        }
    }

    /// Returns a number that changes whenever the service sends a cell; `None` on arti, which does
    /// not report that.
    pub fn received_cells(&self) -> Option<u32> {
        match &self.0 {
            AnyOutgoing::Native(circuit) => circuit.received_cells(),
            AnyOutgoing::Arti(_) => None,
        }
    }

    /// Close the circuit, with its streams.
    pub fn close(&self) {
        match &self.0 {
            AnyOutgoing::Native(circuit) => circuit.close(),
            AnyOutgoing::Arti(circuit) => circuit.tunnel.terminate(),
        }
    }
}
