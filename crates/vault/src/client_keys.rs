//! Parses, generates and reads the keys of client authorization, in C tor's file formats (tor(1),
//! CLIENT AUTHORIZATION).
//!
//! | file | line |
//! |---|---|
//! | `NAME.auth`, at the service | `descriptor:x25519:PUBLIC` |
//! | `NAME.auth_private`, at the client | `ADDRESS:descriptor:x25519:SECRET` |
//!
//! All commands read these files through this module. Every file that tor loads is accepted. Where
//! tor would skip a malformed file with a warning, this module returns an error that names the
//! cause.

mod entries;
mod markers;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::LazyLock;

use curve25519_dalek::MontgomeryPoint;
use data_encoding::{BASE32_NOPAD_NOCASE, Encoding};
use rustbalance_types::{bounded_file, secret};
use serde::{Deserialize, Serialize};
use tor_hscrypto::pk::HsClientDescEncKey;
use tor_llcrypto::pk::curve25519::{PublicKey, StaticSecret};
use zeroize::Zeroizing;

pub use self::entries::{ClientEntries, ClientEntry, unheard_removals};
pub use self::markers::Marker;
use crate::limits::{CLIENT_FILE_BYTES_MAX, CLIENTS_MAX};
use crate::{KeyError, file};

/// The text before a key.
const PREFIX: &str = "descriptor:x25519:";

/// Characters of a key in Base32.
const KEY_CHARS: usize = 52;

/// The public key of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClientKey(pub [u8; 32]);

/// A client's `NAME.auth` file, parsed.
#[derive(Debug)]
pub struct ClientFile {
    /// The file's name without `.auth`, with `%XX` for each byte that is not printable.
    pub name: String,
    /// The client's key.
    pub key: ClientKey,
    /// Whether C tor would load the file too. `false` for the forms that only RustBalance reads,
    /// such as a key without its prefix.
    pub is_loaded_by_tor: bool,
}

/// Why a text is not a client's public key. No message repeats the text, which may be a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientKeyError {
    /// There is only white space.
    #[error("there is no key; write {PREFIX} and {KEY_CHARS} characters of Base32")]
    Empty,
    /// The text has a zero byte before the end of the key, as a UTF-16 or binary file would.
    #[error("this is no line of text, as UTF-16 and binary files are not; save the line as UTF-8")]
    Binary,
    /// The text has more than one key.
    #[error("there are several keys; give each client a file of its own")]
    Several,
    /// A comment, quotes or other fields stand before the key.
    #[error("the text before the key is not {PREFIX}; write that in lower case, and nothing else")]
    Prefix,
    /// A comment or another line follows the key.
    #[error("text follows the key; remove it")]
    Trailing,
    /// The key ends with the padding `=`, as the `base32` command prints it.
    #[error("the key ends with the padding =; remove that")]
    Padding,
    /// The character at this position, counted from 1, is not Base32.
    #[error("character {0} of the key is none of Base32's A-Z and 2-7; copy the key again")]
    Character(usize),
    /// The key has the wrong length: this many characters.
    #[error("the key has {0} characters; write the {KEY_CHARS} characters of its Base32")]
    Length(usize),
    /// The text is a private key, in the form of an `.auth_private` file.
    #[error(
        "this is a client's private key, which belongs on the client alone; give the public key"
    )]
    Private,
    /// The key is a curve point of small order, so anyone could decrypt the descriptor.
    #[error("this key has a small order, and protects nothing; make another")]
    Weak,
}

/// Why a directory of clients cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("clients: {path:?}: {cause}")]
pub struct ClientFileError {
    /// The directory, or a file in it.
    path: PathBuf,
    cause: ClientFileCause,
}

#[derive(Debug, thiserror::Error)]
enum ClientFileCause {
    #[error("{0}")]
    List(io::Error),
    #[error("a descriptor has room for {CLIENTS_MAX} clients; remove some")]
    TooMany,
    /// A file's name is too long for a client's name, or gives the same name as another file's.
    #[error("its name is no printable text; rename it")]
    Name,
    #[error("{0}; make it a readable file, or move it away")]
    Read(io::Error),
    #[error("its first {CLIENT_FILE_BYTES_MAX} bytes are no line {PREFIX}KEY; write that alone")]
    TooLarge,
    #[error("{0}")]
    Key(ClientKeyError),
}

impl ClientFileError {
    /// Returns the I/O error, if the directory itself cannot be listed.
    pub fn listing_error(&self) -> Option<&io::Error> {
        match &self.cause {
            ClientFileCause::List(error) => Some(error),
            _ => None,
        }
    }
}

/// Returns the text as tor reads it: up to the first zero byte, and without carriage returns.
fn as_tor_reads(text: &str) -> Zeroizing<String> {
    let mut cleaned = Zeroizing::new(String::with_capacity(text.len()));
    cleaned.extend(text.chars().take_while(|&c| c != '\0').filter(|&c| c != '\r'));
    cleaned
}

/// Split the text at colons, and strip a byte order mark and the white space around each field.
fn split_fields(text: &str) -> Vec<&str> {
    text.trim_start_matches('\u{feff}').split(':').map(str::trim).collect()
}

/// Decode a key from Base32 in any letter case. The 52 characters hold 260 bits; like tor, this
/// ignores the last four.
fn decode_base32(text: &str) -> Result<Zeroizing<[u8; 32]>, ClientKeyError> {
    static BASE32: LazyLock<Encoding> = LazyLock::new(|| {
        let mut specification = BASE32_NOPAD_NOCASE.specification();
        specification.check_trailing_bits = false;
        specification.encoding().expect("only a check is left out")
    });
    for (index, character) in text.chars().enumerate() {
        if index == KEY_CHARS {
            let is_padding = character == '=';
            return Err(if is_padding {
                ClientKeyError::Padding
            } else {
                ClientKeyError::Trailing
            });
        }
        if !matches!(character, 'A'..='Z' | 'a'..='z' | '2'..='7') {
            return Err(ClientKeyError::Character(index + 1));
        }
    }
    if text.len() != KEY_CHARS {
        return Err(ClientKeyError::Length(text.len()));
    }
    let mut key = Zeroizing::new([0; 32]);
    BASE32.decode_mut(text.as_bytes(), &mut *key).expect("its length and characters are checked");
    Ok(key)
}

impl FromStr for ClientKey {
    type Err = ClientKeyError;

    /// Parse a key with or without [`PREFIX`].
    fn from_str(text: &str) -> Result<ClientKey, ClientKeyError> {
        let cleaned = as_tor_reads(text);
        let key = match split_fields(&cleaned)[..] {
            [""] => Err(ClientKeyError::Empty),
            [key] | ["descriptor", "x25519", key] => decode_base32(key),
            _ if cleaned.matches("x25519").count() > 1 => Err(ClientKeyError::Several),
            [_, "descriptor", "x25519", _] => Err(ClientKeyError::Private),
            ["descriptor", "x25519", key, ..] => {
                decode_base32(key).and(Err(ClientKeyError::Trailing))
            }
            _ => Err(ClientKeyError::Prefix),
        };
        let is_binary = text.contains('\0');
        let key = *key.map_err(|error| if is_binary { ClientKeyError::Binary } else { error })?;
        if has_small_order(key) { Err(ClientKeyError::Weak) } else { Ok(ClientKey(key)) }
    }
}

/// Whether every shared secret with `key` is zero. That is so if the key's order divides 8, the
/// cofactor of the curve and a multiple of its twist's (RFC 7748, section 6.1).
fn has_small_order(key: [u8; 32]) -> bool {
    let eight = [true, false, false, false];
    MontgomeryPoint(key).mul_bits_be(eight.into_iter()) == MontgomeryPoint([0; 32])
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

/// Generate a key pair. Returns the public key, and the text that follows `ADDRESS:` in an
/// `.auth_private` file.
pub fn generate() -> (ClientKey, Zeroizing<String>) {
    let secret = StaticSecret::random_from_rng(rand::rng());
    // A secret key is written in the same form as a public one, so `ClientKey` prints it.
    let line = Zeroizing::new(ClientKey(secret.to_bytes()).to_string());
    (ClientKey(*PublicKey::from(&secret).as_bytes()), line)
}

/// Read the secret key from an `.auth_private` file, which must be protected like any key file.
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

/// Parse the secret key from the contents of an `.auth_private` file.
pub(crate) fn parse_private(bytes: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
    let cleaned = as_tor_reads(std::str::from_utf8(bytes).ok()?);
    match split_fields(&cleaned)[..] {
        [.., kind, "x25519", key] if kind.ends_with("descriptor") => decode_base32(key).ok(),
        _ => None,
    }
}

/// Read the clients in a directory, as a map from name to key. A missing directory has no clients.
///
/// # Errors
/// As [`read_files`].
pub fn read_directory(directory: &Path) -> Result<BTreeMap<String, ClientKey>, ClientFileError> {
    let files = read_listed(list_files(directory)?)?;
    Ok(files.into_iter().map(|file| (file.name, file.key)).collect())
}

/// Read the `*.auth` files of a directory, sorted by name. Like C tor, this skips other files.
///
/// # Errors
/// [`ClientFileError`], also for more than [`CLIENTS_MAX`] files.
pub fn read_files(directory: &Path) -> Result<Vec<ClientFile>, ClientFileError> {
    read_listed(list_existing(directory)?)
}

/// Returns the key in a client's file; `None` if the file is wrong or cannot be read.
pub fn read_key(path: &Path) -> Option<ClientKey> {
    read_file(String::new(), path).ok().map(|file| file.key)
}

/// Returns the paths of the `*.auth` files of a directory, by the names of their clients. A missing
/// directory has no files.
///
/// # Errors
/// [`ClientFileError`], also for more than [`CLIENTS_MAX`] files.
pub fn list_files(directory: &Path) -> Result<BTreeMap<String, PathBuf>, ClientFileError> {
    match list_existing(directory) {
        Err(error)
            if error.listing_error().is_some_and(|e| e.kind() == io::ErrorKind::NotFound) =>
        {
            Ok(BTreeMap::new())
        }
        listed => listed,
    }
}

fn read_listed(paths: BTreeMap<String, PathBuf>) -> Result<Vec<ClientFile>, ClientFileError> {
    let files = paths.into_iter();
    files.map(|(name, path)| read_file(name, &path).map_err(|cause| failed(&path, cause))).collect()
}

/// Returns the names of the `clients` whose key is in no file of a directory whose name `counts`. A
/// wrong file is no error here, and a file that cannot be read counts as unchanged.
///
/// # Errors
/// [`ClientFileError`], if the directory cannot be listed.
pub fn withdrawn(
    directory: &Path,
    clients: &BTreeMap<String, ClientKey>,
    counts: impl Fn(&str) -> bool,
) -> Result<Vec<String>, ClientFileError> {
    let key_of = |(name, path): (String, PathBuf)| match read_file(name.clone(), &path) {
        Ok(file) => Some(file.key),
        Err(ClientFileCause::Read(_)) => clients.get(&name).copied(),
        Err(_) => None,
    };
    let files = list_existing(directory)?.into_iter().filter(|(name, _)| counts(name));
    let keys: BTreeSet<ClientKey> = files.filter_map(key_of).collect();
    let withdrawn = clients.iter().filter(|(_, key)| !keys.contains(key));
    Ok(withdrawn.map(|(name, _)| name.clone()).collect())
}

fn failed(path: &Path, cause: ClientFileCause) -> ClientFileError {
    ClientFileError { path: path.to_owned(), cause }
}

/// As [`list_files`], but a missing directory is an error.
fn list_existing(directory: &Path) -> Result<BTreeMap<String, PathBuf>, ClientFileError> {
    let cannot_list = |error| failed(directory, ClientFileCause::List(error));
    let mut paths = BTreeMap::new();
    for entry in std::fs::read_dir(directory).map_err(cannot_list)? {
        let entry = entry.map_err(cannot_list)?;
        let Some(name) = auth_file_stem(&entry.file_name()).map(printable_name) else { continue };
        if !is_file_name(&name) || paths.insert(name, entry.path()).is_some() {
            return Err(failed(&entry.path(), ClientFileCause::Name));
        }
        if paths.len() > CLIENTS_MAX {
            return Err(failed(directory, ClientFileCause::TooMany));
        }
    }
    Ok(paths)
}

/// Whether a client's name is printable and can be used as a file name.
pub fn is_file_name(name: &str) -> bool {
    name.len() <= 250 && !name.chars().any(|character| character == '/' || character.is_control())
}

/// Returns a file's name without `.auth`; `None` if it does not end in `.auth`.
pub(crate) fn auth_file_stem(file_name: &OsStr) -> Option<&[u8]> {
    file_name.as_encoded_bytes().strip_suffix(b".auth")
}

/// Convert a file's stem to a client's name, escaping unprintable bytes as `%XX`.
fn printable_name(stem: &[u8]) -> String {
    let escaped = |byte: &u8| match byte {
        b' '..=b'~' => char::from(*byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    let text = std::str::from_utf8(stem).ok().filter(|text| is_file_name(text));
    text.map_or_else(|| stem.iter().map(escaped).collect(), str::to_owned)
}

/// Read a client's key from the beginning of a regular file.
fn read_file(name: String, path: &Path) -> Result<ClientFile, ClientFileCause> {
    let file = bounded_file::open_regular(path).map_err(ClientFileCause::Read)?;
    // The file may hold a private key by mistake, so it is read as a secret.
    let bytes = secret::read(file, CLIENT_FILE_BYTES_MAX).map_err(ClientFileCause::Read)?;
    let text = Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned());
    let key = text.parse().map_err(|error| {
        if bytes.len() < CLIENT_FILE_BYTES_MAX {
            ClientFileCause::Key(error)
        } else {
            ClientFileCause::TooLarge
        }
    })?;
    let cleaned = as_tor_reads(&text);
    let is_loaded_by_tor = !name.is_empty() && cleaned.is_ascii() && cleaned.contains(':');
    Ok(ClientFile { name, key, is_loaded_by_tor })
}

#[cfg(test)]
mod tests {
    use curve25519_dalek::constants::EIGHT_TORSION;

    use super::{
        ClientKey, ClientKeyError, PREFIX, PublicKey, StaticSecret, generate, has_small_order,
        parse_private, read_directory,
    };

    #[test]
    fn a_key_has_a_small_order_exactly_if_its_shared_secret_is_zero() {
        let mut keys = EIGHT_TORSION.map(|point| point.to_montgomery().0).to_vec();
        // The field's prime and its neighbours: a point of the twist, and other forms of 0 and 1.
        for low_byte in [0xec, 0xed, 0xee] {
            let mut key = [0xff; 32];
            key[0] = low_byte;
            keys.push(key);
        }
        let weak = keys.len();
        keys.extend((2..=255).map(|byte| [byte; 32]));
        for (index, key) in keys.into_iter().enumerate() {
            let shared = StaticSecret::from([1; 32]).diffie_hellman(&PublicKey::from(key));
            assert_eq!(shared.was_contributory(), index >= weak, "{key:02x?}");
            assert_eq!(has_small_order(key), index < weak, "{key:02x?}");
        }
    }

    #[test]
    fn files_are_read_as_c_tor_reads_them_and_a_wrong_one_is_named() {
        let directory = tempfile::tempdir().expect("room");
        let (key, private) = generate();
        let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text);
        let line = key.to_string();
        for text in
            [&line, &line.to_lowercase(), &format!("\u{feff}{line}\r\n"), &line[PREFIX.len()..]]
        {
            write("Alice Smith.auth", text).and_then(|()| write("notes", "no key")).expect("room");
            let read = read_directory(directory.path()).expect("the file is valid");
            assert_eq!(Vec::from_iter(read), [("Alice Smith".to_owned(), key)]);
        }
        let spaced = format!("{} : {}\r\n", "a".repeat(56), private.replace(':', " : "));
        let secret = private.parse::<ClientKey>().expect("both keys have one form").0;
        assert_eq!(parse_private(spaced.as_bytes()).as_deref(), Some(&secret));
        write("bob.auth", &format!("{}:{}", "a".repeat(56), *private)).expect("there is room");
        let error = read_directory(directory.path()).expect_err("the key is private").to_string();
        assert!(error.contains("bob.auth") && !error.contains(&private[PREFIX.len()..]), "{error}");
        assert_eq!("A".repeat(52).parse::<ClientKey>(), Err(ClientKeyError::Weak));
        assert_eq!(line[..line.len() - 1].parse::<ClientKey>(), Err(ClientKeyError::Length(51)));
    }
}
