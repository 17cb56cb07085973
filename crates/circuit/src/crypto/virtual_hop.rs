//! The layer that a service shares with its client: tor1 with AES-256 and SHA3-256 (rend-spec,
//! "Key expansion"). The client is the initiator, so the service sends with the backward keys.

use std::ops::Range;

use subtle::ConstantTimeEq as _;

use super::sponge::{self, Chain, Sponge};
use super::tor1::{DIGEST, KeyStream, is_marked_recognized};
use super::{Backend, Tag, bytes_at};
use crate::cell::Cell;

/// The placeholder tag of a cell whose field `digest` is wrong.
const NO_TAG: Tag = [0; 20];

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
    /// The circuit's hop, which is moved here while the batch is processed.
    pub hop: Box<VirtualHop>,
    /// The indices of the run's cells in the batch.
    pub cells: Range<usize>,
    /// Set by [`open`]: the number of leading cells of the run that are authentic.
    pub recognized: usize,
}

impl VirtualHop {
    /// Creates a hop from the key material `Df | Db | Kf | Kb`.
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
    seal_parts(runs, &mut [cells], tags);
}

/// [`seal`] for a batch that is split into several slices, the parts. Each run lies within one
/// part.
pub(crate) fn seal_parts(runs: &mut [Run], parts: &mut [&mut [Cell]], tags: &mut [Tag]) {
    for run in &*runs {
        let (part, cells) = locate(parts, &run.cells);
        parts[part][cells].iter_mut().for_each(|cell| cell[DIGEST].fill(0));
    }
    digest(runs, |hop| &mut hop.backward, parts, |index, tag| tags[index] = tag);
    for Run { hop, cells: range, .. } in runs {
        let (part, cells) = locate(parts, range);
        let cells = &mut parts[part][cells];
        for (cell, tag) in cells.iter_mut().zip(&tags[range.clone()]) {
            cell[DIGEST].copy_from_slice(&tag[..DIGEST.len()]);
        }
        hop.backward.stream.apply(hop.backend, cells);
    }
}

/// Decrypts, and sets [`Run::recognized`]. `tags[i]` becomes the tag of `cells[i]`. After a cell
/// that is not authentic the hop cannot decrypt further cells: the caller must end the circuit.
pub fn open(runs: &mut [Run], cells: &mut [Cell], tags: &mut [Tag]) {
    for Run { hop, cells: range, .. } in &mut *runs {
        let cells = &mut cells[range.clone()];
        hop.forward.stream.apply(hop.backend, cells);
        // Save each cell's field `digest` in its tag until the digest is computed.
        for (cell, tag) in cells.iter_mut().zip(&mut tags[range.clone()]) {
            tag[..DIGEST.len()].copy_from_slice(&cell[DIGEST]);
            cell[DIGEST].fill(0);
        }
    }
    let start = |tag: &Tag| u32::from_ne_bytes(*bytes_at(tag, 0));
    let check = |index: usize, tag: Tag| {
        let is_right = start(&tags[index]).ct_eq(&start(&tag));
        tags[index] = if is_right.into() { tag } else { NO_TAG };
    };
    digest(runs, |hop| &mut hop.forward, &[cells], check);
    for Run { cells: range, recognized, .. } in runs {
        *recognized = 0;
        for (cell, tag) in cells[range.clone()].iter_mut().zip(&tags[range.clone()]) {
            if !is_marked_recognized(cell) | (*tag == NO_TAG) {
                break;
            }
            cell[DIGEST].copy_from_slice(&tag[..DIGEST.len()]);
            *recognized += 1;
        }
    }
}

/// Returns the part of a batch that has a run's `cells`, and their range within that part.
pub(crate) fn locate(parts: &[&mut [Cell]], cells: &Range<usize>) -> (usize, Range<usize>) {
    let mut before = 0;
    let mut part = 0;
    while before + parts[part].len() < cells.end {
        before += parts[part].len();
        part += 1;
    }
    (part, cells.start - before..cells.end - before)
}

/// Adds each run's cells to the running digest of one direction.
fn digest(
    runs: &mut [Run],
    direction: impl Fn(&mut VirtualHop) -> &mut Direction,
    parts: &[&mut [Cell]],
    found: impl FnMut(usize, Tag),
) {
    let Some(backend) = runs.first().map(|run| run.hop.backend) else { return };
    // Permuting eight Keccak states (slots) at once takes longer than permuting four, and the
    // longest run sets the number of steps. So eight slots are faster only if the batch has more
    // than four times as many cells as its longest run.
    #[cfg(target_arch = "x86_64")]
    let eight_slots = backend.eight_slots().filter(|_| {
        let lengths = || runs.iter().map(|run| run.cells.len());
        lengths().sum::<usize>() > 4 * lengths().max().unwrap_or(0)
    });
    let chains = runs.iter_mut().map(|run| {
        let (part, cells) = locate(parts, &run.cells);
        Chain::new(&mut direction(&mut run.hop).digest, &parts[part][cells], run.cells.start)
    });
    #[cfg(target_arch = "x86_64")]
    if let Some(backend) = eight_slots {
        return sponge::digest(backend, chains, found);
    }
    sponge::digest(backend, chains, found);
}
