//! How RustBalance is watched and steered.
//!
//! This file and [`status`] hold plain values: the status, and the orders that a program which
//! embeds the library can give too. The admin socket, the API, the dashboard and the metrics are in
//! the module `serving`, which is compiled with the feature `admin` only; that feature also derives
//! the API's schemas of the values here.

#[cfg(feature = "admin")]
mod clients;
#[cfg(feature = "admin")]
mod serving;
pub mod status;

#[cfg(feature = "admin")]
pub use self::clients::{AuthorizedClient, ClientsAnswer, ClientsOrder, ClientsRefused};
#[cfg(feature = "admin")]
pub use self::serving::*;
pub use crate::base::log_book::LevelRefused;
pub use crate::base::secret::SecretText;
pub use crate::base::stream::CircuitId;
pub use crate::plane::status::{BackendOrder, Verdict};

/// An order about the in-process instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TurboOrder {
    /// As many instances as were chosen last.
    On,
    /// One instance.
    Off,
    /// So many instances, with Turbo on.
    Set(u16),
    /// What the configuration says.
    Reset,
}

/// Why the number of instances stays as it is.
#[derive(Debug, thiserror::Error)]
pub enum TurboRefused {
    /// There is nothing to change.
    #[error("this process runs no instance whose number could change")]
    Fixed,
    /// The number is out of bounds.
    #[error("there can be 1 to {most} instances")]
    OutOfBounds {
        /// The most there may be.
        most: u16,
    },
    /// It ends, or a new process takes over.
    #[error("{0}")]
    NotNow(&'static str),
    /// The choice could not be written down, so that it would not survive a restart.
    #[error("cannot write {path}: {source}; nothing has changed")]
    Unsaved {
        /// The file.
        path: std::path::PathBuf,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
}

/// Which instance is to be replaced in the descriptors by one that stands by.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct SwapRequest {
    /// Its number, as status shows it.
    pub instance: u16,
    /// The service; `None`: every one.
    #[serde(default)]
    pub service: Option<String>,
}

/// What came of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct SwapAnswer {
    /// The services at which it is being replaced.
    pub services: Vec<String>,
}

/// Why no instance is replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SwapRefused {
    /// There is no such instance, or no such service.
    #[error("there is no such instance in this process")]
    Unknown,
    /// Another process takes over, or this one ends.
    #[error("this process does not go on with what it serves: try again in a minute")]
    Ending,
    /// It cannot be, or not now.
    #[error("service {service}: {why}")]
    NotNow {
        /// The service at which it cannot be.
        service: String,
        /// Why.
        why: &'static str,
    },
}

/// An order about the cluster.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
#[serde(tag = "order", rename_all = "lowercase")]
pub enum ClusterOrder {
    /// Found one, with this node alone.
    Init,
    /// Found the cluster that this node has lost anew, without the others.
    Refound,
    /// Tell the node's identity.
    Identity,
    /// Make a ticket that lets another node in.
    Ticket {
        /// The only node that may use it, by its identity; without, any.
        #[serde(default)]
        holder: Option<String>,
        /// For how long.
        seconds: u64,
        /// What the node gets of the services' keys.
        #[serde(default)]
        grant: ClusterGrant,
    },
    /// Enter the cluster of a ticket.
    Join {
        /// The ticket.
        #[cfg_attr(feature = "admin", schema(value_type = String))]
        ticket: SecretText,
    },
    /// Take this node out.
    Leave,
    /// Take another one out.
    Evict {
        /// Its name, or its member's number.
        node: String,
    },
    /// Have one that stands by named in the descriptors in this one's place.
    Swap {
        /// Its name, or its member's number.
        node: String,
    },
    /// Draw the nodes that the descriptors name every few minutes, or not.
    Roulette {
        /// How often.
        level: status::RouletteLevel,
    },
}

/// What a node that enters a cluster gets of the services' keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum ClusterGrant {
    /// Nothing.
    #[default]
    None,
    /// Credentials for some time periods.
    Credentials,
    /// The master key.
    Master,
}

/// What came of such an order.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct ClusterAnswer {
    /// What was asked for: an identity or a ticket.
    pub text: Option<String>,
}

/// An order about the keys of all nodes.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
#[serde(tag = "order", rename_all = "lowercase", deny_unknown_fields)]
#[non_exhaustive]
pub enum ClusterVaultOrder {
    /// Wipe sealed keys from the memory of all nodes.
    Lock {
        /// Also what is left of them for time periods that are published now.
        #[serde(default)]
        all: bool,
    },
    /// Lock them, and remove their files.
    Wipe,
    /// Hand the keys to the node that asks with a code.
    Approve {
        /// The code, as that node prints it.
        code: String,
    },
}

/// What came of such an order, by the names of nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ClusterVaultAnswer {
    /// These have obeyed, or have got the keys.
    pub nodes: Vec<String>,
    /// These were not reached, and obey when they hear of it.
    pub unreached: Vec<String>,
    /// These have keys that are not sealed, which stay as they are.
    pub unsealed: Vec<String>,
    /// These are locked, and could not remove a file.
    pub files_left: Vec<String>,
}

/// Why the cluster is as it was.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ClusterRefused(pub String);
