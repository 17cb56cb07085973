//! Credentials that are stored on disk for sealed keys (`[vault] stored_periods`), so that a
//! process can publish even if it starts without those keys.
//!
//! While the keys are open, credentials for that many time periods are written to the state
//! directory. While the keys are locked or still sealed, the publisher uses those files.
//! `vault lock --all` removes them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustbalance_types::{file_version, whole_file};
use rustbalance_vault::{Credentials, CredentialsError, KeyError, OnionAddress, file};

use crate::limits::CREDENTIALS_FILE_BYTES_MAX;

/// The start of a file's name; the service's name follows.
const PREFIX: &str = "credentials-";

/// The path of a service's stored credentials.
pub fn path(state_dir: &Path, service: &str) -> PathBuf {
    state_dir.join(format!("{PREFIX}{service}"))
}

/// Load a service's stored credentials, if they belong to this address.
pub(crate) fn load(
    state_dir: &Path,
    service: &str,
    address: OnionAddress,
) -> Option<Arc<Credentials>> {
    match read(&path(state_dir, service)) {
        Ok(stored) if stored.onion_address() == address => Some(Arc::new(stored)),
        Ok(_) | Err(KeyError::Missing { .. }) => None,
        Err(error) => {
            tracing::warn!(service, "cannot use the stored credentials: {error}");
            None
        }
    }
}

/// Check that the file can be read, if it exists.
pub fn check(path: &Path) -> io::Result<()> {
    match read(path) {
        Ok(_) | Err(KeyError::Missing { .. }) => Ok(()),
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

/// The credentials in a file.
fn read(path: &Path) -> Result<Credentials, KeyError> {
    let (bytes, protection) = file::read(path, CREDENTIALS_FILE_BYTES_MAX)?;
    Credentials::parse(path, bytes, protection)
}

/// Remove stored credentials, except those of the services for which `keep` holds. Also removes
/// `credentials-NAME.new`, which an interrupted write leaves.
///
/// # Errors
/// The error of the first file that could not be overwritten or removed. The other files are
/// removed anyway.
pub(crate) fn remove_except(state_dir: &Path, keep: impl Fn(&str) -> bool) -> Result<(), KeyError> {
    let Ok(files) = std::fs::read_dir(state_dir) else { return Ok(()) };
    let is_unwanted = |name: &str| name.strip_prefix(PREFIX).is_some_and(|service| !keep(service));
    let mut removed = Ok(());
    for file in files.flatten() {
        if file.file_name().to_str().is_some_and(is_unwanted) {
            match file::wipe(&file.path()) {
                Ok(()) => tracing::info!("removed {}", file.path().display()),
                Err(error) => removed = removed.and(Err(error)),
            }
        }
    }
    removed
}
