//! Computes SHA3-256 or SHAKE-256 of several short messages at once, for the handshakes.
//!
//! The vector code permutes four Keccak states in parallel. One such permutation is a *step*, and
//! the position of a message's state among the four is its *slot*.

use zeroize::Zeroizing;

use super::CipherBackend;
use super::keccak::{Absorb as _, KeccakStep, RATE_BYTES, States};
use crate::buffer::wipe;

/// The number of messages that are hashed in parallel.
const SLOTS: usize = 4;

/// A hash function of FIPS 202 with blocks of [`RATE_BYTES`] bytes. The discriminant is the first
/// byte of the function's padding.
#[derive(Clone, Copy)]
pub(crate) enum HashFunction {
    Sha3 = 0x06,
    Shake = 0x1f,
}

/// Messages that wait to be hashed. Dropping it wipes them.
pub(crate) struct HashBatch {
    function: HashFunction,
    /// The padded messages, one after another.
    blocks: Vec<u8>,
    /// For each message, the index of its first block and the number of its blocks.
    messages: Vec<(usize, usize)>,
}

impl Drop for HashBatch {
    fn drop(&mut self) {
        wipe(&mut self.blocks);
    }
}

impl HashFunction {
    /// Returns the first `BYTES` of the output for each message. A message is given as two lists of
    /// byte slices, and is the concatenation of all these slices.
    pub(crate) fn hash<const BYTES: usize>(
        self,
        backend: CipherBackend,
        messages: &[[&[&[u8]]; 2]],
    ) -> Zeroizing<Vec<[u8; BYTES]>> {
        let length = |message: &[&[&[u8]]; 2]| {
            message.iter().copied().flatten().map(|part| part.len()).sum()
        };
        let mut batch =
            HashBatch::new(self, messages.len(), messages.iter().map(length).max().unwrap_or(0));
        messages.iter().for_each(|message| batch.push(message.iter().copied().flatten().copied()));
        batch.finish(backend)
    }
}

impl HashBatch {
    /// Returns a batch for `count` messages of at most `bytes_max` each. It never grows, because
    /// that would leave a copy of the messages in freed memory.
    pub(crate) fn new(function: HashFunction, count: usize, bytes_max: usize) -> HashBatch {
        let blocks = Vec::with_capacity(count * padded_bytes(bytes_max));
        HashBatch { function, blocks, messages: Vec::with_capacity(count) }
    }

    /// Adds the message that consists of these parts.
    pub(crate) fn push<'a>(&mut self, parts: impl IntoIterator<Item = &'a [u8]>) {
        let start = self.blocks.len();
        let capacity = self.blocks.capacity();
        parts.into_iter().for_each(|part| self.blocks.extend_from_slice(part));
        let bytes = padded_bytes(self.blocks.len() - start);
        debug_assert!(start + bytes <= capacity);
        self.blocks.push(self.function as u8);
        self.blocks.resize(start + bytes, 0);
        self.blocks[start + bytes - 1] |= 0x80;
        self.messages.push((start / RATE_BYTES, bytes / RATE_BYTES));
    }

    /// Returns the first `BYTES` of each message's output, in the messages' order.
    pub(crate) fn finish<const BYTES: usize>(
        self,
        backend: CipherBackend,
    ) -> Zeroizing<Vec<[u8; BYTES]>> {
        const { assert!(BYTES.is_multiple_of(8)) };
        let (blocks, _) = self.blocks.as_chunks();
        let mut outputs = Zeroizing::new(vec![[0; BYTES]; self.messages.len()]);
        let mut states = States::<SLOTS>::default();
        for (messages, outputs) in self.messages.chunks(SLOTS).zip(outputs.chunks_mut(SLOTS)) {
            states.0.fill([0; SLOTS]);
            // After a message's last block, each further block of output takes one more step.
            let more_steps = (BYTES - 1) / RATE_BYTES;
            for index in 0..messages.iter().map(|(_, count)| count + more_steps).max().unwrap_or(0)
            {
                let zeros = [&[0; RATE_BYTES]; SLOTS];
                let mut step =
                    KeccakStep { sources: KeccakStep::OWN_SOURCES, used_slots: 0, blocks: zeros };
                for (slot, (first, count)) in messages.iter().enumerate() {
                    if index < *count {
                        step.blocks[slot] = &blocks[first + index];
                    }
                    step.used_slots |= u8::from(index < count + more_steps) << slot;
                }
                backend.absorb(&mut states, &step);
                for (slot, ((_, count), output)) in messages.iter().zip(&mut *outputs).enumerate() {
                    // The step that absorbs a message's last block yields block 0 of its output.
                    let block = (index + 1).checked_sub(*count);
                    let Some(block) =
                        block.and_then(|block| output.chunks_mut(RATE_BYTES).nth(block))
                    else {
                        continue;
                    };
                    for (bytes, lanes) in block.as_chunks_mut().0.iter_mut().zip(&states.0) {
                        *bytes = lanes[slot].to_le_bytes();
                    }
                }
            }
        }
        outputs
    }
}

/// Returns the length of a message with its padding, which has at least one byte.
fn padded_bytes(bytes: usize) -> usize {
    (bytes + 1).next_multiple_of(RATE_BYTES)
}

#[cfg(test)]
mod tests {
    use sha3::digest::ExtendableOutput as _;
    use sha3::{Digest as _, Sha3_256, Shake256};

    use super::{CipherBackend, HashBatch, HashFunction};

    #[test]
    fn messages_of_unequal_lengths_hash_as_each_does_alone() {
        let bytes: Vec<u8> = (0..600_u32).map(|at| (at * 7 % 251) as u8).collect();
        let lengths = (0..599).map(|number| number * 131 % 599);
        for backend in CipherBackend::available() {
            let mut batches = [HashFunction::Sha3, HashFunction::Shake]
                .map(|function| HashBatch::new(function, lengths.len(), bytes.len()));
            for length in lengths.clone() {
                let parts = [&bytes[..length / 3], &bytes[length / 3..length]];
                batches.iter_mut().for_each(|batch| batch.push(parts));
            }
            let [digests, streams] = batches;
            let digests = digests.finish::<32>(backend);
            let streams = streams.finish::<280>(backend);
            for (number, length) in lengths.clone().enumerate() {
                assert_eq!(digests[number][..], Sha3_256::digest(&bytes[..length])[..], "{length}");
                let mut stream = [0; 280];
                Shake256::digest_xof(&bytes[..length], &mut stream);
                assert_eq!(streams[number], stream, "{length} bytes, {}", backend.name());
            }
        }
    }
}
