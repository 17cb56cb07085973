//! Transfers services' keys between nodes, and decides which nodes may have them.
//!
//! | when a node | it gets its keys from |
//! |---|---|
//! | joins | the node that has made its ticket: [`join`] |
//! | restarts | any node whose keys are open: [`vault`], which also locks and wipes all nodes |
//!
//! This file has the types that both modules use.

pub mod join;
pub mod vault;

use rustbalance_vault::KeysKind;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The keys of one service: the contents of a key file, or of a file of credentials.
pub struct Handed {
    /// The service's name, as in both configurations.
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
