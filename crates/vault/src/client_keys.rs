//! The keys of client authorization, in C tor's forms (tor(1), CLIENT AUTHORIZATION).
//!
//! | file | line |
//! |---|---|
//! | `NAME.auth`, at the service | `descriptor:x25519:PUBLIC` |
//! | `NAME.auth_private`, at the client | `ADDRESS:descriptor:x25519:SECRET` |

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use tor_hscrypto::pk::HsClientDescEncKey;
use tor_llcrypto::pk::curve25519::{PublicKey, StaticSecret};
use zeroize::Zeroizing;

use crate::limits::{CLIENT_FILE_BYTES_MAX, CLIENTS_MAX};
use crate::{KeyError, file};

/// What stands before a key.
const PREFIX: &str = "descriptor:x25519:";

/// The public key of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClientKey(pub [u8; 32]);

/// The last change of each client's name.
pub type ClientEntries = BTreeMap<String, ClientEntry>;

/// A client was added or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEntry {
    /// When, in milliseconds from 1970.
    pub at_ms: u64,
    /// Whether its removal closes all circuits.
    pub disconnects: bool,
    /// Its key; `None` after a removal.
    pub key: Option<ClientKey>,
}

/// Why a text is no public key of a client.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientKeyError {
    /// Its form.
    #[error("this is no public key of a client; write {PREFIX} and 52 characters of Base32")]
    Form,
    /// A line of `.auth_private`.
    #[error(
        "this is a client's private key, which belongs on the client alone; give the public key"
    )]
    Private,
    /// Everybody could read the descriptor.
    #[error("this key has a small order, and protects nothing; make another")]
    Weak,
}

/// Why a directory of clients cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("clients: {path:?}: {why}")]
pub struct ClientFileError {
    /// The directory, or a file in it.
    path: PathBuf,
    why: String,
}

fn decode(text: &str) -> Option<[u8; 32]> {
    HsClientDescEncKey::from_str(text).ok().map(|key| *key.as_bytes())
}

/// A line as an editor saves it, without what is around it.
fn trimmed(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

impl FromStr for ClientKey {
    type Err = ClientKeyError;

    /// With or without [`PREFIX`].
    fn from_str(text: &str) -> Result<ClientKey, ClientKeyError> {
        let text = trimmed(text);
        let key = match text.find(PREFIX) {
            Some(0) => decode(text),
            Some(_) if text.lines().count() == 1 => return Err(ClientKeyError::Private),
            _ => decode(&format!("{PREFIX}{text}")),
        };
        let key = key.ok_or(ClientKeyError::Form)?;
        let shared = StaticSecret::from([1; 32]).diffie_hellman(&PublicKey::from(key));
        shared.was_contributory().then_some(ClientKey(key)).ok_or(ClientKeyError::Weak)
    }
}

impl fmt::Display for ClientKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        HsClientDescEncKey::from(PublicKey::from(self.0)).fmt(out)
    }
}

impl TryFrom<String> for ClientKey {
    type Error = ClientKeyError;

    fn try_from(text: String) -> Result<ClientKey, ClientKeyError> {
        text.parse()
    }
}

impl From<ClientKey> for String {
    fn from(key: ClientKey) -> String {
        key.to_string()
    }
}

/// A new pair of keys: the public one, and what follows the address and a colon in `.auth_private`.
pub fn generate() -> (ClientKey, Zeroizing<String>) {
    let secret = StaticSecret::random_from_rng(rand::rng());
    let line = Zeroizing::new(ClientKey(secret.to_bytes()).to_string());
    (ClientKey(*PublicKey::from(&secret).as_bytes()), line)
}

/// The secret key in a file `.auth_private`, which has to be as safe as any key file.
///
/// # Errors
/// [`KeyError`].
pub fn read_private(path: &Path) -> Result<Zeroizing<[u8; 32]>, KeyError> {
    let (bytes, _) = file::read(path, CLIENT_FILE_BYTES_MAX).map_err(|error| match error {
        KeyError::Missing { .. } => {
            KeyError::io("open it", path, io::ErrorKind::NotFound.into(), "correct `client_key`")
        }
        error => error,
    })?;
    parse_private(&bytes).ok_or_else(|| {
        let fix = "give a file with the line ADDRESS:descriptor:x25519:KEY";
        KeyError::io("read it", path, io::Error::other("it has no private key of a client"), fix)
    })
}

/// The secret key in the contents of a file `.auth_private`.
pub(crate) fn parse_private(bytes: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
    let text = trimmed(std::str::from_utf8(bytes).ok()?);
    decode(&text[text.find(PREFIX)?..]).map(Zeroizing::new)
}

/// The clients in a directory, by the names of their files without `.auth`. As C tor, this passes
/// over other files. A directory that is not there has none.
///
/// # Errors
/// [`ClientFileError`], also beyond [`CLIENTS_MAX`].
pub fn read_directory(directory: &Path) -> Result<BTreeMap<String, ClientKey>, ClientFileError> {
    let failed = |path: &Path, why: &dyn fmt::Display| ClientFileError {
        path: path.to_owned(),
        why: why.to_string(),
    };
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => entries.map_err(|error| failed(directory, &error))?,
    };
    let mut clients = BTreeMap::new();
    for entry in entries {
        let entry = entry.map_err(|error| failed(directory, &error))?;
        let (path, name) = (entry.path(), entry.file_name());
        let Some(name) = name.as_encoded_bytes().strip_suffix(b".auth") else { continue };
        let name = std::str::from_utf8(name).ok().filter(|name| is_file_name(name));
        let name =
            name.ok_or_else(|| failed(&path, &"its name is no printable text; rename it"))?;
        let text = read_small(&path).map_err(|error| failed(&path, &error))?;
        clients.insert(name.to_owned(), text.parse().map_err(|error| failed(&path, &error))?);
        if clients.len() > CLIENTS_MAX {
            let why = format!("a descriptor has room for {CLIENTS_MAX} clients; remove some");
            return Err(failed(directory, &why));
        }
    }
    Ok(clients)
}

/// Whether a client's name is that of a file in one directory, and can be printed.
pub fn is_file_name(name: &str) -> bool {
    name.len() <= 250 && !name.chars().any(|one| one == '/' || one.is_control())
}

/// The beginning of a regular file.
fn read_small(path: &Path) -> io::Result<String> {
    let file = rustbalance_types::bounded_file::open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("this is not a regular file"));
    }
    let mut bytes = Vec::new();
    file.take(CLIENT_FILE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::{ClientKey, ClientKeyError, PREFIX, generate, read_directory};

    #[test]
    fn files_are_read_as_c_tor_reads_them_and_a_wrong_one_is_named() {
        let (directory, (key, private)) = (tempfile::tempdir().expect("room"), generate());
        let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text);
        let line = key.to_string();
        for text in
            [&line, &line.to_lowercase(), &format!("\u{feff}{line}\r\n"), &line[PREFIX.len()..]]
        {
            write("Alice Smith.auth", text).and_then(|()| write("notes", "no key")).expect("room");
            let read = read_directory(directory.path()).expect("it is right");
            assert_eq!(Vec::from_iter(read), [("Alice Smith".to_owned(), key)]);
        }
        write("bob.auth", &format!("{}:{}", "a".repeat(56), *private)).expect("there is room");
        let error = read_directory(directory.path()).expect_err("it is private").to_string();
        assert!(error.contains("bob.auth") && !error.contains(&private[PREFIX.len()..]), "{error}");
        assert_eq!("A".repeat(52).parse::<ClientKey>(), Err(ClientKeyError::Weak));
        assert_eq!(line[..line.len() - 1].parse::<ClientKey>(), Err(ClientKeyError::Form));
    }
}
