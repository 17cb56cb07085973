//! Detects that a key comes from a C tor service with client authorization. Such a key has
//! `authorized_clients/NAME.auth` files next to it in its `HiddenServiceDir` (tor(1), CLIENT
//! AUTHORIZATION). No `.auth` file is opened.
//!
//! Unless `[service.clients]` is configured, RustBalance would serve that address to everybody. So
//! `node::preflight` then refuses the key, and commands that copy a key print a warning.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use crate::client_keys;

/// Maximum number of symbolic links followed from a key's path; the same as in Linux
/// (path_resolution(7)).
const LINKS_MAX: usize = 40;

/// Evidence that C tor serves, or may serve, an address to authorized clients only.
#[derive(Debug)]
pub enum AuthorizedClients {
    /// The directory lists at least one client; this is the path of one `.auth` file.
    Listed(PathBuf),
    /// The `authorized_clients` directory at this path cannot be read, so it may list clients.
    Unreadable(PathBuf, io::Error),
}

impl AuthorizedClients {
    /// Search for `authorized_clients` in the directory of an existing key file. If the file is a
    /// symbolic link, also search in the directory of each link target.
    pub fn find_next_to(key: &Path) -> Option<AuthorizedClients> {
        key.metadata().ok()?;
        let target = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
        let mut files = std::iter::successors(Some(key.to_owned()), target).take(LINKS_MAX + 1);
        files.find_map(|file| {
            let directory = file.with_file_name("authorized_clients");
            match first_client(&directory) {
                Ok(client) => client.map(AuthorizedClients::Listed),
                Err(error) if is_absent(&error) => None,
                Err(error) => Some(AuthorizedClients::Unreadable(directory, error)),
            }
        })
    }

    /// Returns the warning for a command that copies the key, or names it in a configuration.
    pub fn warning(&self) -> String {
        format!(
            "{self}; RustBalance serves everybody who knows the address, unless `directory` in \
             [service.clients] names those files"
        )
    }
}

impl fmt::Display for AuthorizedClients {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AuthorizedClients::Listed(file) => {
                write!(out, "C tor serves this key to authorized clients only ({})", file.display())
            }
            AuthorizedClients::Unreadable(directory, error) => write!(
                out,
                "C tor may serve this key to authorized clients only (cannot read {}: {error})",
                directory.display()
            ),
        }
    }
}

/// Returns the first file in `directory` that C tor would read as a client's key. C tor creates the
/// directory for every service, so an empty directory means nothing.
fn first_client(directory: &Path) -> io::Result<Option<PathBuf>> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if client_keys::auth_file_stem(&entry.file_name()).is_some() {
            return Ok(Some(entry.path()));
        }
    }
    Ok(None)
}

/// Whether an error says that there is no such directory.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
