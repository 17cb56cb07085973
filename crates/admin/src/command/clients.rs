//! The commands that list, add and remove a service's authorized clients, and their answers. An
//! authorized client has a key that decrypts the service's descriptor. The commands arrive on the
//! admin socket, or come from an embedding program.

use serde::{Deserialize, Serialize};

/// A command about authorized clients. Without `service` it applies to the only service that has
/// any.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema), schema(as = ClientsOrder))]
#[serde(tag = "order", rename_all = "lowercase", deny_unknown_fields)]
pub enum ClientsCommand {
    /// List the clients.
    List {
        /// The service's name.
        service: Option<String>,
    },
    /// Authorize a client.
    Add {
        /// The service's name.
        service: Option<String>,
        /// The client's name.
        name: String,
        /// The client's public key, as in a file `.auth`.
        key: String,
    },
    /// Revoke a client's authorization.
    Remove {
        /// The service's name.
        service: Option<String>,
        /// The client's name.
        name: String,
        /// Whether the open circuits close: those of all clients, since they cannot be told apart.
        /// The default is `true`. With `false`, the removed client keeps its open circuits.
        #[serde(default = "disconnect_default")]
        disconnect: bool,
    },
}

fn disconnect_default() -> bool {
    true
}

/// The clients of a service after the command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct ClientsAnswer {
    /// The service's address.
    pub onion: String,
    /// The service's clients, by name.
    pub clients: Vec<AuthorizedClient>,
    /// One sentence for each part of the command that has failed.
    pub warnings: Vec<String>,
}

/// One client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct AuthorizedClient {
    /// The client's name.
    pub name: String,
    /// The client's public key, as in a file `.auth`.
    pub key: String,
}
