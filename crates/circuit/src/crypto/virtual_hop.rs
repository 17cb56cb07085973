//! The *virtual hop*: the layer of encryption that a service shares with its client. It is Tor's
//! original relay encryption (tor1), with AES-256 and SHA3-256 (rend-spec, "Key expansion"). The
//! client is the initiator, so the service sends with the backward keys.
//!
//! The engine calls [`seal`] and [`open`] on a batch with the cells of several circuits, so that
//! their digests are computed in parallel. Both also yield each cell's [`Tag`]: the start of the
//! running digest, which a SENDME quotes.

use std::ops::Range;

use subtle::ConstantTimeEq as _;

use super::sponge::{self, Chain, Sponge};
use super::tor1::{DIGEST, KeyStream, is_marked_recognized};
use super::{CipherBackend, Tag, bytes_at};
use crate::cell::Cell;

/// The placeholder tag of a cell whose field `digest` is wrong.
const NO_TAG: Tag = [0; 20];

/// The service's side of the hop to the client. Its keys are wiped when it is dropped.
pub struct VirtualHop {
    backend: CipherBackend,
    forward: HopDirection,
    backward: HopDirection,
}

struct HopDirection {
    stream: KeyStream<32>,
    digest: Sponge,
}

/// The consecutive cells of one circuit within a batch. The runs of a batch must be in ascending
/// order and must not overlap.
pub struct Run {
    /// The circuit's virtual hop, which the circuit lends to the run while the batch is processed.
    pub hop: Box<VirtualHop>,
    /// The indices of the run's cells in the batch.
    pub cells: Range<usize>,
    /// Set by [`open`]: the number of leading cells of the run that are authentic.
    pub recognized: usize,
}

impl VirtualHop {
    /// Creates a hop from the key material `Df | Db | Kf | Kb`.
    pub fn new(backend: CipherBackend, keys: &[u8; 128]) -> Self {
        let direction = |at| HopDirection {
            digest: Sponge::new(bytes_at(keys, at)),
            stream: KeyStream::new(bytes_at(keys, 64 + at)),
        };
        Self { backend, forward: direction(0), backward: direction(32) }
    }

    /// Creates the client's side of such a hop, which sends with the forward keys.
    pub fn of_client(backend: CipherBackend, keys: &[u8; 128]) -> Self {
        let mut hop = Self::new(backend, keys);
        std::mem::swap(&mut hop.forward, &mut hop.backward);
        hop
    }
}

/// Fills in the field `digest` of each run's cells, and encrypts them. `tags[i]` becomes the tag of
/// `cells[i]`.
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
    update_digests(runs, |hop| &mut hop.backward, parts, |index, tag| tags[index] = tag);
    for Run { hop, cells: range, .. } in runs {
        let (part, cells) = locate(parts, range);
        let cells = &mut parts[part][cells];
        for (cell, tag) in cells.iter_mut().zip(&tags[range.clone()]) {
            cell[DIGEST].copy_from_slice(&tag[..DIGEST.len()]);
        }
        hop.backward.stream.apply(hop.backend, cells);
    }
}

/// Decrypts each run's cells, checks their digests, and sets [`Run::recognized`]. `tags[i]` becomes
/// the tag of `cells[i]`. After a cell that is not authentic the hop cannot decrypt further cells:
/// the caller must end the circuit.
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
    let prefix = |tag: &Tag| u32::from_ne_bytes(*bytes_at(tag, 0));
    let check = |index: usize, tag: Tag| {
        let is_right = prefix(&tags[index]).ct_eq(&prefix(&tag));
        tags[index] = if is_right.into() { tag } else { NO_TAG };
    };
    update_digests(runs, |hop| &mut hop.forward, &[cells], check);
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

/// Finds a run in a batch that is split into `parts`. `cells` are the run's indices in the whole
/// batch. Returns the index of the part that contains the run, and the run's range within that
/// part.
pub(crate) fn locate(parts: &[&mut [Cell]], cells: &Range<usize>) -> (usize, Range<usize>) {
    let mut part_start = 0;
    let mut part = 0;
    while part_start + parts[part].len() < cells.end {
        part_start += parts[part].len();
        part += 1;
    }
    (part, cells.start - part_start..cells.end - part_start)
}

/// Adds each run's cells to the running digest of one direction, and calls `on_digest` with each
/// cell's index and tag.
fn update_digests(
    runs: &mut [Run],
    direction: impl Fn(&mut VirtualHop) -> &mut HopDirection,
    parts: &[&mut [Cell]],
    on_digest: impl FnMut(usize, Tag),
) {
    let Some(backend) = runs.first().map(|run| run.hop.backend) else { return };
    // Permuting eight Keccak states at once takes longer than permuting four, and the longest run
    // sets the number of permutations. So eight states are faster only if the batch has more than
    // four times as many cells as its longest run.
    #[cfg(target_arch = "x86_64")]
    let eight_state_keccak = backend.eight_state_keccak().filter(|_| {
        let lengths = || runs.iter().map(|run| run.cells.len());
        lengths().sum::<usize>() > 4 * lengths().max().unwrap_or(0)
    });
    let chains = runs.iter_mut().map(|run| {
        let (part, cells) = locate(parts, &run.cells);
        Chain::new(&mut direction(&mut run.hop).digest, &parts[part][cells], run.cells.start)
    });
    #[cfg(target_arch = "x86_64")]
    if let Some(backend) = eight_state_keccak {
        return sponge::digest(backend, chains, on_digest);
    }
    sponge::digest(backend, chains, on_digest);
}
