//! Finds out which keys of a service are on this machine's disk. The files decide, and not the keys
//! in memory: a plain copy that was left beside a sealed key is as good to a thief as the original.

use std::path::PathBuf;
use std::time::Duration;

use rustbalance_vault::unlock::{Found, KeySource, Unlocker};

use super::Vault;
use crate::registry::ServiceShared;

impl Vault {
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
        let is_plain = |file: &KeySource| match Unlocker::closed().load(file) {
            Ok(Found::Keys(keys)) => keys.onion_address().to_string() == service.onion,
            Ok(Found::Sealed(_)) | Err(_) => false,
        };
        let files = self.key_files(service.name()).into_iter();
        files.filter(is_plain).map(|file| file.path().to_owned()).collect()
    }
}
