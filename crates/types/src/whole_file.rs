//! Replaces a file atomically. A concurrent reader, or a process that starts after a crash, finds
//! either the old contents or the new ones, never a part.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use crate::no_follow;

/// Write `bytes` to `PATH.new` with mode 0600, sync that file, and rename it to `path`. A link at
/// either name is replaced, not followed.
///
/// # Errors
/// The system's error. The old file is then unchanged and `PATH.new` is removed, unless only the
/// last step failed, the sync of the directory.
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

/// Sync the directory that contains `path`, so that the creation, renaming or removal of the file
/// is on disk.
///
/// # Errors
/// The system's error.
pub fn sync_name(path: &Path) -> io::Result<()> {
    let directory = match path.parent() {
        // A bare file name is in the working directory.
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => return Ok(()),
    };
    File::open(directory)?.sync_all()
}
