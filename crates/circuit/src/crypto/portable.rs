//! The portable implementation of the cell ciphers, with the crates `aes` and `polyval`. It runs on
//! every processor. Rare operations, such as a key update of Counter Galois Onion (CGO), use it
//! even where a vector implementation exists.

use aes::cipher::consts::U16;
use aes::cipher::{Array, BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128Dec, Aes128Enc, Aes256Enc};
use polyval::Polyval;
use polyval::universal_hash::UniversalHash;

use super::keccak::{KeccakStep, States, absorb_each};
use super::uiv_keys::{COUNTER_BITS, LEFT_AT, RIGHT_AT, UivKeys};
use super::{BLOCK_BYTES, Block, bytes_at};
use crate::cell::{BODY_AT, BODY_BYTES, COMMAND_AT, Cell};

/// The largest number of key stream blocks that a cell's body can span; a body may begin anywhere
/// in a block.
const BLOCKS_MAX: usize = (BODY_BYTES + BLOCK_BYTES - 1).div_ceil(BLOCK_BYTES);

/// XORs the AES-CTR key stream, starting at its byte `at`, into the cells' bodies. The key has 16
/// or 32 bytes.
pub(super) fn aes_ctr<const KEY: usize>(key: &[u8; KEY], at: u64, cells: &mut [Cell]) {
    if KEY == 16 {
        xor_bodies(&Aes128Enc::new(bytes_at::<16>(key, 0).into()), at, cells);
    } else {
        xor_bodies(&Aes256Enc::new(bytes_at::<32>(key, 0).into()), at, cells);
    }
}

/// Encrypts or decrypts `message` with AES-256-CTR from counter 0. The message must be no longer
/// than a cell's body.
pub(crate) fn aes256_ctr(key: &[u8; 32], message: &mut [u8]) {
    xor_key_stream(&Aes256Enc::new(key.into()), 0, 0, message);
}

/// Decrypts each cell with UIV+, the cipher of Counter Galois Onion (proposal 359). `tweak` is the
/// proposal's T'. After each cell it is set to that cell's left part (the first 16 bytes of the
/// body) as it was before decryption.
pub(super) fn uiv_decrypt(keys: &UivKeys, tweak: &mut Block, cells: &mut [Cell]) {
    let left_cipher = Aes128Dec::new((&keys.kb).into());
    let right_cipher = Aes128Enc::new((&keys.k).into());
    let tweak_hash = Polyval::new((&keys.ku).into());
    let counter_hash = Polyval::new((&keys.b).into());
    for cell in cells {
        let left: Block = *bytes_at(cell, LEFT_AT);
        let counter = first_counter(counter_hash.clone(), &left);
        xor_key_stream(&right_cipher, counter, 0, &mut cell[RIGHT_AT..]);

        // The hash covers the command and then the right part, so copy the command to just before
        // the right part. That overwrites a byte of the left part, which is saved in `left`.
        cell[RIGHT_AT - 1] = cell[COMMAND_AT];
        let mut hash = tweak_hash.clone();
        hash.update(&[(*tweak).into()]);
        hash.update_padded(&cell[RIGHT_AT - 1..]);
        let mask = hash.finalize();

        let mut block = Array::from(left);
        xor_into(&mut block, &mask);
        left_cipher.decrypt_block(&mut block);
        xor_into(&mut block, &mask);
        cell[LEFT_AT..RIGHT_AT].copy_from_slice(&block);
        *tweak = left;
    }
}

/// XORs the output of CGO's PRF for `input`, starting at block `skip`, into `bytes`.
pub(super) fn xor_prf(keys: &UivKeys, input: &Block, skip: u128, bytes: &mut [u8]) {
    let counter = first_counter(Polyval::new((&keys.b).into()), input) + skip;
    xor_key_stream(&Aes128Enc::new((&keys.k).into()), counter, 0, bytes);
}

/// Absorbs one block into each Keccak state that is in use, one state after another, in
/// general-purpose registers.
#[inline(never)]
pub(super) fn absorb(states: &mut States<4>, step: &KeccakStep<'_, 4>) {
    absorb_each(states, step);
}

/// Returns the AES-CTR counter at which CGO's PRF starts for `input`.
fn first_counter(mut hash: Polyval, input: &Block) -> u128 {
    hash.update(&[(*input).into()]);
    u128::from_be_bytes(hash.finalize().into()) & !u128::from(COUNTER_BITS)
}

fn xor_bodies(cipher: &impl BlockCipherEncrypt<BlockSize = U16>, at: u64, cells: &mut [Cell]) {
    for (cell, at) in cells.iter_mut().zip((at..).step_by(BODY_BYTES)) {
        let counter = at / BLOCK_BYTES as u64;
        let skip = at as usize % BLOCK_BYTES;
        xor_key_stream(cipher, counter.into(), skip, &mut cell[BODY_AT..]);
    }
}

/// XORs into `bytes` the key stream that begins `skip` bytes into the block of `counter`.
fn xor_key_stream(
    cipher: &impl BlockCipherEncrypt<BlockSize = U16>,
    counter: u128,
    skip: usize,
    bytes: &mut [u8],
) {
    let mut blocks = [Array::default(); BLOCKS_MAX];
    let blocks = &mut blocks[..(skip + bytes.len()).div_ceil(BLOCK_BYTES)];
    for (block, index) in blocks.iter_mut().zip(0..) {
        *block = counter.wrapping_add(index).to_be_bytes().into();
    }
    cipher.encrypt_blocks(blocks);
    xor_into(bytes, &Array::slice_as_flattened(blocks)[skip..]);
}

fn xor_into(bytes: &mut [u8], mask: &[u8]) {
    for (byte, mask_byte) in bytes.iter_mut().zip(mask) {
        *byte ^= mask_byte;
    }
}
