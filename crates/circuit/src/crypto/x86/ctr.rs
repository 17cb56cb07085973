//! AES-CTR over the bodies of cells, as one stream.
//!
//! A body begins anywhere in a block, so its key stream goes through a buffer. That buffer is
//! filled one cell ahead: a load that spans two recent stores would wait for both.

use super::aes::{Encryptor, PARALLEL};
use super::vectors::Vectors;
use crate::cell::{BODY_AT, BODY_BYTES, CELL_BYTES, Cell};
use crate::crypto::{BLOCK_BYTES, Block, bytes_at};

/// Bytes that are encrypted for a cell, and bytes at a cell's end that they are added to.
const SPAN_BYTES: usize = 512;
/// Where those begin in a cell.
const SPAN_AT: usize = CELL_BYTES - SPAN_BYTES;
/// Where the new blocks begin in a [`Buffer`]. The block in which the body begins is before them.
const NEW_AT: usize = 64;

/// Keeps the key stream off the bytes of the span that are not the body's.
const BODY_MASK: [u8; 64] = {
    let mut mask = [0xff; 64];
    (mask[0], mask[1], mask[2]) = (0, 0, 0);
    assert!(BODY_AT - SPAN_AT == 3);
    mask
};

/// The place of each block in a vector, as a counter.
const PLACES: [Block; 4] =
    [0_u128.to_le_bytes(), 1_u128.to_le_bytes(), 2_u128.to_le_bytes(), 3_u128.to_le_bytes()];
/// The shuffle that makes a counter big endian.
const REVERSE: Block = [15, 14, 13, 12, 11, 10, 9, 8, 7, 6, 5, 4, 3, 2, 1, 0];

#[repr(align(64))]
struct Buffer([u8; NEW_AT + SPAN_BYTES]);

#[inline(always)]
pub(super) fn apply<V: Vectors, const KEY: usize>(
    v: V,
    key: &[u8; KEY],
    at: u64,
    cells: &mut [Cell],
) {
    let cipher = Encryptor::new(v, key);
    let [mut this, mut next] = [&mut Buffer([0; _]), &mut Buffer([0; _])];
    let (mut counter, mut skip) = (at / BLOCK_BYTES as u64, at as usize % BLOCK_BYTES);
    let mut first = [v.splat(&u128::from(counter).to_be_bytes())];
    cipher.encrypt(v, &mut first);
    v.store(&mut next.0[NEW_AT - V::BYTES..], first[0]);

    let mut this_skip = 0;
    for index in 0..cells.len() + 1 {
        if index < cells.len() {
            fill(v, &cipher, counter + 1, next);
        }
        if index > 0 {
            add(v, this, this_skip, &mut cells[index - 1]);
        }
        let blocks = (skip + BODY_BYTES) / BLOCK_BYTES;
        let shared: Block = *bytes_at(&next.0, NEW_AT + (blocks - 1) * BLOCK_BYTES);
        this.0[NEW_AT - BLOCK_BYTES..NEW_AT].copy_from_slice(&shared);
        (this, next) = (next, this);
        (this_skip, skip) = (skip, (skip + BODY_BYTES) % BLOCK_BYTES);
        counter += blocks as u64;
    }
}

/// Encrypts the counters from `counter` on into the new blocks of the buffer.
#[inline(always)]
fn fill<V: Vectors, const KEY: usize>(
    v: V,
    cipher: &Encryptor<V, KEY>,
    counter: u64,
    buffer: &mut Buffer,
) {
    let step = v.splat(&(V::BLOCKS as u128).to_le_bytes());
    let first = v.splat(&u128::from(counter).to_le_bytes());
    let mut counters = v.add_halves(first, v.load(PLACES.as_flattened()));
    for bytes in buffer.0[NEW_AT..].chunks_exact_mut(PARALLEL * V::BYTES) {
        let mut stream = [counters; PARALLEL];
        for vector in &mut stream {
            *vector = v.shuffle(counters, v.splat(&REVERSE));
            counters = v.add_halves(counters, step);
        }
        cipher.encrypt(v, &mut stream);
        for (index, vector) in stream.into_iter().enumerate() {
            v.store(&mut bytes[index * V::BYTES..], vector);
        }
    }
}

/// Adds the key stream to a body that begins `skip` bytes into the buffer's first block.
#[inline(always)]
fn add<V: Vectors>(v: V, buffer: &Buffer, skip: usize, cell: &mut Cell) {
    let start = NEW_AT - BLOCK_BYTES + skip % BLOCK_BYTES - (BODY_AT - SPAN_AT);
    let stream: &[u8; SPAN_BYTES] = bytes_at(&buffer.0, start);
    for index in 0..SPAN_BYTES / V::BYTES {
        let mut vector = v.load(&stream[index * V::BYTES..]);
        if index == 0 {
            vector = v.and(vector, v.load(&BODY_MASK));
        }
        let bytes = &mut cell[SPAN_AT + index * V::BYTES..];
        v.store(bytes, v.xor(v.load(bytes), vector));
    }
}
