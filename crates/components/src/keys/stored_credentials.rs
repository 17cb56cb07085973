//! Credentials that are kept on the disk beside keys that are sealed (`[vault] stored_periods`), so
//! that a process which starts without these keys publishes all the same.
//!
//! ```text
//!   sealed keys --open--> excerpt for so many periods --> state directory
//!   sealed keys --locked, or a start that cannot open them <--' (nothing, after `lock --all`)
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustbalance_types::{file_version, whole_file};
use rustbalance_vault::{Credentials, CredentialsError, KeyError, OnionAddress, file};

use crate::limits::CREDENTIALS_FILE_BYTES_MAX;

/// The start of a file's name; the service's name follows.
const PREFIX: &str = "credentials-";

/// Where the credentials of a service are kept.
pub fn path(state_dir: &Path, service: &str) -> PathBuf {
    state_dir.join(format!("{PREFIX}{service}"))
}

/// The credentials that are kept for a service, if they are those of this address.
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

/// Whether the file can be read, if there is one.
pub fn check(path: &Path) -> io::Result<()> {
    match read(path) {
        Ok(_) | Err(KeyError::Missing { .. }) => Ok(()),
        Err(KeyError::Credentials { source: CredentialsError::Later(version), .. }) => {
            file_version::check(version.into())
        }
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Keep these credentials in place of others, unless those have a later version.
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

/// Remove stored credentials, except those of the services for which `kept` holds. Also removes
/// `credentials-NAME.new`, which an interrupted write leaves.
///
/// # Errors
/// Of the first file that is still there, or was not overwritten; the others are gone.
pub(crate) fn remove_but(state_dir: &Path, kept: impl Fn(&str) -> bool) -> Result<(), KeyError> {
    let Ok(files) = std::fs::read_dir(state_dir) else { return Ok(()) };
    let is_meant = |name: &str| name.strip_prefix(PREFIX).is_some_and(|service| !kept(service));
    let mut removed = Ok(());
    for file in files.flatten() {
        if file.file_name().to_str().is_some_and(is_meant) {
            match file::wipe(&file.path()) {
                Ok(()) => tracing::info!("removed {}", file.path().display()),
                Err(error) => removed = removed.and(Err(error)),
            }
        }
    }
    removed
}
