//! Reads the files of the state directory as a start would, for [`crate::preflight`] and for
//! `rustbalance check`. Writes nothing.
//!
//! A file that a later version of RustBalance wrote in a newer format prevents the start. A damaged
//! file prevents the start if the process cannot run without it, and causes a warning otherwise.

use std::io;
use std::path::Path;

use crate::keys::stored_credentials;
use crate::keys::vault::address_file;
use crate::services::served::ServedAddresses;
use rustbalance_config::FullConfig;
use rustbalance_host::sizing::choice;
use rustbalance_onion::FileMask;
use rustbalance_onion::publish::revision::{RevisionError, Revisions, revisions_file};
use rustbalance_types::disk_space::{DiskSpace, is_lack_of_room};
use rustbalance_types::state_dir::StateDirError;
use rustbalance_types::{bounded_file, file_version};
use rustbalance_vault::OnionAddress;

use crate::limits::STATE_FILE_BYTES_MAX;

/// The problems with the state files, one sentence for each.
#[derive(Debug, Default)]
pub struct FileProblems {
    /// Problems that prevent `run` from starting.
    pub(crate) refusals: Vec<String>,
    /// Problems that do not prevent the start: `run` does without the file's contents.
    pub warnings: Vec<String>,
}

impl FileProblems {
    /// Read every file that a process with this configuration reads, except the services' keys
    /// and arti's files.
    pub fn find(config: &FullConfig) -> FileProblems {
        let mut problems = FileProblems::default();
        let state_dir = &config.state_dir;
        // This file stores the number of instances that was chosen with `rustbalance turbo`.
        problems.record_optional(&choice::path(state_dir), choice::check(state_dir));
        problems.warnings.extend(full_disk_warning(state_dir));
        // The check of the keys reports a record that cannot be read.
        let served = ServedAddresses::load(state_dir).unwrap_or_default();
        for service in &config.services {
            let stem = super::keys::stems(config, &served, service).publisher;
            problems.check_service(config, &service.settings.name, &stem);
        }
        #[cfg(feature = "cluster")]
        if config.cluster.enabled {
            problems.check_node(state_dir);
        }
        #[cfg(feature = "admin")]
        if config.admin.listen.is_some() {
            problems.check_tokens(state_dir);
        }
        problems
    }

    /// Check a service's files: its revision counters, its onion address and its stored
    /// credentials.
    fn check_service(&mut self, config: &FullConfig, name: &str, stem: &str) {
        let path = revisions_file(&config.state_dir, stem);
        match Revisions::load(&path, FileMask::default()) {
            Ok(revisions) => {
                let (path, read) = revisions.check_published();
                self.record_optional(&path, read);
            }
            Err(RevisionError::Read { source, .. }) if file_version::is_later(&source) => {
                self.record_optional(&path, Err(source));
            }
            Err(error @ RevisionError::Read { .. }) => {
                self.refusals.push(format!("{error}; let this user read the file, or remove it"));
            }
            Err(error) => self.refusals.push(error.to_string()),
        }
        let path = address_file(&config.state_dir, name);
        let parse = |text: String| text.trim().parse::<OnionAddress>().map_err(io::Error::other);
        self.record_optional(
            &path,
            bounded_file::read_text(&path, STATE_FILE_BYTES_MAX).and_then(parse).map(drop),
        );
        if config.vault.stored_periods > 0 {
            let path = stored_credentials::path(&config.state_dir, name);
            self.record_optional(&path, stored_credentials::check(&path));
        }
    }

    /// Check the files that a cluster node keeps, such as its identity and its membership.
    #[cfg(feature = "cluster")]
    fn check_node(&mut self, state_dir: &Path) {
        use rustbalance_cluster::files::{FileError, StoredMembership, check_identity};
        use rustbalance_cluster::keys::vault::record::VaultRecord;
        use rustbalance_cluster::ledger::check_rounds;

        self.refusals.extend(check_identity(state_dir).err().map(|error| error.to_string()));
        // The vault record lists the cluster's machines, and which of them were granted keys.
        self.refusals.extend(VaultRecord::load(state_dir).err().map(|error| error.to_string()));
        match StoredMembership::load(state_dir) {
            Ok(_) => {}
            Err(FileError::Io { path, source, .. }) => self.record_optional(&path, Err(source)),
            Err(error) => self.warnings.push(error.to_string()),
        }
        // The cluster's record of published descriptors, `published.json`.
        let (path, read) = check_rounds(state_dir);
        self.record_optional(&path, read);
    }

    /// Check the files with the access tokens for the dashboard and the metrics.
    #[cfg(feature = "admin")]
    fn check_tokens(&mut self, state_dir: &Path) {
        use rustbalance_admin::http::token::{ADMIN_TOKEN, METRICS_TOKEN, Token, TokenError};

        for name in [ADMIN_TOKEN, METRICS_TOKEN] {
            match Token::load(&state_dir.join(name)) {
                Ok(_) | Err(TokenError::Missing { .. }) => {}
                Err(error) => self.warnings.push(format!("there will be no dashboard: {error}")),
            }
        }
    }

    /// Record the result of reading a file that the process can run without. A missing file is no
    /// problem, a damaged file is a warning, and a file in a newer format prevents the start.
    fn record_optional(&mut self, path: &Path, read: io::Result<()>) {
        let path = path.display();
        match read {
            Err(error) if file_version::is_later(&error) => self.refusals.push(format!(
                "cannot read {path}: {error}; run that RustBalance, or move the file away"
            )),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                self.warnings.push(format!("{path} is damaged or unreadable: {error}"));
            }
            _ => {}
        }
    }
}

/// Returns a warning if the disk of `state_dir` is full.
pub(crate) fn full_disk_warning(state_dir: &Path) -> Option<String> {
    DiskSpace::of(state_dir).is_ok_and(DiskSpace::is_full).then(|| {
        format!(
            "state_dir {}: the disk is full, so a start has new introduction points, and \
             descriptors are replaced late; make room",
            state_dir.display()
        )
    })
}

/// Whether the cause of `error` is a full disk. A later start may then succeed, so `run` exits with
/// status 1 and not with 78.
pub(crate) fn is_disk_full(error: &StateDirError) -> bool {
    match error {
        StateDirError::Full { .. } => true,
        StateDirError::Io { source, .. } => is_lack_of_room(source),
        _ => false,
    }
}
