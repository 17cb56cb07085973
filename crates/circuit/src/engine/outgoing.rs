//! The engine as the client of another onion service (rend-spec, "The rendezvous protocol"). Such a
//! circuit is *outgoing*. Once it is joined, it has the same state and flow control as a client's
//! circuit, with the service in the client's place. Only the streams are begun by us.
//!
//! An outgoing circuit carries the streams of many visitors, so no stream may harm the others. A
//! stream that is not read holds back no SENDME, and the memory limit ends that stream alone.

use std::time::Instant;

use rand::RngExt as _;

use super::{BuildError, NativeEngine, client, mark_ended, wake_writer};
use crate::answer::{ClientArrival, ServiceKey};
use crate::circuit::{Client, PointState, Slot};
use crate::congestion::CircuitWindow;
use crate::crypto::VirtualHop;
use crate::event::{CircuitKey, CloseCause, StreamError, StreamKey};
use crate::message::{Message, command, reason};
use crate::outgoing::Outgoing;
use crate::parameters::Parameters;
use crate::stream::StreamState;

impl NativeEngine {
    /// Send the last relay an ESTABLISH_RENDEZVOUS. The event `Established` or `Closed` follows,
    /// and later [`NativeEngine::poll_relay_message`] has the data of the RENDEZVOUS2.
    ///
    /// # Errors
    /// [`BuildError`]; the circuit is unchanged.
    pub fn establish_rendezvous(
        &mut self,
        key: CircuitKey,
        cookie: &[u8; 20],
    ) -> Result<(), BuildError> {
        let circuit = self.send_to_last_relay(key, command::ESTABLISH_RENDEZVOUS, cookie)?;
        circuit.point = Some(PointState::RendezvousRequested);
        Ok(())
    }

    /// Send the last relay an INTRODUCE1. Later, [`NativeEngine::poll_relay_message`] has the data
    /// of the INTRODUCE_ACK.
    ///
    /// # Errors
    /// [`BuildError`]; the circuit is unchanged.
    pub fn introduce(&mut self, key: CircuitKey, data: &[u8]) -> Result<(), BuildError> {
        let circuit = self.send_to_last_relay(key, command::INTRODUCE1, data)?;
        circuit.point = Some(PointState::Introduced);
        Ok(())
    }

    /// Add a service as the virtual hop, with the `keys` that its RENDEZVOUS2 has yielded.
    ///
    /// # Errors
    /// [`BuildError`]; the circuit is unchanged.
    pub fn join_service(
        &mut self,
        key: CircuitKey,
        keys: &[u8; 128],
        parameters: &Parameters,
        now: Instant,
    ) -> Result<(), BuildError> {
        let hop = VirtualHop::of_client(self.backend, keys);
        let id_offset = self.rng.random_range(0..u16::MAX);
        let circuit = self.unused_circuit(key)?;
        let arrival = ClientArrival { service: ServiceKey::OUTGOING, at: now, effort: 0 };
        let mut service =
            Client::new(circuit.id, hop, CircuitWindow::new(parameters), 0, arrival, now);
        service.outgoing = Some(Box::new(Outgoing::new(id_offset)));
        circuit.client = Some(Box::new(service));
        Ok(())
    }

    /// Begin a stream to `port` of the service. [`NativeEngine::connected`] has the answer.
    ///
    /// # Errors
    /// If the circuit has closed, is not outgoing, or has used all stream IDs.
    pub fn begin(
        &mut self,
        circuit: CircuitKey,
        port: u16,
        now: Instant,
    ) -> Result<StreamKey, BuildError> {
        let service = client(&mut self.circuits, circuit).ok_or(BuildError::Closed)?;
        let id = service.outgoing.as_mut().and_then(|outgoing| outgoing.next_id());
        let id = id.ok_or(BuildError::Busy)?;
        let stream = StreamState::new(circuit, id, service.window.congestion_control());
        let stream = StreamKey(self.streams.insert(stream));
        service.stream_count += 1;
        service.set_slot(id, Slot::Open(stream), &mut self.memory, now);
        // No address and no flags, as from every client of an onion service.
        let target = format!(":{port}\0");
        let begin = Message { command: command::BEGIN, stream: id, data: target.as_bytes() };
        service.queue_message(&begin, &mut self.memory);
        self.schedule(circuit, now);
        Ok(stream)
    }

    /// Succeeds once the service has answered a BEGIN with CONNECTED.
    ///
    /// # Errors
    /// [`StreamError`]; after `Blocked`, the event `Writable` follows.
    pub fn connected(&mut self, key: StreamKey) -> Result<(), StreamError> {
        let stream = self.streams.get_mut(key.0).ok_or(StreamError::Closed(CloseCause::Local))?;
        if stream.is_accepted {
            return Ok(());
        }
        stream.writer_waits = stream.end.is_none();
        Err(stream.end.unwrap_or(StreamError::Blocked))
    }

    /// Returns how many messages for streams an outgoing circuit has received; wraps around.
    pub fn received_cells(&self, key: CircuitKey) -> Option<u32> {
        Some(self.circuits.get(key.0)?.client.as_ref()?.outgoing.as_ref()?.received_cells)
    }

    /// Handle a service's message for a stream. A message for a stream that has ended is dropped,
    /// however late it comes: closing the circuit would cut the other visitors.
    pub(super) fn handle_service_message(
        &mut self,
        circuit: CircuitKey,
        message: &Message<'_>,
        now: Instant,
    ) -> Result<(), CloseCause> {
        let Some(service) = client(&mut self.circuits, circuit) else { return Ok(()) };
        let Some(outgoing) = &mut service.outgoing else { return Ok(()) };
        outgoing.received_cells = outgoing.received_cells.wrapping_add(1);
        let Some(&Slot::Open(key)) = service.slots.get(&message.stream) else {
            return outgoing.note_late_cell().then_some(()).ok_or(CloseCause::NoStream);
        };
        let Some(stream) = self.streams.get_mut(key.0) else { return Ok(()) };
        match (message.command, stream.is_accepted) {
            (command::CONNECTED, false) => {
                stream.is_accepted = true;
                wake_writer(key, stream, &mut self.events);
                return Ok(());
            }
            (command::END, _) => service.remove_slot(message.stream, &mut self.memory),
            (command::CONNECTED, true) | (_, false) => return Err(CloseCause::Unexpected),
            _ => {}
        }
        self.deliver_to_stream(key, message, now)
    }

    /// End one stream of an outgoing circuit, whose unread bytes take too much memory.
    pub(super) fn evict_stream(&mut self, key: StreamKey) {
        let Some(stream) = self.streams.get_mut(key.0) else { return };
        let circuit = stream.circuit;
        let Some(service) = client(&mut self.circuits, circuit) else { return };
        let was_open = stream.end.is_none();
        stream.unread.clear(&mut self.memory);
        mark_ended(key, stream, StreamError::Closed(CloseCause::Memory), &mut self.events);
        if was_open {
            service.stream_count -= 1;
            service.outgoing.iter_mut().for_each(|outgoing| outgoing.note_ended());
            service.remove_slot(stream.id, &mut self.memory);
            let end = Message { command: command::END, stream: stream.id, data: &[reason::MISC] };
            service.queue_message(&end, &mut self.memory);
            // The stream has unread bytes, so cells were received.
            if let Some(now) = self.received_at {
                self.schedule(circuit, now);
            }
        }
    }
}

#[cfg(test)]
mod tests;
