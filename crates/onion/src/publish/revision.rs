//! Chooses and stores the revision counters of the publisher's descriptors. A counter grows with
//! every descriptor, and equals the one that C tor would use.
//!
//! `counter = max(OPE(seconds since the shared random run began), last + 1)`, where OPE is
//! order-preserving encryption, and `last` is the highest counter that was published or seen for
//! the blinded key. The vault derives the OPE key as C tor does, from the 64-byte blinded secret
//! key. So a service that moves between C tor and RustBalance is not blocked by the other program's
//! counter. See rend-spec-v3, section F.2.
//!
//! A counter is written to disk *before* the upload, so a crash cannot lead to two descriptors with
//! one counter. If the disk has no room for a new file and the HSDirs would soon have no
//! descriptor, the old file is overwritten in place. If that fails too, the descriptor is uploaded
//! anyway: the counter also grows with time.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use rustbalance_types::disk_space::is_lack_of_room;
use rustbalance_types::name32::Name32;
use rustbalance_types::{file_version, no_follow};
use tor_hscrypto::pk::HsBlindId;

use super::history;
use crate::FileMask;

/// The maximum number of blinded keys whose counters are kept. Each time period has one key, and
/// its counter is not needed after two periods.
const KEYS_KEPT_MAX: usize = 16;

/// Why the file of counters cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RevisionError {
    /// The file cannot be read, or has a newer format version.
    #[error("cannot read the revision counters in {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file does not parse as a list of counters.
    #[error(
        "the revision counters in {path} are damaged ({source}); remove the file to reset them"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where it is damaged.
        #[source]
        source: serde_json::Error,
    },
    /// The file cannot be written.
    #[error("cannot write the revision counters to {path}: {source}")]
    Write {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
}

/// The highest counter of each blinded key, in memory and on disk.
#[derive(Clone, Debug)]
pub struct Revisions {
    path: PathBuf,
    /// The mask of this file, and of the service's other files.
    pub(crate) mask: FileMask,
    /// Highest counters, by blinded key in hexadecimal, masked.
    highest: BTreeMap<String, Highest>,
}

/// The highest counter that was published or seen for one blinded key.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
struct Highest {
    counter: u64,
    /// When the key was last used, in seconds since the epoch. The oldest keys are forgotten first.
    used_at_seconds: u64,
}

/// Returns the path of the file with an address's revision counters. The names of all its files
/// have the same `stem`.
pub fn revisions_file(state_dir: &Path, stem: &str) -> PathBuf {
    state_dir.join(format!("revisions-{stem}.json"))
}

/// Returns the path of the file that lists an address's published descriptors.
pub fn published_file(state_dir: &Path, stem: &str) -> PathBuf {
    sibling(&revisions_file(state_dir, stem), "published")
}

/// Returns the path of the directory with an address's nonces of proof of work.
pub fn pow_directory(state_dir: &Path, stem: &str) -> PathBuf {
    pow_sibling(&revisions_file(state_dir, stem))
}

/// Returns the path of the file `revisions`, with `prefix` in place of that word.
fn sibling(revisions: &Path, prefix: &str) -> PathBuf {
    let name = revisions.file_name().unwrap_or_default().to_string_lossy();
    let rest = name.strip_prefix("revisions").unwrap_or(&name);
    revisions.with_file_name(format!("{prefix}{rest}"))
}

fn pow_sibling(revisions: &Path) -> PathBuf {
    sibling(revisions, "pow").with_extension("")
}

/// Masks the counters for the file, or unmasks those that were read from it.
fn toggle_mask(
    mut highest: BTreeMap<String, Highest>,
    mask: FileMask,
) -> BTreeMap<String, Highest> {
    for (name, entry) in &mut highest {
        entry.counter ^= mask.pad(&format!("{name} {}", entry.used_at_seconds));
    }
    highest
}

/// Returns a blinded key in hexadecimal.
fn hex_name(key: HsBlindId) -> String {
    Name32(*key.as_ref()).into()
}

impl Revisions {
    /// Reads the counters of a service whose files have this `mask`. A missing file counts as an
    /// empty one.
    ///
    /// # Errors
    /// [`RevisionError::Read`], [`RevisionError::Damaged`].
    pub fn load(path: &Path, mask: FileMask) -> Result<Revisions, RevisionError> {
        let path = path.to_owned();
        let highest = match file_version::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|source| RevisionError::Damaged { path: path.clone(), source })?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            Err(source) => return Err(RevisionError::Read { path, source }),
        };
        Ok(Revisions { path, mask, highest: toggle_mask(highest, mask) })
    }

    /// Reads the counters again, because another process may have published meanwhile.
    ///
    /// # Errors
    /// As [`Revisions::load`]; nothing has changed then.
    pub fn reload(&mut self) -> Result<(), RevisionError> {
        for (name, on_disk) in Revisions::load(&self.path, self.mask)?.highest {
            let in_memory = self.highest.entry(name).or_insert(on_disk);
            // The counter in memory may be the higher one: a counter seen at an HSDir is written
            // only with the next descriptor.
            if in_memory.counter < on_disk.counter {
                *in_memory = on_disk;
            }
        }
        Ok(())
    }

    /// Checks the file that lists the descriptors published with these counters. Returns its path,
    /// and an error if it cannot be read completely.
    pub fn check_published(&self) -> (PathBuf, std::io::Result<()>) {
        let path = self.published_path();
        let read = history::check(&path);
        (path, read)
    }

    /// Returns the path of the address's [`published_file`].
    pub(crate) fn published_path(&self) -> PathBuf {
        sibling(&self.path, "published")
    }

    /// Returns the path of the address's [`pow_directory`].
    pub(crate) fn pow_path(&self) -> PathBuf {
        pow_sibling(&self.path)
    }

    /// Returns the counter for a new descriptor: the time-based counter `by_time`, or the last
    /// counter plus one if that is higher. Call [`Self::store`] before publishing the descriptor.
    pub(crate) fn next(&mut self, key: HsBlindId, by_time: u64, now_seconds: u64) -> u64 {
        let name = self.mask.name(hex_name(key));
        // At `u64::MAX` the counter repeats. HSDirs then refuse the descriptor, which is reported.
        let after_last = self.highest.get(&name).map_or(0, |last| last.counter.saturating_add(1));
        let counter = by_time.max(after_last);
        self.highest.insert(name, Highest { counter, used_at_seconds: now_seconds });
        while self.highest.len() > KEYS_KEPT_MAX {
            let oldest = self.highest.iter().min_by_key(|(_, used)| used.used_at_seconds);
            let Some(oldest) = oldest.map(|(name, _)| name.clone()) else { break };
            self.highest.remove(&oldest);
        }
        counter
    }

    /// Records that a descriptor with `counter` exists, so that the next counter will be higher.
    /// Returns whether `counter` is higher than every counter known for `key` so far.
    pub(crate) fn note_seen(&mut self, key: HsBlindId, counter: u64, now_seconds: u64) -> bool {
        let seen = Highest { counter, used_at_seconds: now_seconds };
        let name = self.mask.name(hex_name(key));
        let highest = self.highest.entry(name).or_insert(Highest { counter: 0, ..seen });
        let is_higher = highest.counter < counter;
        highest.counter = highest.counter.max(counter);
        is_higher
    }

    /// Write the counters; they are on disk when this returns.
    ///
    /// # Errors
    /// [`RevisionError::Write`].
    pub(crate) fn store(&self) -> Result<(), RevisionError> {
        let masked = toggle_mask(self.highest.clone(), self.mask);
        let text = serde_json::to_vec_pretty(&masked).map_err(std::io::Error::from);
        let written = text.and_then(|text| file_version::replace(&self.path, &text));
        written.map_err(|source| RevisionError::Write { path: self.path.clone(), source })
    }

    /// As [`Self::store`], but overwrites the file in place if there is no room for a new one. That
    /// needs no new block, unless the file system copies on write. A loss of power in that moment
    /// can damage the file.
    ///
    /// # Errors
    /// [`RevisionError::Write`].
    pub(crate) fn store_urgently(&self) -> Result<(), RevisionError> {
        match self.store() {
            Err(RevisionError::Write { path, source }) if is_lack_of_room(&source) => {
                self.overwrite().map_err(|_| RevisionError::Write { path, source })
            }
            stored => stored,
        }
    }

    fn overwrite(&self) -> io::Result<()> {
        let mut text = serde_json::to_vec(&toggle_mask(self.highest.clone(), self.mask))?;
        let file = no_follow::options().write(true).open(&self.path)?;
        let old_length = file.metadata()?.len();
        let old_bytes = usize::try_from(old_length).map_err(io::Error::other)?;
        text.resize(text.len().max(old_bytes), b' ');
        // Grow the file first, by spaces, so that it stays valid if there is no room for that.
        file.write_all_at(&vec![b' '; text.len() - old_bytes], old_length)?;
        file.sync_data()?;
        file.write_all_at(&text, 0)?;
        file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_lab::disk::SmallDisk;
    use tor_hscrypto::ope::AesOpeKey;
    use tor_hscrypto::pk::HsBlindId;

    use super::{FileMask, Revisions};

    #[test]
    fn a_masked_file_has_neither_key_nor_counter_and_opens_with_its_mask() {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let path = directory.path().join("revisions.json");
        let (key, mask) = (HsBlindId::from([7; 32]), FileMask::random());
        let mut revisions = Revisions::load(&path, mask).expect("no file is an empty file");
        revisions.next(key, 123_456_789_012, 1);
        revisions.store().expect("the directory is writable");
        let text = std::fs::read_to_string(&path).expect("the file is written");
        assert!(!text.contains("070707070707") && !text.contains("123456789012"), "{text}");
        let mut revisions = Revisions::load(&path, mask).expect("the file is ours");
        assert_eq!(revisions.next(key, 5, 2), 123_456_789_013);
    }

    #[test]
    fn a_counter_is_never_used_twice_not_even_across_a_restart() {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let path = directory.path().join("revisions.json");
        let key = HsBlindId::from([7; 32]);
        let mut revisions =
            Revisions::load(&path, FileMask::default()).expect("no file is an empty file");
        assert_eq!(revisions.next(key, 100, 1), 100);
        assert_eq!(revisions.next(key, 100, 2), 101);
        revisions.store().expect("the directory is writable");
        drop(revisions);
        let mut revisions = Revisions::load(&path, FileMask::default()).expect("the file is ours");
        assert_eq!(revisions.next(key, 5, 3), 102);
        assert_eq!(revisions.next(key, 900, 4), 900);
        let other = HsBlindId::from([8; 32]);
        assert_eq!(revisions.next(other, 5, 5), 5);
    }

    #[test]
    fn a_counter_that_an_hsdir_holds_is_exceeded() {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let path = directory.path().join("revisions.json");
        let key = HsBlindId::from([7; 32]);
        let mut revisions =
            Revisions::load(&path, FileMask::default()).expect("no file is an empty file");
        assert!(revisions.note_seen(key, 5000, 1));
        assert_eq!(revisions.next(key, 100, 2), 5001);
        assert!(!revisions.note_seen(key, 7, 3));
        assert_eq!(revisions.next(key, 100, 4), 5002);
    }

    #[test]
    fn a_full_disk_loses_no_counter() {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let path = directory.path().join("revisions.json");
        let key = HsBlindId::from([7; 32]);
        let mut revisions =
            Revisions::load(&path, FileMask::default()).expect("no file is an empty file");
        assert_eq!(revisions.next(key, 100, 1), 100);
        revisions.store().expect("there is room");
        // No file can be made, as on a full disk.
        let new = path.with_added_extension("new");
        std::fs::create_dir(&new).expect("a new directory");
        assert_eq!(revisions.next(key, 100, 2), 101);
        let error = revisions.store().expect_err("the disk is full");
        assert!(error.to_string().contains("revisions.json"), "{error}");
        let on_disk = Revisions::load(&path, FileMask::default()).expect("the file is as it was");
        assert_eq!(on_disk.highest.values().map(|one| one.counter).max(), Some(100));
        std::fs::remove_dir(&new).expect("it is there");
        revisions.store().expect("there is room again");
        let on_disk = Revisions::load(&path, FileMask::default()).expect("the file is ours");
        assert_eq!(on_disk.highest.values().map(|one| one.counter).max(), Some(101));
    }

    #[test]
    fn on_a_full_disk_an_urgent_counter_outlasts_a_restart_with_an_earlier_clock() {
        if !nix::unistd::geteuid().is_root() {
            return rustbalance_types::testing::skipped("only root can mount a small disk");
        }
        let disk = SmallDisk::mount(1);
        let path = disk.path().join("revisions.json");
        let keys = [7, 8].map(|byte| HsBlindId::from([byte; 32]));
        let mask = FileMask::random();
        let mut revisions = Revisions::load(&path, mask).expect("no file is an empty file");
        revisions.next(keys[0], 100, 1);
        revisions.store().expect("there is room");
        disk.fill();
        // The first text is shorter than the file, and the second is longer.
        for key in keys {
            assert_eq!(revisions.next(key, 900, 2), 900);
            revisions.store().expect_err("the disk is full");
            revisions.store_urgently().expect("the file's block has room");
            let mut restarted = Revisions::load(&path, mask).expect("the file is whole");
            assert_eq!(restarted.next(key, 5, 3), 901);
        }
    }

    #[test]
    fn a_damaged_file_is_an_error_that_names_it() {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let path = directory.path().join("revisions.json");
        std::fs::write(&path, "{").expect("the directory is writable");
        let error =
            Revisions::load(&path, FileMask::default()).expect_err("half a file is damaged");
        assert!(error.to_string().contains("revisions.json"), "{error}");
    }

    /// A vector of GoBalance's tests: 122,771 seconds (the 1 that the specification adds is in
    /// it) under a 32-byte secret.
    #[test]
    fn order_preserving_encryption_gives_the_published_counter() {
        use base64::Engine as _;
        let secret = base64::engine::general_purpose::STANDARD
            .decode("5FPpKghcg2LnAuG8eO1n/+EwYKePXbxl1kFPp+iKbb8=")
            .expect("the vector is base64");
        assert_eq!(AesOpeKey::from_secret(&secret).encrypt(122_770.into()), 4_033_953_644);
    }

    #[test]
    fn the_counter_grows_with_time() {
        let key = AesOpeKey::from_secret(&[0; 65]);
        let at = |seconds: u32| key.encrypt(seconds.into());
        let mut last = 0;
        for seconds in [0, 1, 2, 3600, 3601, 86_399] {
            assert!(at(seconds) > last, "{seconds}");
            last = at(seconds);
        }
    }
}
