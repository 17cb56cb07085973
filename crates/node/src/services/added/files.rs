//! Creates and removes the files of the services that are added at run time. Each such service has
//! the directory `added/ID/` below the state directory.
//!
//! A service's directory holds the same data as the state directory holds for a configured service:
//! revision counters, encrypted introduction points, nonces and authorized clients. It holds
//! neither the service's key nor its address, and a `FileMask` hides what descriptors show. Each
//! addition gets a new ID. So if a service is removed and added again, it shares no file with the
//! removed copy, which may still be draining.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rustbalance_types::whole_file;
use rustbalance_vault::client_keys::ClientKey;

const ADDED_DIR: &str = "added";
const CLIENTS_DIR: &str = "clients";

/// Returns a service's directory.
pub(super) fn directory(state_dir: &Path, id: u64) -> PathBuf {
    state_dir.join(ADDED_DIR).join(format!("{id:016x}"))
}

/// Returns the directory of the `*.auth` files that [`create`] writes.
pub(super) fn clients_directory(directory: &Path) -> PathBuf {
    directory.join(CLIENTS_DIR)
}

/// Make a service's directory, with a file for each of its `clients`.
pub(super) fn create(directory: &Path, clients: &[ClientKey]) -> io::Result<()> {
    let clients_directory = clients_directory(directory);
    let innermost = if clients.is_empty() { directory } else { &clients_directory };
    DirBuilder::new().recursive(true).mode(0o700).create(innermost)?;
    clients.iter().zip(1..).try_for_each(|(key, number)| {
        let file = clients_directory.join(format!("client-{number}.auth"));
        whole_file::replace(&file, format!("{key}\n").as_bytes())
    })
}

/// Remove a service's directory.
pub(crate) fn erase(directory: &Path) {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!("cannot remove {}: {error}", directory.display());
        }
        _ => {}
    }
}

/// Remove the directories of all added services, except the directories in `kept`.
pub(super) fn erase_all_but(state_dir: &Path, kept: &[PathBuf]) {
    let added_dir = state_dir.join(ADDED_DIR);
    if kept.is_empty() || added_dir.is_symlink() {
        return erase(&added_dir);
    }
    let directories =
        std::fs::read_dir(added_dir).into_iter().flatten().flatten().map(|entry| entry.path());
    directories.filter(|path| !kept.contains(path)).for_each(|path| erase(&path));
}
