//! Names the keys that a lock or a wipe does not reach: plain keys, the keys of added services, and
//! the files in the state directory that belong to no configured service. Deletes nothing.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::Duration;

use rustbalance_config::DASHBOARD_SERVICE;
use rustbalance_types::shell;
use rustbalance_vault::file;
use rustbalance_vault::unlock::{KeySource, has_passphrase, is_in_memory};

use super::Vault;
use super::disk::is_plain;
use crate::services::registry::ServiceShared;

/// The warning for a plain key beside sealed ones.
pub(super) const MIXED_KEYS: &str =
    "its key is NOT SEALED, unlike other keys of this machine; run `rustbalance vault seal`";

/// A node's key for the links of its cluster, which belongs to no onion address.
const NODE_KEY_FILE: &str = "node.key";

/// Whether the key of `service` may stay plain without a complaint. That holds for the dashboard's
/// key, which no configuration can move, unless the machine has a passphrase to seal it with.
pub(super) fn is_exempt(service: &str, sources: &[(String, KeySource)]) -> bool {
    service == DASHBOARD_SERVICE && !sources.iter().any(|(_, other)| has_passphrase(other.path()))
}

impl Vault {
    /// Returns a warning if a configured service has a plain key, and another one a sealed key.
    pub(crate) fn mixed_keys_warning(&self, service: &ServiceShared) -> Option<String> {
        let is_mixed = !service.is_added
            && !self.is_sealed(service)
            && self.registry.all().iter().any(|other| self.is_sealed(other))
            && !is_exempt(service.name(), &self.sources.lock());
        is_mixed.then(|| MIXED_KEYS.to_owned())
    }

    /// Returns a line for each configured service whose keys cannot be locked.
    pub(super) fn open_plain_keys(&self, is_wipe: bool) -> Vec<String> {
        let sources = self.sources.lock().clone();
        let unlock = if self.has_locked_file() { "rustbalance vault unlock && " } else { "" };
        let mut services = self.registry.configured();
        services.retain(|shared| !self.is_sealed(shared));
        services.retain(|shared| is_wipe || !is_exempt(shared.name(), &sources));
        let describe = |name: &str| {
            Some(format!(
                "service {name:?}: {} is NOT SEALED, and stays open and on the disk; run \
                 `{unlock}rustbalance vault seal`",
                self.source(name)?.path().display()
            ))
        };
        services.iter().filter_map(|shared| describe(shared.name())).collect()
    }

    /// Returns a line for each service that was added at run time. No lock reaches its key.
    pub(crate) fn added_keys(&self) -> Vec<String> {
        let describe = |name: &str| {
            format!(
                "service {name:?} was added at run time, and its key stays open until `rustbalance \
                 service remove {}`",
                shell::word(name)
            )
        };
        let services = self.registry.served();
        services.iter().filter(|one| one.is_added).map(|one| describe(one.name())).collect()
    }

    /// Returns a line for each plain key file that no service is running with.
    pub(super) fn unused_plain_keys(&self) -> Vec<String> {
        let mut in_use = self.registry.configured();
        in_use.retain(|shared| !self.is_sealed(shared));
        let sources = self.sources.lock().clone();
        let configured = sources.iter().filter(|(name, _)| {
            in_use.iter().all(|shared| shared.name() != name) && !is_exempt(name, &sources)
        });
        let configured = configured.filter(|(_, source)| is_plain(source)).map(|(name, source)| {
            format!(
                "service {name:?}: {} is NOT SEALED, and stays on the disk; seal it once the \
                 service runs with it, or move it off this machine",
                source.path().display()
            )
        });
        let stray = self.stray_files().into_iter().filter(is_plain).map(|source| {
            format!(
                "{} is NOT SEALED, and no configured service uses it; move it off this machine",
                source.path().display()
            )
        });
        configured.chain(stray).collect()
    }

    /// Returns a line for each sealed file that a wipe keeps, because no service has it.
    pub(super) fn stray_sealed_keys(&self) -> Vec<String> {
        let mut files = self.stray_files();
        files.retain(|source| file::is_sealed(source.path()) && !is_in_memory(source.path()));
        let describe = |source: &KeySource| {
            let path = shell::path(source.path());
            format!("{path} is kept, as no configured service uses it; `shred -u {path}` wipes it")
        };
        files.iter().map(describe).collect()
    }

    /// Whether the operator's lock holds for a file that `vault unlock` could open.
    pub(super) fn has_locked_file(&self) -> bool {
        let services = self.registry.all();
        let locked = services.iter().filter(|shared| shared.is_locked());
        self.unlocker.is_locked()
            && locked
                .filter_map(|shared| self.source(shared.name()))
                .any(|source| file::is_sealed(source.path()) && !is_in_memory(source.path()))
    }

    /// Returns the key files in the state directory that the configuration does not name.
    fn stray_files(&self) -> Vec<KeySource> {
        let sources = self.sources.lock().clone();
        let named: Vec<PathBuf> =
            sources.iter().filter_map(|(_, source)| source.path().canonicalize().ok()).collect();
        let entries = self.state_dir().read_dir().into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.sort();
        let to_source = |path: PathBuf| match path.extension().and_then(OsStr::to_str) {
            Some("key") if !path.ends_with(NODE_KEY_FILE) => Some(KeySource::Master(path)),
            Some("periods") => Some(KeySource::Credentials(path, Duration::ZERO)),
            _ => None,
        };
        let is_stray = |source: &KeySource| {
            source.path().canonicalize().is_ok_and(|real| !named.contains(&real))
        };
        paths.into_iter().filter_map(to_source).filter(is_stray).collect()
    }
}
