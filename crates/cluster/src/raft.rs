//! Raft consensus between a cluster's members, built on the crate `openraft`. This file declares
//! the types with which `openraft` is instantiated; the rest of the crate uses [`engine::RaftLog`].
//!
//! The log is kept only in memory. That is safe because a restarted process joins as a new member,
//! with a new ID. So no member ever returns with an older log, and a majority of live members knows
//! every committed entry.

pub(crate) mod engine;
pub(crate) mod log;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod vote_links;
pub(crate) mod wire;

use serde::{Deserialize, Serialize};

use crate::command::{Name32, Outcome, Written};

openraft::declare_raft_types!(
    /// The types of this cluster's Raft. A log entry has a command as JSON (`Written`).
    pub(crate) Types:
        D = Written,
        R = Outcome,
        NodeId = u64,
        Node = Peer,
);

/// The identity and addresses of a member's machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Peer {
    /// The machine's public identity key.
    pub machine: Name32,
    /// The machine's addresses, in the order in which they are tried.
    pub addresses: Vec<String>,
}

impl std::fmt::Display for Peer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.addresses.join(", "))
    }
}
