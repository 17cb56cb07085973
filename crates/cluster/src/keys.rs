//! Transfers services' keys between nodes, and decides which nodes may have them.
//!
//! * [`join`]: a joining node gets its keys from the node that has made its ticket.
//! * [`vault`]: a restarted node gets its keys from any node whose keys are unlocked. That module
//!   also locks and wipes the keys of all nodes.
//!
//! This file has the types that both modules use.

pub mod join;
pub mod vault;

use rustbalance_vault::KeysKind;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The keys of one service as one node hands them to another: the contents of a key file, or of a
/// file of credentials.
pub struct Handed {
    /// The service's name, which is the same in the sender's and the receiver's configuration.
    pub service: String,
    /// Whether they are the master key or credentials.
    pub kind: KeysKind,
    /// The file's contents.
    pub contents: Zeroizing<Vec<u8>>,
}

/// Why a machine gets no keys, in a sentence for the operator of that machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct NotGiven(pub String);
