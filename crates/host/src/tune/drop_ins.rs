//! Reads the configuration files of sysctl.d and of systemd units for `tune`, by systemd's rules
//! for drop-in directories. A file hides files of the same name in directories of lower priority,
//! and the remaining files apply in the order of their names. Invalid UTF-8 affects only the line
//! that contains it.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use rustbalance_types::bounded_file;

use crate::limits;

/// Reads configuration files, and collects warnings about the unreadable ones.
#[derive(Debug)]
pub(super) struct DropIns<'a> {
    /// The directory that stands for `/`: the real root, or a copy of a machine's files.
    root: &'a Path,
    /// A warning for each file or directory that exists but cannot be read.
    pub(super) warnings: Vec<String>,
}

impl<'a> DropIns<'a> {
    pub(super) fn new(root: &'a Path) -> DropIns<'a> {
        DropIns { root, warnings: Vec::new() }
    }

    /// Returns the `*.conf` files of `directories` in the order in which they apply. `directories`
    /// must be sorted by priority, highest first.
    pub(super) fn conf_files(&mut self, directories: &[impl AsRef<Path>]) -> Vec<PathBuf> {
        let mut files = BTreeMap::new();
        for directory in directories.iter().map(AsRef::<Path>::as_ref) {
            let entries = std::fs::read_dir(self.resolve(directory));
            let Some(entries) = self.ok_or_warn(directory, entries) else { continue };
            for name in entries.flatten().map(|entry| entry.file_name()) {
                if name.as_encoded_bytes().ends_with(b".conf") {
                    let path = directory.join(&name);
                    files.entry(name).or_insert(path);
                }
            }
        }
        files.into_values().collect()
    }

    /// Returns a file's text, or `None` if the file is missing or unreadable. An unreadable file
    /// adds a warning.
    pub(super) fn read_text(&mut self, path: &Path) -> Option<String> {
        let bytes = read(&self.resolve(path));
        self.ok_or_warn(path, bytes).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Resolves an absolute path below `root`.
    fn resolve(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Converts the `result` of reading `path` to an `Option`. Adds a warning for any error except
    /// a missing file.
    fn ok_or_warn<T>(&mut self, path: &Path, result: io::Result<T>) -> Option<T> {
        if let Err(error) = &result
            && error.kind() != io::ErrorKind::NotFound
        {
            self.warnings
                .push(format!("cannot read {path:?}: {error}; `tune` ignores its settings"));
        }
        result.ok()
    }
}

/// Reads a regular file. A symlink to /dev/null, which is how systemd masks a file, reads as empty.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    if std::fs::metadata(path)?.file_type().is_char_device() {
        return Ok(Vec::new());
    }
    bounded_file::read_regular(bounded_file::open(path)?, limits::SETTING_BYTES_MAX)
}
