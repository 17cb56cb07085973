//! AES-CTR on vectors, with one key stream that continues from each cell's body to the next.
//!
//! A body may begin in the middle of a key stream block, so its key stream is first written to a
//! buffer, and then read at the right offset. Two buffers alternate, and each is filled one cell
//! before it is read: a load that spans two recent stores would wait for both.
//!
//! The argument `v` provides the vector operations for one instruction set.

use super::aes::{Encryptor, PARALLEL};
use super::vectors::Vectors;
use crate::cell::{BODY_AT, BODY_BYTES, CELL_BYTES, Cell};
use crate::crypto::{BLOCK_BYTES, Block, bytes_at};

/// The length of the *span*: the last bytes of a cell, which are its body and the three bytes
/// before it. As many bytes of key stream are computed for each cell.
const SPAN_BYTES: usize = 512;
/// The offset of the span in a cell.
const SPAN_AT: usize = CELL_BYTES - SPAN_BYTES;
/// The offset in a [`CellKeyStream`] of the *new blocks*: the key stream that is computed for this
/// cell. The body begins in the block directly before this offset. That block is carried over from
/// the previous cell's buffer.
const NEW_BLOCKS_AT: usize = 64;

/// A mask that clears the key stream for the span's first three bytes, which are not in the body.
const BODY_MASK: [u8; 64] = {
    let mut mask = [0xff; 64];
    (mask[0], mask[1], mask[2]) = (0, 0, 0);
    assert!(BODY_AT - SPAN_AT == 3);
    mask
};

/// The index of each block within a vector, as a little-endian number to add to a counter.
const BLOCK_INDICES: [Block; 4] =
    [0_u128.to_le_bytes(), 1_u128.to_le_bytes(), 2_u128.to_le_bytes(), 3_u128.to_le_bytes()];
/// The shuffle that makes a counter big endian.
const REVERSE: Block = [15, 14, 13, 12, 11, 10, 9, 8, 7, 6, 5, 4, 3, 2, 1, 0];

/// The key stream for one cell.
#[repr(align(64))]
struct CellKeyStream([u8; NEW_BLOCKS_AT + SPAN_BYTES]);

/// XORs the key stream, starting at its byte `at`, into the cells' bodies.
#[inline(always)]
pub(super) fn apply<V: Vectors, const KEY: usize>(
    v: V,
    key: &[u8; KEY],
    at: u64,
    cells: &mut [Cell],
) {
    let cipher = Encryptor::new(v, key);
    let [mut current, mut next] = [&mut CellKeyStream([0; _]), &mut CellKeyStream([0; _])];
    let mut counter = at / BLOCK_BYTES as u64;
    let mut skip = at as usize % BLOCK_BYTES;
    let mut first = [v.splat(&u128::from(counter).to_be_bytes())];
    cipher.encrypt(v, &mut first);
    v.store(&mut next.0[NEW_BLOCKS_AT - V::BYTES..], first[0]);

    // Each pass fills `next` for cell `index`, and applies `current` to the cell before it. `skip`
    // and `current_skip` say how far into a key stream block the bodies of these two cells begin.
    let mut current_skip = 0;
    for index in 0..cells.len() + 1 {
        if index < cells.len() {
            fill_buffer(v, &cipher, counter + 1, next);
        }
        if index > 0 {
            xor_body(v, current, current_skip, &mut cells[index - 1]);
        }
        // Carry the block in which the following body begins over to the other buffer.
        let blocks = (skip + BODY_BYTES) / BLOCK_BYTES;
        let carried: Block = *bytes_at(&next.0, NEW_BLOCKS_AT + (blocks - 1) * BLOCK_BYTES);
        current.0[NEW_BLOCKS_AT - BLOCK_BYTES..NEW_BLOCKS_AT].copy_from_slice(&carried);
        (current, next) = (next, current);
        current_skip = skip;
        skip = (skip + BODY_BYTES) % BLOCK_BYTES;
        counter += blocks as u64;
    }
}

/// Encrypts the counters from `counter` on into the new blocks of the buffer.
#[inline(always)]
fn fill_buffer<V: Vectors, const KEY: usize>(
    v: V,
    cipher: &Encryptor<V, KEY>,
    counter: u64,
    buffer: &mut CellKeyStream,
) {
    let step = v.splat(&(V::BLOCKS as u128).to_le_bytes());
    let first = v.splat(&u128::from(counter).to_le_bytes());
    let mut counters = v.add_halves(first, v.load(BLOCK_INDICES.as_flattened()));
    for bytes in buffer.0[NEW_BLOCKS_AT..].chunks_exact_mut(PARALLEL * V::BYTES) {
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

/// XORs the buffer's key stream into a body that begins `skip` bytes into the carried block.
#[inline(always)]
fn xor_body<V: Vectors>(v: V, buffer: &CellKeyStream, skip: usize, cell: &mut Cell) {
    let start = NEW_BLOCKS_AT - BLOCK_BYTES + skip % BLOCK_BYTES - (BODY_AT - SPAN_AT);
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
