//! The setting `[vault] unlock`, which says where the secret comes from that decrypts *sealed*
//! (encrypted) files of keys or credentials.

use std::fmt;
use std::path::PathBuf;

/// The source of the secret that decrypts sealed files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Unlock {
    /// A passphrase that the operator types at the start.
    #[default]
    Prompt,
    /// A passphrase in a file.
    File(PathBuf),
    /// An `age` identity file, as `age-keygen` writes it, with the secret keys that decrypt the
    /// files.
    Identity(PathBuf),
    /// The systemd credential with this name, which holds a passphrase or an `age` identity.
    Credential(String),
    /// No secret at the start; the operator runs `rustbalance vault unlock` later.
    Wait,
}

/// Prints the value as it is written in the configuration file.
impl fmt::Display for Unlock {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unlock::Prompt => out.write_str("prompt"),
            Unlock::Wait => out.write_str("wait"),
            Unlock::File(path) => write!(out, "file:{}", path.display()),
            Unlock::Identity(path) => write!(out, "identity:{}", path.display()),
            Unlock::Credential(name) => write!(out, "credential:{name}"),
        }
    }
}
