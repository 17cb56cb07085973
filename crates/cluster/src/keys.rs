//! Transfers services' keys between a cluster's nodes, and decides which nodes may have them.
//!
//! * [`join`]: a new node joins with a ticket, and gets the keys from the node that has made that
//!   ticket.
//! * [`vault`]: a restarted node gets its keys from any node whose keys are unlocked. That module
//!   also locks and wipes the keys of all nodes.
//!
//! This file has the types that both modules use.

pub mod join;
pub mod vault;

use rustbalance_vault::KeysKind;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The keys of one service that one node hands to another. They are either the master key, or
/// *credentials*, which allow publishing for some time periods without the master key.
pub struct Handed {
    /// The service's name, which is the same in the sender's and the receiver's configuration.
    pub service: String,
    /// Whether `contents` is the master key or credentials.
    pub kind: KeysKind,
    /// The contents of the key file or of the credentials file.
    pub contents: Zeroizing<Vec<u8>>,
}

/// Why a machine gets no keys, in a sentence for the operator of that machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct NotGiven(pub String);
