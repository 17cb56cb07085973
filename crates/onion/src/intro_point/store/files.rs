//! The files in which one onion address's introduction points are stored, so that a later process
//! can take the points over. Everything here blocks, and no data core calls it.
//!
//! ```text
//!   points/CACHEDIR.TAG            tells backup programs to leave the directory out
//!   points/DIGEST/MODE-DIGEST      a point: its encrypted record, then its replay log
//!   points/DIGEST/synced           the boot ID; written at a clean stop, after syncing all logs
//! ```
//!
//! A point's *record* has its keys and its relay, and its *replay log* identifies the messages that
//! it has served. The first `DIGEST` is derived from the onion address, and the second from the
//! point's secret seed. `MODE` is `anonymous` or `single` (a single onion service).
//!
//! * A record decrypts only in the inode that it was written to, so a copy or a restored backup has
//!   no points.
//! * After a power loss a log may be truncated, and an erased file may reappear. So a record from
//!   an earlier boot is valid only if `synced` contains that boot's ID.
//! * Each process that uses a point holds a shared lock on the point's file. If a new process finds
//!   the file locked, it knows that the point is still being served.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File, Metadata, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

use data_encoding::HEXLOWER;
use digest::Digest as _;
use rustbalance_types::disk_space::DiskSpace;
use rustbalance_types::{bounded_file, no_follow, whole_file};
use rustbalance_vault::ServiceKeys;
use rustbalance_vault::point_record::{self, ENCRYPTED_BYTES};
use tor_llcrypto::d::Sha3_256;

use super::record::{self, RecordTerms};
use super::{KnownPoint, PointPlace};
use crate::intro_point::replay::ReplayLog;

const DIRECTORY: &str = "points";
const SYNCED: &str = "synced";

/// The Cache Directory Tagging Specification's file, and its first line.
const CACHE_TAG: &str = "CACHEDIR.TAG";
const CACHE_TAG_TEXT: &[u8] = b"Signature: 8a477f597d28d172789f06886806bc55\n";

/// The directory of one address, and the records that this process has written there.
#[derive(Default)]
pub(crate) struct PointFiles {
    directory: PathBuf,
    /// The prefix of the file names, for single onion or anonymous mode. It lets files of the other
    /// mode be erased without a key.
    mode: &'static str,
    /// A digest of the kernel's boot ID and of the directory's device number.
    pub(super) boot: [u8; 32],
    /// Whether this process holds the state directory.
    pub(super) is_owner: Arc<AtomicBool>,
    /// Whether the files were read since this process took over the state directory. They cannot be
    /// read while the service's keys are locked.
    pub(super) is_read: bool,
    /// The digest of the authorized clients when this process last wrote the records.
    pub(super) clients: Option<[u8; 32]>,
    /// The path of each known point's file. The value is the content of the record if this process
    /// wrote it, and `None` if the record has to be written again.
    pub(super) written: BTreeMap<PathBuf, Option<(PointPlace, RecordTerms)>>,
}

/// Returns the directory of an address's points.
pub(crate) fn points_directory(state_dir: &Path, onion: &str) -> PathBuf {
    state_dir.join(DIRECTORY).join(short_digest(onion.as_bytes()))
}

/// Whether the address has a directory of stored points.
pub fn has_stored_points(state_dir: &Path, onion: &str) -> bool {
    points_directory(state_dir, onion).exists()
}

/// Erase the stored points of all addresses but those in `served`. Blocks.
///
/// # Errors
/// The system's error for the first file that could not be erased.
pub fn erase_unused_points(state_dir: &Path, served: &[String]) -> io::Result<()> {
    let kept: Vec<_> = served.iter().map(|onion| points_directory(state_dir, onion)).collect();
    let mut unused = list(&state_dir.join(DIRECTORY))?;
    unused.retain(|path| !path.ends_with(CACHE_TAG) && !kept.contains(path));
    erase_each(&unused)
}

impl PointFiles {
    pub(crate) fn new(directory: PathBuf, is_single_onion: bool) -> PointFiles {
        let boot = bounded_file::read(Path::new("/proc/sys/kernel/random/boot_id"), 64);
        // Without the kernel's boot ID, every crash counts as a power loss.
        let boot = boot.unwrap_or_else(|_| rand::random::<[u8; 16]>().to_vec());
        // Include the device: a file system snapshot has the same inodes as its original.
        let device = directory.ancestors().find_map(|path| Some(path.metadata().ok()?.dev()));
        let boot =
            Sha3_256::new().chain_update(boot).chain_update(device.unwrap_or(0).to_be_bytes());
        PointFiles {
            directory,
            mode: if is_single_onion { "single-" } else { "anonymous-" },
            boot: boot.finalize().into(),
            ..PointFiles::default()
        }
    }

    pub(super) fn path_of(&self, point: &KnownPoint) -> PathBuf {
        self.directory.join(format!("{}{}", self.mode, point.keys.file_name()))
    }

    /// Returns the usable points, each with its unread replay log, and the number of unusable
    /// files. A point is usable only if it was stored with the same `clients`, the digest of the
    /// authorized clients. Writes nothing.
    pub(super) fn read(
        &self,
        keys: &ServiceKeys,
        clients: [u8; 32],
    ) -> (Vec<(KnownPoint, ReplayLog)>, usize) {
        let synced = bounded_file::read(&self.directory.join(SYNCED), 32).unwrap_or_default();
        let read = |path: &PathBuf| {
            let file = no_follow::options().read(true).append(true).open(path).ok()?;
            let mut encrypted = [0; ENCRYPTED_BYTES];
            file.read_exact_at(&mut encrypted, 0).ok()?;
            let plain = point_record::decrypt(keys, &self.context(&file).ok()?, &encrypted)?;
            let (point, terms) = record::decode(&plain)?;
            let is_in_use = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
            point.state().is_of_other_process = is_in_use;
            let is_log_whole = is_in_use || terms.boot == self.boot || terms.boot[..] == synced;
            let is_valid =
                is_log_whole && terms.clients == clients && *path == self.path_of(&point);
            is_valid.then(|| (point, self.replay_log_of(file)))
        };
        let mut paths = self.list().unwrap_or_default();
        paths.retain(|path| !path.ends_with(SYNCED));
        let points: Vec<_> = paths.iter().filter_map(read).collect();
        let unusable = paths.len() - points.len();
        (points, unusable)
    }

    /// Whether the disk is too full for the replay logs to grow.
    pub(super) fn is_disk_full(&self) -> bool {
        DiskSpace::of(&self.directory).is_ok_and(DiskSpace::is_full)
    }

    /// Removes the file `synced` durably. Call it before anything is appended to a log.
    pub(super) fn clear_synced(&self) -> io::Result<()> {
        let path = self.directory.join(SYNCED);
        if self.has_symlink() || !path.exists() {
            return Ok(());
        }
        std::fs::remove_file(&path).and_then(|()| whole_file::sync_name(&path))
    }

    /// Erases all files except those of `points`. While the files have not been read, it also keeps
    /// `synced` and all files of the current `mode`.
    pub(super) fn erase_all_except(&mut self, points: &[Arc<KnownPoint>]) -> io::Result<()> {
        let logged = points.iter().filter(|point| point.keys.replay_cache.has_log());
        let kept: BTreeSet<PathBuf> = logged.map(|point| self.path_of(point)).collect();
        // Erase known files first: the listing needs a file descriptor, and may fail.
        erase_each(self.written.keys().filter(|path| !kept.contains(*path)))?;
        let mut paths = BTreeSet::from_iter(self.list()?);
        self.written.retain(|path, _| paths.contains(path));
        let is_unread = |path: &Path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            !self.is_read && (name == SYNCED || name.starts_with(self.mode))
        };
        paths.retain(|path| !self.written.contains_key(path) && !is_unread(path));
        erase_each(&paths)
    }

    /// Erase the directory.
    pub(super) fn erase_all(&mut self) -> io::Result<()> {
        self.written.clear();
        if self.has_symlink() { Ok(()) } else { erase(&self.directory) }
    }

    /// Write a point's record, unless its file is up to date. A failure leaves no file.
    pub(super) fn write(
        &mut self,
        point: &KnownPoint,
        keys: &ServiceKeys,
        clients: [u8; 32],
    ) -> io::Result<()> {
        let path = self.path_of(point);
        let terms = RecordTerms { boot: self.boot, clients };
        let new_content = Some((point.place(), terms));
        // `None`: the point has no file yet. `Some(None)`: its record has to be written again.
        let old_content = self.written.remove(&path);
        let write = || {
            if old_content.is_none() {
                self.create(&path, point)?;
            }
            let file = no_follow::options().write(true).open(&path)?;
            let context = self.context(&file)?;
            let encrypted = record::encode(point, terms)
                .and_then(|plain| point_record::encrypt(keys, &context, &plain))
                .ok_or_else(|| io::Error::other("the record cannot be encrypted"))?;
            point.keys.replay_cache.with_intact_log(|| file.write_all_at(&encrypted, 0))
        };
        if old_content != Some(new_content) {
            if self.has_symlink() {
                return Err(io::Error::other("the directory is a symbolic link"));
            }
            write().or_else(|error| erase(&path).and(Err(error)))?;
        }
        self.written.insert(path, new_content);
        Ok(())
    }

    /// Closes and syncs the logs of `points`, and writes `synced`. The points accept nothing more.
    pub(super) fn close(&self, points: &[Arc<KnownPoint>]) -> io::Result<()> {
        if self.written.is_empty() {
            return Ok(());
        }
        for point in points {
            match point.keys.replay_cache.close() {
                Some(log) => log.sync()?,
                None => erase(&self.path_of(point))?,
            }
        }
        let path = self.directory.join(SYNCED);
        // Make the removals durable before `synced` is written.
        whole_file::sync_name(&path)?;
        whole_file::replace(&path, &self.boot)
    }

    /// Creates a point's file with its log and a zeroed record, so a crash leaves an invalid file.
    fn create(&self, path: &Path, point: &KnownPoint) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let tag = self.directory.with_file_name(CACHE_TAG);
        if !tag.metadata().is_ok_and(|tag| tag.len() > 0) {
            no_follow::create(&tag, 0o600)?.write_all(CACHE_TAG_TEXT)?;
        }
        let mut file = no_follow::options().read(true).append(true).create_new(true).open(path)?;
        file.write_all(&[0; ENCRYPTED_BYTES])?;
        point.keys.replay_cache.attach(self.replay_log_of(file))
    }

    fn replay_log_of(&self, file: File) -> ReplayLog {
        // If locking fails, the next process only assumes that the point was down.
        let _ = file.try_lock_shared();
        ReplayLog::new(file, &self.is_owner)
    }

    /// Returns the encryption context of a record: the mode, and the inode numbers and birth times
    /// of the directory and the file. A copy has another context, even if made of hard links.
    fn context(&self, file: &File) -> io::Result<Vec<u8>> {
        let identity = |inode: Metadata| {
            let born = inode.created().ok();
            let born = born.and_then(|born| born.duration_since(SystemTime::UNIX_EPOCH).ok());
            format!("{} {} ", inode.ino(), born.unwrap_or_default().as_nanos())
        };
        let inodes = [self.directory.metadata()?, file.metadata()?].map(identity);
        Ok((inodes.concat() + self.mode).into_bytes())
    }

    fn list(&self) -> io::Result<Vec<PathBuf>> {
        if self.has_symlink() { Ok(Vec::new()) } else { list(&self.directory) }
    }

    /// Whether the directory or its parent is a symbolic link.
    fn has_symlink(&self) -> bool {
        self.directory.ancestors().take(2).any(Path::is_symlink)
    }
}

fn short_digest(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha3_256::digest(bytes)[..8])
}

/// Returns the entries of a directory; none if it is a symbolic link or is missing.
fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    if directory.is_symlink() || !directory.is_dir() {
        return Ok(Vec::new());
    }
    std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

/// Erases all of `paths`, continuing after a failure. Returns the first error.
fn erase_each<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> io::Result<()> {
    let results: Vec<_> = paths.into_iter().map(|path| erase(path)).collect();
    results.into_iter().collect()
}

/// Overwrites a file's record and removes the file; a directory is erased recursively. The log
/// stays intact for a process that has the file open.
fn erase(path: &Path) -> io::Result<()> {
    let inode = match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        inode => inode?,
    };
    if inode.is_dir() {
        return erase_each(&list(path)?).and_then(|()| std::fs::remove_dir(path));
    }
    if inode.is_file() && inode.nlink() == 1 && inode.len() >= ENCRYPTED_BYTES as u64 {
        // The overwrite may fail. The removal needs no file descriptor and no disk space, and is
        // enough to end the point.
        let file = no_follow::options().write(true).open(path);
        let _ = file.and_then(|file| file.write_all_at(&[0; ENCRYPTED_BYTES], 0));
    }
    std::fs::remove_file(path)
}
