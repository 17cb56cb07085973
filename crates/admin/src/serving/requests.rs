//! The types of the admin requests about backends, circuits and sealed keys, and of their answers.
//! The admin socket's server and its client both use these types.
//!
//! *Sealed* keys are stored encrypted, and have to be unlocked before use. The setting
//! `[vault] unlock` says how they are unlocked if a request has no passphrase. A field or JSON key
//! named `order` holds the operator's command.

use crate::{BackendCommand, CircuitId, SecretText, Verdict};

/// A command to backends, and the backends that it applies to.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
pub struct BackendRequest {
    /// The backend's address, as in the status.
    pub address: String,
    /// The service; `None`: every one.
    #[serde(default)]
    pub service: Option<String>,
    /// The virtual port; `None`: every one.
    #[serde(default)]
    #[schema(maximum = 65535)]
    pub port: Option<u16>,
    /// The command.
    pub order: BackendCommand,
}

/// A request to set the *verdict* of a client's circuit: its class, which is normal, preferred or
/// banned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerdictRequest {
    /// The circuit's id.
    pub circuit: CircuitId,
    /// The verdict.
    pub verdict: Verdict,
    /// How long the verdict holds.
    pub lifetime: std::time::Duration,
}

/// A command about sealed keys.
#[derive(Debug, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
#[serde(tag = "order", rename_all = "lowercase", deny_unknown_fields)]
#[schema(as = VaultOrder)]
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
#[derive(
    Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, utoipa::ToSchema,
)]
pub struct VaultAnswer {
    /// The services whose keys have changed state.
    pub services: Vec<String>,
    /// The files that were removed.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub files: Vec<std::path::PathBuf>,
    /// Nothing was unlocked, because the keys need a passphrase.
    #[serde(default)]
    pub wants_passphrase: bool,
}

/// Why a command about sealed keys was refused. A refused command changes nothing.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct VaultRefused(pub String);
