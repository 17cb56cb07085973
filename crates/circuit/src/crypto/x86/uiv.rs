//! Decrypts a batch of cells with UIV+, the cipher of Counter Galois Onion (proposal 359).
//!
//! A cell's body has a *left part* of 16 bytes, and a *right part* with the rest. The right part is
//! decrypted with AES-CTR, whose *first counter* is a hash of the left part. The left part is then
//! decrypted with AES, masked with a hash of the tweak, the command and the right part.
//!
//! A cell's first counter and its left part are one block each, so they are computed for several
//! cells in one vector. For speed, hashing one cell is interleaved with decrypting the right part
//! of the next cell. It cannot be the same cell: the hash's loads are not aligned with the
//! decryption's stores, and would stall directly after them.
//!
//! The argument `v` provides the vector operations for one instruction set.

use super::aes::{Decryptor, Encryptor, InterleavedWork, PARALLEL};
use super::polyval::{Factor, MESSAGE_BLOCKS, Products, powers};
use super::vectors::Vectors;
use crate::cell::{CELL_BYTES, COMMAND_AT, Cell};
use crate::crypto::uiv_keys::{COUNTER_BITS, LEFT_AT, RIGHT_AT, UivKeys};
use crate::crypto::{BLOCK_BYTES, Block, bytes_at};

/// The number of cells whose first counters and left parts are computed together; a multiple of the
/// number of blocks in every vector type.
const GROUP_CELLS: usize = 32;

/// The offset in a cell from which the hashed message is loaded. The message is
/// `tweak | command | right part | two zeros`. With this offset, the right part is already in its
/// place. The tweak and the zeros are substituted after loading.
const MESSAGE_AT: usize = RIGHT_AT - 1 - BLOCK_BYTES;
const _: () = assert!(MESSAGE_AT + MESSAGE_BLOCKS * BLOCK_BYTES == CELL_BYTES + 2);

/// The bits of a first counter that come from the hash.
const COUNTER_MASK: Block = (!(COUNTER_BITS as u128)).to_be_bytes();

/// The offset that each block of a cell adds to the cell's first counter.
static INCREMENTS: [Block; MESSAGE_BLOCKS] = {
    let mut increments = [[0; BLOCK_BYTES]; MESSAGE_BLOCKS];
    let mut index = 0;
    while index < MESSAGE_BLOCKS {
        increments[index] = (index as u128).to_be_bytes();
        index += 1;
    }
    increments
};

/// Computes POLYVAL of one cell's message, step by step. The cell's command must have been copied
/// to the byte before its right part.
struct MessageHash<'a, V: Vectors> {
    v: V,
    powers: &'a [Factor<V>],
    tweak: Block,
    cell: &'a Cell,
    sum: Products<V>,
}

/// Decrypts `cells`. `VECTORS` is the number of vectors in one hashed message.
#[inline(always)]
pub(super) fn decrypt<V: Vectors, const VECTORS: usize>(
    v: V,
    keys: &UivKeys,
    tweak: &mut Block,
    cells: &mut [Cell],
) {
    const { assert!(VECTORS * V::BLOCKS == MESSAGE_BLOCKS) };
    let right_cipher = Encryptor::new(v, &keys.k);
    let left_cipher = Decryptor::new(v, &keys.kb);
    let counter_key = Factor::new(v, v.splat(&keys.b));
    let powers = powers::<V, VECTORS>(v, &keys.ku);

    // An entry of `blocks` holds a cell's first counter, then its hash, then its new left part.
    let mut lefts = [[0; _]; GROUP_CELLS];
    let mut blocks = [[0; _]; GROUP_CELLS];
    for cells in cells.chunks_mut(GROUP_CELLS) {
        let vectors = cells.len().div_ceil(V::BLOCKS);
        for (left, cell) in lefts.iter_mut().zip(&*cells) {
            *left = *bytes_at(cell, LEFT_AT);
        }
        for at in (0..vectors).map(|index| index * V::BYTES) {
            let hashes = counter_key.times(v, v.load(&lefts.as_flattened()[at..]));
            v.store(&mut blocks.as_flattened_mut()[at..], v.and(hashes, v.splat(&COUNTER_MASK)));
        }
        xor_key_stream(v, &right_cipher, &blocks[0], &mut cells[0], &mut ());
        for index in 0..cells.len() {
            let (done, later) = cells.split_at_mut(index + 1);
            let tweak = std::mem::replace(tweak, lefts[index]);
            let mut hash = MessageHash {
                v,
                powers: &powers,
                tweak,
                cell: &done[index],
                sum: Products::zero(v),
            };
            match later.first_mut() {
                Some(next) => xor_key_stream(v, &right_cipher, &blocks[index + 1], next, &mut hash),
                None => hash.all_steps(),
            }
            blocks[index] = v.xor_blocks(hash.sum.reduce(v));
        }
        for at in (0..vectors).map(|index| index * V::BYTES) {
            let bytes = &mut blocks.as_flattened_mut()[at..];
            let masks = v.load(bytes);
            let lefts = v.load(&lefts.as_flattened()[at..]);
            v.store(bytes, v.xor(masks, left_cipher.decrypt(v, v.xor(masks, lefts))));
        }
        for (cell, left) in cells.iter_mut().zip(&blocks) {
            cell[LEFT_AT..RIGHT_AT].copy_from_slice(left);
        }
    }
}

/// Decrypts the cell's right part. Meanwhile it runs one step of `work` for each vector of key
/// stream.
#[inline(always)]
fn xor_key_stream<V: Vectors>(
    v: V,
    cipher: &Encryptor<V, 16>,
    counter: &Block,
    cell: &mut Cell,
    work: &mut impl InterleavedWork,
) {
    // The caller has saved the left part, so its last byte can be overwritten with the command.
    cell[RIGHT_AT - 1] = cell[COMMAND_AT];
    let counter = v.splat(counter);
    let chunk_bytes = PARALLEL * V::BYTES;
    let last_at = MESSAGE_BLOCKS * BLOCK_BYTES - chunk_bytes;
    for at in (0..last_at / chunk_bytes).map(|chunk| chunk * chunk_bytes) {
        xor_chunk(v, cipher, counter, at, &mut cell[RIGHT_AT + at..][..chunk_bytes], work);
    }
    xor_chunk(v, cipher, counter, last_at, &mut cell[RIGHT_AT + last_at..], work);
}

/// XORs [`PARALLEL`] vectors of the key stream, starting at its byte `at`, into `bytes`, as far as
/// `bytes` reaches.
#[inline(always)]
fn xor_chunk<V: Vectors>(
    v: V,
    cipher: &Encryptor<V, 16>,
    counter: V::Vector,
    at: usize,
    bytes: &mut [u8],
    work: &mut impl InterleavedWork,
) {
    let mut stream = [counter; PARALLEL];
    for (index, vector) in stream.iter_mut().enumerate() {
        *vector = v.xor(counter, v.load(&INCREMENTS.as_flattened()[at + index * V::BYTES..]));
    }
    cipher.encrypt_interleaved(v, &mut stream, work, at / V::BYTES);
    let whole_vectors = bytes.len() / V::BYTES;
    for (index, vector) in stream[..whole_vectors].iter().enumerate() {
        let bytes = &mut bytes[index * V::BYTES..];
        v.store(bytes, v.xor(v.load(bytes), *vector));
    }
    if let Some(vector) = stream.get(whole_vectors) {
        v.xor_into_short(&mut bytes[whole_vectors * V::BYTES..], *vector);
    }
}

impl<V: Vectors> MessageHash<'_, V> {
    /// The index of the message's last vector.
    const LAST: usize = MESSAGE_BLOCKS / V::BLOCKS - 1;

    #[inline(always)]
    fn all_steps(&mut self) {
        self.step(0);
        for index in 1..Self::LAST {
            self.step(index);
        }
        self.step(Self::LAST);
    }
}

impl<V: Vectors> InterleavedWork for MessageHash<'_, V> {
    /// Adds the message's vector number `index` to the hash.
    #[inline(always)]
    fn step(&mut self, index: usize) {
        const FIRST_BLOCK: [Block; 4] = [[0xff; _], [0; _], [0; _], [0; _]];
        let v = self.v;
        let mut vector = if index == Self::LAST {
            v.load_end(self.cell)
        } else {
            v.load(&self.cell[MESSAGE_AT + index * V::BYTES..])
        };
        if index == 0 {
            // Replace the first block with the tweak.
            let change = v.xor(vector, v.splat(&self.tweak));
            vector = v.xor(vector, v.and(change, v.load(FIRST_BLOCK.as_flattened())));
        }
        self.sum.add(v, self.powers[Self::LAST - index], vector);
        self.sum.barrier(v);
    }
}
