//! The engine's methods that build a circuit (tor-spec, "Creating circuits"). A built circuit is
//! then joined with a client's circuit, or its last relay is made an introduction point
//! (rend-spec). [`super::handshakes`] computes the handshakes, and [`super::answers`] receives the
//! relays' replies.

use std::time::Instant;

use rand::RngExt as _;

use super::{Hop, NativeEngine};
use crate::answer::ClientArrival;
use crate::circuit::{Circuit, Client, PendingHandshake, PointState};
use crate::congestion::CircuitWindow;
use crate::crypto::VirtualHop;
use crate::event::{CircuitKey, LinkKey};
use crate::handshake::{Binding, padded_answer};
use crate::message::{self, Message, command};
use crate::parameters::Parameters;

/// Our circuit IDs: the side that has opened a link uses the IDs with the high bit set.
const CIRCUIT_IDS: std::ops::RangeInclusive<u32> = 0x8000_0000..=u32::MAX;

/// The parameters for joining a circuit with a client that waits at its last relay, the rendezvous
/// point.
pub struct Rendezvous<'a> {
    /// The client's rendezvous cookie.
    pub cookie: &'a [u8; 20],
    /// The service's reply in the handshake with the client.
    pub answer: &'a [u8; 64],
    /// The keys of the virtual hop: the layer of encryption between service and client.
    pub keys: &'a [u8; 128],
    /// The flow-control parameters of the virtual hop.
    pub parameters: Parameters,
    /// The most streams that the client may have open at once.
    pub streams_max: u32,
    /// The service, the time and the effort of the client's introduction.
    pub arrival: ClientArrival,
}

/// Why a step of building a circuit failed; no cell was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// The link or the circuit has closed.
    #[error("the link or the circuit has closed")]
    Closed,
    /// The circuit is being extended, or already serves a client or an introduction point.
    #[error("the circuit waits for a relay, or is in use")]
    Busy,
    /// The link specifiers leave no room for the handshake.
    #[error("the link specifiers do not fit into a cell")]
    TooLong,
}

impl NativeEngine {
    /// Begin a circuit whose first hop is the relay at the other end of `link`. The event
    /// `Extended` or `Closed` follows.
    ///
    /// # Errors
    /// [`BuildError`].
    pub fn create(&mut self, link: LinkKey, hop: &Hop) -> Result<CircuitKey, BuildError> {
        let link_state = self.links.get_mut(link.0).ok_or(BuildError::Closed)?;
        let mut id = self.rng.random_range(CIRCUIT_IDS);
        while link_state.circuits.contains_key(&id) {
            id = self.rng.random_range(CIRCUIT_IDS);
        }
        let circuit = Circuit {
            link,
            id,
            layers: Vec::new(),
            pending_handshake: Some(PendingHandshake::Queued),
            binding: Binding::default(),
            point: None,
            client: None,
        };
        let key = CircuitKey(self.circuits.insert(circuit));
        link_state.circuits.insert(id, key);
        self.queue_handshake(key, link, hop);
        Ok(key)
    }

    /// Extend the circuit to one more relay. The event `Extended` or `Closed` follows.
    ///
    /// # Errors
    /// [`BuildError`]; the circuit is unchanged.
    pub fn extend(&mut self, key: CircuitKey, hop: &Hop) -> Result<(), BuildError> {
        let circuit = self.unused_circuit(key)?;
        if hop.link_specifiers.len() + hop.handshake.request_bytes() > message::RELAY_DATA_BYTES_MAX
        {
            return Err(BuildError::TooLong);
        }
        circuit.pending_handshake = Some(PendingHandshake::Queued);
        let link = circuit.link;
        self.queue_handshake(key, link, hop);
        Ok(())
    }

    /// Add a client as the virtual hop, and send RENDEZVOUS1 to the last relay.
    ///
    /// # Errors
    /// [`BuildError`]; the circuit is unchanged.
    pub fn join_client(
        &mut self,
        key: CircuitKey,
        rendezvous: &Rendezvous<'_>,
        now: Instant,
    ) -> Result<(), BuildError> {
        let hop = VirtualHop::new(self.backend, rendezvous.keys);
        let data =
            [&rendezvous.cookie[..], &padded_answer(rendezvous.answer, &mut self.rng)].concat();
        let circuit = self.send_to_last_relay(key, command::RENDEZVOUS1, &data)?;
        let window = CircuitWindow::new(&rendezvous.parameters);
        let Rendezvous { streams_max, arrival, .. } = *rendezvous;
        let client = Client::new(circuit.id, hop, window, streams_max, arrival, now);
        circuit.client = Some(Box::new(client));
        Ok(())
    }

    /// Returns tor-spec's KH for the circuit's last relay. That secret comes from the handshake
    /// with the relay, and authenticates an ESTABLISH_INTRO.
    pub fn binding(&self, key: CircuitKey) -> Option<Binding> {
        Some(self.circuits.get(key.0)?.binding.clone())
    }

    /// Send the last relay an ESTABLISH_INTRO. The event `Established` or `Closed` follows.
    ///
    /// # Errors
    /// [`BuildError`]; the circuit is unchanged.
    pub fn establish(&mut self, key: CircuitKey, data: &[u8]) -> Result<(), BuildError> {
        let circuit = self.send_to_last_relay(key, command::ESTABLISH_INTRO, data)?;
        circuit.point = Some(PointState::Requested);
        Ok(())
    }

    /// Returns a circuit that is neither being extended nor in use.
    pub(super) fn unused_circuit(&mut self, key: CircuitKey) -> Result<&mut Circuit, BuildError> {
        let circuit = self.circuits.get_mut(key.0).ok_or(BuildError::Closed)?;
        let is_busy = circuit.pending_handshake.is_some()
            || circuit.client.is_some()
            || circuit.point.is_some();
        if is_busy { Err(BuildError::Busy) } else { Ok(circuit) }
    }

    /// Send a message to the last relay of a circuit that is neither being extended nor in use.
    pub(super) fn send_to_last_relay(
        &mut self,
        key: CircuitKey,
        command: u8,
        data: &[u8],
    ) -> Result<&mut Circuit, BuildError> {
        self.unused_circuit(key)?;
        let circuit = self.circuits.get_mut(key.0).ok_or(BuildError::Closed)?;
        let link = self.links.get_mut(circuit.link.0).ok_or(BuildError::Closed)?;
        if data.len() > message::RELAY_DATA_BYTES_MAX {
            return Err(BuildError::TooLong);
        }
        let message = Message { command, stream: 0, data };
        link.control_cells.extend(circuit.cell_for_last_relay(&message, &mut self.rng));
        link.mark_sendable(circuit.link, &mut self.sendable);
        Ok(circuit)
    }
}
