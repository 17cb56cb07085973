//! Handles the cells that relays send on a circuit that is not joined with a client. These are
//! replies to handshakes, and the messages of an introduction or rendezvous point. Any other cell
//! ends the circuit.

use super::NativeEngine;
use crate::cell::{self, BODY_AT, COMMAND_AT, Cell};
use crate::circuit::{Circuit, PendingHandshake, PointState};
use crate::crypto::RelayLayer;
use crate::event::{CircuitKey, CloseCause, EngineEvent};
use crate::handshake::HandshakeReply;
use crate::message::{self, Message, command};

impl NativeEngine {
    /// Handle the cells of a circuit that has no client.
    pub(super) fn receive_from_relays(
        &mut self,
        key: CircuitKey,
        cells: &mut [Cell],
    ) -> Result<(), CloseCause> {
        let mut rest = cells;
        while let Some(circuit) = self.circuits.get_mut(key.0) {
            if matches!(circuit.point, Some(PointState::Established)) {
                return self.receive_introductions(key, rest);
            }
            let Some((cell, later)) = rest.split_first_mut() else { break };
            self.receive_from_relay(key, cell)?;
            rest = later;
            // If this cell was a handshake's reply, the next cell needs the layer of the new hop.
            if !rest.is_empty() {
                self.finish_handshakes();
            }
        }
        Ok(())
    }

    /// Handle the cells of an established introduction point. A flood brings many such cells, so
    /// the layers of all relays but the last are removed from the whole batch at once.
    fn receive_introductions(
        &mut self,
        key: CircuitKey,
        cells: &mut [Cell],
    ) -> Result<(), CloseCause> {
        let circuit = self.circuits.get_mut(key.0);
        let Some((last, others)) = circuit.and_then(|circuit| circuit.layers.split_last_mut())
        else {
            return Ok(());
        };
        let (count, close_cause) = remove_layers(others, cells);
        for cell in &mut cells[..count] {
            last.decrypt(std::slice::from_mut(cell)).ok_or(CloseCause::Digest)?;
            match relay_message(cell, last.is_cgo()) {
                Some(Message { command: command::INTRODUCE2, stream: 0, data }) => {
                    self.relay_messages.push_back((key, data.to_vec()));
                }
                unexpected => return Err(close_cause_for(unexpected)),
            }
        }
        close_cause.map_or(Ok(()), Err)
    }

    /// Handle a cell of a circuit that is being built.
    fn receive_from_relay(&mut self, key: CircuitKey, cell: &mut Cell) -> Result<(), CloseCause> {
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
        match (message.command, circuit.pending_handshake.take(), circuit.point) {
            (command::EXTENDED2, Some(PendingHandshake::Sent(handshake, sendme_inc)), _) => {
                let data = message::length_prefixed(message.data).ok_or(CloseCause::Handshake)?;
                let reply = HandshakeReply { handshake, sendme_inc, data: data.to_vec() };
                self.replies.push((key, reply));
            }
            (command::INTRO_ESTABLISHED, _, Some(PointState::Requested)) => {
                circuit.point = Some(PointState::Established);
                self.events.push_back(EngineEvent::Established(key));
            }
            (command::RENDEZVOUS_ESTABLISHED, _, Some(PointState::RendezvousRequested)) => {
                circuit.point = Some(PointState::RendezvousEstablished);
                self.events.push_back(EngineEvent::Established(key));
            }
            (command::RENDEZVOUS2, _, Some(PointState::RendezvousEstablished))
            | (command::INTRODUCE_ACK, _, Some(PointState::Introduced)) => {
                circuit.point = None;
                self.relay_messages.push_back((key, message.data.to_vec()));
            }
            _ => return Err(close_cause_for(Some(message))),
        }
        Ok(())
    }
}

/// Removes the `layers` of relays from cells that must all come from a hop beyond these relays.
///
/// A cell is invalid if it is not RELAY, or if one of these relays has sent it. Returns the number
/// of cells before the first invalid one, and the cause for closing the circuit if there is an
/// invalid cell.
pub(super) fn remove_layers(
    layers: &mut [RelayLayer],
    cells: &mut [Cell],
) -> (usize, Option<CloseCause>) {
    let non_relay = cells.iter().position(|cell| cell[COMMAND_AT] != cell::command::RELAY);
    let mut count = non_relay.unwrap_or(cells.len());
    let mut close_cause = non_relay.map(|at| match cells[at][COMMAND_AT] {
        // A relay replaces the reason of a DESTROY that it passes on, so this one is the first
        // relay's own.
        cell::command::DESTROY if cells[at][BODY_AT] == cell::RESOURCELIMIT => {
            CloseCause::ResourceLimit
        }
        cell::command::DESTROY => CloseCause::Destroyed,
        _ => CloseCause::Unexpected,
    });
    for layer in layers {
        if let Some(at) = layer.decrypt(&mut cells[..count]) {
            close_cause = Some(close_cause_for(relay_message(&cells[at], layer.is_cgo())));
            count = at;
        }
    }
    (count, close_cause)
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
fn relay_message(cell: &Cell, is_cgo: bool) -> Option<Message<'_>> {
    if is_cgo { Message::of_cgo(cell) } else { Message::of_tor1(cell) }
}

/// Returns the cause for closing a circuit on which a relay has sent an unexpected message.
fn close_cause_for(message: Option<Message<'_>>) -> CloseCause {
    match message {
        Some(Message { command: command::TRUNCATED, .. }) => CloseCause::Truncated,
        _ => CloseCause::Unexpected,
    }
}
