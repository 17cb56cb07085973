//! Reads configuration files as systemd does: a file hides those of the same name in weaker
//! directories, and files apply in the order of their names. Bytes that are no UTF-8 spoil their
//! own line alone.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use rustbalance_types::bounded_file;

use crate::limits;

#[derive(Debug)]
pub(super) struct DropIns<'a> {
    root: &'a Path,
    /// A sentence for each file or directory that is there and cannot be read.
    pub(super) warnings: Vec<String>,
}

impl<'a> DropIns<'a> {
    pub(super) fn below(root: &'a Path) -> DropIns<'a> {
        DropIns { root, warnings: Vec::new() }
    }

    /// The `*.conf` of these directories, the strongest first, in the order in which they apply.
    pub(super) fn files(&mut self, directories: &[impl AsRef<Path>]) -> Vec<PathBuf> {
        let mut files = BTreeMap::new();
        for directory in directories.iter().map(AsRef::<Path>::as_ref) {
            let entries = std::fs::read_dir(self.place(directory));
            let Some(entries) = self.found(directory, entries) else { continue };
            for name in entries.flatten().map(|entry| entry.file_name()) {
                if name.as_encoded_bytes().ends_with(b".conf") {
                    let path = directory.join(&name);
                    files.entry(name).or_insert(path);
                }
            }
        }
        files.into_values().collect()
    }

    /// What a file says; `None` if it is not there, or with a warning if it cannot be read.
    pub(super) fn text(&mut self, path: &Path) -> Option<String> {
        let bytes = read(&self.place(path));
        self.found(path, bytes).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// A path of the machine, below the root.
    fn place(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// What was read from `path`; notes why nothing was.
    fn found<T>(&mut self, path: &Path, read: io::Result<T>) -> Option<T> {
        if let Err(error) = &read
            && error.kind() != io::ErrorKind::NotFound
        {
            self.warnings
                .push(format!("cannot read {path:?}: {error}; `tune` ignores its settings"));
        }
        read.ok()
    }
}

/// The bytes of a regular file. A link to /dev/null masks a file, and has none.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    if std::fs::metadata(path)?.file_type().is_char_device() {
        return Ok(Vec::new());
    }
    bounded_file::read_regular(bounded_file::open(path)?, limits::SETTING_BYTES_MAX)
}
