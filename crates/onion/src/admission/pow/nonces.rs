//! Replay protection for proof of work: remembers, in memory and in a file, the nonces of the
//! solutions that were accepted for one seed.
//!
//! The first nonces are kept in a set; when that is full, they move to a Bloom filter of fixed
//! size. Neither forgets a nonce, so a replayed solution is always refused. The filter also refuses
//! a few new nonces (false positives); those clients retry with another nonce.
//!
//! The file is a sequence of big-endian records of 8 bytes: 60 bits of the nonce, and the binary
//! logarithm of the effort. Each process of the service appends to the file and reads the records
//! of the other processes.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use rustbalance_types::no_follow;

use super::seeds::LiveSeed;
use crate::limits::{POW_NONCE_FILTER_WORDS, POW_NONCES_EXACT_MAX};

const RECORD_BYTES: usize = 8;

/// Bytes that are read from the file, and inserted under the lock, at a time.
const CHUNK_BYTES: usize = 1024 * RECORD_BYTES;

/// The number of bits that one nonce sets in the Bloom filter.
const FILTER_BITS: u32 = 6;

/// The 64 bits by which a solution is remembered: 60 bits of its nonce, and 4 bits for its effort.
/// Two nonces can have the same key. But honest clients draw nonces at random, so an attacker who
/// crafts a collision only gets their own solution refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct NonceKey(u64);

impl NonceKey {
    pub(super) fn new(nonce: [u8; 16], effort: u32) -> NonceKey {
        let effort_log2 = u64::from(effort.max(1).ilog2()).min(15);
        // Solvers increment the nonce from its first byte, so read it as little-endian.
        let nonce = u128::from_le_bytes(nonce);
        NonceKey(((nonce as u64 ^ (nonce >> 64) as u64) << 4) | effort_log2)
    }
}

/// The spent nonces of a seed. The set and the filter hash with std's random key, so an attacker
/// cannot choose buckets or bits.
#[derive(Default)]
pub(super) struct SpentNonces {
    /// Empty once there is a filter.
    exact: HashSet<NonceKey>,
    filter: Option<NonceFilter>,
    /// Records that are not appended to the file yet.
    pub(super) unwritten: Vec<u8>,
}

/// A Bloom filter with all bits of a key in one word.
struct NonceFilter {
    words: Vec<u64>,
    hasher: RandomState,
}

impl SpentNonces {
    /// Records the nonce of a valid solution and queues it for the file. Returns whether it is new.
    pub(super) fn spend(&mut self, key: NonceKey) -> bool {
        let is_new = self.remember(key);
        if is_new {
            self.unwritten.extend(key.0.to_be_bytes());
        }
        is_new
    }

    /// Adds the nonce to the set or the filter, but not to the file. Returns whether it is new.
    fn remember(&mut self, key: NonceKey) -> bool {
        if self.exact.len() >= POW_NONCES_EXACT_MAX {
            let words = vec![0; POW_NONCE_FILTER_WORDS];
            let filter = self.filter.insert(NonceFilter { words, hasher: RandomState::new() });
            for known in std::mem::take(&mut self.exact) {
                filter.insert(known);
            }
        }
        match &mut self.filter {
            Some(filter) => filter.insert(key),
            None => self.exact.insert(key),
        }
    }
}

impl NonceFilter {
    /// Adds the key. Returns whether it is certainly new.
    fn insert(&mut self, key: NonceKey) -> bool {
        let hash = self.hasher.hash_one(key);
        // Each group of 6 low bits of the hash selects one bit of a word. The remaining bits of the
        // hash select the word.
        let bits = (0..FILTER_BITS).fold(0, |bits, index| bits | 1 << ((hash >> (6 * index)) % 64));
        let word = &mut self.words[(hash >> (6 * FILTER_BITS)) as usize % POW_NONCE_FILTER_WORDS];
        let is_new = *word & bits != bits;
        *word |= bits;
        is_new
    }
}

/// The nonce file of one seed. It is created when the first nonce is written.
pub(super) struct NonceFile {
    pub(super) path: PathBuf,
    /// The offset up to which the file has been read.
    read_bytes: u64,
}

impl NonceFile {
    /// Creates a handle on the file at `path`, without reading the file.
    pub(super) fn new(path: PathBuf) -> NonceFile {
        NonceFile { path, read_bytes: 0 }
    }

    /// Appends the seed's new nonces, and reads the nonces that other processes have appended. The
    /// file is not synced: it survives the process, but a power loss may truncate it.
    ///
    /// # Errors
    /// The I/O error. After a failed write, the new nonces are in memory only.
    pub(super) fn exchange(&mut self, seed: &LiveSeed) -> io::Result<()> {
        let new = std::mem::take(&mut seed.nonces.lock().unwritten);
        let written = if new.is_empty() { Ok(()) } else { self.append(&new) };
        self.read(seed).and(written)
    }

    fn append(&self, records: &[u8]) -> io::Result<()> {
        let mut file = no_follow::options().append(true).create(true).open(&self.path)?;
        let length = file.metadata()?.len();
        // A partial record would misalign all later records.
        let partial_bytes = length % RECORD_BYTES as u64;
        if partial_bytes > 0 {
            file.set_len(length - partial_bytes)?;
        }
        file.write_all(records)
    }

    /// Adds the unread records of the file to the seed's nonces.
    fn read(&mut self, seed: &LiveSeed) -> io::Result<()> {
        let file = match no_follow::options().read(true).open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let mut chunk = [0; CHUNK_BYTES];
        loop {
            let length = file.read_at(&mut chunk, self.read_bytes)?;
            let (records, _) = chunk[..length].as_chunks::<RECORD_BYTES>();
            if records.is_empty() {
                return Ok(());
            }
            self.read_bytes += size_of_val(records) as u64;
            let mut nonces = seed.nonces.lock();
            for record in records {
                nonces.remember(NonceKey(u64::from_be_bytes(*record)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{NonceKey, SpentNonces};
    use crate::limits::{POW_QUEUE_RATE_DEFAULT, POW_SEED_OVERLAP_SECONDS, POW_SEED_SECONDS};

    #[test]
    fn a_whole_seed_at_the_default_rate_refuses_hardly_a_new_nonce_and_every_replay() {
        let key = |nonce: u64| NonceKey::new(u128::from(nonce).to_le_bytes(), 8);
        let count =
            u64::from(POW_QUEUE_RATE_DEFAULT) * (POW_SEED_SECONDS + POW_SEED_OVERLAP_SECONDS);
        let mut nonces = SpentNonces::default();
        let refused = (0..count).filter(|nonce| !nonces.spend(key(*nonce))).count();
        assert!(refused < 180, "{refused} of {count}: more than 1 in 10,000");
        assert!((0..count).step_by(7).all(|nonce| !nonces.spend(key(nonce))));
    }
}
