//! How sealed keys and credentials are opened, as the configuration says.

use std::fmt;
use std::path::PathBuf;

/// What opens sealed files (`[vault] unlock`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Unlock {
    /// A passphrase that the operator types at the start.
    #[default]
    Prompt,
    /// A passphrase in a file.
    File(PathBuf),
    /// The secret keys of `age` recipients, in a file of `age-keygen`.
    Identity(PathBuf),
    /// Either of these, in a credential that systemd passes, by its name.
    Credential(String),
    /// Nothing at the start: `rustbalance vault unlock`, later.
    Wait,
}

/// As the configuration writes it.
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
