//! Opens files for writing without following a symbolic link. So another user who can write to the
//! directory cannot redirect the write to a file elsewhere. Only the last component of the path is
//! protected; the directories before it may be links.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Options with which `open` fails on a symbolic link (`ELOOP`), and does not wait for the other
/// end of a pipe. A file that they create has mode 0600.
pub fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    options
}

/// Create an empty file with this mode, replacing any file at `path`. A symbolic or hard link there
/// is removed, and its target is not changed.
///
/// # Errors
/// The system's error; `AlreadyExists` if another process has created `path` meanwhile.
pub fn create(path: &Path, mode: u32) -> io::Result<File> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => options().write(true).create_new(true).mode(mode).open(path),
    }
}
