//! The originals: what each attribute said before we wrote it first. On disk, synced, before the
//! first write, so that `rollback` finds them also after a crash.
//!
//! The kernel forgets all of it when the machine starts anew, and so does this file. Each network
//! namespace has one of its own. The service's user may own the directory, so nothing here is
//! trusted: `rollback` writes only attributes that the profile names, and only values of their
//! form.

use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::machine::Machine;
use crate::base::whole_file;
use crate::config::place::SYSTEM_STATE_DIR;
use crate::limits;

/// Why there are no originals to work with.
#[derive(Debug, thiserror::Error)]
pub(super) enum OriginalsError {
    /// A file or directory cannot be used.
    #[error("cannot {action} {path}: {source}; run this as root", path = .path.display())]
    Io {
        /// What was done.
        action: &'static str,
        /// To what.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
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
    /// The file makes no sense.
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

/// One attribute that we have written, or were about to write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Original {
    /// The attribute's name.
    pub(super) attribute: String,
    /// What it said.
    pub(super) before: String,
    /// Everything that we have written since, or were about to.
    pub(super) after: Vec<String>,
}

/// What the file says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OriginalsFile {
    /// The number that the kernel has given to this run of the machine.
    boot: String,
    /// In the order of the first writes.
    originals: Vec<Original>,
    /// Attributes whose new value the kernel did not take.
    refused: Vec<String>,
}

/// The file, held against others that would write it.
#[derive(Debug)]
pub(super) struct Originals {
    /// Where it is.
    path: PathBuf,
    /// What it says.
    saved: OriginalsFile,
    /// What is on disk.
    on_disk: OriginalsFile,
    /// The directory, locked; nothing for those that only read.
    _lock: Option<File>,
}

impl Originals {
    /// Read them, to look only.
    ///
    /// # Errors
    /// [`OriginalsError::Broken`], and [`OriginalsError::Io`] where they are there and cannot be
    /// read.
    pub(super) fn look(machine: &Machine, root: &Path) -> Result<Originals, OriginalsError> {
        Originals::open(machine, &directory(root), None)
    }

    /// Read them, and keep others from writing them.
    ///
    /// # Errors
    /// [`OriginalsError`].
    pub(super) fn take(machine: &Machine, root: &Path) -> Result<Originals, OriginalsError> {
        let directory = directory(root);
        let failed = |action| {
            let path = directory.clone();
            move |source| OriginalsError::Io { action, path, source }
        };
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&directory).map_err(failed("make"))?;
        let lock = File::open(&directory).map_err(failed("open"))?;
        match lock.try_lock() {
            Ok(()) => Originals::open(machine, &directory, Some(lock)),
            Err(TryLockError::WouldBlock) => Err(OriginalsError::InUse { path: directory }),
            Err(TryLockError::Error(source)) => Err(failed("lock")(source)),
        }
    }

    /// See [`Originals::look`].
    fn open(
        machine: &Machine,
        directory: &Path,
        lock: Option<File>,
    ) -> Result<Originals, OriginalsError> {
        let name = match machine.network_namespace() {
            Some(number) => format!("tuning-{number}.json"),
            None => "tuning.json".to_owned(),
        };
        let path = directory.join(name);
        let boot = machine.text("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let mut text = Vec::new();
        let read = File::open(&path)
            .and_then(|file| file.take(limits::ORIGINALS_BYTES_MAX).read_to_end(&mut text));
        let saved = match read {
            Ok(_) => serde_json::from_slice(&text)
                .map_err(|source| OriginalsError::Broken { path: path.clone(), source })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => OriginalsFile::default(),
            Err(source) => return Err(OriginalsError::Io { action: "read", path, source }),
        };
        let on_disk = saved.clone();
        // What an earlier run of the machine had is forgotten.
        let saved = if saved.boot == boot {
            saved
        } else {
            OriginalsFile { boot, ..OriginalsFile::default() }
        };
        Ok(Originals { path, saved, on_disk, _lock: lock })
    }

    /// All, in the order of the first writes.
    pub(super) fn all(&self) -> &[Original] {
        &self.saved.originals
    }

    /// Whether the kernel has refused our value of this attribute.
    pub(super) fn was_refused(&self, attribute: &str) -> bool {
        self.saved.refused.iter().any(|refused| refused == attribute)
    }

    /// Note that an attribute says `before`, and is to say `after`. The first original stays.
    pub(super) fn note(&mut self, attribute: &str, before: &str, after: &str) {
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

    /// Note that the kernel refuses our value.
    pub(super) fn refuse(&mut self, attribute: &str) {
        self.saved.refused.push(attribute.to_owned());
    }

    /// Forget an attribute, which has its original value.
    pub(super) fn forget(&mut self, attribute: &str) {
        self.saved.originals.retain(|known| known.attribute != attribute);
    }

    /// Write them to disk, and sync them; without originals there is no file.
    ///
    /// # Errors
    /// [`OriginalsError::Io`].
    pub(super) fn save(&mut self) -> Result<(), OriginalsError> {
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
    pub(super) fn end(&mut self) {
        if self.saved.originals.is_empty() {
            self.saved.refused.clear();
        }
    }
}

/// Where they lie: systemd's state directory, else ours.
fn directory(root: &Path) -> PathBuf {
    let named = std::env::var("STATE_DIRECTORY").unwrap_or_default();
    match named.split(':').next().filter(|first| !first.is_empty()) {
        Some(first) => PathBuf::from(first),
        None => root.join(SYSTEM_STATE_DIR.trim_start_matches('/')),
    }
}
