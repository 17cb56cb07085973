//! How fast an [`Engine`] sends on the calling thread, for `rustbalance speed`. The one part of
//! this crate that reads a clock.
//!
//! ```text
//!   write --> Engine --transmit--> relays and clients in memory: decrypt, compare every byte
//!               ^------receive---- SENDME
//! ```
//!
//! Only the time inside the engine counts, and only the bytes that a client has found right.

mod far_side;

use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use self::far_side::{FarCircuit, HANDSHAKE_AT};
use crate::cell::{self, COMMAND_AT, Cell};
pub use crate::crypto::Backend;
use crate::handshake::{self, Handshake, HandshakeKind, RelayKeys};
use crate::{Engine, Event, LinkKey, StreamKey};

/// Circuits that send at a time, each with one stream.
const CIRCUITS: usize = 8;
/// Bytes of one write, as a stream reads them from its backend.
const WRITE_BYTES: usize = 32 * 1024;
/// Cells of one batch, as the driver gives them to a link.
const BATCH_CELLS: usize = 252;
/// A stream's bytes repeat after so many: a prime, so that a cell out of place differs.
const PERIOD_BYTES: usize = 251;

/// What one thread has sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throughput {
    /// Bytes of payload that clients have decrypted and found right.
    pub bytes: u64,
    /// The time that the engine took for them, and for their SENDMEs.
    pub engine_time: Duration,
}

/// The engine does not work on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SpeedError {
    /// A circuit or its stream did not open.
    #[error("a circuit could not be built")]
    Build,
    /// A circuit has closed, or its window stays shut.
    #[error("a circuit stopped sending")]
    Stalled,
    /// A cell has a wrong digest, or other bytes than were written.
    #[error("a client received wrong bytes")]
    WrongBytes,
}

/// An engine with its circuits.
struct Workload {
    /// What is measured.
    engine: Engine,
    /// Its only link.
    link: LinkKey,
    /// The stream of each circuit, and the bytes that were written to it.
    streams: Vec<(StreamKey, usize)>,
    /// The relays and the client of each circuit.
    far: Vec<FarCircuit>,
    /// A stream's bytes from any place of the period on.
    payload: Bytes,
    /// The batch for the link.
    cells: Vec<u8>,
    /// The SENDMEs from the link.
    answers: Vec<Cell>,
}

/// Send through circuits of so many `relays` until `until`. What is sent before `from` warms the
/// caches and does not count; one round counts however late it is.
///
/// # Errors
/// [`SpeedError`].
pub fn measure(
    backend: Backend,
    relays: u8,
    from: Instant,
    until: Instant,
) -> Result<Throughput, SpeedError> {
    let mut workload = Workload::new(backend, relays)?;
    while Instant::now() < from {
        workload.round(&mut Throughput::default())?;
    }
    let mut total = Throughput::default();
    loop {
        workload.round(&mut total)?;
        if Instant::now() >= until {
            return Ok(total);
        }
    }
}

/// Makes the handshakes of a circuit with so many `relays`; returns the time of the service's side.
pub fn handshakes(backend: Backend, relays: u8) -> Option<Duration> {
    // No key leaves this thread, so the seed need not be secret.
    let rng = &mut StdRng::seed_from_u64(0);
    let onion_secret = [1; 32];
    let ntor_key = handshake::public_key(&onion_secret);
    let keys = RelayKeys { ed_identity: [0; 32], rsa_identity: [0; 20], ntor_key };
    let mut time = Duration::ZERO;
    for _ in 0..relays {
        let mut request = Vec::new();
        let begun = Instant::now();
        let handshake = Handshake::begin(HandshakeKind::Ntor, &keys, rng, &mut request).ok()?;
        time += begun.elapsed();
        let (reply, _) = handshake::answer_ntor(&onion_secret, &[2; 32], &request[HANDSHAKE_AT..])?;
        let begun = Instant::now();
        handshake.finish(backend, &reply, 0).ok()?;
        time += begun.elapsed();
    }
    Some(time)
}

impl Workload {
    /// Every circuit is built, and has an open stream.
    fn new(backend: Backend, relays: u8) -> Result<Workload, SpeedError> {
        // No cell leaves this thread, so the seed need not be secret.
        let mut engine = Engine::new(backend, [0; 32], usize::MAX);
        let link = engine.add_link();
        let (mut streams, mut far) = (Vec::new(), Vec::new());
        for _ in 0..CIRCUITS {
            let built = FarCircuit::build(&mut engine, link, backend, relays);
            let (circuit, stream) = built.ok_or(SpeedError::Build)?;
            streams.push((stream, 0));
            far.push(circuit);
        }
        let payload = (0..PERIOD_BYTES + WRITE_BYTES).map(|at| (at % PERIOD_BYTES) as u8).collect();
        Ok(Workload { engine, link, streams, far, payload, cells: Vec::new(), answers: Vec::new() })
    }

    /// Write to every stream, and deliver all cells.
    fn round(&mut self, total: &mut Throughput) -> Result<(), SpeedError> {
        let (before, begun) = (total.bytes, Instant::now());
        self.write(begun);
        total.engine_time += begun.elapsed();
        while self.engine.has_cells(self.link) || !self.answers.is_empty() {
            let begun = Instant::now();
            self.exchange(begun)?;
            total.engine_time += begun.elapsed();
            total.bytes += self.deliver()?;
        }
        if total.bytes == before { Err(SpeedError::Stalled) } else { Ok(()) }
    }

    /// Give each stream what its window takes of one write.
    fn write(&mut self, now: Instant) {
        for (stream, written) in &mut self.streams {
            let bytes = self.payload.slice(*written..*written + WRITE_BYTES);
            let taken = self.engine.write_shared(*stream, &bytes, now).unwrap_or(0);
            *written = (*written + taken) % PERIOD_BYTES;
        }
    }

    /// Give the engine the SENDMEs, and take its next batch.
    fn exchange(&mut self, now: Instant) -> Result<(), SpeedError> {
        if !self.answers.is_empty() {
            self.engine.receive(self.link, &self.answers, now);
            self.answers.clear();
        }
        self.cells.clear();
        self.engine.transmit(self.link, &mut self.cells, BATCH_CELLS, now);
        while let Some(event) = self.engine.poll_event() {
            if matches!(event, Event::Closed(..)) {
                return Err(SpeedError::Stalled);
            }
        }
        Ok(())
    }

    /// Take the batch to the clients; returns the bytes that they have found right.
    fn deliver(&mut self) -> Result<u64, SpeedError> {
        let mut bytes = 0;
        let batch: &mut [Cell] = self.cells.as_chunks_mut().0;
        for cells in batch.chunk_by_mut(|cell, next| cell[..COMMAND_AT] == next[..COMMAND_AT]) {
            let id = cell::circuit_id(&cells[0]);
            let circuit = self.far.iter_mut().find(|circuit| circuit.id == id);
            let right = circuit.and_then(|it| it.receive(cells, &self.payload, &mut self.answers));
            bytes += right.ok_or(SpeedError::WrongBytes)? as u64;
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::{Backend, CIRCUITS, SpeedError, Throughput, WRITE_BYTES, Workload};

    /// 50 rounds are far beyond a window, so the engine has accepted the clients' SENDMEs.
    #[test]
    fn exactly_the_written_bytes_are_counted_with_each_back_end() {
        for backend in Backend::available() {
            for relays in [1, 5] {
                let mut workload = Workload::new(backend, relays).expect("circuits are built");
                let mut total = Throughput::default();
                (0..50).for_each(|_| workload.round(&mut total).expect("the bytes are right"));
                assert_eq!(total.bytes, (50 * CIRCUITS * WRITE_BYTES) as u64);
            }
        }
    }

    #[test]
    fn a_changed_bit_or_other_bytes_end_the_measurement() {
        let changes: [fn(&mut Workload); 2] = [
            |workload| workload.cells[1642] ^= 1,
            |workload| workload.payload = workload.payload.slice(1..),
        ];
        for change in changes {
            let mut workload = Workload::new(Backend::detect(), 5).expect("circuits are built");
            workload.write(Instant::now());
            workload.exchange(Instant::now()).expect("no circuit closes");
            change(&mut workload);
            assert_eq!(workload.deliver(), Err(SpeedError::WrongBytes));
        }
    }
}
