//! Measures how fast a [`NativeEngine`] sends on the calling thread, for `rustbalance speed`. This
//! is the only part of this crate that reads a clock.
//!
//! The engine sends to relays and clients that are simulated in memory (`far_side`). They decrypt
//! each cell, compare every byte with what was written, and answer with SENDMEs.
//!
//! Only the time inside the engine counts, and only the bytes that a client has verified.

pub(crate) mod far_side;

use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustbalance_types::clock;

use self::far_side::{FarCircuit, HANDSHAKE_AT};
use crate::cell::{self, COMMAND_AT, Cell};
pub use crate::crypto::CipherBackend;
use crate::handshake::{self, Handshake, HandshakeKind, RelayKeys};
use crate::{EngineEvent, LinkKey, NativeEngine, StreamKey};

/// The number of circuits that send at once, each with one stream.
const CIRCUITS: usize = 8;
/// Bytes of one write: as many as a running service reads at a time from its backend server.
const WRITE_BYTES: usize = 32 * 1024;
/// Cells of one batch: as many as a running service writes to a relay's connection at a time.
const BATCH_CELLS: usize = 252;
/// The period of a stream's byte pattern: a prime, so that a misplaced cell has different bytes.
const PERIOD_BYTES: usize = 251;

/// The result of one thread's measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throughput {
    /// Bytes of payload that clients have decrypted and verified.
    pub bytes: u64,
    /// The time that the engine took for these bytes, and for their SENDMEs.
    pub engine_time: Duration,
}

/// Why a measurement failed. Each case means that the engine does not work on this machine.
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

/// The engine under test, with its circuits and their simulated far ends.
struct LoadedEngine {
    /// The engine under test.
    engine: NativeEngine,
    /// The engine's only link (connection to a relay), which carries all circuits.
    link: LinkKey,
    /// The stream of each circuit, and its position in the byte pattern.
    streams: Vec<(StreamKey, usize)>,
    /// The simulated relays and client of each circuit.
    far_ends: Vec<FarCircuit>,
    /// The byte pattern, long enough for a whole write from any position in the period.
    payload: Bytes,
    /// The batch of cells that the engine has sent last.
    cells: Vec<u8>,
    /// The clients' SENDMEs that the engine has not received yet.
    sendmes: Vec<Cell>,
}

/// Send data until the time `until`, through circuits that each have `relays` relays. Data sent
/// before `from` warms the caches and is not counted. At least one write to each stream is always
/// counted.
///
/// # Errors
/// [`SpeedError`].
pub fn measure(
    backend: CipherBackend,
    relays: u8,
    from: Instant,
    until: Instant,
) -> Result<Throughput, SpeedError> {
    let mut workload = LoadedEngine::new(backend, relays)?;
    while clock::now() < from {
        workload.round(&mut Throughput::default())?;
    }
    let mut total = Throughput::default();
    loop {
        workload.round(&mut total)?;
        if clock::now() >= until {
            return Ok(total);
        }
    }
}

/// Performs the handshakes of a circuit with `relays` relays; returns the time that the service's
/// side took.
pub fn handshakes(backend: CipherBackend, relays: u8) -> Option<Duration> {
    // No key leaves this thread, so the seed need not be secret.
    let rng = &mut StdRng::seed_from_u64(0);
    let onion_secret = [1; 32];
    let ntor_key = handshake::public_key(&onion_secret);
    let keys = RelayKeys { ed_identity: [0; 32], rsa_identity: [0; 20], ntor_key };
    let mut time = Duration::ZERO;
    for _ in 0..relays {
        let mut request = Vec::new();
        let start = clock::now();
        let handshake = Handshake::begin(HandshakeKind::Ntor, &keys, rng, &mut request).ok()?;
        time += clock::since(start);
        let (reply, _) = handshake::answer_ntor(&onion_secret, &[2; 32], &request[HANDSHAKE_AT..])?;
        let start = clock::now();
        handshake.finish(backend, &reply, 0).ok()?;
        time += clock::since(start);
    }
    Some(time)
}

impl LoadedEngine {
    /// Builds every circuit, and opens a stream on each.
    fn new(backend: CipherBackend, relays: u8) -> Result<LoadedEngine, SpeedError> {
        // No cell leaves this thread, so the seed need not be secret.
        let mut engine = NativeEngine::new(backend, [0; 32], usize::MAX);
        let link = engine.add_link();
        let mut streams = Vec::new();
        let mut far_ends = Vec::new();
        for _ in 0..CIRCUITS {
            let built = FarCircuit::build(&mut engine, link, backend, relays);
            let (circuit, stream) = built.ok_or(SpeedError::Build)?;
            streams.push((stream, 0));
            far_ends.push(circuit);
        }
        let payload = (0..PERIOD_BYTES + WRITE_BYTES).map(|at| (at % PERIOD_BYTES) as u8).collect();
        Ok(LoadedEngine {
            engine,
            link,
            streams,
            far_ends,
            payload,
            cells: Vec::new(),
            sendmes: Vec::new(),
        })
    }

    /// Write to every stream, and deliver all cells.
    fn round(&mut self, total: &mut Throughput) -> Result<(), SpeedError> {
        let before = total.bytes;
        let start = clock::now();
        self.write(start);
        total.engine_time += clock::since(start);
        while self.engine.has_cells(self.link) || !self.sendmes.is_empty() {
            let start = clock::now();
            self.exchange(start)?;
            total.engine_time += clock::since(start);
            total.bytes += self.deliver()?;
        }
        if total.bytes == before { Err(SpeedError::Stalled) } else { Ok(()) }
    }

    /// Write once to each stream, as many bytes as its window allows.
    fn write(&mut self, now: Instant) {
        for (stream, written) in &mut self.streams {
            let bytes = self.payload.slice(*written..*written + WRITE_BYTES);
            let taken = self.engine.write_shared(*stream, &bytes, now).unwrap_or(0);
            *written = (*written + taken) % PERIOD_BYTES;
        }
    }

    /// Give the engine the SENDMEs, and take its next batch.
    fn exchange(&mut self, now: Instant) -> Result<(), SpeedError> {
        if !self.sendmes.is_empty() {
            self.engine.receive(self.link, &self.sendmes, now);
            self.sendmes.clear();
        }
        self.cells.clear();
        self.engine.transmit(self.link, &mut self.cells, BATCH_CELLS, now);
        while let Some(event) = self.engine.poll_event() {
            if matches!(event, EngineEvent::Closed(..)) {
                return Err(SpeedError::Stalled);
            }
        }
        Ok(())
    }

    /// Pass the batch to the simulated relays and clients; returns the bytes that they have
    /// verified.
    fn deliver(&mut self) -> Result<u64, SpeedError> {
        let mut bytes = 0;
        let batch: &mut [Cell] = self.cells.as_chunks_mut().0;
        for cells in batch.chunk_by_mut(|cell, next| cell[..COMMAND_AT] == next[..COMMAND_AT]) {
            let id = cell::circuit_id(&cells[0]);
            let circuit = self.far_ends.iter_mut().find(|circuit| circuit.id == id);
            let verified = circuit
                .and_then(|circuit| circuit.receive(cells, &self.payload, &mut self.sendmes));
            bytes += verified.ok_or(SpeedError::WrongBytes)? as u64;
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::{CIRCUITS, CipherBackend, LoadedEngine, SpeedError, Throughput, WRITE_BYTES};

    /// 50 rounds are far beyond a window, so the engine has accepted the clients' SENDMEs.
    #[test]
    fn exactly_the_written_bytes_are_counted_with_each_back_end() {
        for backend in CipherBackend::available() {
            for relays in [1, 5] {
                let mut workload = LoadedEngine::new(backend, relays).expect("circuits are built");
                let mut total = Throughput::default();
                (0..50).for_each(|_| workload.round(&mut total).expect("the bytes are right"));
                assert_eq!(total.bytes, (50 * CIRCUITS * WRITE_BYTES) as u64);
            }
        }
    }

    #[test]
    fn a_changed_bit_or_other_bytes_end_the_measurement() {
        let changes: [fn(&mut LoadedEngine); 2] = [
            |workload| workload.cells[1642] ^= 1,
            |workload| workload.payload = workload.payload.slice(1..),
        ];
        for change in changes {
            let mut workload =
                LoadedEngine::new(CipherBackend::detect(), 5).expect("circuits are built");
            workload.write(clock::now());
            workload.exchange(clock::now()).expect("no circuit closes");
            change(&mut workload);
            assert_eq!(workload.deliver(), Err(SpeedError::WrongBytes));
        }
    }
}
