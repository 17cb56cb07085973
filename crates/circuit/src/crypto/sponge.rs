//! The running SHA3-256 of the virtual hop, for several circuits at once.
//!
//! The bodies of a circuit's cells are one message, so their Keccak permutations (3.74 per cell)
//! form a *chain*, in which each depends on the previous one. The digest after each cell takes one
//! more permutation, on a *copy* of the state, and no other permutation depends on it. Up to eight
//! chains run in parallel, each in a slot (see `keccak`). A copy takes a free slot, or waits in a
//! second set of states until that set is full.
//!
//! ```text
//!   slot 0   | cell 0         | cell 1         | cell 2 ...     the chain of one circuit
//!   slot 1                [digest 0]       [digest 1]           copies, permuted in the same steps
//! ```

use std::array;

use zeroize::ZeroizeOnDrop;

use super::keccak::{Absorb, LANES, RATE_BYTES, States, Step, add_block};
use super::{Tag, bytes_at};
use crate::cell::{BODY_AT, CELL_BYTES, Cell};

/// SHA3-256 in the middle of a message.
#[derive(ZeroizeOnDrop)]
pub(super) struct Sponge {
    /// The Keccak state, with the bytes of the incomplete block already XORed in.
    state: [u64; LANES],
    /// The length of the incomplete block: less than [`RATE_BYTES`].
    pending_bytes: usize,
}

/// A sponge, and the cells whose bodies it has to absorb.
pub(super) struct Chain<'a> {
    sponge: &'a mut Sponge,
    /// The cell that is being absorbed, and the cells after it.
    cells: &'a [Cell],
    /// The caller's index of `cells[0]`.
    index: usize,
    /// The offset of the first byte of `cells[0]` that is not absorbed yet.
    at: usize,
}

/// The boundary between two cells: the last [`RATE_BYTES`] bytes of a cell, and as many bytes that
/// follow them in the message. Both halves are copied with a constant length; the block to absorb
/// is a window that spans their boundary.
type Joint = [[u8; RATE_BYTES]; 2];

/// The states of the running chains and of their copies, and the input of their next step.
struct Slots<'a, const SLOTS: usize> {
    states: States<SLOTS>,
    /// See [`Step::sources`].
    sources: [u8; SLOTS],
    /// See [`Step::used`].
    used: u8,
    /// Each slot's block, if that lies within one cell.
    blocks: [Option<&'a [u8; RATE_BYTES]>; SLOTS],
    /// For a slot whose block spans a cell's end, the block's offset in `joints`.
    offsets: [usize; SLOTS],
    /// Two joints for the chain in each slot: the cell's end followed by the next body, and the
    /// cell's end followed by SHA3's padding. Both are written a step early: a load that spans
    /// recent stores would stall.
    joints: [[Joint; 2]; SLOTS],
    digests: Digests<SLOTS>,
}

/// The second set of states: the copies that found no free slot. They fill it from slot 0 on, and
/// have their last blocks already XORed in.
#[derive(Default)]
struct Waiting<const SLOTS: usize> {
    states: States<SLOTS>,
    digests: Digests<SLOTS>,
}

/// The slots that hold a digest after their next step, as a bit set, and each slot's cell index.
struct Digests<const SLOTS: usize> {
    slots: u8,
    cells: [usize; SLOTS],
}

/// Index of the joint that continues with the next body.
const CONTINUED: usize = 0;
/// Index of the joint that ends the message with padding.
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

/// Absorbs the bodies of each chain into its sponge. Calls `found` with each cell's index and the
/// start of the digest after that cell, in any order.
pub(super) fn digest<'a, const SLOTS: usize>(
    backend: impl Absorb<SLOTS>,
    unstarted: impl Iterator<Item = Chain<'a>>,
    mut found: impl FnMut(usize, Tag),
) {
    let mut unstarted = unstarted.filter(|chain| !chain.cells.is_empty()).peekable();
    let mut chains = [const { None::<Chain<'a>> }; SLOTS];
    let mut slots = Slots::new();
    let mut waiting = None::<Waiting<SLOTS>>;
    let mut to_copy = Digests::default();
    let parallel_min = backend.parallel_states_min();
    loop {
        let mut chain_count = 0;
        for (slot, running) in chains.iter_mut().enumerate() {
            if let Some(chain) = running {
                if chain.advance(&mut slots, slot, &mut to_copy) {
                    *running = None;
                }
            } else if unstarted.peek().is_some() {
                *running = unstarted.next().inspect(|chain| chain.begin(&mut slots, slot));
            } else {
                continue;
            }
            chain_count += 1;
        }
        if chain_count == 0 {
            break;
        }
        while let Some((source, index)) = to_copy.pop() {
            // The window has the same position in the padded joint as in the continued joint.
            let offset = slots.offsets[source] + size_of::<Joint>();
            let free = slots.used.trailing_ones() as usize;
            if free < SLOTS && chain_count >= parallel_min {
                slots.sources[free] = source as u8;
                slots.choose_joint(free, offset);
                slots.digests.push(free, index);
            } else {
                let waiting = waiting.get_or_insert_default();
                if waiting.digests.slots.trailing_ones() as usize == SLOTS {
                    waiting.step(backend, &mut found);
                }
                waiting.push(&slots, source, offset, index);
            }
        }
        slots.step(backend, &mut found);
    }
    if let Some(waiting) = &mut waiting {
        waiting.step(backend, &mut found);
    }
}

impl<'a> Chain<'a> {
    /// `index` is the caller's index of the first cell.
    pub(super) fn new(sponge: &'a mut Sponge, cells: &'a [Cell], index: usize) -> Self {
        Self { at: BODY_AT + RATE_BYTES - sponge.pending_bytes, sponge, cells, index }
    }

    /// Loads the sponge's state into `slot`, and chooses the chain's first block.
    fn begin<const SLOTS: usize>(&self, slots: &mut Slots<'a, SLOTS>, slot: usize) {
        for (lanes, lane) in slots.states.0.iter_mut().zip(&self.sponge.state) {
            lanes[slot] = *lane;
        }
        slots.joints[slot][CONTINUED] = [[0; RATE_BYTES], *bytes_at(&self.cells[0], BODY_AT)];
        slots.choose_joint(slot, joint_offset(slot, CONTINUED, self.sponge.pending_bytes));
    }

    /// Chooses the next block, and returns whether it is the chain's last block. If a cell ends
    /// within the block and the chain continues, the slot is added to `to_copy`: that cell's digest
    /// needs a copy of the state.
    #[inline(always)]
    fn advance<const SLOTS: usize>(
        &mut self,
        slots: &mut Slots<'a, SLOTS>,
        slot: usize,
        to_copy: &mut Digests<SLOTS>,
    ) -> bool {
        let cell = &self.cells[0];
        let rest = CELL_BYTES - self.at;
        if rest >= RATE_BYTES {
            slots.choose(slot, bytes_at(cell, self.at));
            self.at += RATE_BYTES;
            if rest < 2 * RATE_BYTES {
                self.write_joints(&mut slots.joints[slot]);
            }
            return false;
        }
        self.cells = &self.cells[1..];
        if self.cells.is_empty() {
            self.save(&slots.states, slot, &cell[self.at..]);
            slots.choose_joint(slot, joint_offset(slot, PADDED, rest));
            slots.digests.push(slot, self.index);
            return true;
        }
        slots.choose_joint(slot, joint_offset(slot, CONTINUED, rest));
        to_copy.push(slot, self.index);
        self.index += 1;
        self.at = BODY_AT + RATE_BYTES - rest;
        false
    }

    /// Fills both joints of the current cell, whose end the next block spans.
    #[inline(always)]
    fn write_joints(&self, joints: &mut [Joint; 2]) {
        let end = bytes_at(&self.cells[0], CELL_BYTES - RATE_BYTES);
        copy(&mut joints[CONTINUED][0], end);
        copy(&mut joints[PADDED][0], end);
        if let Some(next) = self.cells.get(1) {
            copy(&mut joints[CONTINUED][1], bytes_at(next, BODY_AT));
        }
        let padding = &mut joints[PADDED][1];
        let last = RATE_BYTES - 1 - (CELL_BYTES - self.at);
        copy(padding, &[0; RATE_BYTES]);
        padding[0] = 0x06;
        padding[last] = if last == 0 { 0x86 } else { 0x80 };
    }

    /// Stores a slot's state back into the sponge, with `pending` as its incomplete block.
    fn save<const SLOTS: usize>(&mut self, states: &States<SLOTS>, slot: usize, pending: &[u8]) {
        let mut block = [0; RATE_BYTES];
        block[..pending.len()].copy_from_slice(pending);
        for (lane, lanes) in self.sponge.state.iter_mut().zip(&states.0) {
            *lane = lanes[slot];
        }
        add_block(&mut self.sponge.state, &block);
        self.sponge.pending_bytes = pending.len();
    }
}

impl<'a, const SLOTS: usize> Slots<'a, SLOTS> {
    fn new() -> Self {
        Self {
            states: States::default(),
            sources: Step::OWN_SOURCES,
            used: 0,
            blocks: [None; SLOTS],
            offsets: [0; SLOTS],
            joints: [[[[0; RATE_BYTES]; 2]; 2]; SLOTS],
            digests: Digests::default(),
        }
    }

    /// Sets the block that `slot` absorbs in the next step.
    #[inline(always)]
    fn choose(&mut self, slot: usize, block: &'a [u8; RATE_BYTES]) {
        self.blocks[slot] = Some(block);
        self.used |= 1 << slot;
    }

    /// As [`Self::choose`], for the block at `offset` in `joints`.
    #[inline(always)]
    fn choose_joint(&mut self, slot: usize, offset: usize) {
        self.blocks[slot] = None;
        self.offsets[slot] = offset;
        self.used |= 1 << slot;
    }

    #[inline(always)]
    fn joint_bytes(&self) -> &[u8] {
        self.joints.as_flattened().as_flattened().as_flattened()
    }

    /// Absorbs the blocks that were chosen, and passes the digests to `found`. Afterwards all slots
    /// are free.
    #[inline(always)]
    fn step(&mut self, backend: impl Absorb<SLOTS>, found: &mut impl FnMut(usize, Tag)) {
        let joints = self.joints.as_flattened().as_flattened().as_flattened();
        let blocks = array::from_fn(|slot| {
            self.blocks[slot].unwrap_or_else(|| bytes_at(joints, self.offsets[slot]))
        });
        let step = Step { sources: self.sources, used: self.used, blocks };
        backend.absorb(&mut self.states, &step);
        self.sources = Step::OWN_SOURCES;
        self.used = 0;
        self.digests.report(&self.states, found);
    }
}

impl<const SLOTS: usize> Waiting<SLOTS> {
    /// Copies a state of `slots` to a free slot, and XORs in the block at `offset` of the joints.
    #[inline(always)]
    fn push(&mut self, slots: &Slots<'_, SLOTS>, source: usize, offset: usize, index: usize) {
        let slot = self.digests.slots.trailing_ones() as usize % SLOTS;
        let words = bytes_at::<RATE_BYTES>(slots.joint_bytes(), offset).as_chunks().0;
        for lane in 0..LANES {
            let word = words.get(lane).copied().map_or(0, u64::from_le_bytes);
            self.states.0[lane][slot] = slots.states.0[lane][source] ^ word;
        }
        self.digests.push(slot, index);
    }

    fn step(&mut self, backend: impl Absorb<SLOTS>, found: &mut impl FnMut(usize, Tag)) {
        let blocks = [&[0; RATE_BYTES]; SLOTS];
        let step = Step { sources: Step::OWN_SOURCES, used: self.digests.slots, blocks };
        backend.absorb(&mut self.states, &step);
        self.digests.report(&self.states, found);
    }
}

impl<const SLOTS: usize> Default for Digests<SLOTS> {
    fn default() -> Self {
        Self { slots: 0, cells: [0; SLOTS] }
    }
}

impl<const SLOTS: usize> Digests<SLOTS> {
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

    /// Passes each digest to `found`, with its cell's index, and empties the set.
    #[inline(always)]
    fn report(&mut self, states: &States<SLOTS>, found: &mut impl FnMut(usize, Tag)) {
        while let Some((slot, index)) = self.pop() {
            let mut tag = Tag::default();
            let word = |lane: usize| states.0[lane][slot].to_le_bytes();
            tag[..8].copy_from_slice(&word(0));
            tag[8..16].copy_from_slice(&word(1));
            tag[16..].copy_from_slice(&word(2)[..4]);
            found(index, tag);
        }
    }
}

/// Returns the offset in [`Slots::joints`] of the block that begins with the last `rest` bytes of a
/// cell.
fn joint_offset(slot: usize, joint: usize, rest: usize) -> usize {
    (2 * slot + joint) * size_of::<Joint>() + RATE_BYTES - rest
}

/// Copies a block in two parts. An assignment of more than 128 bytes would be a call of `memcpy`,
/// which takes twice as long.
#[inline(always)]
fn copy(to: &mut [u8; RATE_BYTES], from: &[u8; RATE_BYTES]) {
    to[..128].copy_from_slice(&from[..128]);
    to[128..].copy_from_slice(&from[128..]);
}
