//! Finds C tor's client authorization beside a key: `authorized_clients/NAME.auth` in a
//! `HiddenServiceDir` (tor(1), CLIENT AUTHORIZATION). Without `[service.clients]` RustBalance would
//! serve every client under that key, so `node::preflight` refuses such a key, and commands that
//! copy a key warn. No `.auth` file is opened.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use crate::client_keys;

/// Symbolic links that are followed from a key's path: as many as Linux follows
/// (path_resolution(7)).
const LINKS_MAX: usize = 40;

/// Evidence that C tor serves, or may serve, an address to authorized clients only.
#[derive(Debug)]
pub enum AuthorizedClients {
    /// The file of one of the clients.
    Listed(PathBuf),
    /// The directory, which cannot be read.
    Unreadable(PathBuf, io::Error),
}

impl AuthorizedClients {
    /// Search for `authorized_clients` beside an existing key file, and, if the file is a symbolic
    /// link, beside each file in the chain of links.
    pub fn beside(key: &Path) -> Option<AuthorizedClients> {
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
        if client_keys::stem(&entry.file_name()).is_some() {
            return Ok(Some(entry.path()));
        }
    }
    Ok(None)
}

/// Whether an error says that there is no such directory.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
