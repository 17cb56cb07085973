//! Opens files for writing, never through a link: a user who can write to a directory cannot make
//! this process write to a file elsewhere. Directories on the way to a file may be links.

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

/// Create an empty file with this mode, in place of whatever has its name. A link of either kind is
/// removed, and its target stays as it is.
///
/// # Errors
/// What the system said; `AlreadyExists` if another process has taken the name meanwhile.
pub fn create(path: &Path, mode: u32) -> io::Result<File> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => options().write(true).create_new(true).mode(mode).open(path),
    }
}
