//! Configurations of other programs, as configurations of ours.
//!
//! ```text
//!   config.yaml --yaml--> OnionBalance --to_toml--> text for people, or with
//!                                                   a base file: Config
//!   config.toml (the first RustBalance) --> text for people
//!   torrc --> text for people
//! ```
//!
//! Called by `rustbalance-cli`. Reads the files that it is given and those that they include, and
//! no key.

pub mod escape;
pub mod first_rustbalance;
pub mod onionbalance;
pub mod torrc;
mod yaml;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use crate::limits::IMPORTED_CLIENTS_MAX;

/// The directory in a `HiddenServiceDir` with a file for each client that tor serves.
pub const AUTHORIZED_CLIENTS: &str = "authorized_clients";

/// The names of the clients' files of a `HiddenServiceDir`; without any, tor serves everybody.
pub fn client_files(service_directory: &Path) -> io::Result<Vec<OsString>> {
    let directory = service_directory.join(AUTHORIZED_CLIENTS);
    match directory.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        found => found?,
    };
    let entries = directory.read_dir()?.take(IMPORTED_CLIENTS_MAX + 1);
    let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    if names.len() > IMPORTED_CLIENTS_MAX {
        return Err(io::Error::other(format!("it has more than {IMPORTED_CLIENTS_MAX} entries")));
    }
    names.retain(|name| name.as_encoded_bytes().ends_with(b".auth"));
    names.sort();
    Ok(names)
}

/// A path below the directory of `file`, absolute where the working directory is known.
fn beside(file: &Path, path: &str) -> PathBuf {
    let below = file.parent().unwrap_or(Path::new("")).join(path);
    std::path::absolute(&below).unwrap_or(below)
}
