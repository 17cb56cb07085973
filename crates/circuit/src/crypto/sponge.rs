//! The running SHA3-256 of the virtual hop, for several circuits at once.
//!
//! A circuit's bodies are one message, so their permutations, 3.74 for a cell, form a *chain* in
//! which each waits for the last. The digest after each cell takes one more, on a copy of the
//! state, and no other permutation waits for that one. Up to four chains have a slot each. A copy
//! takes a free slot beside them, or waits in a second set of states until that set is full.
//!
//! ```text
//!   slot 0   | cell 0         | cell 1         | cell 2 ...     the chain of one circuit
//!   slot 1                [digest 0]       [digest 1]           copies, at no cost in time
//! ```

use std::array;
use std::ops::Range;

use zeroize::ZeroizeOnDrop;

use super::keccak::{LANES, RATE_BYTES, SLOTS, States, Step, add_block};
use super::tor1::DIGEST;
use super::{Backend, Tag, bytes_at};
use crate::cell::{BODY_AT, CELL_BYTES, Cell};

/// SHA3-256 in the middle of a message.
#[derive(ZeroizeOnDrop)]
pub(super) struct Sponge {
    /// With the bytes of the incomplete block added.
    state: [u64; LANES],
    /// How many those are: less than [`RATE_BYTES`].
    pending_bytes: usize,
}

/// A sponge while it has a slot.
struct Chain<'a> {
    sponge: &'a mut Sponge,
    /// The cell that it is absorbing, and those after it.
    cells: Range<usize>,
    /// The first byte of that cell that is not absorbed.
    at: usize,
}

/// The last bytes of a cell, and what follows them. The copies have constant lengths; the block is
/// a window over the middle.
type Joint = [[u8; RATE_BYTES]; 2];

/// Four states with the chains and the copies that go with them, and their next step.
struct Slots {
    states: States,
    /// As in [`Step`].
    sources: [u8; SLOTS],
    /// As in [`Step`].
    used: u8,
    /// The slots whose block is in `joints`; that of the others is in the cells.
    joined: u8,
    /// Where each slot's block begins there.
    offsets: [usize; SLOTS],
    /// For the chain in each slot, its cell's end with the next body, and with SHA3's padding.
    /// Both are written a step early: a load that spans recent stores would wait for them.
    joints: [[Joint; 2]; SLOTS],
    digests: Digests,
}

/// Copies that found no free slot, from slot 0 on, with their last blocks added.
#[derive(Default)]
struct Waiting {
    states: States,
    digests: Digests,
}

/// The slots that have a digest after their next step, and the cell of each.
#[derive(Default)]
struct Digests {
    slots: u8,
    cells: [usize; SLOTS],
}

/// What the steps read and write.
struct Batch<'a> {
    backend: Backend,
    cells: &'a mut [Cell],
    tags: &'a mut [Tag],
}

/// The joint of a chain that leads to the next body.
const CONTINUED: usize = 0;
/// The one that ends the message.
const PADDED: usize = 1;

impl Sponge {
    pub(super) fn new(seed: &[u8; 32]) -> Self {
        let mut sponge = Self { state: [0; LANES], pending_bytes: seed.len() };
        for (lane, bytes) in sponge.state.iter_mut().zip(seed.as_chunks().0) {
            *lane = u64::from_le_bytes(*bytes);
        }
        sponge
    }
}

/// Adds the bodies of each range to its sponge, with the field `digest` taken as zero. `tags[i]`
/// becomes the start of the digest after `cells[i]`. The cells are unchanged afterwards.
pub(super) fn digest<'a>(
    backend: Backend,
    runs: impl Iterator<Item = (&'a mut Sponge, Range<usize>)>,
    cells: &mut [Cell],
    tags: &mut [Tag],
) {
    let mut runs = runs.filter(|(_, cells)| !cells.is_empty()).peekable();
    let mut batch = Batch { backend, cells, tags };
    let mut chains = [const { None::<Chain<'a>> }; SLOTS];
    let (mut slots, mut waiting) = (Slots::new(), None::<Waiting>);
    let parallel_min = backend.parallel_states_min();
    loop {
        let (mut chain_count, mut to_copy) = (0, Digests::default());
        for (slot, place) in chains.iter_mut().enumerate() {
            if let Some(chain) = place {
                if chain.advance(&mut slots, slot, &mut to_copy, &batch) {
                    *place = None;
                }
            } else if runs.peek().is_some() {
                *place = runs.next().map(|(sponge, cells)| {
                    Chain::begin(sponge, cells, &mut slots, slot, &mut batch)
                });
            } else {
                continue;
            }
            chain_count += 1;
        }
        if chain_count == 0 {
            break;
        }
        while let Some((source, index)) = to_copy.pop() {
            // The window over the padded joint is where the one over the continued joint is.
            let offset = slots.offsets[source] + size_of::<Joint>();
            let free = slots.used.trailing_ones() as usize;
            if free < SLOTS && chain_count >= parallel_min {
                slots.sources[free] = source as u8;
                slots.choose_joint(free, offset);
                slots.digests.push(free, index);
            } else {
                waiting.get_or_insert_default().push(&slots, source, offset, index, &mut batch);
            }
        }
        slots.step(&mut batch);
    }
    if let Some(waiting) = &mut waiting {
        waiting.step(&mut batch);
    }
}

impl<'a> Chain<'a> {
    /// Takes a slot, and chooses the first block. Each field `digest` waits in its cell's tag.
    fn begin(
        sponge: &'a mut Sponge,
        cells: Range<usize>,
        slots: &mut Slots,
        slot: usize,
        batch: &mut Batch<'_>,
    ) -> Self {
        let tags = &mut batch.tags[cells.clone()];
        for (cell, tag) in batch.cells[cells.clone()].iter_mut().zip(tags) {
            tag[..DIGEST.len()].copy_from_slice(&cell[DIGEST]);
            cell[DIGEST].fill(0);
        }
        for (lanes, lane) in slots.states.0.iter_mut().zip(&sponge.state) {
            lanes[slot] = *lane;
        }
        let pending = sponge.pending_bytes;
        let joint = &mut slots.joints[slot][CONTINUED];
        (joint[0], joint[1]) = ([0; RATE_BYTES], *bytes_at(&batch.cells[cells.start], BODY_AT));
        slots.choose_joint(slot, joint_offset(slot, CONTINUED, pending));
        Self { sponge, cells, at: BODY_AT + RATE_BYTES - pending }
    }

    /// Chooses the next block, and returns whether that is the last. If a cell ends within the
    /// block and the chain goes on, the slot is added to `to_copy`.
    #[inline(always)]
    fn advance(
        &mut self,
        slots: &mut Slots,
        slot: usize,
        to_copy: &mut Digests,
        batch: &Batch<'_>,
    ) -> bool {
        let (index, rest) = (self.cells.start, CELL_BYTES - self.at);
        if rest >= RATE_BYTES {
            slots.choose(slot, index * CELL_BYTES + self.at);
            self.at += RATE_BYTES;
            if rest < 2 * RATE_BYTES {
                self.write_joints(&mut slots.joints[slot], batch.cells);
            }
            return false;
        }
        self.cells.start += 1;
        if self.cells.is_empty() {
            self.save(&slots.states, slot, &batch.cells[index][self.at..]);
            slots.choose_joint(slot, joint_offset(slot, PADDED, rest));
            slots.digests.push(slot, index);
            return true;
        }
        slots.choose_joint(slot, joint_offset(slot, CONTINUED, rest));
        to_copy.push(slot, index);
        self.at = BODY_AT + RATE_BYTES - rest;
        false
    }

    #[inline(always)]
    fn write_joints(&self, joints: &mut [Joint; 2], cells: &[Cell]) {
        let end = bytes_at(&cells[self.cells.start], CELL_BYTES - RATE_BYTES);
        copy(&mut joints[CONTINUED][0], end);
        copy(&mut joints[PADDED][0], end);
        if self.cells.len() > 1 {
            copy(&mut joints[CONTINUED][1], bytes_at(&cells[self.cells.start + 1], BODY_AT));
        }
        let padding = &mut joints[PADDED][1];
        let last = RATE_BYTES - 1 - (CELL_BYTES - self.at);
        copy(padding, &[0; RATE_BYTES]);
        padding[0] = 0x06;
        padding[last] = if last == 0 { 0x86 } else { 0x80 };
    }

    fn save(&mut self, states: &States, slot: usize, pending: &[u8]) {
        let mut block = [0; RATE_BYTES];
        block[..pending.len()].copy_from_slice(pending);
        for (lane, lanes) in self.sponge.state.iter_mut().zip(&states.0) {
            *lane = lanes[slot];
        }
        add_block(&mut self.sponge.state, &block);
        self.sponge.pending_bytes = pending.len();
    }
}

impl Slots {
    fn new() -> Self {
        Self {
            states: States::default(),
            sources: Step::OWN_SOURCES,
            used: 0,
            joined: 0,
            offsets: [0; SLOTS],
            joints: [[[[0; RATE_BYTES]; 2]; 2]; SLOTS],
            digests: Digests::default(),
        }
    }

    #[inline(always)]
    fn choose(&mut self, slot: usize, offset: usize) {
        self.offsets[slot] = offset;
        self.used |= 1 << slot;
    }

    #[inline(always)]
    fn choose_joint(&mut self, slot: usize, offset: usize) {
        self.choose(slot, offset);
        self.joined |= 1 << slot;
    }

    #[inline(always)]
    fn joint_bytes(&self) -> &[u8] {
        self.joints.as_flattened().as_flattened().as_flattened()
    }

    /// Absorbs the blocks that were chosen, and hands out the digests. All slots are free then.
    #[inline(always)]
    fn step(&mut self, batch: &mut Batch<'_>) {
        let joints = self.joints.as_flattened().as_flattened().as_flattened();
        let cells = batch.cells.as_flattened();
        let blocks = array::from_fn(|slot| {
            let bytes = if self.joined & 1 << slot == 0 { cells } else { joints };
            bytes_at(bytes, self.offsets[slot])
        });
        let step = Step { sources: self.sources, used: self.used, blocks };
        batch.backend.absorb(&mut self.states, &step);
        (self.sources, self.used, self.joined) = (Step::OWN_SOURCES, 0, 0);
        self.offsets = [0; SLOTS];
        self.digests.hand_out(&self.states, batch);
    }
}

impl Waiting {
    /// Copies a state of `slots`, and adds the block at `offset` of the joints.
    #[inline(always)]
    fn push(
        &mut self,
        slots: &Slots,
        source: usize,
        offset: usize,
        index: usize,
        batch: &mut Batch<'_>,
    ) {
        if self.digests.slots.trailing_ones() as usize == SLOTS {
            self.step(batch);
        }
        let slot = self.digests.slots.trailing_ones() as usize % SLOTS;
        let words = bytes_at::<RATE_BYTES>(slots.joint_bytes(), offset).as_chunks().0;
        for lane in 0..LANES {
            let word = words.get(lane).copied().map_or(0, u64::from_le_bytes);
            self.states.0[lane][slot] = slots.states.0[lane][source] ^ word;
        }
        self.digests.push(slot, index);
    }

    fn step(&mut self, batch: &mut Batch<'_>) {
        let blocks = [&[0; RATE_BYTES]; SLOTS];
        let step = Step { sources: Step::OWN_SOURCES, used: self.digests.slots, blocks };
        batch.backend.absorb(&mut self.states, &step);
        self.digests.hand_out(&self.states, batch);
    }
}

impl Digests {
    #[inline(always)]
    fn push(&mut self, slot: usize, index: usize) {
        self.slots |= 1 << slot;
        self.cells[slot] = index;
    }

    #[inline(always)]
    fn pop(&mut self) -> Option<(usize, usize)> {
        let slot = self.slots.trailing_zeros() as usize;
        self.slots &= self.slots.wrapping_sub(1);
        Some((slot, *self.cells.get(slot)?))
    }

    /// Writes the tags, and gives each cell its field `digest` back.
    #[inline(always)]
    fn hand_out(&mut self, states: &States, batch: &mut Batch<'_>) {
        while let Some((slot, index)) = self.pop() {
            let tag = &mut batch.tags[index];
            batch.cells[index][DIGEST].copy_from_slice(&tag[..DIGEST.len()]);
            let word = |lane: usize| states.0[lane][slot].to_le_bytes();
            tag[..8].copy_from_slice(&word(0));
            tag[8..16].copy_from_slice(&word(1));
            tag[16..].copy_from_slice(&word(2)[..4]);
        }
    }
}

/// Where in [`Slots::joints`] the block begins that has the last `rest` bytes of a cell.
fn joint_offset(slot: usize, joint: usize, rest: usize) -> usize {
    (2 * slot + joint) * size_of::<Joint>() + RATE_BYTES - rest
}

/// An assignment of more than 128 bytes would be a call of `memcpy`, which takes twice as long.
#[inline(always)]
fn copy(to: &mut [u8; RATE_BYTES], from: &[u8; RATE_BYTES]) {
    to[..128].copy_from_slice(&from[..128]);
    to[128..].copy_from_slice(&from[128..]);
}
