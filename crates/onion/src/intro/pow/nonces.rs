//! The nonces of one seed whose solutions were accepted, in memory and in a file.
//!
//! Nonces are kept by the class of their effort, its binary logarithm. A full memory forgets the
//! lowest class, whose solutions count as effort 0 from then on. So a replay never gets a place in
//! the queue, and cheap solutions cannot push dear ones out.
//!
//! The file is a row of records of 8 bytes, big-endian: 60 bits of the nonce, and the class. Each
//! process of the service appends to it and reads what the others have appended.

use std::collections::HashSet;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use rustbalance_types::no_follow;

use super::seeds::LiveSeed;

/// Classes that four bits can name.
const CLASSES: usize = 16;

const RECORD_BYTES: usize = 8;

/// Bytes that are read, and taken in under the lock, at a time.
const CHUNK_BYTES: usize = 1024 * RECORD_BYTES;

/// What is remembered of a solution. Clients draw nonces at random, so a client that makes two
/// keys equal refuses only its own solution.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct NonceKey(u64);

impl NonceKey {
    /// Of a solution; `None` for effort 0, which proves nothing.
    pub(super) fn new(nonce: [u8; 16], effort: u32) -> Option<NonceKey> {
        let class = u64::from(effort.checked_ilog2()?).min(CLASSES as u64 - 1);
        // Solvers count up from the first byte.
        let nonce = u128::from_le_bytes(nonce);
        Some(NonceKey(((nonce as u64 ^ (nonce >> 64) as u64) << 4) | class))
    }

    fn class(self) -> usize {
        (self.0 % CLASSES as u64) as usize
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NonceState {
    New,
    Spent,
    Forgotten,
}

pub(super) struct SpentNonces {
    /// By class. std's random key keeps an attacker from choosing buckets.
    classes: [HashSet<NonceKey>; CLASSES],
    /// Classes below this one are forgotten.
    lowest: usize,
    max: usize,
    unwritten: Vec<u8>,
}

impl SpentNonces {
    pub(super) fn new(max: usize) -> SpentNonces {
        SpentNonces { classes: Default::default(), lowest: 0, max, unwritten: Vec::new() }
    }

    pub(super) fn state(&self, key: NonceKey) -> NonceState {
        match () {
            () if key.class() < self.lowest => NonceState::Forgotten,
            () if self.classes[key.class()].contains(&key) => NonceState::Spent,
            () => NonceState::New,
        }
    }

    /// Remember the nonce of a right solution, for the file too; returns what was known before.
    pub(super) fn spend(&mut self, key: NonceKey) -> NonceState {
        let before = self.remember(key);
        if before == NonceState::New {
            self.unwritten.extend(key.0.to_be_bytes());
        }
        before
    }

    /// Remember a nonce; returns what was known before.
    fn remember(&mut self, key: NonceKey) -> NonceState {
        let before = self.state(key);
        if before == NonceState::New {
            self.classes[key.class()].insert(key);
            while self.classes.iter().map(HashSet::len).sum::<usize>() > self.max {
                self.classes[self.lowest] = HashSet::new();
                self.lowest += 1;
            }
        }
        before
    }
}

/// The file of one seed. It is made with the first nonce.
pub(super) struct NonceFile {
    pub(super) path: PathBuf,
    read_bytes: u64,
}

impl NonceFile {
    /// The file at this path, of which nothing was read.
    pub(super) fn new(path: PathBuf) -> NonceFile {
        NonceFile { path, read_bytes: 0 }
    }

    /// Append the seed's new nonces, and take in those that other processes have appended. The file
    /// is not synced: it outlasts the process, and a loss of power may cost its end.
    ///
    /// # Errors
    /// What the system said; the new nonces are in memory only.
    pub(super) fn exchange(&mut self, seed: &LiveSeed) -> io::Result<()> {
        let new = std::mem::take(&mut seed.nonces().unwritten);
        let written = if new.is_empty() { Ok(()) } else { self.append(&new) };
        self.read(seed).and(written)
    }

    fn append(&self, records: &[u8]) -> io::Result<()> {
        let mut file = no_follow::options().append(true).create(true).open(&self.path)?;
        let length = file.metadata()?.len();
        // A part of a record would shift all that follow.
        let torn = length % RECORD_BYTES as u64;
        if torn > 0 {
            file.set_len(length - torn)?;
        }
        file.write_all(records)
    }

    /// Take in the records that were not read yet.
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
            let mut nonces = seed.nonces();
            for record in records {
                nonces.remember(NonceKey(u64::from_be_bytes(*record)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::NonceState::{Forgotten, New, Spent};
    use super::{NonceKey, SpentNonces};

    #[test]
    fn a_full_memory_forgets_the_lowest_efforts_and_never_calls_a_replay_new() {
        let key = |nonce: u128, effort| NonceKey::new(nonce.to_le_bytes(), effort).expect("not 0");
        let mut nonces = SpentNonces::new(4);
        assert_eq!([key(1, 500), key(1, 500)].map(|key| nonces.spend(key)), [New, Spent]);
        (2..6).for_each(|nonce| assert_eq!(nonces.spend(key(nonce, 3)), New));
        let asked = [key(2, 3), key(9, 1), key(9, 4), key(1, 500)];
        assert_eq!(asked.map(|key| nonces.state(key)), [Forgotten, Forgotten, New, Spent]);
        (10..20).for_each(|nonce| _ = nonces.spend(key(nonce, u32::MAX)));
        assert_eq!(nonces.state(key(10, u32::MAX)), Forgotten);
    }
}
