//! Orders about the clients that may read a service's descriptor.

use serde::{Deserialize, Serialize};

/// An order about authorized clients. Without `service` it is for the only one that has any.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(tag = "order", rename_all = "lowercase", deny_unknown_fields)]
#[non_exhaustive]
pub enum ClientsOrder {
    /// Change nothing.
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
        /// Its public key, as in a file `.auth`.
        key: String,
    },
    /// Shut a client out.
    Remove {
        /// The service's name.
        service: Option<String>,
        /// The client's name.
        name: String,
        /// Close the open circuits too: those of all clients, since they cannot be told apart.
        #[serde(default)]
        disconnect: bool,
    },
}

/// The clients of a service after such an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct ClientsAnswer {
    /// The service's address.
    pub onion: String,
    /// Its clients, by name.
    pub clients: Vec<AuthorizedClient>,
    /// What the order could not do, a sentence each.
    pub warnings: Vec<String>,
}

/// One client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct AuthorizedClient {
    /// Its name.
    pub name: String,
    /// Its public key, as in a file `.auth`.
    pub key: String,
}

/// Why the clients are as they were.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ClientsRefused(pub String);
