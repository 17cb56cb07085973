//! Checks arti's files in the state directory as a start would use them, so that `rustbalance
//! check` refuses what arti refuses, with the path and a remedy. Writes nothing.
//!
//! The contents of the directory cache are not checked: a start discards an unreadable cache.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use fs_mistrust::{Error as MistrustError, Verifier};
use nix::unistd::{AccessFlags, access, geteuid};
use rustbalance_link::CoreRuntime;
use rustbalance_link::rtcompat::without_spawning;
use rustbalance_types::limits::STATE_FILE_BYTES_MAX;
use rustbalance_types::{bounded_file, shell};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tor_guardmgr::vanguards::VanguardMgr;
use tor_guardmgr::{GuardMgr, VanguardConfig};
use tor_persist::{LockStatus, StateMgr};

use crate::config::{ArtiSettings, report};

/// Why arti cannot start with its files. `folder` is `arti/` in the state directory.
#[derive(Debug, thiserror::Error)]
pub enum ArtiFileError {
    /// Other users have rights that arti does not allow.
    #[error(
        "{path} is open to other users (mode {mode:03o}); run: chmod -R {users}= {}",
        shell::path(.folder)
    )]
    Open {
        /// The file or directory.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
        /// The users who have too many rights, in the letters of `chmod`.
        users: &'static str,
        /// arti's folder.
        folder: PathBuf,
    },
    /// Another user owns a file.
    #[error(
        "{path} belongs to another user (uid {owner}); run: chown -R {} {}",
        geteuid(),
        shell::path(.folder)
    )]
    Owner {
        /// The file or directory.
        path: PathBuf,
        /// Its owner.
        owner: u32,
        /// arti's folder.
        folder: PathBuf,
    },
    /// This user lacks a right.
    #[error(
        "cannot use {path}: {source}; run: chown -R {} {} && chmod -R u+rwX {}",
        geteuid(),
        shell::path(.folder),
        shell::path(.folder)
    )]
    Access {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
        /// arti's folder.
        folder: PathBuf,
    },
    /// A file has the wrong type, or cannot be read for another reason than its rights.
    #[error("cannot use {path}: {problem}; put a copy of it back, or remove it")]
    Unusable {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        problem: String,
    },
    /// arti cannot parse a file of guards or vanguards.
    #[error(
        "the guards in {path} are damaged ({problem}); put a copy of the file back, or remove it \
         to choose new guards"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The parser's message.
        problem: String,
    },
}

/// arti's folder in a state directory.
struct ArtiFolder<'a> {
    path: PathBuf,
    settings: &'a ArtiSettings,
}

/// A storage that arti's managers always find empty, and that stores nothing.
#[derive(Clone, Default)]
pub(crate) struct EmptyStorage {
    /// A text to check. It is parsed as the type that a manager loads, which is private to arti.
    text: Option<Arc<[u8]>>,
    /// The parser's message, if `text` is invalid.
    error: Arc<OnceLock<String>>,
}

/// Checks the files in `arti/` of `state_dir`. A missing file passes.
///
/// # Errors
/// The first problem that is found.
pub fn check(settings: &ArtiSettings, state_dir: &Path) -> Result<(), ArtiFileError> {
    let folder = ArtiFolder { path: state_dir.join("arti"), settings };
    folder.check_directory(&folder.path, folder.verifier().permit_readable())?;
    folder.check_cache()?;
    for entry in std::fs::read_dir(&folder.path).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_numbered = name.strip_prefix("state-").is_some_and(|n| n.parse::<u16>().is_ok());
        if name == "state" || is_numbered {
            folder.check_stack(&entry.path())?;
        }
    }
    Ok(())
}

impl ArtiFolder<'_> {
    /// Makes the checks of tor-dirmgr's `SqliteStore`.
    fn check_cache(&self) -> Result<(), ArtiFileError> {
        let cache = self.path.join("cache");
        let readable = || self.verifier().permit_readable();
        self.check_directory(&cache, readable())?;
        self.check_directory(&cache.join("dir_blobs"), readable().check_content())?;
        self.check_file(&cache.join("dir.lock"), AccessFlags::R_OK | AccessFlags::W_OK)?;
        self.check_file(&cache.join("dir.sqlite3"), AccessFlags::R_OK | AccessFlags::W_OK)
    }

    /// Makes the checks of tor-persist's `FsStateMgr`, and parses the guards and the vanguards.
    fn check_stack(&self, stack: &Path) -> Result<(), ArtiFileError> {
        self.check_directory(stack, self.verifier().permit_readable())?;
        let files = stack.join("state");
        self.check_directory(&files, self.verifier().check_content())?;
        self.check_file(&files.join("state.lock"), AccessFlags::R_OK | AccessFlags::W_OK)?;
        let config = self.settings.config();
        self.check_contents(files.join("guards.json"), |storage| {
            drop(without_spawning(|| GuardMgr::new(CoreRuntime, storage, config).is_ok()));
        })?;
        self.check_contents(files.join("vanguards.json"), |storage| {
            let config: &VanguardConfig = config.as_ref();
            drop(VanguardMgr::new(config, CoreRuntime, storage, true));
        })
    }

    /// Parses a file. `load` makes the manager that reads it, and starts no task.
    fn check_contents(
        &self,
        path: PathBuf,
        load: impl FnOnce(EmptyStorage),
    ) -> Result<(), ArtiFileError> {
        self.check_file(&path, AccessFlags::R_OK)?;
        let text = match bounded_file::read(&path, STATE_FILE_BYTES_MAX) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(ArtiFileError::Unusable { path, problem: error.to_string() }),
        };
        let storage = EmptyStorage { text: Some(text.into()), error: Arc::default() };
        load(storage.clone());
        match storage.error.get() {
            Some(problem) => Err(ArtiFileError::Damaged { path, problem: problem.clone() }),
            None => Ok(()),
        }
    }

    fn check_directory(&self, path: &Path, verifier: Verifier<'_>) -> Result<(), ArtiFileError> {
        let rights = AccessFlags::R_OK | AccessFlags::W_OK | AccessFlags::X_OK;
        self.check_path(path, &verifier.require_directory(), rights)
    }

    fn check_file(&self, path: &Path, rights: AccessFlags) -> Result<(), ArtiFileError> {
        self.check_path(path, &self.verifier().permit_readable().require_file(), rights)
    }

    /// Checks that arti trusts `path`, and that this user has `rights` to it.
    fn check_path(
        &self,
        path: &Path,
        verifier: &Verifier<'_>,
        rights: AccessFlags,
    ) -> Result<(), ArtiFileError> {
        match verifier.check(path) {
            // A listing fails if a running process renames a file meanwhile, or for lack of rights.
            Ok(()) | Err(MistrustError::Listing(_)) => {}
            Err(MistrustError::NotFound(_)) => return Ok(()),
            Err(MistrustError::Content(error)) => return Err(self.refusal(path, *error)),
            Err(error) => return Err(self.refusal(path, error)),
        }
        access(path, rights).map_err(|error| ArtiFileError::Access {
            path: path.to_owned(),
            source: error.into(),
            folder: self.path.clone(),
        })
    }

    /// Converts the error of a check of `checked`. arti's own text abbreviates the path.
    fn refusal(&self, checked: &Path, error: MistrustError) -> ArtiFileError {
        let folder = self.path.clone();
        match error {
            MistrustError::BadPermission(path, mode, forbidden) => {
                let users = if forbidden & 0o070 == 0 { "o" } else { "go" };
                ArtiFileError::Open { path, mode, users, folder }
            }
            MistrustError::BadOwner(path, owner) => ArtiFileError::Owner { path, owner, folder },
            MistrustError::BadType(path) => {
                ArtiFileError::Unusable { path, problem: "the file has the wrong type".to_owned() }
            }
            error => ArtiFileError::Unusable { path: checked.to_owned(), problem: report(&error) },
        }
    }

    fn verifier(&self) -> Verifier<'_> {
        self.settings.config().fs_mistrust().verifier()
    }
}

impl StateMgr for EmptyStorage {
    fn load<D: DeserializeOwned>(&self, _: &str) -> Result<Option<D>, tor_persist::Error> {
        // As in a start, the text first becomes a JSON value.
        if let Some(text) = &self.text
            && let Err(error) = serde_json::from_slice(text).and_then(serde_json::from_value::<D>)
        {
            self.error.get_or_init(|| error.to_string());
        }
        Ok(None)
    }

    fn store<S: Serialize>(&self, _: &str, _: &S) -> Result<(), tor_persist::Error> {
        Ok(())
    }

    fn can_store(&self) -> bool {
        false
    }

    fn try_lock(&self) -> Result<LockStatus, tor_persist::Error> {
        Ok(LockStatus::NoLock)
    }

    fn unlock(&self) -> Result<(), tor_persist::Error> {
        Ok(())
    }
}
