//! The lower bound on the cost of a byte: one copy and all cryptography, for four relays and the
//! virtual hop.
//!
//! `cargo bench -p rustbalance-micro --bench floor` prints the nanoseconds per byte of payload, for
//! each back end, protocol, number of circuits and direction. A batch has 31 cells of each circuit.

use std::hint::black_box;
use std::time::Duration;

use criterion::Criterion;
use rustbalance_circuit::cell::{CELL_BYTES, Cell};
use rustbalance_circuit::crypto::{CipherBackend, RelayLayer, Run, Tag, VirtualHop, open, seal};
use rustbalance_types::clock;

/// Bytes of payload in a full DATA cell of the virtual hop.
const PAYLOAD_BYTES: usize = 498;
/// Cells of a circuit in a batch: as many as one SENDME acknowledges.
const RUN_CELLS: usize = 31;
/// Relays of a circuit with vanguards lite.
const RELAYS: u8 = 4;

/// Passes one batch through all layers, in one direction.
type Direction = fn(&mut Circuits);

struct Circuits {
    layers: Vec<Vec<RelayLayer>>,
    runs: Vec<Run>,
    cells: Vec<Cell>,
    tags: Vec<Tag>,
    payload: Vec<[u8; PAYLOAD_BYTES]>,
}

impl Circuits {
    fn new(backend: CipherBackend, protocol: &str, count: usize) -> Self {
        let layer = |hop| match protocol {
            "cgo" => RelayLayer::cgo(backend, &[hop; 160]),
            _ => RelayLayer::tor1(backend, &[hop; 72]),
        };
        let run = |index| Run {
            hop: Box::new(VirtualHop::new(backend, &[index as u8; 128])),
            cells: index * RUN_CELLS..(index + 1) * RUN_CELLS,
            recognized: 0,
        };
        Self {
            layers: (0..count).map(|_| (1..=RELAYS).map(layer).collect()).collect(),
            runs: (0..count).map(run).collect(),
            cells: vec![[0; CELL_BYTES]; count * RUN_CELLS],
            tags: vec![Tag::default(); count * RUN_CELLS],
            payload: vec![[7; PAYLOAD_BYTES]; count * RUN_CELLS],
        }
    }

    fn send(&mut self) {
        for (cell, payload) in self.cells.iter_mut().zip(&self.payload) {
            let (header, data) = cell.split_at_mut(CELL_BYTES - PAYLOAD_BYTES);
            header.fill(0);
            data.copy_from_slice(payload);
        }
        seal(&mut self.runs, &mut self.cells, &mut self.tags);
        for (layers, cells) in self.layers.iter_mut().zip(self.cells.chunks_mut(RUN_CELLS)) {
            layers.iter_mut().rev().for_each(|layer| layer.encrypt(cells));
        }
    }

    /// The cells are not authentic, but that saves almost no work: `open` still computes every
    /// digest.
    fn receive(&mut self) {
        for (layers, cells) in self.layers.iter_mut().zip(self.cells.chunks_mut(RUN_CELLS)) {
            for layer in layers {
                black_box(layer.decrypt(cells));
            }
        }
        open(&mut self.runs, &mut self.cells, &mut self.tags);
        for (cell, payload) in self.cells.iter().zip(&mut self.payload) {
            payload.copy_from_slice(&cell[CELL_BYTES - PAYLOAD_BYTES..]);
        }
    }

    /// Returns the time for `bytes` bytes of payload; criterion counts each byte as one iteration.
    fn time(&mut self, direction: Direction, bytes: u64) -> Duration {
        let batch_bytes = (self.cells.len() * PAYLOAD_BYTES) as u64;
        let batches = bytes.div_ceil(batch_bytes);
        let start = clock::now();
        for _ in 0..batches {
            direction(black_box(self));
        }
        clock::since(start).mul_f64(bytes as f64 / (batches * batch_bytes) as f64)
    }
}

fn main() {
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_millis(200))
        .measurement_time(Duration::from_secs(1))
        .nresamples(2000)
        .configure_from_args();
    let directions: [(_, Direction); 2] = [("out", Circuits::send), ("in", Circuits::receive)];
    for backend in CipherBackend::available() {
        for (protocol, count) in [("tor1", 1), ("tor1", 8), ("cgo", 1), ("cgo", 4), ("cgo", 8)] {
            for (name, direction) in directions {
                let mut circuits = Circuits::new(backend, protocol, count);
                let name = format!("{}/{protocol}/{count}/{name}", backend.name());
                criterion.bench_function(&name, |bencher| {
                    bencher.iter_custom(|bytes| circuits.time(direction, bytes));
                });
            }
        }
    }
    criterion.final_summary();
}
