//! The request with which a machine that joins a cluster asks for service keys. It goes to the node
//! that made the machine's ticket.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::command::Name32;

/// A joining machine's request for the keys of some services.
#[derive(Serialize, Deserialize)]
pub(crate) struct KeyRequest {
    /// The text of the ticket, which entitles the machine to the keys.
    pub(crate) ticket: String,
    /// The public key to which the answering node encrypts the keys.
    pub(crate) to: Name32,
    /// Binds the encrypted keys to this request.
    pub(crate) nonce: Name32,
    /// The names of the services whose keys are requested.
    pub(crate) services: Vec<String>,
    /// The joining machine's address, and whether it has `[vault] rejoin = "approve"`. The
    /// answering node writes both into the machine's grant, the signed statement that it may have
    /// the keys. `None` from a machine without a vault.
    #[serde(default, rename = "asker", skip_serializing_if = "Option::is_none")]
    pub(crate) grant_details: Option<(SocketAddr, bool)>,
    /// Whether the node stores no keys that are marked `is_memory_only`. Any other is refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) obeys_memory_only: bool,
}
