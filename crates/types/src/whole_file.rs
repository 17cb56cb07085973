//! Files that are replaced as a whole: a reader, and a process that starts after a crash, finds the
//! old bytes or the new ones, never a part.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use crate::no_follow;

/// Write the bytes to a new file for our own user alone, `PATH.new`, sync it, and rename it over
/// the old one. A link at either name is replaced, not followed.
///
/// # Errors
/// What the system said; the old file is as it was, unless it is the directory that could not be
/// synced, and no part of the new one is left.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let mut file = no_follow::create(&new, 0o600)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    written.and_then(|()| std::fs::rename(&new, path)).inspect_err(|_| {
        // The first error is the one to report.
        let _ = std::fs::remove_file(&new);
    })?;
    sync_name(path)
}

/// Sync the directory of a file, so that the file's name is on disk as well.
///
/// # Errors
/// What the system said.
pub fn sync_name(path: &Path) -> io::Result<()> {
    let directory = match path.parent() {
        // A name alone is in the working directory.
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => return Ok(()),
    };
    File::open(directory)?.sync_all()
}
