//! Reads, replaces and removes stored JSON files, but refuses a file whose format version is newer
//! than this release knows. Used by every crate that stores such a file.
//!
//! A file of version 1 does not state its version, so that releases from before versioning can
//! still read it. A file of any later version begins with a JSON object whose member `version`
//! holds the number. `docs/reference/stored-files.md` lists the files.

use std::io;
use std::path::Path;

use crate::whole_file;

/// The version that this program reads and writes.
const VERSION: u64 = 1;

/// A later RustBalance has written the file.
#[derive(Debug, thiserror::Error)]
#[error("it has version {0}, which only a later RustBalance reads")]
struct LaterVersion(u64);

/// The one member that is parsed to find the version of a JSON file.
#[derive(serde::Deserialize)]
struct StatedVersion {
    version: u64,
}

/// Refuse a version that is later than ours.
///
/// # Errors
/// An error that [`is_later`] recognises.
pub fn check(version: u64) -> io::Result<()> {
    if version > VERSION {
        Err(io::Error::new(io::ErrorKind::InvalidData, LaterVersion(version)))
    } else {
        Ok(())
    }
}

/// [`check`] the version of a JSON text. Malformed JSON passes; the caller's parser will report it.
///
/// # Errors
/// As [`check`].
pub fn check_json(text: &[u8]) -> io::Result<()> {
    // Only an object states a version, but serde would also parse an array as a struct.
    if !text.trim_ascii_start().starts_with(b"{") {
        return Ok(());
    }
    match serde_json::Deserializer::from_slice(text).into_iter().next() {
        Some(Ok(StatedVersion { version })) => check(version),
        _ => Ok(()),
    }
}

/// Whether `error` says that a file has a later version than ours.
pub fn is_later(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<LaterVersion>())
}

/// Read a JSON file, and check its version.
///
/// # Errors
/// The system's error, or as [`check`].
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let text = crate::bounded_file::read(path, crate::limits::STATE_FILE_BYTES_MAX)?;
    check_json(&text)?;
    Ok(text)
}

/// [`whole_file::replace`] for a JSON file. The version on disk is checked first, because a process
/// of a later release may have rewritten the file since it was read.
///
/// # Errors
/// The system's error, or as [`check`].
pub fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    check_file(path)?;
    whole_file::replace(path, text)
}

/// Remove a JSON file, if there is one.
///
/// # Errors
/// The system's error, or as [`check`].
pub fn remove(path: &Path) -> io::Result<()> {
    check_file(path)?;
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// [`check_json`] for a file. A missing or unreadable file passes.
fn check_file(path: &Path) -> io::Result<()> {
    crate::bounded_file::read(path, crate::limits::STATE_FILE_BYTES_MAX)
        .map_or(Ok(()), |text| check_json(&text))
}

#[cfg(test)]
mod tests {
    use super::{check_json, is_later, read, remove, replace};

    #[test]
    fn only_a_stated_number_above_one_is_a_later_version() {
        for text in ["", "{", "{}", "[2]", "{\"version\":1}", "{\"a\":{\"version\":2}}"] {
            check_json(text.as_bytes()).expect(text);
        }
        for text in ["{\"version\":2}", " {\"a\":[],\"version\":70}", "{\"version\":2}\nno JSON"] {
            assert!(is_later(&check_json(text.as_bytes()).expect_err(text)));
        }
    }

    #[test]
    fn a_later_version_is_not_read_replaced_or_removed() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("file.json");
        assert!(!is_later(&read(&path).expect_err("there is none")));
        replace(&path, b"{").expect("there is none");
        replace(&path, b"{\"version\":2}").expect("a damaged file is replaced");
        for result in [read(&path).map(drop), replace(&path, b"{}"), remove(&path)] {
            assert!(is_later(&result.expect_err("it has version 2")));
        }
        assert_eq!(std::fs::read(&path).expect("it is there"), b"{\"version\":2}");
    }
}
