//! The request with which a joining machine asks for the keys that its ticket grants.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::command::Name32;

/// A joining machine's request for the keys of some services.
#[derive(Serialize, Deserialize)]
pub(crate) struct KeyRequest {
    pub(crate) ticket: String,
    /// The public key to which the answering node encrypts the keys.
    pub(crate) to: Name32,
    pub(crate) nonce: Name32,
    pub(crate) services: Vec<String>,
    /// The joining machine's address, and whether it has `[vault] rejoin = "approve"`. `None` from
    /// a version that ignores `GrantTerms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) asker: Option<(SocketAddr, bool)>,
}
