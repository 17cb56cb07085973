//! The layer that a service shares with its client: tor1 with AES-256 and SHA3-256 (rend-spec,
//! "Key expansion"). The client is the initiator, so the service sends with the backward keys.

use std::ops::Range;

use super::sponge::{self, Sponge};
use super::tor1::{DIGEST, KeyStream, has_digest, is_marked_recognized};
use super::{Backend, Tag, bytes_at};
use crate::cell::Cell;

/// The service's side of the hop to the client. Its keys are wiped when it is dropped.
pub struct VirtualHop {
    backend: Backend,
    forward: Direction,
    backward: Direction,
}

struct Direction {
    stream: KeyStream<32>,
    digest: Sponge,
}

/// One circuit's cells in a batch. The ranges of a batch's runs are disjoint and ascending.
pub struct Run {
    /// The circuit's hop, lent for the batch.
    pub hop: Box<VirtualHop>,
    /// Where the cells are in the batch.
    pub cells: Range<usize>,
    /// After [`open`]: how many cells from the run's start on are authentic.
    pub recognized: usize,
}

impl VirtualHop {
    /// A hop from `Df | Db | Kf | Kb`.
    pub fn new(backend: Backend, keys: &[u8; 128]) -> Self {
        let direction = |at| Direction {
            digest: Sponge::new(bytes_at(keys, at)),
            stream: KeyStream::new(bytes_at(keys, 64 + at)),
        };
        Self { backend, forward: direction(0), backward: direction(32) }
    }
}

/// Fills in the field `digest` and encrypts. `tags[i]` becomes the tag of `cells[i]`.
pub fn seal(runs: &mut [Run], cells: &mut [Cell], tags: &mut [Tag]) {
    let Some(backend) = runs.first().map(|run| run.hop.backend) else { return };
    let chains = runs.iter_mut().map(|run| (&mut run.hop.backward.digest, run.cells.clone()));
    sponge::digest(backend, chains, cells, tags);
    for Run { hop, cells: range, .. } in runs {
        let cells = &mut cells[range.clone()];
        for (cell, tag) in cells.iter_mut().zip(&tags[range.clone()]) {
            cell[DIGEST].copy_from_slice(&tag[..DIGEST.len()]);
        }
        hop.backward.stream.apply(hop.backend, cells);
    }
}

/// Decrypts, and sets [`Run::recognized`]. `tags[i]` becomes the tag of `cells[i]`. After a cell
/// that is not authentic the hop can open no more: the caller must end the circuit.
pub fn open(runs: &mut [Run], cells: &mut [Cell], tags: &mut [Tag]) {
    let Some(backend) = runs.first().map(|run| run.hop.backend) else { return };
    for Run { hop, cells: range, .. } in &mut *runs {
        hop.forward.stream.apply(hop.backend, &mut cells[range.clone()]);
    }
    let chains = runs.iter_mut().map(|run| (&mut run.hop.forward.digest, run.cells.clone()));
    sponge::digest(backend, chains, cells, tags);
    for Run { cells: range, recognized, .. } in runs {
        *recognized = (cells[range.clone()].iter().zip(&tags[range.clone()]))
            .take_while(|(cell, tag)| is_marked_recognized(cell) & has_digest(cell, *tag))
            .count();
    }
}
