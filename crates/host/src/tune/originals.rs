//! Stores the *originals*: the values that kernel settings had before `tune apply` first changed
//! them. There is one for each *attribute*, a file or parameter that holds a setting. The originals
//! are synced to disk before the first change, so `tune rollback` finds them even after a crash.
//!
//! A reboot resets the kernel's settings, so a file from an earlier boot counts as empty. Each
//! network namespace has its own file. The files are in a directory that only root can change.
//!
//! Older versions of RustBalance kept the file in the service's state directory. Such a *legacy*
//! file is moved to the new directory. The service's user may have edited it, so `rollback` writes
//! only attributes that the tuning profile names, and only values that parse for the attribute.

use std::fs::{DirBuilder, File, Metadata, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustbalance_types::state_dir::SYSTEM_STATE_DIR;
use rustbalance_types::{bounded_file, file_version, no_follow, whole_file};
use serde::{Deserialize, Serialize};

use super::machine::Machine;
use crate::limits;

/// The directory for the files, relative to the machine's root. The name cannot collide with the
/// state directory of any `rustbalance@.service` unit.
const DIRECTORY: &str = "var/lib/rustbalance.tune";

/// Why the originals cannot be read or saved.
#[derive(Debug, thiserror::Error)]
pub enum OriginalsError {
    /// A file or directory cannot be used.
    #[error(
        "cannot {action} {path}: {source}; {fix}",
        fix = remedy(.source)
    )]
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// Another user could change what is in the directory.
    #[error(
        "{path} belongs to another user, or others may write to it; run this as root, or move it \
         away"
    )]
    Exposed {
        /// The directory.
        path: PathBuf,
    },
    /// Another `tune` has locked the directory.
    #[error("another `rustbalance tune` works with {path}; wait for its end")]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A newer version of RustBalance has written the file.
    #[error("cannot read {path}: {source}; run `tune` of that RustBalance")]
    NewerVersion {
        /// The file.
        path: PathBuf,
        /// The error of the version check.
        #[source]
        source: io::Error,
    },
    /// The file is not valid.
    #[error(
        "{path} does not have the originals any more: {source}; a restart of the machine restores \
         them, then remove the file"
    )]
    Broken {
        /// The file.
        path: PathBuf,
        /// The parse error.
        #[source]
        source: serde_json::Error,
    },
}

/// Returns the advice for the operator that goes with an I/O error.
fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::InvalidInput | io::ErrorKind::FileTooLarge => "move the file away",
        _ => "run this as root",
    }
}

/// The original value of an attribute that `tune` has written, or was about to write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Original {
    /// The attribute's name.
    pub(crate) attribute: String,
    /// The value before the first write.
    pub(crate) before: String,
    /// Every value that `tune` has written since, or was about to write. If the attribute has none
    /// of these values, something else has changed it.
    pub after: Vec<String>,
}

/// The contents of the JSON file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OriginalsFile {
    /// The kernel's `boot_id` when the file was written.
    boot: String,
    /// The originals, in the order in which their attributes were first written.
    originals: Vec<Original>,
    /// The attributes whose new value the kernel has refused.
    refused: Vec<String>,
}

/// The original values, and their file.
#[derive(Debug)]
pub struct Originals {
    path: PathBuf,
    /// The contents in memory, including changes that are not saved yet.
    contents: OriginalsFile,
    /// The contents of the file at `path`, as last read or written.
    on_disk: OriginalsFile,
    /// The open directory, which holds the lock; `None` if [`Originals::inspect`] made this value.
    _lock: Option<File>,
}

impl Originals {
    /// Reads the originals without locking their directory. For callers that change nothing.
    ///
    /// # Errors
    /// [`OriginalsError::NewerVersion`], [`OriginalsError::Broken`] or [`OriginalsError::Io`], if
    /// the file exists but cannot be read.
    pub fn inspect(
        machine: &Machine,
        directories: &Directories,
    ) -> Result<Originals, OriginalsError> {
        Ok(Originals::load(machine, directories, None)?.0)
    }

    /// Locks the directory against another `tune`, and reads the originals. Moves a legacy file
    /// into the directory.
    ///
    /// # Errors
    /// [`OriginalsError`].
    pub fn lock_and_read(
        machine: &Machine,
        directories: &Directories,
    ) -> Result<Originals, OriginalsError> {
        let directory = &directories.current;
        let io_error = |action, path: &Path| {
            let path = path.to_owned();
            move |source| OriginalsError::Io { action, path, source }
        };
        let mut builder = DirBuilder::new();
        builder
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .map_err(io_error("make", directory))?;
        let lock = File::open(directory).map_err(io_error("open", directory))?;
        let metadata = lock.metadata().map_err(io_error("open", directory))?;
        if !is_owned_by_us(&metadata) || metadata.mode() & 0o022 != 0 {
            return Err(OriginalsError::Exposed { path: directory.clone() });
        }
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => OriginalsError::InUse { path: directory.clone() },
            TryLockError::Error(source) => io_error("lock", directory)(source),
        })?;
        let (mut originals, legacy) = Originals::load(machine, directories, Some(lock))?;
        if let Some(legacy) = legacy {
            originals.save()?;
            std::fs::remove_file(&legacy).map_err(io_error("remove", &legacy))?;
        }
        Ok(originals)
    }

    /// Reads the originals. If they come from a legacy file, also returns that file's path.
    fn load(
        machine: &Machine,
        directories: &Directories,
        lock: Option<File>,
    ) -> Result<(Originals, Option<PathBuf>), OriginalsError> {
        let name = match machine.network_namespace() {
            Some(number) => format!("tuning-{number}.json"),
            None => "tuning.json".to_owned(),
        };
        let path = directories.current.join(&name);
        let boot = machine.try_read("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let on_disk = read(&path)?;
        let legacy = directories.legacy_file(&name).filter(|_| on_disk.is_none());
        let contents = match &legacy {
            Some(legacy) => read(legacy)?,
            None => on_disk.clone(),
        };
        // Ignore originals from an earlier boot.
        let contents = contents.filter(|contents| contents.boot == boot);
        let contents = contents.unwrap_or(OriginalsFile { boot, ..OriginalsFile::default() });
        let on_disk = on_disk.unwrap_or_default();
        Ok((Originals { path, contents, on_disk, _lock: lock }, legacy))
    }

    /// Returns all originals, in the order in which their attributes were first written.
    pub fn all(&self) -> &[Original] {
        &self.contents.originals
    }

    /// Whether the kernel has refused our value of this attribute.
    pub fn was_refused(&self, attribute: &str) -> bool {
        self.contents.refused.iter().any(|refused| refused == attribute)
    }

    /// Records, in memory, that `attribute` is being changed from `before` to `after`. If the
    /// attribute already has an original, that one is kept and `before` is ignored.
    pub(crate) fn record_write(&mut self, attribute: &str, before: &str, after: &str) {
        self.contents.refused.retain(|refused| refused != attribute);
        let original =
            self.contents.originals.iter_mut().find(|original| original.attribute == attribute);
        match original {
            Some(original) if original.after.iter().any(|value| value == after) => {}
            Some(original) => original.after.push(after.to_owned()),
            None => self.contents.originals.push(Original {
                attribute: attribute.to_owned(),
                before: before.to_owned(),
                after: vec![after.to_owned()],
            }),
        }
    }

    /// Records that the kernel has refused our value for `attribute`.
    pub(crate) fn record_refusal(&mut self, attribute: &str) {
        self.contents.refused.push(attribute.to_owned());
    }

    /// Forgets the original of `attribute`, once nothing is left to restore there.
    pub(crate) fn forget(&mut self, attribute: &str) {
        self.contents.originals.retain(|original| original.attribute != attribute);
    }

    /// Writes the originals to disk and syncs them, if they have changed. Removes the file if there
    /// is nothing to store.
    ///
    /// # Errors
    /// [`OriginalsError::Io`].
    pub(crate) fn save(&mut self) -> Result<(), OriginalsError> {
        if self.contents == self.on_disk {
            return Ok(());
        }
        let written = if self.contents.originals.is_empty() && self.contents.refused.is_empty() {
            match std::fs::remove_file(&self.path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => whole_file::sync_name(&self.path),
            }
        } else {
            let text = serde_json::to_vec_pretty(&self.contents).map_err(io::Error::from);
            text.and_then(|text| whole_file::replace(&self.path, &text))
        };
        let path = self.path.clone();
        written.map_err(|source| OriginalsError::Io { action: "write", path, source })?;
        self.on_disk = self.contents.clone();
        Ok(())
    }

    /// Called at the end of a rollback. If no original is left to restore, also forgets which
    /// values the kernel has refused.
    pub(crate) fn clear_refusals_if_empty(&mut self) {
        if self.contents.originals.is_empty() {
            self.contents.refused.clear();
        }
    }
}

/// The directories in which a file of originals may be.
#[derive(Debug)]
pub struct Directories {
    /// The directory that this version uses.
    current: PathBuf,
    /// Whether `current` did not exist when this value was created.
    is_first_use: bool,
    /// The service's state directory, where an older version may have left the file.
    legacy: Option<PathBuf>,
}

impl Directories {
    /// Chooses the directory for the originals. `systemd_dir` is the value of `$STATE_DIRECTORY`.
    /// It is chosen if `is_protected` confirms that no other user can change it. Otherwise the
    /// directory is `var/lib/rustbalance.tune` below `root`.
    pub fn find(
        root: &Path,
        systemd_dir: Option<PathBuf>,
        is_protected: fn(&Path) -> bool,
    ) -> Directories {
        let state_dir = root.join(SYSTEM_STATE_DIR.trim_start_matches('/'));
        let (current, legacy) = match systemd_dir {
            Some(systemd_dir) if is_protected(&systemd_dir) => (systemd_dir, None),
            systemd_dir => (root.join(DIRECTORY), Some(systemd_dir.unwrap_or(state_dir))),
        };
        Directories { is_first_use: !current.exists(), current, legacy }
    }

    /// Returns the path of the legacy file `name`, if it exists and may be used.
    ///
    /// systemd makes the service's user the owner of every file in a state directory. A genuine
    /// legacy file may therefore belong to another user than the one who runs `tune`. Such a file
    /// is accepted only if `is_first_use` is set.
    fn legacy_file(&self, name: &str) -> Option<PathBuf> {
        let path = self.legacy.as_ref()?.join(name);
        let metadata = path.symlink_metadata().ok()?;
        (metadata.is_file() && (is_owned_by_us(&metadata) || self.is_first_use)).then_some(path)
    }
}

/// Returns the first directory in systemd's `$STATE_DIRECTORY`.
pub fn systemd_state_directory() -> Option<PathBuf> {
    let directories = std::env::var("STATE_DIRECTORY").ok()?;
    directories.split(':').next().filter(|first| !first.is_empty()).map(PathBuf::from)
}

fn is_owned_by_us(file: &Metadata) -> bool {
    file.uid() == nix::unistd::geteuid().as_raw()
}

/// Reads a file of originals; `None` if it does not exist.
fn read(path: &Path) -> Result<Option<OriginalsFile>, OriginalsError> {
    let path = path.to_owned();
    let file = no_follow::options().read(true).open(&path);
    match file.and_then(|file| bounded_file::read_regular(file, limits::ORIGINALS_BYTES_MAX)) {
        Ok(text) => match file_version::check_json(&text) {
            Ok(()) => serde_json::from_slice(&text)
                .map(Some)
                .map_err(|source| OriginalsError::Broken { path, source }),
            Err(source) => Err(OriginalsError::NewerVersion { path, source }),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(OriginalsError::Io { action: "read", path, source }),
    }
}
