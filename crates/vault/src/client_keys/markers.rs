//! The files beside a client's `NAME.auth` that limit which services it admits its client to. C tor
//! skips them, because their names do not end in `.auth`.

use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use rustbalance_types::{bounded_file, no_follow, secret};

use crate::limits::CLIENT_FILE_BYTES_MAX;

/// A file of one line beside `NAME.auth`.
#[derive(Clone, Copy, Debug)]
pub enum Marker {
    /// `NAME.auth.owner` has a random token. The file belongs to the service that knows the token.
    Owner,
    /// `NAME.auth.removed` has the key of an operator's file whose client a service has removed.
    Removed,
}

impl Marker {
    /// Returns the path of the marker of the client `name`.
    pub fn path(self, directory: &Path, name: &str) -> PathBuf {
        directory.join(match self {
            Marker::Owner => format!("{name}.auth.owner"),
            Marker::Removed => format!("{name}.auth.removed"),
        })
    }

    /// Returns the marker's line; `None` if there is no marker. An unreadable marker has an empty
    /// line, so that its file does not count as unmarked.
    pub fn read(self, directory: &Path, name: &str) -> Option<String> {
        let file = bounded_file::open_regular(&self.path(directory, name));
        match file.and_then(|file| secret::read(file, CLIENT_FILE_BYTES_MAX)) {
            Ok(bytes) => Some(String::from_utf8_lossy(&bytes).trim().to_owned()),
            Err(error) => {
                let is_absent =
                    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidFilename);
                (!is_absent).then(String::new)
            }
        }
    }

    /// Creates the marker. Of two processes that try this at once, one fails.
    ///
    /// # Errors
    /// The system's error, also if the marker exists.
    pub fn create(self, directory: &Path, name: &str, line: &str) -> io::Result<()> {
        let path = self.path(directory, name);
        let mut file = no_follow::options().write(true).create_new(true).open(&path)?;
        writeln!(file, "{line}").and_then(|()| file.sync_all()).inspect_err(|_| {
            // The first error is the one to report.
            let _ = std::fs::remove_file(&path);
        })
    }
}
