//! Opens files of another program for reading, if they are regular ones: a pipe would make an
//! import wait, and opening a device may act on it.

use std::fs::{File, Metadata};
use std::io;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;

/// Open a regular file, or a link to one. The metadata are those of the open file.
pub(crate) fn open(path: &Path) -> io::Result<(File, Metadata)> {
    let regular = |metadata: Metadata| match metadata.is_file() {
        true => Ok(metadata),
        false => Err(io::Error::other("it is no regular file")),
    };
    regular(path.metadata()?)?;
    let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let file = File::from(nix::fcntl::open(path, flags, Mode::empty())?);
    let metadata = regular(file.metadata()?)?;
    Ok((file, metadata))
}
