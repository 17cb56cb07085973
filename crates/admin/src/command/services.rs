//! The requests and answers about services that are added at run time.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::SecretText;

/// A service to add.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AddRequest {
    /// The settings, as in a `[[service]]` table of the configuration.
    pub service: Value,
    /// The master key as tor's control port prints it; without one, a new key is made.
    pub key: Option<SecretText>,
    /// The public keys of authorized clients, as in `.auth` files.
    #[serde(default)]
    pub clients: Vec<String>,
}

/// A service that was added at run time, as an answer describes it.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListedService {
    /// The service's name.
    pub name: String,
    /// The onion address.
    pub onion: String,
    /// Whether the service has been published.
    pub reachable: bool,
    /// The generated master key; only in the answer to the request that generated it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<SecretText>,
}

/// An added service, as it is handed to the new process of an upgrade.
#[derive(Debug, Serialize, Deserialize)]
pub struct InheritedService {
    /// The settings, in a form that only the crate `node` reads.
    pub definition: Value,
    /// The master key.
    pub key: SecretText,
}
