//! Reads, writes and removes the files of stored credentials. *Credentials* allow publishing
//! descriptors for some time periods without the master key. With them, a process can publish even
//! if it cannot open a service's sealed (encrypted) key file.
//!
//! While the sealed keys are open, the vault writes credentials for `[vault] stored_periods` time
//! periods to the state directory. While the keys are locked, or not opened yet, the publisher uses
//! the stored credentials. `vault lock --all` removes them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustbalance_types::{file_version, whole_file};
use rustbalance_vault::{Credentials, CredentialsError, KeyError, OnionAddress, file};

use crate::limits::CREDENTIALS_FILE_BYTES_MAX;

/// The prefix of each file name. The service's name follows it.
const PREFIX: &str = "credentials-";

/// The path of a service's stored credentials.
pub(crate) fn path(state_dir: &Path, service: &str) -> PathBuf {
    state_dir.join(format!("{PREFIX}{service}"))
}

/// Load a service's stored credentials, if they belong to this address.
pub(crate) fn load(
    state_dir: &Path,
    service: &str,
    address: OnionAddress,
) -> Option<Arc<Credentials>> {
    follow_rename(state_dir, service, address);
    match read(&path(state_dir, service)) {
        Ok(stored) if stored.onion_address() == address => Some(Arc::new(stored)),
        Ok(_) | Err(KeyError::Missing { .. }) => None,
        Err(error) => {
            tracing::warn!(service, "cannot use the stored credentials: {error}");
            None
        }
    }
}

/// If a service has no stored credentials, gives it those that its address has under another name.
pub(crate) fn follow_rename(state_dir: &Path, service: &str, address: OnionAddress) {
    let own = path(state_dir, service);
    let is_of_address = |file: &PathBuf| {
        file.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX))
            && read(file).is_ok_and(|stored| stored.onion_address() == address)
    };
    if !own.exists()
        && let Ok(files) = std::fs::read_dir(state_dir)
        && let Some(earlier) = files.flatten().map(|file| file.path()).find(is_of_address)
        && let Err(error) = std::fs::rename(earlier, own)
    {
        tracing::warn!(service, "cannot rename the stored credentials: {error}");
    }
}

/// Check that the credentials file at `path` can be read. A missing file is not an error.
pub(crate) fn check(path: &Path) -> io::Result<()> {
    match read(path) {
        Ok(_) | Err(KeyError::Missing { .. }) => Ok(()),
        // The file has a later format version than this release knows.
        Err(KeyError::Credentials { source: CredentialsError::Later(version), .. }) => {
            file_version::check(version.into())
        }
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Write these credentials to `path`, unless the existing file has a later format version.
pub(crate) fn replace(path: &Path, credentials: &Credentials) -> io::Result<()> {
    match check(path) {
        Err(error) if file_version::is_later(&error) => Err(error),
        _ => whole_file::replace(path, credentials.as_bytes()),
    }
}

/// Read and parse a credentials file.
fn read(path: &Path) -> Result<Credentials, KeyError> {
    let (bytes, protection) = file::read(path, CREDENTIALS_FILE_BYTES_MAX)?;
    Credentials::parse(path, bytes, protection)
}

/// Remove stored credentials, except those of the services for which `is_kept` returns `true`. Also
/// removes any `credentials-NAME.new` that an interrupted write has left behind.
///
/// # Errors
/// The error of the first file that could not be overwritten or removed. The other files are
/// removed anyway.
pub(crate) fn remove_except(
    state_dir: &Path,
    is_kept: impl Fn(&str) -> bool,
) -> Result<(), KeyError> {
    let Ok(files) = std::fs::read_dir(state_dir) else { return Ok(()) };
    let is_unwanted =
        |name: &str| name.strip_prefix(PREFIX).is_some_and(|service| !is_kept(service));
    let mut result = Ok(());
    for file in files.flatten() {
        if file.file_name().to_str().is_some_and(is_unwanted) {
            match file::wipe(&file.path()) {
                Ok(()) => tracing::info!("removed {}", file.path().display()),
                Err(error) => result = result.and(Err(error)),
            }
        }
    }
    result
}
