//! Reads the files of the state directory as a start will, for [`super::preflight`] and for
//! `rustbalance check`. Writes nothing.
//!
//! A file of a later version refuses the start. A damaged file refuses it where the process cannot
//! run without the file, and is a warning elsewhere.

use std::io;
use std::path::Path;

use super::roster::revisions_file;
use super::stored;
use super::turbo::choice;
use super::vault::address_file;
use crate::base::bounded_file;
use crate::config::Config;
use crate::file_version;
use crate::limits::STATE_FILE_BYTES_MAX;
use crate::onion::revision::{RevisionError, Revisions};
use crate::vault::OnionAddress;

/// What is wrong with the files, a sentence for each.
#[derive(Debug, Default)]
pub(crate) struct FileProblems {
    /// `run` does not start.
    pub(crate) refusals: Vec<String>,
    /// `run` starts without the file's contents.
    pub(crate) warnings: Vec<String>,
}

impl FileProblems {
    /// Read every file that a process with this configuration reads, except the services' keys.
    pub(crate) fn find(config: &Config) -> FileProblems {
        let mut found = FileProblems::default();
        let state_dir = &config.state_dir;
        found.note(&choice::path(state_dir), choice::check(state_dir));
        for name in ["guards.json", "vanguards.json"] {
            found.check_guards(&state_dir.join("arti/state/state").join(name));
        }
        for service in &config.services {
            found.check_service(config, &service.settings.name);
        }
        #[cfg(feature = "cluster")]
        if config.cluster.enabled {
            found.check_node(state_dir);
        }
        #[cfg(feature = "admin")]
        if config.admin.listen.is_some() {
            found.check_tokens(state_dir);
        }
        found
    }

    /// arti does not start with a file of guards or vanguards that is no JSON.
    fn check_guards(&mut self, path: &Path) {
        let Ok(text) = bounded_file::read(path, STATE_FILE_BYTES_MAX) else { return };
        if let Err(error) = serde_json::from_slice::<serde::de::IgnoredAny>(&text) {
            self.refusals.push(format!(
                "the guards in {} are damaged ({error}); put a copy of the file back, or remove it \
                 to choose new guards",
                path.display()
            ));
        }
    }

    /// The files of one service.
    fn check_service(&mut self, config: &Config, name: &str) {
        let path = revisions_file(&config.state_dir, name);
        match Revisions::load(&path) {
            Ok(revisions) => {
                let (path, read) = revisions.check_published();
                self.note(&path, read);
            }
            Err(RevisionError::Read { source, .. }) if file_version::is_later(&source) => {
                self.note(&path, Err(source));
            }
            Err(error) => self.refusals.push(error.to_string()),
        }
        let path = address_file(&config.state_dir, name);
        let parse = |text: String| text.trim().parse::<OnionAddress>().map_err(io::Error::other);
        self.note(
            &path,
            bounded_file::read_text(&path, STATE_FILE_BYTES_MAX).and_then(parse).map(drop),
        );
        if config.vault.stored_periods > 0 {
            let path = stored::path(&config.state_dir, name);
            self.note(&path, stored::check(&path));
        }
    }

    /// The files of a node.
    #[cfg(feature = "cluster")]
    fn check_node(&mut self, state_dir: &Path) {
        use crate::cluster::files::{FileError, Membership, check_identity};
        use crate::cluster::ledger::check_rounds;
        use crate::cluster::vault::record::VaultRecord;

        self.refusals.extend(check_identity(state_dir).err().map(|error| error.to_string()));
        self.refusals.extend(VaultRecord::load(state_dir).err().map(|error| error.to_string()));
        match Membership::load(state_dir) {
            Ok(_) => {}
            Err(FileError::Io { path, source, .. }) => self.note(&path, Err(source)),
            Err(error) => self.warnings.push(error.to_string()),
        }
        let (path, read) = check_rounds(state_dir);
        self.note(&path, read);
    }

    /// The tokens of the dashboard.
    #[cfg(feature = "admin")]
    fn check_tokens(&mut self, state_dir: &Path) {
        use crate::admin::http::token::{ADMIN_TOKEN, METRICS_TOKEN, Token, TokenError};

        for name in [ADMIN_TOKEN, METRICS_TOKEN] {
            match Token::load(&state_dir.join(name)) {
                Ok(_) | Err(TokenError::Missing { .. }) => {}
                Err(error) => self.warnings.push(format!("there will be no dashboard: {error}")),
            }
        }
    }

    /// Note how reading a file has ended that a process can run without.
    fn note(&mut self, path: &Path, read: io::Result<()>) {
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
