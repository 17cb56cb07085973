//! Makes a service's state directory look as it would some days later, by moving its dates into
//! the past. The clocks stay as they are, since the lab's relays have to agree with them.
//!
//! Signed dates cannot be moved. The consensus stays current, as that of a running service does.
//! For aged credentials, derive them with an earlier `key derive --from`.

use std::collections::BTreeSet;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use rusqlite::{Connection, OpenFlags};
use serde_json::Value;

const DAY_SECONDS: u64 = 24 * 3600;

/// The bytes of a point's encrypted record, at the start of its file.
pub const POINT_RECORD_BYTES: usize = 256;

/// Where a point's decrypted record has its end, in seconds since 1970.
const POINT_END: std::ops::Range<usize> = 87..95;

/// Decrypts and encrypts the records of a service's introduction points. A test implements it,
/// because the lab uses no code of RustBalance.
pub trait PointCipher {
    /// Returns the record; `None` if it does not decrypt in this `context`.
    fn decrypt(&self, context: &[u8], encrypted: &[u8; POINT_RECORD_BYTES]) -> Option<Vec<u8>>;
    /// The reverse of [`Self::decrypt`].
    fn encrypt(&self, context: &[u8], record: &[u8]) -> Option<Vec<u8>>;
}

/// arti's directory cache in a state directory. The service may run.
pub struct DirectoryCache(PathBuf);

impl DirectoryCache {
    /// The cache below `state_dir`.
    pub fn of(state_dir: &Path) -> DirectoryCache {
        DirectoryCache(state_dir.join("arti/cache"))
    }

    /// Move the date at which each microdescriptor was last listed. The service deletes old
    /// ones with the next consensus.
    ///
    /// # Errors
    /// When the cache cannot be written.
    pub fn age(&self, days: u64) -> Result<()> {
        self.change(&format!(
            "UPDATE Microdescs SET last_listed = datetime(last_listed, '-{days} days')"
        ))
    }

    /// Delete all microdescriptors.
    ///
    /// # Errors
    /// When the cache cannot be written.
    pub fn lose_microdescriptors(&self) -> Result<()> {
        self.change("DELETE FROM Microdescs")
    }

    /// Returns the number of microdescriptors.
    ///
    /// # Errors
    /// When the cache cannot be read.
    pub fn microdescriptors(&self) -> Result<u32> {
        Ok(self.open()?.query_row("SELECT count(*) FROM Microdescs", [], |row| row.get(0))?)
    }

    /// Returns the files of the consensuses.
    ///
    /// # Errors
    /// When the cache cannot be read.
    pub fn consensuses(&self) -> Result<BTreeSet<PathBuf>> {
        let mut files = list(&self.0.join("dir_blobs"))?;
        // A file with an extension is still being written.
        files.retain(|path| path.extension().is_none());
        Ok(files)
    }

    fn change(&self, statement: &str) -> Result<()> {
        Ok(self.open()?.execute_batch(&format!("BEGIN EXCLUSIVE; {statement}; COMMIT"))?)
    }

    fn open(&self) -> Result<Connection> {
        let path = self.0.join("dir.sqlite3");
        Connection::open_with_flags(&path, OpenFlags::SQLITE_OPEN_READ_WRITE)
            .with_context(|| format!("cannot open {}", path.display()))
    }
}

/// Move the dates of the guards and vanguards of all Tor stacks, and return how many were moved.
/// The service must be stopped, since it would write these files again.
///
/// # Errors
/// When a file cannot be read or written.
pub fn guards_and_vanguards(state_dir: &Path, days: u64) -> Result<usize> {
    let mut moved = 0;
    for stack in list(&state_dir.join("arti"))? {
        let files = ["guards", "vanguards"].map(|name| stack.join(format!("state/{name}.json")));
        for path in files.iter().filter(|path| path.exists()) {
            let mut state: Value = serde_json::from_slice(&std::fs::read(path)?)?;
            moved += move_dates(&mut state, days * DAY_SECONDS)?;
            std::fs::write(path, state.to_string())?;
        }
    }
    Ok(moved)
}

/// Move the ends of the stored introduction points, and return their files. The service must be
/// stopped.
///
/// # Errors
/// When a file cannot be read, decrypted or written.
pub fn points(state_dir: &Path, days: u64, cipher: &impl PointCipher) -> Result<Vec<PathBuf>> {
    let mut moved = Vec::new();
    for address in list(&state_dir.join("points"))?.iter().filter(|path| path.is_dir()) {
        for path in list(address)? {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let Some((mode, _)) = name.split_once('-') else { continue };
            // A record decrypts only in the inodes that it was written to.
            let context = format!("{}{}{mode}-", inode(address)?, inode(&path)?).into_bytes();
            let file = std::fs::File::options().read(true).write(true).open(&path)?;
            let mut encrypted = [0; POINT_RECORD_BYTES];
            file.read_exact_at(&mut encrypted, 0)?;
            let mut record = cipher.decrypt(&context, &encrypted).context("cannot decrypt")?;
            let end = u64::from_be_bytes(record[POINT_END].try_into()?) - days * DAY_SECONDS;
            record[POINT_END].copy_from_slice(&end.to_be_bytes());
            file.write_all_at(&cipher.encrypt(&context, &record).context("cannot encrypt")?, 0)?;
            moved.push(path);
        }
    }
    Ok(moved)
}

/// Subtract `seconds` from each date in arti's JSON, and return the number of dates.
fn move_dates(value: &mut Value, seconds: u64) -> Result<usize> {
    if let Value::Array(list) = value {
        return list.iter_mut().map(|value| move_dates(value, seconds)).sum();
    }
    let mut moved = 0;
    for (key, value) in value.as_object_mut().into_iter().flatten() {
        *value = match (key.as_str(), &*value) {
            ("added_at" | "confirmed_at" | "unlisted_since", Value::String(date)) => {
                let date = humantime::parse_rfc3339(date)? - Duration::from_secs(seconds);
                humantime::format_rfc3339(date).to_string().into()
            }
            ("secs_since_epoch", date) => (date.as_u64().context("no date")? - seconds).into(),
            _ => {
                moved += move_dates(value, seconds)?;
                continue;
            }
        };
        moved += 1;
    }
    Ok(moved)
}

/// Returns a file's inode number and birth time, as a point's encryption context has them.
fn inode(path: &Path) -> Result<String> {
    let metadata = path.metadata()?;
    let born = metadata.created().unwrap_or(SystemTime::UNIX_EPOCH);
    Ok(format!("{} {} ", metadata.ino(), born.duration_since(SystemTime::UNIX_EPOCH)?.as_nanos()))
}

fn list(dir: &Path) -> Result<BTreeSet<PathBuf>> {
    let entries = dir.read_dir().with_context(|| format!("cannot list {}", dir.display()))?;
    entries.map(|entry| Ok(entry?.path())).collect()
}
