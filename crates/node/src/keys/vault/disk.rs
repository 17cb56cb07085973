//! Finds out which keys of a service are on this machine's disk. The files decide, and not the keys
//! in memory: a plain copy that was left beside a sealed key is as good to a thief as the original.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use rustbalance_status::KeyOnDisk;
use rustbalance_vault::unlock::{Found, KeySource, Unlocker, is_in_memory};
use rustbalance_vault::{CredentialsError, KeyError, OnionAddress, file};

use super::Vault;
use crate::keys::stored_credentials;
use crate::services::registry::ServiceShared;

/// The result of reading a service's key files. They are read again only when one has changed.
pub(super) struct InspectedFiles {
    versions: Vec<Option<KeyFileVersion>>,
    key: KeyOnDisk,
}

#[derive(PartialEq)]
struct KeyFileVersion {
    inode: u64,
    mode: u32,
    modified: SystemTime,
}

impl KeyFileVersion {
    fn of(source: &KeySource) -> Option<KeyFileVersion> {
        let file = source.path().metadata().ok()?;
        Some(KeyFileVersion {
            inode: file.ino(),
            mode: file.mode(),
            modified: file.modified().ok()?,
        })
    }
}

impl Vault {
    /// Returns which keys of a service are on the disk; `None` if it was added at run time.
    pub(crate) fn key_on_disk(&self, service: &ServiceShared) -> Option<KeyOnDisk> {
        let name = service.name();
        let path = self.source(name)?.path().to_owned();
        if path.exists() && !self.is_sealed(service)
            || stored_credentials::path(self.state_dir(), name).exists()
        {
            return Some(KeyOnDisk::Plain);
        }
        let versions: Vec<_> = self.key_files(name).iter().map(KeyFileVersion::of).collect();
        if let Some(last) = self.inspected.lock().get(name)
            && last.versions == versions
        {
            return Some(last.key);
        }
        let key = if !self.plain_files(service).is_empty() {
            KeyOnDisk::Plain
        } else if path.exists() && !is_in_memory(&path) {
            KeyOnDisk::Sealed
        } else {
            KeyOnDisk::None
        };
        self.inspected.lock().insert(name.to_owned(), InspectedFiles { versions, key });
        Some(key)
    }

    /// Returns the configured key file, and the files in which a first start or a join stores keys.
    fn key_files(&self, service: &str) -> Vec<KeySource> {
        let path = |extension| self.state_dir().join(format!("{service}.{extension}"));
        let mut files = vec![
            KeySource::Master(path("key")),
            KeySource::Credentials(path("periods"), Duration::ZERO),
        ];
        if let Some(configured) = self.source(service) {
            files.retain(|file| file.path() != configured.path());
            files.push(configured);
        }
        files
    }

    /// Returns the files that have a service's keys in plain.
    pub(super) fn plain_files(&self, service: &ServiceShared) -> Vec<PathBuf> {
        let is_its_own = |address: OnionAddress| address.to_string() == service.onion;
        let mut files = self.key_files(service.name());
        files.retain(|source| has_plain_keys(source, is_its_own));
        files.iter().map(|source| source.path().to_owned()).collect()
    }
}

/// Whether a file has keys in plain.
pub(super) fn is_plain(source: &KeySource) -> bool {
    has_plain_keys(source, |_| true)
}

fn has_plain_keys(source: &KeySource, is_wanted: impl Fn(OnionAddress) -> bool) -> bool {
    match Unlocker::closed().load(source) {
        Ok(Found::Keys(keys)) => is_wanted(keys.onion_address()),
        Ok(Found::Sealed(_))
        | Err(
            KeyError::Format { .. }
            | KeyError::NotAFile { .. }
            | KeyError::Credentials { source: CredentialsError::Unknown, .. },
        ) => false,
        // A file that this process may not use can still be plain.
        Err(_) => source.path().exists() && !file::is_sealed(source.path()),
    }
}
