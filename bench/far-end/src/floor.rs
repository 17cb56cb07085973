//! The floor of a byte's cost in single onion mode: the case `tor1/4/out` of
//! `crates/circuit/benches/floor.rs` with one relay. TLS and the kernel are not in it.

use std::hint::black_box;
use std::time::{Duration, Instant};

use rustbalance_circuit::cell::CELL_BYTES;
use rustbalance_circuit::crypto::{Backend, RelayLayer, Run, Tag, VirtualHop, seal};
use rustbalance_circuit::message::{DATA_AT, DATA_BYTES_MAX};

const CIRCUITS: usize = 4;
/// Cells of a circuit in a batch: what one SENDME acknowledges.
const RUN_CELLS: usize = 31;
const BATCH_CELLS: usize = CIRCUITS * RUN_CELLS;
/// Batches between two readings of the clock.
const TIMED_BATCHES: usize = 16;

/// Nanoseconds for a byte of payload: the least in `ms` milliseconds, since whatever else runs on
/// the CPU only adds to it.
pub fn ns_per_byte(ms: u64) -> f64 {
    let backend = Backend::detect();
    let run = |index: usize| Run {
        hop: Box::new(VirtualHop::new(backend, &[index as u8; 128])),
        cells: index * RUN_CELLS..(index + 1) * RUN_CELLS,
        recognized: 0,
    };
    let mut runs: [Run; CIRCUITS] = std::array::from_fn(run);
    let mut layers = [1; CIRCUITS].map(|key| RelayLayer::tor1(backend, &[key; 72]));
    let (mut cells, mut tags) = (vec![[0; CELL_BYTES]; BATCH_CELLS], [Tag::default(); BATCH_CELLS]);
    let payload = vec![[7; DATA_BYTES_MAX]; BATCH_CELLS];
    let (started, mut least) = (Instant::now(), Duration::MAX);
    while least == Duration::MAX || started.elapsed() < Duration::from_millis(ms) {
        let begun = Instant::now();
        for _ in 0..TIMED_BATCHES {
            for (cell, payload) in cells.iter_mut().zip(black_box(&payload)) {
                cell[..DATA_AT].fill(0);
                cell[DATA_AT..].copy_from_slice(payload);
            }
            seal(&mut runs, &mut cells, &mut tags);
            for (layer, cells) in layers.iter_mut().zip(cells.chunks_mut(RUN_CELLS)) {
                layer.encrypt(black_box(cells));
            }
        }
        least = least.min(begun.elapsed());
    }
    least.as_nanos() as f64 / (TIMED_BATCHES * BATCH_CELLS * DATA_BYTES_MAX) as f64
}
