//! A service's keys, in memory and on the disk.

use serde::{Deserialize, Serialize};

/// The kind and state of a service's keys, and when they expire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VaultStatus {
    /// Whether the process has the master key, or only *credentials*: what publishing needs for a
    /// limited number of time periods.
    pub kind: KeysKind,
    /// Whether descriptors can be signed.
    pub state: KeysState,
    /// How the keys are protected in memory.
    pub memory: Protection,
    /// When the credentials expire (RFC 3339, UTC).
    pub until: Option<String>,
    /// Whole days until the credentials expire.
    pub days_left: Option<u64>,
    /// The action that the operator has to take, if any.
    pub reason: Option<String>,
}

/// Whether a service's keys are the master key or credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeysKind {
    /// The master key.
    #[default]
    Master,
    /// Credentials for a window of time periods.
    Credentials,
}

/// Whether descriptors can be signed. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum KeysState {
    /// Descriptors can be signed.
    #[default]
    Open,
    /// The encrypted (sealed) keys are locked. Only the time periods that began before the locking
    /// are still published.
    Locked,
    /// The credentials have expired. Credentials allow publishing for some time periods without the
    /// master key.
    Expired,
    /// There are no credentials for the current time, or none that match this network's time
    /// periods.
    Missing,
}

/// The protection of a secret in memory, weakest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Protection {
    /// The secret may be swapped, and root can read it.
    #[default]
    Plain,
    /// The secret is neither swapped nor in core dumps; root can read it.
    Locked,
    /// Only this process can read the secret.
    Secret,
}

/// The keys on a machine's disk: the least protected of its master keys and credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum KeyOnDisk {
    /// The disk has no key of the service.
    None,
    /// All keys on the disk are encrypted.
    Sealed,
    /// A key is not encrypted.
    Plain,
}
