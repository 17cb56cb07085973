//! The Tor directory on the disk, in `arti/cache`. It spares the next process a download. The
//! fetcher reads it as it reads a stranger's answers, and gives it only verified documents.
//!
//! No failure here reaches the caller. What cannot be written waits in memory, and a damaged cache
//! is discarded. Only the process that holds the lock on arti's state writes.
//!
//! Everything here blocks, and runs on the control core.

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::fcntl::posix_fallocate;
use rustbalance_link::CoreRuntime;
use tor_dirmgr::{DirMgrConfig, DirMgrStore};
use tor_netdoc::doc::microdesc::{MdDigest, MicrodescAndHash};

use super::database::{self, DatabaseError, Unsaved};
use super::verify::Authorities;
use crate::config::report;
use crate::limits;

pub(super) struct Cache {
    config: DirMgrConfig,
    is_ours: bool,
    /// arti's handle. Opening it makes the folder and the tables. It holds `dir.lock`, by which
    /// arti's directory manager in another process knows that it must not write.
    store: Option<DirMgrStore<CoreRuntime>>,
    /// The file of the consensus that was last read or written; empty if the cache had none.
    read_name: Option<String>,
    pub(super) unsaved: Unsaved,
    /// After a failed write: when to try again.
    write_again_at: Option<Instant>,
}

/// What the cache has for verifying and building a directory, apart from microdescriptors.
pub(super) struct CachedConsensus {
    /// The name of the consensus's file. It and `text` are empty if there is no consensus.
    pub(super) name: String,
    pub(super) text: String,
    pub(super) certificates: Vec<String>,
}

impl Cache {
    /// Opens no file.
    pub(super) fn new(config: DirMgrConfig) -> Cache {
        let unsaved = Unsaved::default();
        Cache {
            config,
            is_ours: false,
            store: None,
            read_name: None,
            unsaved,
            write_again_at: None,
        }
    }

    /// Call once this process holds the lock on arti's state. The first call discards a cache that
    /// is damaged or has another format, and removes the consensuses that were never verified.
    pub(super) fn take_over(&mut self) {
        if std::mem::replace(&mut self.is_ours, true) {
            return;
        }
        if database::is_damaged(&self.config.cache_dir) {
            self.discard("its database is damaged");
        } else if let Err(error) = self.open() {
            self.discard(&error.to_string());
        } else {
            self.attempt(database::keep_newest_consensus);
        }
    }

    /// Returns the cached consensus, unless it is the one that was last read or written.
    pub(super) fn unread_consensus(&mut self) -> Option<CachedConsensus> {
        let name = self.attempt(database::consensus_name)?.unwrap_or_default();
        if self.read_name.as_ref() == Some(&name) {
            return None;
        }
        let certificates = self.attempt(database::certificates)?;
        let text = database::consensus_text(&self.config.cache_dir, &name);
        // The next call tries again to read a file that another process has just replaced.
        self.read_name = (text.is_ok() || self.is_ours).then(|| name.clone());
        Some(CachedConsensus { name, text: text.unwrap_or_default(), certificates })
    }

    /// Makes the next [`Self::unread_consensus`] return the consensus.
    pub(super) fn forget_reading(&mut self) {
        self.read_name = None;
    }

    /// Returns the text of the last consensus that was in use, also in an earlier process.
    pub(super) fn diff_base(&mut self) -> Option<String> {
        if let Some(file) = &self.unsaved.consensus {
            return Some(file.text.clone());
        }
        let name = self.attempt(database::consensus_name)??;
        database::consensus_text(&self.config.cache_dir, &name).ok()
    }

    /// Returns the microdescriptors that are stored under these `digests`.
    pub(super) fn microdescs(&mut self, digests: &[MdDigest]) -> Vec<MicrodescAndHash> {
        let mut found = Vec::new();
        let mut add = |text: &str| found.extend(MicrodescAndHash::parse(text));
        digests.iter().filter_map(|it| self.unsaved.microdescs.get(it)).for_each(|it| add(it));
        if !digests.is_empty() {
            self.attempt(|folder| database::microdescs(folder, digests, add));
        }
        found
    }

    /// Writes what is unsaved, if the disk has room for the documents of `relays` relays. If that
    /// includes a consensus, returns those of its microdescriptors that the cache lacks.
    pub(super) fn save(
        &mut self,
        authorities: &Authorities,
        relays: usize,
        now: Instant,
    ) -> Option<HashSet<MdDigest>> {
        if !self.is_ours || self.unsaved.is_empty() || self.write_again_at > Some(now) {
            return None;
        }
        let written = self.write(authorities, relays);
        let pause = Duration::from_secs(limits::DIRECTORY_WRITE_RETRY_SECONDS);
        let write_again_at = written.is_err().then(|| now + pause);
        let has_failed_before =
            std::mem::replace(&mut self.write_again_at, write_again_at).is_some();
        let path = self.config.cache_dir.display();
        match &written {
            Ok(_) if has_failed_before => tracing::info!("the Tor directory is on the disk again"),
            Err(error) if !has_failed_before => {
                tracing::warn!(
                    "cannot write to {path}: {error}; the Tor directory is kept in memory"
                );
            }
            _ => {}
        }
        written.inspect_err(|error| self.note_failure(error)).ok()?
    }

    fn write(
        &mut self,
        authorities: &Authorities,
        relays: usize,
    ) -> Result<Option<HashSet<MdDigest>>, DatabaseError> {
        self.has_room(relays.max(self.unsaved.microdescs.len()))?;
        // The folder may have been removed, or another process may have had `dir.lock`.
        self.open()?;
        let folder = &self.config.cache_dir;
        database::add_documents(folder, &self.unsaved, authorities.certificates())?;
        let mut absent = None;
        if let Some(file) = &self.unsaved.consensus {
            self.read_name = Some(database::replace_consensus(folder, file)?);
            absent = Some(database::mark_listed(folder, &file.listed)?);
        }
        self.unsaved = Unsaved::default();
        Ok(absent)
    }

    fn open(&mut self) -> Result<(), DatabaseError> {
        self.store = None;
        let store = DirMgrStore::new(&self.config, CoreRuntime, false);
        self.store = Some(store.map_err(|error| io::Error::other(report(&error)))?);
        Ok(())
    }

    fn attempt<T>(&mut self, work: impl FnOnce(&Path) -> Result<T, DatabaseError>) -> Option<T> {
        work(&self.config.cache_dir).inspect_err(|error| self.note_failure(error)).ok()
    }

    fn note_failure(&mut self, error: &DatabaseError) {
        if self.is_ours && error.is_damage() {
            self.discard(&error.to_string());
        } else {
            tracing::debug!("the Tor directory's cache: {error}");
        }
    }

    /// Removes the documents, because they cannot be read for this `reason`.
    fn discard(&mut self, reason: &str) {
        self.store = None;
        let path = self.config.cache_dir.display();
        match database::remove(&self.config.cache_dir) {
            Ok(()) => {
                tracing::warn!("cannot read the cache in {path}, so it is fetched again: {reason}");
            }
            Err(error) => tracing::warn!("cannot remove the unreadable cache {path}: {error}"),
        }
    }

    /// The directory must not take the last room, which the replay logs need.
    fn has_room(&self, relays: usize) -> io::Result<()> {
        let folder = self.config.cache_dir.ancestors().find(|folder| folder.exists());
        let file = tempfile::tempfile_in(folder.ok_or(io::ErrorKind::NotFound)?)?;
        Ok(posix_fallocate(file, 0, cache_bytes(relays))?)
    }
}

/// Returns the free space, in bytes, that a cache needs for a network of `relays` relays.
fn cache_bytes(relays: usize) -> i64 {
    let relays = i64::try_from(relays).unwrap_or(i64::MAX);
    relays.saturating_mul(limits::DIRECTORY_BYTES_PER_RELAY).max(limits::DIRECTORY_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::cache_bytes;

    #[test]
    fn a_disk_needs_room_for_the_directory_that_the_network_has() {
        // The cache of the public network's 10,261 relays takes 51 MB with one consensus.
        assert!(cache_bytes(10_261) > 51_000_000 * 3 / 2);
        assert_eq!(cache_bytes(16), 32 << 20);
    }
}
