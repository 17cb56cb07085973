//! Computes the handshakes of several circuits together, because key agreements are faster in
//! groups.
//!
//! A queued handshake begins when the engine next makes a batch of cells. It is finished in the
//! same call that receives its reply. So no handshake is delayed to fill a group: groups form only
//! when a core has several handshakes to do at the same moment.

use super::{Hop, NativeEngine};
use crate::cell::{self, BODY_AT};
use crate::circuit::PendingHandshake;
use crate::event::{CircuitKey, CloseCause, EngineEvent, LinkKey};
use crate::handshake::Handshake;
use crate::message::{Message, command};

impl NativeEngine {
    /// Queues a circuit's handshake with `hop`. It begins before the next batch of cells is made.
    pub(super) fn queue_handshake(&mut self, key: CircuitKey, link: LinkKey, hop: &Hop) {
        let Some(link_state) = self.links.get_mut(link.0) else { return };
        link_state.queued_handshakes += 1;
        link_state.mark_sendable(link, &mut self.sendable);
        self.queued_handshakes.push((key, link, hop.clone()));
    }

    /// Turns each queued handshake into a CREATE2 or an EXTEND2. If a relay's key is unusable, its
    /// circuit is closed.
    pub(super) fn begin_handshakes(&mut self) {
        let mut queued = std::mem::take(&mut self.queued_handshakes);
        queued.retain(|(key, link, _)| {
            self.links.get_mut(link.0).into_iter().for_each(|link| link.queued_handshakes -= 1);
            self.circuits.get(key.0).is_some()
        });
        if queued.is_empty() {
            return;
        }
        let relays = Vec::from_iter(queued.iter().map(|(.., hop)| (hop.handshake, &hop.keys)));
        let begun = Handshake::begin_all(self.backend, &relays, &mut self.rng);
        for ((key, _, hop), begun) in queued.into_iter().zip(begun) {
            match begun {
                Ok((handshake, request)) => self.send_handshake(key, hop, handshake, &request),
                Err(_) => self.close_with(key, CloseCause::Handshake),
            }
        }
    }

    /// Checks the replies that were received. Each adds a hop to its circuit, or closes it.
    pub(super) fn finish_handshakes(&mut self) {
        if self.replies.is_empty() {
            return;
        }
        let received = std::mem::take(&mut self.replies);
        let replies = Vec::from_iter(received.iter().map(|(_, reply)| reply));
        Handshake::finish_all(self.backend, &replies, |index, finished| {
            let (key, _) = received[index];
            match (self.circuits.get_mut(key.0), finished) {
                (Some(circuit), Ok((layer, binding))) => {
                    circuit.layers.push(layer);
                    circuit.binding = binding;
                    self.events.push_back(EngineEvent::Extended(key));
                }
                _ => self.close_with(key, CloseCause::Handshake),
            }
        });
    }

    /// Queues the CREATE2 or EXTEND2 with `request`, and stores `handshake` until the reply comes.
    fn send_handshake(
        &mut self,
        key: CircuitKey,
        hop: Hop,
        handshake: Box<Handshake>,
        request: &[u8],
    ) {
        let Some(circuit) = self.circuits.get_mut(key.0) else { return };
        let Some(link) = self.links.get_mut(circuit.link.0) else { return };
        if circuit.layers.is_empty() {
            let mut cell = cell::empty(circuit.id, cell::command::CREATE2);
            cell[BODY_AT..BODY_AT + request.len()].copy_from_slice(request);
            link.control_cells.push_back(cell);
        } else {
            let data = &[&hop.link_specifiers, request].concat();
            let message = Message { command: command::EXTEND2, stream: 0, data };
            link.control_cells.extend(circuit.cell_for_last_relay(&message, &mut self.rng));
        }
        circuit.pending_handshake = Some(PendingHandshake::Sent(handshake, hop.sendme_inc));
    }
}
