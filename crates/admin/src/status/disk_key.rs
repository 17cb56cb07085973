//! The part of the status that says which keys a thief of a disk would find.

use serde::{Deserialize, Serialize};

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
