//! Handles the cells that relays send on a circuit that is not joined with a client. These are
//! replies to handshakes, and the messages of an introduction point. Any other cell ends the
//! circuit.

use super::Engine;
use crate::cell::{self, BODY_AT, COMMAND_AT, Cell};
use crate::circuit::{Circuit, PointState};
use crate::event::{CircuitKey, CloseCause, Event};
use crate::message::{self, Message, command};

impl Engine {
    /// Handle a cell of a circuit that has no client.
    pub(super) fn receive_from_relay(
        &mut self,
        key: CircuitKey,
        cell: &mut Cell,
    ) -> Result<(), CloseCause> {
        let Some(circuit) = self.circuits.get_mut(key.0) else { return Ok(()) };
        // A circuit has one layer of encryption for each relay that has completed its handshake.
        // The first relay's CREATED2 is treated as an EXTENDED2, which has the same payload.
        let message = match (cell[COMMAND_AT], circuit.layers.len()) {
            (cell::command::CREATED2, 0) => {
                Message { command: command::EXTENDED2, stream: 0, data: &cell[BODY_AT..] }
            }
            (cell::command::DESTROY, 0) => return Err(CloseCause::Refused),
            (cell::command::DESTROY, _) => return Err(CloseCause::Destroyed),
            (cell::command::RELAY, 1..) => message_of_last_relay(circuit, cell)?,
            _ => return Err(CloseCause::Unexpected),
        };
        // `circuit.point` is set once the last relay was asked to be an introduction point.
        match (message.command, circuit.pending_handshake.take(), circuit.point) {
            (command::EXTENDED2, Some((handshake, sendme_inc)), _) => {
                let data = message::length_prefixed(message.data).ok_or(CloseCause::Handshake)?;
                let finished = handshake.finish(self.backend, data, sendme_inc);
                let (layer, binding) = finished.map_err(|_| CloseCause::Handshake)?;
                circuit.layers.push(layer);
                circuit.binding = binding;
                self.events.push_back(Event::Extended(key));
            }
            (command::INTRO_ESTABLISHED, _, Some(PointState::Requested)) => {
                circuit.point = Some(PointState::Established);
                self.events.push_back(Event::Established(key));
            }
            (command::INTRODUCE2, _, Some(PointState::Established)) => {
                self.introductions.push_back((key, message.data.to_vec()));
            }
            _ => return Err(close_cause_for(Some(message))),
        }
        Ok(())
    }
}

/// Decrypt a RELAY cell, which has to come from the last relay and belong to no stream.
fn message_of_last_relay<'a>(
    circuit: &mut Circuit,
    cell: &'a mut Cell,
) -> Result<Message<'a>, CloseCause> {
    let cells = std::slice::from_mut(cell);
    let sender = circuit.layers.iter_mut().position(|layer| layer.decrypt(cells).is_some());
    let sender = sender.ok_or(CloseCause::Digest)?;
    match relay_message(cell, circuit.layers[sender].is_cgo()) {
        Some(message @ Message { stream: 0, .. }) if sender + 1 == circuit.layers.len() => {
            Ok(message)
        }
        unexpected => Err(close_cause_for(unexpected)),
    }
}

/// Parses a cell that a relay has sent, after decryption. `is_cgo` says whether that relay uses the
/// cell format of Counter Galois Onion (proposal 359).
pub(super) fn relay_message(cell: &Cell, is_cgo: bool) -> Option<Message<'_>> {
    if is_cgo { Message::of_cgo(cell) } else { Message::of_tor1(cell) }
}

/// Returns the cause for closing a circuit on which a relay has sent an unexpected message.
pub(super) fn close_cause_for(message: Option<Message<'_>>) -> CloseCause {
    match message {
        Some(Message { command: command::TRUNCATED, .. }) => CloseCause::Truncated,
        _ => CloseCause::Unexpected,
    }
}
