//! The originals: what each attribute said before we wrote it first. On disk, synced, before the
//! first write, so that `rollback` finds them also after a crash.
//!
//! The kernel forgets all of it at a reboot, and the file then counts as empty. Each network
//! namespace has one of its own, in a directory that only root can change.
//!
//! An older version keeps the file in the service's state directory. A file that is found there is
//! moved, and the service's user may have changed it. So `rollback` writes only attributes that the
//! profile names, and only values of their form.

use std::fs::{DirBuilder, File, Metadata, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustbalance_config::place::SYSTEM_STATE_DIR;
use rustbalance_types::bounded_file;
use rustbalance_types::{file_version, no_follow, whole_file};
use rustbalance_vault::file::is_protected;
use serde::{Deserialize, Serialize};

use super::machine::Machine;
use crate::limits;

/// The directory, below the root. No instance of `rustbalance@.service` has a name like it.
const DIRECTORY: &str = "var/lib/rustbalance.tune";

/// Why there are no originals to work with.
#[derive(Debug, thiserror::Error)]
pub enum OriginalsError {
    /// A file or directory cannot be used.
    #[error(
        "cannot {action} {path}: {source}; {fix}",
        path = .path.display(),
        fix = remedy(.source)
    )]
    Io {
        /// What was done.
        action: &'static str,
        /// To what.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// Another user could change what is in the directory.
    #[error(
        "{path} belongs to another user, or others may write to it; run this as root, or move it \
         away",
        path = .path.display()
    )]
    Exposed {
        /// The directory.
        path: PathBuf,
    },
    /// Another `tune` runs.
    #[error(
        "another `rustbalance tune` works with {path}; wait for its end",
        path = .path.display()
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A later RustBalance has written the file.
    #[error("cannot read {path}: {source}; run `tune` of that RustBalance", path = .path.display())]
    Later {
        /// The file.
        path: PathBuf,
        /// Its version.
        #[source]
        source: io::Error,
    },
    /// The file is not valid.
    #[error(
        "{path} does not have the originals any more: {source}; a restart of the machine restores \
         them, then remove the file",
        path = .path.display()
    )]
    Broken {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: serde_json::Error,
    },
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::InvalidInput | io::ErrorKind::FileTooLarge => "move the file away",
        _ => "run this as root",
    }
}

/// One attribute that `tune` has written, or was about to write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Original {
    /// The attribute's name.
    pub attribute: String,
    /// What it said.
    pub before: String,
    /// Everything that we have written since, or were about to.
    pub after: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OriginalsFile {
    /// The number that the kernel has given to this run of the machine.
    boot: String,
    /// In the order of the first writes.
    originals: Vec<Original>,
    /// Attributes whose new value the kernel did not take.
    refused: Vec<String>,
}

/// The original values, and their file.
#[derive(Debug)]
pub struct Originals {
    path: PathBuf,
    saved: OriginalsFile,
    on_disk: OriginalsFile,
    /// The directory, locked; nothing for those that only read.
    _lock: Option<File>,
}

impl Originals {
    /// Read the originals without a lock.
    ///
    /// # Errors
    /// [`OriginalsError::Later`], [`OriginalsError::Broken`], and [`OriginalsError::Io`] where they
    /// are there and cannot be read.
    pub fn inspect(machine: &Machine, root: &Path) -> Result<Originals, OriginalsError> {
        let directories = Directories::find(root, named_directory());
        Ok(Originals::open(machine, &directories, None)?.0)
    }

    /// Lock the directory against another `tune`, and read the originals.
    ///
    /// # Errors
    /// [`OriginalsError`].
    pub fn take(machine: &Machine, root: &Path) -> Result<Originals, OriginalsError> {
        Originals::take_in(machine, &Directories::find(root, named_directory()))
    }

    /// [`Originals::take`], in these directories.
    pub(crate) fn take_in(
        machine: &Machine,
        directories: &Directories,
    ) -> Result<Originals, OriginalsError> {
        let directory = &directories.own;
        let failed = |action, path: &Path| {
            let path = path.to_owned();
            move |source| OriginalsError::Io { action, path, source }
        };
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(directory).map_err(failed("make", directory))?;
        let lock = File::open(directory).map_err(failed("open", directory))?;
        let found = lock.metadata().map_err(failed("open", directory))?;
        if !is_ours(&found) || found.mode() & 0o022 != 0 {
            return Err(OriginalsError::Exposed { path: directory.clone() });
        }
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => OriginalsError::InUse { path: directory.clone() },
            TryLockError::Error(source) => failed("lock", directory)(source),
        })?;
        let (mut originals, former) = Originals::open(machine, directories, Some(lock))?;
        if let Some(former) = former {
            originals.save()?;
            std::fs::remove_file(&former).map_err(failed("remove", &former))?;
        }
        Ok(originals)
    }

    /// Read the originals. Also returns their path if they are in the service's state directory.
    fn open(
        machine: &Machine,
        directories: &Directories,
        lock: Option<File>,
    ) -> Result<(Originals, Option<PathBuf>), OriginalsError> {
        let name = match machine.network_namespace() {
            Some(number) => format!("tuning-{number}.json"),
            None => "tuning.json".to_owned(),
        };
        let path = directories.own.join(&name);
        let boot = machine.text("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let on_disk = read(&path)?;
        let former = directories.former_file(&name).filter(|_| on_disk.is_none());
        let saved = match &former {
            Some(former) => read(former)?,
            None => on_disk.clone(),
        };
        // What an earlier run of the machine had is forgotten.
        let saved = saved.filter(|saved| saved.boot == boot);
        let saved = saved.unwrap_or(OriginalsFile { boot, ..OriginalsFile::default() });
        Ok((Originals { path, saved, on_disk: on_disk.unwrap_or_default(), _lock: lock }, former))
    }

    /// All, in the order of the first writes.
    pub fn all(&self) -> &[Original] {
        &self.saved.originals
    }

    /// Whether the kernel has refused our value of this attribute.
    pub fn was_refused(&self, attribute: &str) -> bool {
        self.saved.refused.iter().any(|refused| refused == attribute)
    }

    /// Note that an attribute says `before`, and is to say `after`. The first original stays.
    pub fn note(&mut self, attribute: &str, before: &str, after: &str) {
        self.saved.refused.retain(|refused| refused != attribute);
        let known = self.saved.originals.iter_mut().find(|known| known.attribute == attribute);
        match known {
            Some(known) if known.after.iter().any(|one| one == after) => {}
            Some(known) => known.after.push(after.to_owned()),
            None => self.saved.originals.push(Original {
                attribute: attribute.to_owned(),
                before: before.to_owned(),
                after: vec![after.to_owned()],
            }),
        }
    }

    pub(crate) fn refuse(&mut self, attribute: &str) {
        self.saved.refused.push(attribute.to_owned());
    }

    /// Forget an attribute, which has its original value.
    pub fn forget(&mut self, attribute: &str) {
        self.saved.originals.retain(|known| known.attribute != attribute);
    }

    /// Write them to disk, and sync them; without originals there is no file.
    ///
    /// # Errors
    /// [`OriginalsError::Io`].
    pub fn save(&mut self) -> Result<(), OriginalsError> {
        if self.saved == self.on_disk {
            return Ok(());
        }
        let written = if self.saved.originals.is_empty() && self.saved.refused.is_empty() {
            match std::fs::remove_file(&self.path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => whole_file::sync_name(&self.path),
            }
        } else {
            let text = serde_json::to_vec_pretty(&self.saved).map_err(io::Error::from);
            text.and_then(|text| whole_file::replace(&self.path, &text))
        };
        let path = self.path.clone();
        written.map_err(|source| OriginalsError::Io { action: "write", path, source })?;
        self.on_disk = self.saved.clone();
        Ok(())
    }

    /// Forget what was refused: nothing of ours is left.
    pub fn end(&mut self) {
        if self.saved.originals.is_empty() {
            self.saved.refused.clear();
        }
    }
}

pub(crate) struct Directories {
    own: PathBuf,
    /// Whether `own` is not there yet.
    is_first_use: bool,
    /// The service's state directory, where an older version may have left the file.
    former: Option<PathBuf>,
}

impl Directories {
    /// The directory that is `named`, if no other user can change it; else ours below `root`.
    pub(crate) fn find(root: &Path, named: Option<PathBuf>) -> Directories {
        let state_dir = root.join(SYSTEM_STATE_DIR.trim_start_matches('/'));
        let (own, former) = match named {
            Some(named) if is_protected(&named) => (named, None),
            named => (root.join(DIRECTORY), Some(named.unwrap_or(state_dir))),
        };
        Directories { is_first_use: !own.exists(), own, former }
    }

    /// The file of this name that an older version has left. systemd gives all files of a state
    /// directory to the service's user, so a file of another user counts, but at the first use
    /// only.
    fn former_file(&self, name: &str) -> Option<PathBuf> {
        let path = self.former.as_ref()?.join(name);
        let found = path.symlink_metadata().ok()?;
        (found.is_file() && (is_ours(&found) || self.is_first_use)).then_some(path)
    }
}

/// The first directory of systemd's `$STATE_DIRECTORY`.
fn named_directory() -> Option<PathBuf> {
    let named = std::env::var("STATE_DIRECTORY").ok()?;
    named.split(':').next().filter(|first| !first.is_empty()).map(PathBuf::from)
}

fn is_ours(file: &Metadata) -> bool {
    file.uid() == nix::unistd::geteuid().as_raw()
}

fn read(path: &Path) -> Result<Option<OriginalsFile>, OriginalsError> {
    let path = path.to_owned();
    let file = no_follow::options().read(true).open(&path);
    match file.and_then(|file| bounded_file::read_regular(file, limits::ORIGINALS_BYTES_MAX)) {
        Ok(text) => match file_version::check_json(&text) {
            Ok(()) => serde_json::from_slice(&text)
                .map(Some)
                .map_err(|source| OriginalsError::Broken { path, source }),
            Err(source) => Err(OriginalsError::Later { path, source }),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(OriginalsError::Io { action: "read", path, source }),
    }
}
