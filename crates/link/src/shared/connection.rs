//! Joins a link's socket, TLS session and multiplexer. A [`LinkConnection`] encrypts and sends
//! cells, and queues received cells for the link's *parties*: arti and the circuit engines. Each
//! engine is attached through a numbered *port*.
//!
//! The link's task calls this module, and so does an engine on the same core as the task. Waking
//! the parties is left to the task.

mod forwarding;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustbalance_circuit::cell::{CELL_BYTES, COMMAND_AT, command};
use rustbalance_runtime::ring::pool;
use rustbalance_runtime::time;

use self::forwarding::Forwarding;
use super::engine_queues::PortState;
use super::parties::LinkParties;
use crate::creates::FirstHopObserver;
use crate::limits;
use crate::multiplexer::Multiplexer;
use crate::stream::LinkStream;
use crate::tls::{Plaintext, RecordError, SealedBytes, TlsSession, sealed_bytes_max};
use crate::transcript::Transcript;

/// The state of an open link.
pub(crate) struct LinkConnection {
    pub(crate) stream: LinkStream,
    /// `None` while another process has the TLS state. `stream` is then the unix
    /// socket to that process.
    session: Option<TlsSession>,
    /// The state for sharing the link with another process.
    forwarding: Forwarding,
    multiplexer: Multiplexer,
    pub(super) parties: LinkParties,
    /// arti's NETINFO, which waits to share a record with the next cells, and the end of that wait.
    held_netinfo: Option<(Vec<u8>, Instant)>,
    /// The bytes of all cells that were sent.
    pub(super) sent_bytes: u64,
    /// The number of the port that was attached last.
    last_port: u32,
    /// Scratch buffers. They are empty between calls, and are kept to reuse their allocations.
    sealed: SealedBytes,
    plaintext: Plaintext,
}

impl LinkConnection {
    pub(super) fn new(
        stream: LinkStream,
        session: Option<TlsSession>,
        certificate: Vec<u8>,
    ) -> LinkConnection {
        let observer = FirstHopObserver::new(stream.record());
        LinkConnection {
            parties: LinkParties::new(observer, Transcript::new(certificate)),
            stream,
            session,
            forwarding: Forwarding::default(),
            multiplexer: Multiplexer::default(),
            held_netinfo: None,
            sent_bytes: 0,
            last_port: 0,
            sealed: SealedBytes::default(),
            plaintext: Plaintext::default(),
        }
    }

    /// Returns the recording of the link's handshake, which is needed for a hand-over.
    pub(crate) fn transcript(&mut self) -> &mut Transcript {
        &mut self.parties.transcript
    }

    /// Adds an engine's port and returns its number, or `None` if the link has too many ports.
    /// `padding_range` is the shortest and the longest idle time before a PADDING cell is sent.
    pub(super) fn attach(
        &mut self,
        port: &Arc<PortState>,
        padding_range: (Duration, Duration),
    ) -> Option<u32> {
        let has_room = self.parties.engines.ports.len() < limits::ENGINES_MAX;
        self.last_port = self.last_port.checked_add(1).filter(|_| has_room)?;
        self.parties.engines.ports.insert(self.last_port, Arc::clone(port));
        self.multiplexer.take_over_padding(padding_range);
        Some(self.last_port)
    }

    /// Remove a port, and destroy its circuits.
    pub(super) fn detach(&mut self, port: u32) {
        let mut outgoing = Vec::new();
        self.parties.engines.ports.remove(&port);
        self.multiplexer.remove_engine(port, &mut outgoing, time::cached_now(), &mut self.parties);
        self.send(outgoing);
    }

    pub(super) fn send_for_engine(&mut self, port: u32, mut batch: Vec<u8>) {
        self.multiplexer.send_for_engine(port, &mut batch, time::cached_now(), &mut self.parties);
        self.send(batch);
    }

    pub(super) fn send_for_arti(&mut self, bytes: &[u8]) {
        let mut outgoing = pool::take(sealed_bytes_max(bytes.len()));
        self.multiplexer.send_for_arti(bytes, &mut outgoing, time::cached_now(), &mut self.parties);
        let is_netinfo = outgoing.len() == CELL_BYTES && outgoing[COMMAND_AT] == command::NETINFO;
        if is_netinfo && !self.has_guest() {
            let due = time::cached_now() + Duration::from_millis(limits::NETINFO_HELD_MS);
            self.held_netinfo = Some((outgoing, due));
        } else {
            self.send(outgoing);
        }
    }

    /// Sends a NETINFO that no cell has followed in time. Returns the deadline for the next call.
    pub(super) fn release_netinfo(&mut self) -> Option<Instant> {
        let due = self.held_netinfo.as_ref()?.1;
        if due > time::cached_now() {
            return Some(due);
        }
        self.send_netinfo();
        None
    }

    fn send_netinfo(&mut self) {
        if let Some((netinfo, _)) = self.held_netinfo.take() {
            self.send(netinfo);
        }
    }

    /// Sends a PADDING if one is due. Returns the deadline for the next call.
    pub(super) fn pad(&mut self) -> Option<Instant> {
        let mut outgoing = Vec::new();
        let due = self.multiplexer.pad(&mut outgoing, time::cached_now(), &mut rand::rng());
        if !self.is_handing_over() {
            self.send(outgoing);
        }
        due
    }

    /// Sends a PADDING if the link has been idle for long. Returns the deadline for the next call.
    pub(super) fn keep_alive(&mut self) -> Instant {
        let mut outgoing = Vec::new();
        let due = self.multiplexer.keep_alive(&mut outgoing, time::cached_now());
        if !self.is_handing_over() {
            self.send(outgoing);
        }
        due
    }

    /// Decrypts a buffer of received bytes, and routes its cells. Returns `false` if the relay has
    /// closed the link.
    pub(super) fn receive(&mut self, mut received: Vec<u8>) -> io::Result<bool> {
        let Some(session) = &mut self.session else {
            return self.receive_forwarded(received).map(|()| true);
        };
        let opened = session.open(&mut received, &mut self.plaintext, &mut self.sealed);
        self.send_sealed();
        if !self.plaintext.is_empty() {
            self.parties.observer.note_alive();
        }
        let Plaintext { copied, in_place } = &mut self.plaintext;
        let now = time::cached_now();
        let copied = Bytes::from(std::mem::take(copied));
        self.parties
            .with_buffer(&copied, |parties| self.multiplexer.receive(&copied, now, parties));
        let received = pool::share(received);
        self.parties.with_buffer(&received, |parties| {
            in_place
                .drain(..)
                .for_each(|data| self.multiplexer.receive(&received[data], now, parties));
        });
        opened
    }

    /// Answers the end of a TCP connection that has come without TLS's closing alert. That is how C
    /// tor closes every link, and the OpenSSL at the other end answers with an alert.
    pub(super) fn answer_end_of_file(&mut self) {
        if let Some(TlsSession::InPlace(layer)) = &mut self.session {
            layer.seal_alert(RecordError::Decode, &mut self.sealed);
            self.send_sealed();
        }
    }

    /// Encrypts cells in place and sends them. While another process has the TLS state, the cells
    /// go to that process without TLS.
    fn send(&mut self, mut cells: Vec<u8>) {
        if self.stream.is_process_ending() && !self.has_guest() && !self.is_guest() {
            return;
        }
        if let Some((netinfo, _)) = self.held_netinfo.take_if(|_| !cells.is_empty()) {
            cells.splice(..0, netinfo);
        }
        let length = cells.len();
        self.sent_bytes += length as u64;
        self.sealed.buffer = cells;
        match &mut self.session {
            Some(session) => session.seal(&mut self.sealed),
            None => self.sealed.parts.push(0..length),
        }
        self.send_sealed();
    }

    /// Sends the bytes that `self.sealed` has collected, and empties it.
    fn send_sealed(&mut self) {
        let buffer = std::mem::take(&mut self.sealed.buffer);
        if !buffer.is_empty() {
            self.stream.send_parts(buffer, &self.sealed.parts);
        }
        self.sealed.parts.clear();
    }
}
