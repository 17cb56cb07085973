//! The engine's stream operations: accept, read, write and end. None of them blocks. A read or
//! write that cannot proceed returns [`StreamError::Blocked`], and an event says when to try again.

use std::time::{Duration, Instant};

use bytes::Bytes;
use rustbalance_types::copy;

use super::{NativeEngine, TimerTarget, client};
use crate::circuit::Slot;
use crate::event::{CircuitKey, CloseCause, Delivery, StreamError, StreamKey};
use crate::limits;
use crate::message::{DATA_BYTES_MAX, Message, command, reason};
use crate::stream::{SendAllowance, StreamState};

/// The error of a stream that the caller has ended.
const ENDED_LOCALLY: StreamError = StreamError::Closed(CloseCause::Local);

impl NativeEngine {
    /// Returns how many of a circuit's cells the client has acknowledged, and how many are
    /// outstanding. Both are 0 once the circuit has closed.
    pub fn delivery(&self, key: CircuitKey) -> Delivery {
        let client = self.circuits.get(key.0).and_then(|circuit| circuit.client.as_ref());
        client.map_or_else(Delivery::default, |client| Delivery {
            acknowledged_cells: client.window.acknowledged_cells,
            unacknowledged_cells: client.queued_cells() + client.window.unacknowledged_cells(),
            open_streams: client.stream_count,
        })
    }

    /// Accept a stream by sending CONNECTED. A stream that the client has ended meanwhile is
    /// accepted too: its bytes can be read.
    ///
    /// # Errors
    /// If the circuit has closed.
    pub fn accept(&mut self, key: StreamKey, now: Instant) -> Result<(), StreamError> {
        let stream = self.streams.get_mut(key.0).ok_or(ENDED_LOCALLY)?;
        match stream.end {
            Some(StreamError::Ended(_)) => return Ok(()),
            Some(end) => return Err(end),
            None => {}
        }
        let key = stream.circuit;
        let circuit = self.circuits.get_mut(key.0).ok_or(ENDED_LOCALLY)?;
        let client = circuit.client.as_mut().ok_or(ENDED_LOCALLY)?;
        let link = self.links.get(circuit.link.0);
        let is_congested = link.is_some_and(|link| link.review.counts_answers);
        client.queue_connected(stream.id, is_congested, &mut self.memory);
        stream.is_accepted = true;
        client.queue_flow_control(stream, &mut self.memory);
        if client.answer.is_open() {
            self.schedule(key, now);
        } else {
            self.change_answer(key, now, |client| client.answer.begin(now));
        }
        Ok(())
    }

    /// Copy received bytes into `buffer`, and return how many. Returns 0 after an END with the
    /// reason DONE.
    ///
    /// # Errors
    /// [`StreamError`], once all bytes are read.
    pub fn read(
        &mut self,
        key: StreamKey,
        buffer: &mut [u8],
        now: Instant,
    ) -> Result<usize, StreamError> {
        let stream = self.streams.get_mut(key.0).ok_or(ENDED_LOCALLY)?;
        let unread = stream.unread.as_slice();
        if unread.is_empty() {
            stream.reader_waits = stream.end.is_none();
            return match stream.end {
                Some(StreamError::Ended(reason::DONE)) => Ok(0),
                end => Err(end.unwrap_or(StreamError::Blocked)),
            };
        }
        let length = copy::fill(buffer, unread);
        stream.unread.consume(length, &mut self.memory);
        self.note_read(key, now);
        Ok(length)
    }

    /// Take all received bytes, without a copy. Returns `None` if their number is outside
    /// `limits::TAKE_UNREAD_BYTES`, or if a part of the buffer was already read; call
    /// [`NativeEngine::read`] then.
    pub fn take_unread(&mut self, key: StreamKey, now: Instant) -> Option<Vec<u8>> {
        let unread = &mut self.streams.get_mut(key.0)?.unread;
        if !limits::TAKE_UNREAD_BYTES.contains(&unread.as_slice().len()) {
            return None;
        }
        let bytes = unread.take_whole(&mut self.memory)?;
        self.note_read(key, now);
        Some(bytes)
    }

    /// Queue the SENDMEs or the XON that are due after a read.
    fn note_read(&mut self, key: StreamKey, now: Instant) {
        let Some(stream) = self.streams.get_mut(key.0) else { return };
        let circuit = stream.circuit;
        if let Some(client) = client(&mut self.circuits, circuit) {
            client.queue_flow_control(stream, &mut self.memory);
        }
        self.schedule(circuit, now);
    }

    /// Queue as many bytes as flow control allows, and return how many. If the last cell is not
    /// full, later writes add to it as long as it has not been sent.
    ///
    /// # Errors
    /// [`StreamError`].
    pub fn write(
        &mut self,
        key: StreamKey,
        bytes: &[u8],
        now: Instant,
    ) -> Result<usize, StreamError> {
        self.queue_write(key, bytes, None, now)
    }

    /// [`NativeEngine::write`] that keeps a reference to the bytes until they are sent, instead of
    /// a copy. Their buffer must be no larger than [`limits::SHARED_BUFFER_BYTES_MAX`].
    ///
    /// # Errors
    /// [`StreamError`].
    pub fn write_shared(
        &mut self,
        key: StreamKey,
        bytes: &Bytes,
        now: Instant,
    ) -> Result<usize, StreamError> {
        self.queue_write(key, bytes, Some(bytes), now)
    }

    /// Implements [`NativeEngine::write`] and [`NativeEngine::write_shared`]. `owner`, if given, is
    /// the buffer that contains `bytes`; the queue may then keep a reference to it instead of a
    /// copy.
    fn queue_write(
        &mut self,
        key: StreamKey,
        bytes: &[u8],
        owner: Option<&Bytes>,
        now: Instant,
    ) -> Result<usize, StreamError> {
        let stream = self.streams.get_mut(key.0).ok_or(ENDED_LOCALLY)?;
        stream.end.map_or(Ok(()), Err)?;
        let circuit = stream.circuit;
        let client = client(&mut self.circuits, circuit).ok_or(ENDED_LOCALLY)?;
        if bytes.is_empty() {
            return Ok(0);
        }
        stream.writer_waits = true;
        let (stream_cells_max, length) = match stream.flow.allowance(bytes.len(), now) {
            SendAllowance::Now(cells, length) => (cells, length),
            SendAllowance::Stopped => return Err(StreamError::Blocked),
            SendAllowance::At(at) => {
                if !std::mem::replace(&mut stream.has_timer, true) {
                    self.timers.insert((at, TimerTarget::Rate(key)));
                }
                return Err(StreamError::Blocked);
            }
        };
        // When several streams share a circuit, each gets a *turn*: a number of cells that it may
        // write. A stream that has used up its turn stays blocked while the circuit has queued
        // cells. Sending those cells wakes the next writers.
        let turn = stream.turn_cells_left.filter(|turn| *turn > 0 || client.queued_cells() > 0);
        let cells_max = client.room().min(stream_cells_max).min(turn.unwrap_or(usize::MAX));
        // Tell congestion control whether the circuit's window is too small for this write.
        client.window.is_limiting = client.window.room() * DATA_BYTES_MAX < length;
        let memory = &mut self.memory;
        let rng = &mut self.rng;
        let (cells, length) =
            client.queue_data(stream.id, &bytes[..length], owner, cells_max, memory, rng);
        stream.flow.note_sent(cells, length);
        stream.turn_cells_left = turn.map(|turn| turn - cells);
        if length == 0 {
            // `is_queued` means that the stream is in `blocked_writers`. If the stream's own window
            // is empty, the stream stays out of that queue: a SENDME for the stream wakes it.
            if stream_cells_max > 0 && !std::mem::replace(&mut stream.is_queued, true) {
                client.blocked_writers.push_back(key);
            }
            return Err(StreamError::Blocked);
        }
        stream.writer_waits = false;
        if let Some(answer) = self.schedule(circuit, now) {
            answer.note_data(now);
        }
        self.enforce_memory_limit();
        Ok(length)
    }

    /// End a stream, and remove it. Bytes that were already written are still sent. The client gets
    /// an END with this reason unless it has ended the stream itself.
    pub fn end(&mut self, key: StreamKey, reason: u8, now: Instant) {
        let Some(mut stream) = self.streams.remove(key.0) else { return };
        stream.unread.clear(&mut self.memory);
        let Some(client) = client(&mut self.circuits, stream.circuit) else { return };
        // The stream no longer holds back the circuit's SENDMEs with its unread bytes.
        client.update_overfull(&mut stream, &mut self.memory);
        client.has_woken_writer = false;
        if stream.is_queued {
            client.blocked_writers.retain(|writer| *writer != key);
        }
        if stream.end.is_none() {
            client.stream_count -= 1;
            self.send_end(&stream, reason, now);
            self.schedule(stream.circuit, now);
        }
    }

    /// Queue an END, and mark the stream ID as half closed, so that cells that the client sends
    /// before it sees the END are dropped.
    pub(super) fn send_end(&mut self, stream: &StreamState, reason: u8, now: Instant) {
        let Some(client) = client(&mut self.circuits, stream.circuit) else { return };
        let end = Message { command: command::END, stream: stream.id, data: &[reason] };
        client.queue_message(&end, &mut self.memory);
        if let Some(outgoing) = &mut client.outgoing {
            outgoing.note_ended();
            return client.remove_slot(stream.id, &mut self.memory);
        }
        let until = now + Duration::from_secs(limits::HALF_CLOSED_SECONDS);
        let flow = stream.flow.ended(client.window.congestion_control());
        client.set_slot(stream.id, Slot::HalfClosed { until, flow }, &mut self.memory, now);
    }
}
