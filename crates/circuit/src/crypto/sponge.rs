//! Computes the running SHA3-256 digest of the virtual hop, for several circuits at once.
//! `virtual_hop` calls [`digest`] for each batch of cells.
//!
//! The bodies of a circuit's cells are one message, so their Keccak permutations (3.74 per cell)
//! form a *chain*, in which each depends on the previous one. The digest after each cell takes one
//! more permutation, on a *copy* of the state, and no other permutation depends on it.
//!
//! The vector code permutes four or eight states at once. One such permutation is a *step*, and the
//! position of a state in the vectors is its *slot*. Each running chain has a slot. A copy takes a
//! free slot in the same step. If it cannot, it is deferred to a second set of states, which is
//! permuted when it is full, and at the end. In the drawing, time runs from left to right.
//!
//! ```text
//!   slot 0   | cell 0         | cell 1         | cell 2 ...     the chain of one circuit
//!   slot 1                [digest 0]       [digest 1]           copies, permuted in the same steps
//! ```

use std::array;

use zeroize::ZeroizeOnDrop;

use super::keccak::{Absorb, KeccakStep, LANES, RATE_BYTES, States, xor_block};
use super::{Tag, bytes_at};
use crate::cell::{BODY_AT, CELL_BYTES, Cell};

/// The state of a SHA3-256 computation whose message is not finished.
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
    /// The index of `cells[0]` in the caller's batch.
    index: usize,
    /// The offset in `cells[0]` of the next block that [`Self::advance`] handles. It starts at the
    /// chain's second block, because [`Self::begin`] handles the first.
    at: usize,
}

/// A buffer for a block that spans the end of a cell. Its first half is the cell's last
/// [`RATE_BYTES`] bytes, and its second half is the bytes that follow them in the message. The
/// block is then a contiguous slice across the middle of the buffer. Both halves are copied in
/// full, also the bytes before and after the block.
type Joint = [[u8; RATE_BYTES]; 2];

/// The states of the running chains and of their copies, and the input of their next step.
struct Slots<'a, const SLOTS: usize> {
    states: States<SLOTS>,
    /// For each slot, the slot whose state it starts from; see [`KeccakStep::sources`].
    sources: [u8; SLOTS],
    /// One bit for each slot that the next step uses.
    used_slots: u8,
    /// Each slot's block, if that lies within one cell.
    blocks: [Option<&'a [u8; RATE_BYTES]>; SLOTS],
    /// For a slot whose block spans a cell's end, the block's byte offset in all of `joints`. The
    /// block of a copy lies in a joint of the slot that it was copied from.
    offsets: [usize; SLOTS],
    /// Two joints for the chain in each slot: the cell's end followed by the next body, and the
    /// cell's end followed by SHA3's padding. Both are written one step before they are read,
    /// because the processor stalls on a load that spans recent stores.
    joints: [[Joint; 2]; SLOTS],
    /// The slots whose states are finished digests after the next step.
    digests: DigestSlots<SLOTS>,
}

/// The second set of states: the copies that found no free slot. The copies fill this set from slot
/// 0 on. Each already has its last block XORed in, and lacks only the permutation.
#[derive(Default)]
struct DeferredCopies<const SLOTS: usize> {
    states: States<SLOTS>,
    digests: DigestSlots<SLOTS>,
}

/// A set of slots, each with the index of the cell whose digest it is to compute.
struct DigestSlots<const SLOTS: usize> {
    /// One bit for each slot in the set.
    mask: u8,
    /// For each slot in the set, its cell's index in the caller's batch.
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

/// Absorbs the bodies of each chain into its sponge. Calls `on_digest` for each cell, in any order,
/// with the cell's index and the first 20 bytes of the digest after that cell.
pub(super) fn digest<'a, const SLOTS: usize>(
    backend: impl Absorb<SLOTS>,
    unstarted: impl Iterator<Item = Chain<'a>>,
    mut on_digest: impl FnMut(usize, Tag),
) {
    let mut unstarted = unstarted.filter(|chain| !chain.cells.is_empty()).peekable();
    let mut chains = [const { None::<Chain<'a>> }; SLOTS];
    let mut slots = Slots::new();
    let mut deferred = None::<DeferredCopies<SLOTS>>;
    // The slots whose chain reaches a cell's end in this step, and needs a copy for the digest.
    let mut to_copy = DigestSlots::default();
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
            // The chain in slot `source` reads its block from its `CONTINUED` joint. The copy reads
            // from the same position in the `PADDED` joint, which is the next joint in memory.
            let offset = slots.offsets[source] + size_of::<Joint>();
            let free_slot = slots.used_slots.trailing_ones() as usize;
            if free_slot < SLOTS && chain_count >= parallel_min {
                slots.sources[free_slot] = source as u8;
                slots.set_joint_block(free_slot, offset);
                slots.digests.push(free_slot, index);
            } else {
                let deferred = deferred.get_or_insert_default();
                if deferred.digests.mask.trailing_ones() as usize == SLOTS {
                    deferred.step(backend, &mut on_digest);
                }
                deferred.push(&slots, source, offset, index);
            }
        }
        slots.step(backend, &mut on_digest);
    }
    if let Some(deferred) = &mut deferred {
        deferred.step(backend, &mut on_digest);
    }
}

impl<'a> Chain<'a> {
    /// `index` is the index of `cells[0]` in the caller's batch.
    pub(super) fn new(sponge: &'a mut Sponge, cells: &'a [Cell], index: usize) -> Self {
        Self { at: BODY_AT + RATE_BYTES - sponge.pending_bytes, sponge, cells, index }
    }

    /// Loads the sponge's state into `slot`, and sets the slot's input to the chain's first block.
    fn begin<const SLOTS: usize>(&self, slots: &mut Slots<'a, SLOTS>, slot: usize) {
        for (lanes, lane) in slots.states.0.iter_mut().zip(&self.sponge.state) {
            lanes[slot] = *lane;
        }
        // The block begins with zeros, because the sponge's pending bytes are already in the state.
        slots.joints[slot][CONTINUED] = [[0; RATE_BYTES], *bytes_at(&self.cells[0], BODY_AT)];
        slots.set_joint_block(slot, joint_offset(slot, CONTINUED, self.sponge.pending_bytes));
    }

    /// Sets the slot's input to the chain's next block, and returns whether it is the chain's last
    /// block. If a cell ends within the block and the chain continues, the slot is added to
    /// `to_copy`: that cell's digest needs a copy of the state.
    #[inline(always)]
    fn advance<const SLOTS: usize>(
        &mut self,
        slots: &mut Slots<'a, SLOTS>,
        slot: usize,
        to_copy: &mut DigestSlots<SLOTS>,
    ) -> bool {
        let cell = &self.cells[0];
        let rest = CELL_BYTES - self.at;
        if rest >= RATE_BYTES {
            slots.set_block(slot, bytes_at(cell, self.at));
            self.at += RATE_BYTES;
            if rest < 2 * RATE_BYTES {
                self.write_joints(&mut slots.joints[slot]);
            }
            return false;
        }
        self.cells = &self.cells[1..];
        if self.cells.is_empty() {
            self.save(&slots.states, slot, &cell[self.at..]);
            slots.set_joint_block(slot, joint_offset(slot, PADDED, rest));
            slots.digests.push(slot, self.index);
            return true;
        }
        slots.set_joint_block(slot, joint_offset(slot, CONTINUED, rest));
        to_copy.push(slot, self.index);
        self.index += 1;
        self.at = BODY_AT + RATE_BYTES - rest;
        false
    }

    /// Fills both joints of the current cell, whose end the next block spans.
    #[inline(always)]
    fn write_joints(&self, joints: &mut [Joint; 2]) {
        let end = bytes_at(&self.cells[0], CELL_BYTES - RATE_BYTES);
        copy_block(&mut joints[CONTINUED][0], end);
        copy_block(&mut joints[PADDED][0], end);
        if let Some(next) = self.cells.get(1) {
            copy_block(&mut joints[CONTINUED][1], bytes_at(next, BODY_AT));
        }
        let padding = &mut joints[PADDED][1];
        let last = RATE_BYTES - 1 - (CELL_BYTES - self.at);
        copy_block(padding, &[0; RATE_BYTES]);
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
        xor_block(&mut self.sponge.state, &block);
        self.sponge.pending_bytes = pending.len();
    }
}

impl<'a, const SLOTS: usize> Slots<'a, SLOTS> {
    fn new() -> Self {
        Self {
            states: States::default(),
            sources: KeccakStep::OWN_SOURCES,
            used_slots: 0,
            blocks: [None; SLOTS],
            offsets: [0; SLOTS],
            joints: [[[[0; RATE_BYTES]; 2]; 2]; SLOTS],
            digests: DigestSlots::default(),
        }
    }

    /// Sets the block that `slot` absorbs in the next step.
    #[inline(always)]
    fn set_block(&mut self, slot: usize, block: &'a [u8; RATE_BYTES]) {
        self.blocks[slot] = Some(block);
        self.used_slots |= 1 << slot;
    }

    /// As [`Self::set_block`], for the block at `offset` in `joints`.
    #[inline(always)]
    fn set_joint_block(&mut self, slot: usize, offset: usize) {
        self.blocks[slot] = None;
        self.offsets[slot] = offset;
        self.used_slots |= 1 << slot;
    }

    #[inline(always)]
    fn joint_bytes(&self) -> &[u8] {
        self.joints.as_flattened().as_flattened().as_flattened()
    }

    /// Absorbs the blocks that were set, and passes the finished digests to `on_digest`. Afterwards
    /// all slots are free.
    #[inline(always)]
    fn step(&mut self, backend: impl Absorb<SLOTS>, on_digest: &mut impl FnMut(usize, Tag)) {
        let joints = self.joints.as_flattened().as_flattened().as_flattened();
        let blocks = array::from_fn(|slot| {
            self.blocks[slot].unwrap_or_else(|| bytes_at(joints, self.offsets[slot]))
        });
        let step = KeccakStep { sources: self.sources, used_slots: self.used_slots, blocks };
        backend.absorb(&mut self.states, &step);
        self.sources = KeccakStep::OWN_SOURCES;
        self.used_slots = 0;
        self.digests.report(&self.states, on_digest);
    }
}

impl<const SLOTS: usize> DeferredCopies<SLOTS> {
    /// Copies the state in slot `source` of `slots` to a free slot of this set, and XORs in the
    /// block at `offset` of the joints. `index` is the index of the cell whose digest the copy will
    /// give.
    #[inline(always)]
    fn push(&mut self, slots: &Slots<'_, SLOTS>, source: usize, offset: usize, index: usize) {
        let slot = self.digests.mask.trailing_ones() as usize % SLOTS;
        let words = bytes_at::<RATE_BYTES>(slots.joint_bytes(), offset).as_chunks().0;
        for lane in 0..LANES {
            let word = words.get(lane).copied().map_or(0, u64::from_le_bytes);
            self.states.0[lane][slot] = slots.states.0[lane][source] ^ word;
        }
        self.digests.push(slot, index);
    }

    fn step(&mut self, backend: impl Absorb<SLOTS>, on_digest: &mut impl FnMut(usize, Tag)) {
        let blocks = [&[0; RATE_BYTES]; SLOTS];
        let step =
            KeccakStep { sources: KeccakStep::OWN_SOURCES, used_slots: self.digests.mask, blocks };
        backend.absorb(&mut self.states, &step);
        self.digests.report(&self.states, on_digest);
    }
}

impl<const SLOTS: usize> Default for DigestSlots<SLOTS> {
    fn default() -> Self {
        Self { mask: 0, cells: [0; SLOTS] }
    }
}

impl<const SLOTS: usize> DigestSlots<SLOTS> {
    #[inline(always)]
    fn push(&mut self, slot: usize, index: usize) {
        self.mask |= 1 << slot;
        self.cells[slot] = index;
    }

    /// Removes the lowest slot from the set, and returns it with its cell's index.
    #[inline(always)]
    fn pop(&mut self) -> Option<(usize, usize)> {
        let slot = self.mask.trailing_zeros() as usize;
        self.mask &= self.mask.wrapping_sub(1);
        Some((slot, *self.cells.get(slot)?))
    }

    /// Passes each digest to `on_digest`, with its cell's index, and empties the set.
    #[inline(always)]
    fn report(&mut self, states: &States<SLOTS>, on_digest: &mut impl FnMut(usize, Tag)) {
        while let Some((slot, index)) = self.pop() {
            let mut tag = Tag::default();
            let word = |lane: usize| states.0[lane][slot].to_le_bytes();
            tag[..8].copy_from_slice(&word(0));
            tag[8..16].copy_from_slice(&word(1));
            tag[16..].copy_from_slice(&word(2)[..4]);
            on_digest(index, tag);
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
fn copy_block(to: &mut [u8; RATE_BYTES], from: &[u8; RATE_BYTES]) {
    to[..128].copy_from_slice(&from[..128]);
    to[128..].copy_from_slice(&from[128..]);
}
