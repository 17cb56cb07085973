//! One direction of a relay's layer of Counter Galois Onion (proposal 359), with its names.
//!
//! ```text
//!   body = left: 16 | right: 493
//! ```
//!
//! A relay encrypts in both directions, so the engine's layer, which decrypts, cannot stand in.

use std::slice;

use aes::cipher::{BlockCipherEncrypt as _, KeyInit as _};
use aes::{Aes128Enc, Block};
use polyval::Polyval;
use polyval::universal_hash::UniversalHash as _;
use rustbalance_circuit::cell::{BODY_AT, CELL_BYTES, COMMAND_AT, Cell};

const BLOCK_BYTES: usize = 16;
/// Where a cell's right part begins.
pub(crate) const RIGHT_AT: usize = BODY_AT + BLOCK_BYTES;
const RIGHT_BYTES: usize = CELL_BYTES - RIGHT_AT;
/// Blocks of the PRF's output that go to the right part; new keys follow them.
const RIGHT_BLOCKS: usize = RIGHT_BYTES.div_ceil(BLOCK_BYTES);
/// Blocks of `KB | KU | K | B | N`.
const SEED_BLOCKS: usize = 5;
const NONCE: usize = 4;
/// Bytes of the keys and the nonce of one direction.
pub(crate) const SEED_BYTES: usize = SEED_BLOCKS * BLOCK_BYTES;
/// The bits of the PRF's first counter that are zero.
const COUNTER_BITS: u8 = 0x3f;
/// Cells whose key streams are computed in one call, which fills the vectors of `aes`.
const GROUP_CELLS: usize = 8;

/// The state of one direction.
pub struct Cgo {
    seed: [Block; SEED_BLOCKS],
    /// T'.
    tweak: Block,
    /// Kept only by a circuit with a transfer, since they take 2 kB.
    ciphers: Option<Box<Ciphers>>,
}

/// The expanded keys of UIV+.
struct Ciphers {
    left: Aes128Enc,
    tweak_hash: Polyval,
    right: Aes128Enc,
    counter_hash: Polyval,
}

impl Cgo {
    /// Takes the first [`SEED_BYTES`] of `keys`.
    pub(crate) fn new(keys: &[u8]) -> Cgo {
        let mut seed = [Block::default(); SEED_BLOCKS];
        Block::slice_as_flattened_mut(&mut seed).copy_from_slice(&keys[..SEED_BYTES]);
        Cgo { seed, tweak: Block::default(), ciphers: None }
    }

    /// Authenticates a cell of this hop, and adds the layer.
    pub(crate) fn originate(&mut self, cell: &mut Cell) {
        cell[BODY_AT..RIGHT_AT].copy_from_slice(&self.seed[NONCE]);
        self.pass(slice::from_mut(cell));
        self.update();
    }

    /// Removes the layer, and returns whether a cell is for this hop. Cells after it are garbage.
    pub(crate) fn receive(&mut self, cells: &mut [Cell]) -> bool {
        self.pass(cells);
        let is_own = cells.iter().any(|cell| cell[BODY_AT..RIGHT_AT] == self.seed[NONCE][..]);
        if is_own {
            self.update();
        }
        is_own
    }

    /// UIV+ encryption of each cell.
    pub(crate) fn pass(&mut self, cells: &mut [Cell]) {
        if cells.len() >= GROUP_CELLS {
            self.ciphers.get_or_insert_with(|| Box::new(Ciphers::new(&self.seed)));
        }
        match &self.ciphers {
            Some(ciphers) => ciphers.encrypt(&mut self.tweak, cells),
            None => Ciphers::new(&self.seed).encrypt(&mut self.tweak, cells),
        }
    }

    /// Derives new keys after a cell for or from this hop.
    fn update(&mut self) {
        let ciphers = Ciphers::new(&self.seed);
        ciphers.fill_counters(&self.tweak, RIGHT_BLOCKS, &mut self.seed);
        ciphers.right.encrypt_blocks(&mut self.seed);
        self.ciphers = None;
    }
}

impl Ciphers {
    fn new([kb, ku, k, b, _]: &[Block; SEED_BLOCKS]) -> Ciphers {
        Ciphers {
            left: Aes128Enc::new(kb),
            tweak_hash: Polyval::new(ku),
            right: Aes128Enc::new(k),
            counter_hash: Polyval::new(b),
        }
    }

    fn encrypt(&self, tweak: &mut Block, cells: &mut [Cell]) {
        let mut streams = [[Block::from([0; BLOCK_BYTES]); RIGHT_BLOCKS]; GROUP_CELLS];
        for cells in cells.chunks_mut(GROUP_CELLS) {
            for (cell, counters) in cells.iter_mut().zip(&mut streams) {
                *tweak = self.encrypt_left(tweak, cell);
                cell[BODY_AT..RIGHT_AT].copy_from_slice(tweak);
                self.fill_counters(tweak, 0, counters);
            }
            self.right.encrypt_blocks(streams[..cells.len()].as_flattened_mut());
            for (cell, stream) in cells.iter_mut().zip(&streams) {
                add(&mut cell[RIGHT_AT..], Block::slice_as_flattened(stream));
            }
        }
    }

    /// Returns the new left part: LRW2 under the tweak `T' | command | right part`.
    fn encrypt_left(&self, tweak: &Block, cell: &Cell) -> Block {
        let mut message = [0; (1 + RIGHT_BLOCKS) * BLOCK_BYTES];
        message[..BLOCK_BYTES].copy_from_slice(tweak);
        message[BLOCK_BYTES] = cell[COMMAND_AT];
        message[BLOCK_BYTES + 1..][..RIGHT_BYTES].copy_from_slice(&cell[RIGHT_AT..]);
        let mut hash = self.tweak_hash.clone();
        hash.update_padded(&message);
        let mask = hash.finalize();
        let mut left = mask;
        add(&mut left, &cell[BODY_AT..RIGHT_AT]);
        self.left.encrypt_block(&mut left);
        add(&mut left, &mask);
        left
    }

    /// Writes the PRF's counters for `input`, from number `skip` on.
    fn fill_counters(&self, input: &Block, skip: usize, counters: &mut [Block]) {
        let mut hash = self.counter_hash.clone();
        hash.update(slice::from_ref(input));
        // The counter is the last byte, which is the highest of a little-endian number.
        let first =
            u128::from_le_bytes(hash.finalize().into()) & !(u128::from(COUNTER_BITS) << 120);
        for (counter, number) in counters.iter_mut().zip(skip..) {
            *counter = (first | (number as u128) << 120).to_le_bytes().into();
        }
    }
}

fn add(bytes: &mut [u8], other: &[u8]) {
    for (byte, other) in bytes.iter_mut().zip(other) {
        *byte ^= other;
    }
}
