//! Removes the files of `vault lock --all` and `vault wipe`, after the keys have left the memory. A
//! removal that fails is repeated, until it succeeds or the keys are opened again.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustbalance_vault::{KeyError, file};

use super::Vault;
use super::disk::is_plain;
use crate::keys::stored_credentials;
use crate::run_command::ChangeKind;

/// The files that commands have still to remove: all stored credentials, and those of `wiped`.
#[derive(Clone, Default)]
pub(super) struct PendingRemoval {
    wiped: Vec<WipedKey>,
}

/// A service whose sealed file and stored introduction points have to go.
#[derive(Clone)]
struct WipedKey {
    service: String,
    /// `None` if the file is plain, or if the service has left the configuration.
    path: Option<PathBuf>,
    /// The file's inode at the time of the command. A file that has taken its place is kept.
    inode: Option<u64>,
}

fn inode(path: &Path) -> Option<u64> {
    path.symlink_metadata().ok().map(|file| file.ino())
}

impl Vault {
    /// Removes the stored credentials, and the files of the `wiped` services. Returns the removed
    /// key files. The caller holds the guard of [`Self::lock_count`].
    pub(super) fn remove_files(&self, wiped: &[String]) -> Result<Vec<PathBuf>, KeyError> {
        let mut removal = self.pending_removal.lock().clone().unwrap_or_default();
        removal.wiped.retain(|key| !wiped.contains(&key.service));
        removal.wiped.extend(wiped.iter().map(|service| {
            // A plain key may have taken the place of the sealed file.
            let source = self.source(service).filter(|source| !is_plain(source));
            let path = source.map(|source| source.path().to_owned());
            WipedKey { service: service.clone(), inode: path.as_deref().and_then(inode), path }
        }));
        let mut result = stored_credentials::remove_except(self.state_dir(), |_| false);
        let mut removed = Vec::new();
        for key in &removal.wiped {
            let mut generations = self.registry.all();
            generations.retain(|shared| shared.name() == key.service);
            if generations.iter().any(|shared| !shared.is_locked()) {
                // A reload has given the service other keys.
                continue;
            }
            for shared in generations {
                let erased = shared.service.erase_stored_points();
                result = result.and(erased.map_err(|source| KeyError::Io {
                    action: "erase the introduction points in it",
                    path: self.state_dir().to_owned(),
                    source,
                    fix: "remove its directory `points` yourself",
                }));
            }
            let Some(path) = key.path.as_ref().filter(|path| inode(path) == key.inode) else {
                continue;
            };
            match file::wipe_sealed(path) {
                Err(KeyError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {}
                Ok(()) => {
                    let service = &key.service;
                    tracing::warn!(service, "the operator has removed its sealed keys");
                    removed.push(path.clone());
                }
                Err(error) => result = result.and(Err(error)),
            }
        }
        *self.pending_removal.lock() = result.is_err().then_some(removal);
        result.map(|()| removed)
    }

    /// Whether a lock or a wipe has left a file that it should have removed.
    pub(crate) fn has_files_left(&self) -> bool {
        self.pending_removal.lock().is_some()
    }

    /// Repeats a removal that has failed. Blocks.
    pub(crate) fn remove_files_left(&self) {
        let _guard = self.lock_count();
        if self.has_files_left() && self.change_lock.allows(ChangeKind::KeyLock) {
            // The command has reported the error already.
            let _ = self.remove_files(&[]);
        }
    }

    /// Keeps the files of a service whose keys are open again. The caller holds the guard of
    /// [`Self::lock_count`].
    pub(crate) fn cancel_removal(&self, service: &str) {
        let mut pending = self.pending_removal.lock();
        if let Some(removal) = &mut *pending {
            removal.wiped.retain(|key| key.service != service);
        }
        pending.take_if(|removal| removal.wiped.is_empty());
    }
}
