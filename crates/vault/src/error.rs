//! What can be wrong with a key, each with what to do about it. Contains no byte of a key.

use std::path::{Path, PathBuf};

/// Why bytes are no master key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFormatError {
    /// Neither of the two formats.
    #[error(
        "this is neither a tor key file (hs_ed25519_secret_key, 96 bytes) nor a PEM private key \
         (PKCS#8, Ed25519); it has {bytes} bytes; give another file"
    )]
    Unknown {
        /// The file's length.
        bytes: usize,
    },
    /// Credentials for a window of time periods.
    #[error(
        "these are credentials for some time periods, and no master key; name the file with \
         `credentials` in place of `key`"
    )]
    Credentials,
    /// Encrypted by `age`.
    #[error("this file is sealed; `rustbalance key unseal FILE OUT` opens it")]
    Sealed,
    /// As long as a seed: only an import takes seeds, since any 32 bytes could be one.
    #[error(
        "this has the 32 bytes of a bare seed, which is read by `rustbalance key import SOURCE \
         FILE` alone; import it and give the new file"
    )]
    BareSeed,
    /// Bytes that were not drawn at random, so they are no seed.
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
    /// PEM, but encrypted.
    #[error(
        "the PEM file is encrypted; decrypt it with `openssl pkcs8 -in FILE -out PLAIN` and then \
         `rustbalance key import PLAIN FILE`"
    )]
    Encrypted,
    /// PEM without an Ed25519 private key.
    #[error("the PEM file holds no Ed25519 private key in PKCS#8 ({reason}); give another file")]
    Pem {
        /// What was found; no contents.
        reason: String,
    },
}

/// Why bytes are no credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// Another file.
    #[error(
        "this holds no period credentials; derive them where the master key is, with `rustbalance \
         key derive KEY FILE --periods 30`"
    )]
    Unknown,
    /// Of a later RustBalance.
    #[error(
        "these credentials have the form of version {0}, which only a later RustBalance reads; \
         update this one, or derive them with this version"
    )]
    Later(u32),
    /// Cut off, or changed.
    #[error("the credentials are damaged ({0}); copy the file again, or derive them again")]
    Damaged(&'static str),
    /// Another service's address.
    #[error("the credentials name no valid onion address; derive them again")]
    Address,
}

/// Why a sealed file stays closed, or cannot be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealedError {
    /// Another passphrase.
    #[error("the passphrase is wrong")]
    Wrong,
    /// Sealed to others.
    #[error("it is sealed to none of the given identities")]
    NotForUs,
    /// There is an identity, and it is sealed with a passphrase.
    #[error("it is sealed with a passphrase, and an identity was given")]
    WantsPassphrase,
    /// There is a passphrase, and it is sealed to recipients.
    #[error(
        "it is sealed to recipients, and a passphrase was given; name the file of their identity \
         (`unlock = \"identity:PATH\"` in [vault], or `--identity`)"
    )]
    WantsIdentity,
    /// The file's scrypt work factor is above the limit.
    #[error("its passphrase takes 2^{0} rounds of scrypt, and 2^20 are allowed; seal it again")]
    Work(u8),
    /// Cut off, changed, or of another kind.
    #[error("the sealed file is damaged or of an unknown kind; copy it again")]
    Damaged,
    /// Empty, or no text.
    #[error("there is no passphrase: it is empty, or no text")]
    NoPassphrase,
    /// No secret key of `age`.
    #[error("there is no identity: a file of `age-keygen` has a line AGE-SECRET-KEY-...")]
    NoIdentity,
    /// systemd passes none.
    #[error("systemd passes no credentials here (there is no $CREDENTIALS_DIRECTORY)")]
    NoCredential,
    /// There is no terminal to type a passphrase at.
    #[error(
        "it is sealed, and no user can be asked for its passphrase; write `unlock` in [vault], or \
         give `--passphrase-fd`"
    )]
    NoTerminal,
    /// Not a public key of `age`.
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
pub enum KeyError {
    /// There is no such file.
    #[error(
        "key {path}: there is no such file; the nearest folder that exists is {nearest}; correct \
         the path; or copy an existing service's key there with `rustbalance key import`; or make \
         a new key, which is a new onion address: `{make}`",
        path = .path.display(), nearest = .nearest.display(), make = make(.path, .nearest)
    )]
    Missing {
        /// The key file.
        path: PathBuf,
        /// The deepest directory on the way to it that exists.
        nearest: PathBuf,
    },
    /// An error of the system.
    #[error("key {path}: cannot {action}: {source}; {fix}", path = .path.display())]
    Io {
        /// What was attempted.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's answer.
        #[source]
        source: std::io::Error,
        /// What to do.
        fix: &'static str,
    },
    /// A directory, a pipe, a device.
    #[error(
        "key {path}: this is not a regular file; give the path of a key file",
        path = .path.display()
    )]
    NotAFile {
        /// The key file.
        path: PathBuf,
    },
    /// Other users could read or replace the file.
    #[error(
        "key {path}: {reason}; {fix}",
        path = .path.display(), reason = report(.source)
    )]
    Exposed {
        /// The key file.
        path: PathBuf,
        /// What is wrong with it or with a directory on the way to it.
        #[source]
        source: fs_mistrust::Error,
        /// What to do.
        fix: String,
    },
    /// The contents are no key.
    #[error("key {path}: {source}", path = .path.display())]
    Format {
        /// The key file.
        path: PathBuf,
        /// What is wrong.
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
    /// It is sealed, and stays closed.
    #[error("key {path}: {source}", path = .path.display())]
    Sealed {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: SealedError,
    },
    /// The contents are no credentials.
    #[error("credentials {path}: {source}", path = .path.display())]
    Credentials {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        #[source]
        source: CredentialsError,
    },
    /// A key file is never overwritten.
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
    /// Whether the file may be right, and only what opens it is not: another try may succeed.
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
        let whole = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let nearest = whole.ancestors().skip(1).find(|above| above.is_dir());
        let nearest = nearest.unwrap_or(Path::new("/")).to_owned();
        KeyError::Missing { path: path.to_owned(), nearest }
    }

    /// Other users can reach the key at `path`; `clause`: why no platform's rule takes it either.
    pub(crate) fn exposed(
        path: &Path,
        source: fs_mistrust::Error,
        clause: Option<&str>,
    ) -> KeyError {
        let us = nix::unistd::geteuid().as_raw();
        let mut fix = fix(&source, us);
        if let Some(clause) = clause {
            fix = format!("{clause}; {fix}");
        }
        KeyError::Exposed { path: path.to_owned(), source, fix }
    }
}

/// The command that makes a new key at `path`.
fn make(path: &Path, nearest: &Path) -> String {
    let new = format!("rustbalance key new {}", path.display());
    let whole = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    match whole.parent() {
        Some(parent) if parent != nearest => {
            format!("install -d -m 700 {} && {new}", parent.display())
        }
        _ => new,
    }
}

fn report(error: &fs_mistrust::Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    text
}

/// What the user `us` can do about the refusal.
fn fix(refusal: &fs_mistrust::Error, us: u32) -> String {
    use fs_mistrust::Error::{BadOwner, BadPermission};
    match refusal {
        BadPermission(at, mode, _) if !at.is_dir() => {
            format!(
                "others may read or write it (mode {mode:04o}); run `chmod 600 {}`",
                at.display()
            )
        }
        BadPermission(at, ..) if is_sticky(at) => format!(
            "everybody may make files in {}; put the key into a directory that is its owner's \
             alone",
            at.display()
        ),
        BadPermission(at, ..) => {
            format!("others may replace the key there; run `chmod go-w {}`", at.display())
        }
        // Root usually runs this for another user's service, which a `chown` would lock out.
        BadOwner(at, owner) if us == 0 => format!(
            "{} belongs to user {owner}, who may change the key; if the service runs as that user, \
             run this as that user too, as in `sudo -u '#{owner}' rustbalance ...`, else put the \
             key where root alone may write",
            at.display()
        ),
        BadOwner(at, owner) => format!(
            "{at} belongs to user {owner}, who is neither us (user {us}) nor root and may change \
             the key; run `chown {us} {at}` as root, or run this as user {owner}",
            at = at.display()
        ),
        _ => "put the key where only this user and root may write".to_owned(),
    }
}

/// Whether this is a directory with a sticky bit, like /tmp.
fn is_sticky(directory: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    directory.metadata().is_ok_and(|metadata| metadata.mode() & 0o1000 != 0)
}
