//! The errors of reading and writing files of keys. Their messages tell the operator what to do,
//! and never contain a byte of a key.
//!
//! *Credentials* are derived from the master key, and let a node publish for some time periods
//! without it. A *sealed* file is encrypted with `age`, either with a passphrase or to public keys
//! (*recipients*), whose secret keys are called *identities*.

mod advice;

use std::path::{Path, PathBuf};

use rustbalance_types::permissions::describe;
use rustbalance_types::shell;

use self::advice::advice;

/// Why the contents of a file are not a valid master key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyFormatError {
    /// The file is neither in tor's format nor in PEM.
    #[error(
        "this is neither a tor key file (hs_ed25519_secret_key, 96 bytes) nor a PEM private key \
         (PKCS#8, Ed25519); it has {bytes} bytes; give another file, or convert a key of another \
         form with `rustbalance key import SOURCE FILE`"
    )]
    Unknown {
        /// The file's length.
        bytes: usize,
    },
    /// The file holds credentials instead of a master key.
    #[error(
        "these are credentials for some time periods, and no master key; name the file with \
         `credentials` in place of `key`"
    )]
    Credentials,
    /// The file is sealed.
    #[error("this file is sealed; `rustbalance key unseal FILE OUT` opens it")]
    Sealed,
    /// The file has the length of a bare Ed25519 seed. Only `rustbalance key import` accepts seeds,
    /// since any 32 bytes could be one.
    #[error(
        "this has the 32 bytes of a bare seed, which is read by `rustbalance key import SOURCE \
         FILE` alone; import it and give the new file"
    )]
    BareSeed,
    /// The file is in OpenSSH's format, which only `rustbalance key import` reads.
    #[error(
        "this is in OpenSSH's format, as the keys of arti are; convert it with `rustbalance key \
         import SOURCE FILE` and give the new file"
    )]
    OpenSsh,
    /// The file was to be read as a seed, but does not consist of 32 random bytes.
    #[error("this is no bare seed: a seed is 32 random bytes; give another file")]
    NoSeed,
    /// A tor key file that is cut off, or that has bytes after the key.
    #[error("a tor key file has 96 bytes and this one has {bytes}; copy it again from its backup")]
    Length {
        /// The file's length.
        bytes: usize,
    },
    /// Tor's public key file instead of the secret one.
    #[error("this is a public key; give hs_ed25519_secret_key instead")]
    Public,
    /// The scalar is not one that Ed25519 uses, so the file is damaged.
    #[error("the secret scalar is not a valid Ed25519 scalar; copy the file again from its backup")]
    Scalar,
    /// A constant nonce prefix: every signature would give the key away.
    #[error(
        "the second half of the key (the nonce prefix) is constant, so that one signature would \
         give the key away; do not use this key, make a new one with `rustbalance key new FILE`"
    )]
    Prefix,
    /// The file is in PEM, but its key is encrypted.
    #[error(
        "the PEM file is encrypted; decrypt it with `openssl pkcs8 -in FILE -out PLAIN` and then \
         `rustbalance key import PLAIN FILE`"
    )]
    Encrypted,
    /// PEM without an Ed25519 private key.
    #[error("the PEM file holds no Ed25519 private key in PKCS#8 ({reason}); give another file")]
    Pem {
        /// Describes what was found instead. Contains no key material.
        reason: String,
    },
}

/// Why the contents of a file are not valid credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialsError {
    /// The file does not begin like a file of credentials.
    #[error(
        "this holds no period credentials; derive them where the master key is, with `rustbalance \
         key derive KEY FILE --periods 30`"
    )]
    Unknown,
    /// The file has this format version, which only a later RustBalance reads.
    #[error(
        "these credentials have the form of version {0}, which only a later RustBalance reads; \
         update this one, or derive them with this version"
    )]
    Later(u32),
    /// The file is truncated or was modified.
    #[error("the credentials are damaged ({0}); copy the file again, or derive them again")]
    Damaged(&'static str),
    /// The onion address in the file is not a valid public key.
    #[error("the credentials name no valid onion address; derive them again")]
    Address,
}

/// Why a sealed file cannot be decrypted or created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SealedError {
    /// The passphrase is wrong.
    #[error("the passphrase is wrong")]
    Wrong,
    /// None of the given identities belongs to a recipient of the file.
    #[error("it is sealed to none of the given identities")]
    NotForUs,
    /// An identity was given, but the file is sealed with a passphrase.
    #[error("it is sealed with a passphrase, and an identity was given")]
    WantsPassphrase,
    /// A passphrase was given, but the file is sealed to recipients.
    #[error(
        "it is sealed to recipients, and a passphrase was given; name the file of their identity \
         (`unlock = \"identity:PATH\"` in [vault], or `--identity`)"
    )]
    WantsIdentity,
    /// The file's scrypt work factor is above the limit.
    #[error("its passphrase takes 2^{0} rounds of scrypt, and 2^20 are allowed; seal it again")]
    Work(u8),
    /// The file is truncated, was modified, or is of an unknown kind.
    #[error("the sealed file is damaged or of an unknown kind; copy it again")]
    Damaged,
    /// The passphrase is empty or not UTF-8.
    #[error("there is no passphrase: it is empty, or no text")]
    NoPassphrase,
    /// The identity file contains no secret key of `age`.
    #[error("there is no identity: a file of `age-keygen` has a line AGE-SECRET-KEY-...")]
    NoIdentity,
    /// The passphrase or identity is to come from a systemd credential, but systemd passes no
    /// credentials to this process.
    #[error("systemd passes no credentials here (there is no $CREDENTIALS_DIRECTORY)")]
    NoCredential,
    /// There is no terminal to type a passphrase at.
    #[error(
        "it is sealed, and no user can be asked for its passphrase; write `unlock` in [vault], or \
         give `--passphrase-fd`"
    )]
    NoTerminal,
    /// A recipient is not a public key of `age`.
    #[error("a recipient is a public key that begins with age1; `age-keygen -y FILE` prints it")]
    Recipient(String),
    /// Sealing failed.
    #[error("cannot seal it: {0}")]
    Seal(String),
    /// The feature `sealed` is off.
    #[error("this program was built without the feature `sealed`")]
    NotBuilt,
}

/// Why a key file cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// There is no such file.
    #[error(
        "key {path}: there is no such file; the nearest folder that exists is {nearest}; correct \
         the path; or make a new key, which is a new onion address: `{make}`; or copy an existing \
         service's key there, as `rustbalance key import --help` says",
        path = .path.display(), nearest = .nearest.display(),
        make = new_key_command(.path, .nearest)
    )]
    Missing {
        /// The key file.
        path: PathBuf,
        /// The deepest existing directory above the key file.
        nearest: PathBuf,
    },
    /// An operation on the file or its directory has failed.
    #[error("key {path}: cannot {action}: {source}; {fix}", path = .path.display())]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of that operation.
        #[source]
        source: std::io::Error,
        /// Advice for the operator.
        fix: &'static str,
    },
    /// The path names something other than a regular file, such as a directory or a pipe.
    #[error(
        "key {path}: this is not a regular file; give the path of a key file",
        path = .path.display()
    )]
    NotAFile {
        /// The key file.
        path: PathBuf,
    },
    /// Other users could read or replace the file.
    #[error("key {path}: {reason}; {fix}", path = .path.display())]
    Exposed {
        /// The key file.
        path: PathBuf,
        /// The objection to the file, or to a directory above it.
        reason: String,
        /// Advice for the operator.
        fix: String,
    },
    /// The contents are not a valid master key.
    #[error("key {path}: {source}", path = .path.display())]
    Format {
        /// The key file.
        path: PathBuf,
        /// The mistake in the contents.
        #[source]
        source: KeyFormatError,
    },
    /// There is no such file of credentials.
    #[error(
        "credentials {path}: there is no such file; correct the path, or derive them where the \
         master key is: `rustbalance key derive KEY FILE --periods 30`", path = .path.display()
    )]
    NoCredentials {
        /// The file.
        path: PathBuf,
    },
    /// The file is sealed, and could not be decrypted.
    #[error("key {path}: {source}", path = .path.display())]
    Sealed {
        /// The file.
        path: PathBuf,
        /// Why it could not be decrypted.
        #[source]
        source: SealedError,
    },
    /// The contents are not valid credentials.
    #[error("credentials {path}: {source}", path = .path.display())]
    Credentials {
        /// The file.
        path: PathBuf,
        /// The mistake in the contents.
        #[source]
        source: CredentialsError,
    },
    /// The file to be created exists already. A key file is never overwritten.
    #[error(
        "key {path}: the file exists and is not overwritten; choose another name or move it away",
        path = .path.display()
    )]
    Exists {
        /// The key file.
        path: PathBuf,
    },
}

impl KeyError {
    /// Whether the file is sealed and could not be decrypted. Another attempt, with another
    /// passphrase or identity, may succeed.
    pub fn is_locked(&self) -> bool {
        matches!(self, KeyError::Sealed { .. })
    }

    pub(crate) fn io(
        action: &'static str,
        path: &Path,
        source: std::io::Error,
        fix: &'static str,
    ) -> KeyError {
        KeyError::Io { action, path: path.to_owned(), source, fix }
    }

    pub(crate) fn missing(path: &Path) -> KeyError {
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let nearest = absolute.ancestors().skip(1).find(|above| above.is_dir());
        let nearest = nearest.unwrap_or(Path::new("/")).to_owned();
        KeyError::Missing { path: path.to_owned(), nearest }
    }

    /// Returns the error for a key at `path` that other users could read or replace.
    /// `platform_rule` is `Some` if the file resembles a secret of systemd, Kubernetes or Docker,
    /// but breaks that platform's rule. It is the text of the rule.
    pub(crate) fn exposed(
        path: &Path,
        refusal: &fs_mistrust::Error,
        platform_rule: Option<&str>,
    ) -> KeyError {
        let uid = nix::unistd::geteuid().as_raw();
        let mut fix = advice(refusal, uid);
        if let Some(rule) = platform_rule {
            fix = format!("{rule}; {fix}");
        }
        KeyError::Exposed { path: path.to_owned(), reason: describe(refusal), fix }
    }
}

/// Returns the shell command that makes a new key at `path`, and its directory if necessary.
/// `nearest` is the deepest existing directory above `path`.
fn new_key_command(path: &Path, nearest: &Path) -> String {
    let new = format!("rustbalance key new {}", shell::path(path));
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    match absolute.parent() {
        Some(parent) if parent != nearest => {
            format!("install -d -m 700 {} && {new}", shell::path(parent))
        }
        _ => new,
    }
}
