//! The commands about this process's keys, and their answers.
//!
//! Keys are *sealed* if their file is encrypted. To *lock* sealed keys is to wipe the decrypted
//! keys from memory.

use serde::{Deserialize, Serialize};

use crate::SecretText;

/// A command about sealed keys.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema), schema(as = VaultOrder))]
#[serde(tag = "order", rename_all = "lowercase", deny_unknown_fields)]
pub enum VaultCommand {
    /// Wipe the keys from memory.
    Lock {
        /// Also wipe the keys of the time periods that are published now.
        #[serde(default)]
        all: bool,
    },
    /// Unlock the keys.
    Unlock {
        /// Without a passphrase, `[vault] unlock` applies. The passphrase never goes through HTTP.
        #[serde(skip)]
        passphrase: Option<SecretText>,
    },
    /// Lock the keys, and remove their files.
    Wipe,
}

/// The result of a command about sealed keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct VaultAnswer {
    /// The services whose keys have changed state.
    pub services: Vec<String>,
    /// The files that were removed.
    #[serde(default)]
    #[cfg_attr(feature = "admin", schema(value_type = Vec<String>))]
    pub files: Vec<std::path::PathBuf>,
    /// Nothing was unlocked, because the keys need a passphrase.
    #[serde(default)]
    pub wants_passphrase: bool,
}

/// The result of `vault seal`. Each text is a sentence for the operator.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SealAnswer {
    /// Nothing has changed, because the request had no passphrase and a key needs one.
    pub wants_passphrase: bool,
    /// How the keys of each service that was sealed are stored now.
    pub sealed: Vec<String>,
    /// Why a plain key is still on this machine's disk.
    pub failures: Vec<String>,
    /// Where else plain keys may be.
    pub warnings: Vec<String>,
}
