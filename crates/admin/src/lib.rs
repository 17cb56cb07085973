//! The admin interfaces of RustBalance: status, commands, the admin socket, the HTTP API, the
//! dashboard and the metrics.
//!
//! | caller | goes through |
//! |---|---|
//! | `rustbalance status` and the other commands | the module `client`, and the admin socket |
//! | the new process of an upgrade | the module `upgrade`, and the admin socket |
//! | a browser, Prometheus | the module `http`: dashboard, API and metrics |
//! | OnionBalance's monitoring tools | the module `onionbalance`, which has its own socket |
//!
//! These modules reach the running process through the trait `StatusSource`, which the crate
//! `rustbalance-node` implements.
//!
//! The modules in the table need the Cargo feature `admin`. The commands in this file and the types
//! in [`status`] are plain data that a program which embeds RustBalance can use without the
//! feature. With the feature, OpenAPI schemas are derived for the types that the API uses.
//!
//! The commands use these terms:
//!
//! - *Credentials* are the keys that publishing needs for some time periods, without the master
//!   key.
//! - Keys are *sealed* if their file is encrypted, and *unsealed* if their file is not encrypted.
//!   To *lock* sealed keys is to wipe the decrypted keys from memory.

mod clients;
pub mod limits;
#[cfg(feature = "admin")]
mod serving;
/// The status.
pub mod status {
    pub use rustbalance_status::hsdirs::*;
    pub use rustbalance_status::*;
}
pub mod traffic;

pub use self::clients::{AuthorizedClient, ClientsAnswer, ClientsCommand, ClientsRefused};
#[cfg(feature = "admin")]
pub use self::serving::*;
pub use rustbalance_proxy::status::{BackendCommand, Verdict};
pub use rustbalance_types::log_book::LevelRefused;
pub use rustbalance_types::secret::SecretText;
pub use rustbalance_types::stream::CircuitId;

/// A command that changes the number of in-process instances. A program that embeds RustBalance
/// passes it to `Running::turbo`.
///
/// The chosen number is stored in the state directory, and overrides the configuration. The
/// override ends with [`TurboCommand::Reset`], or when a configuration with a different `[turbo]`
/// section is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TurboCommand {
    /// Turn Turbo on, with the number of instances that was chosen last.
    On,
    /// Turn Turbo off: one instance serves.
    Off,
    /// Turn Turbo on, with this many instances.
    Set(u16),
    /// Return to the `[turbo]` settings of the configuration.
    Reset,
}

/// Why a [`TurboCommand`] was refused; nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum TurboRefused {
    /// The process has no instances that Turbo can add or remove.
    #[error("this process has no instances that Turbo can add or remove")]
    Fixed,
    /// The requested number of instances is out of bounds.
    #[error("there can be 1 to {most} instances")]
    OutOfBounds {
        /// The largest number allowed.
        most: u16,
    },
    /// The process is shutting down, or a new process is taking over.
    #[error("{0}")]
    NotNow(&'static str),
    /// The choice could not be stored, so it would not survive a restart.
    #[error("cannot write {path}: {source}; nothing has changed")]
    Unsaved {
        /// The file.
        path: std::path::PathBuf,
        /// The operating system's error.
        #[source]
        source: std::io::Error,
    },
}

/// The result of a reload. Each text is a line for the operator.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct ReloadAnswer {
    /// The settings that have changed, and hold now.
    pub applied: Vec<String>,
    /// The settings that need a restart, the new keys, and other warnings.
    pub notices: Vec<String>,
    /// Why the reload was refused; empty if it has succeeded.
    pub problems: Vec<String>,
    /// Whether the same file may succeed later.
    pub is_transient: bool,
}

/// The published instance that a standby shall replace.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct SwapRequest {
    /// The instance's number, as in the status.
    pub instance: u16,
    /// The service; `None`: every one.
    #[serde(default)]
    pub service: Option<String>,
}

/// The result of a swap.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct SwapAnswer {
    /// The services at which the instance is being replaced.
    pub services: Vec<String>,
}

/// Why a [`SwapRequest`] was refused; no instance is replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SwapRefused {
    /// There is no such instance, or no such service.
    #[error("there is no such instance in this process")]
    Unknown,
    /// Another process is taking over, or this process is shutting down.
    #[error("this process is shutting down or being upgraded; try again in a minute")]
    Ending,
    /// One of the services cannot replace the instance now.
    #[error("service {service}: {why}")]
    NotNow {
        /// The service's name.
        service: String,
        /// The reason.
        why: &'static str,
    },
}

/// A command about the cluster.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema), schema(as = ClusterOrder))]
#[serde(tag = "order", rename_all = "lowercase")]
pub enum ClusterCommand {
    /// Create a cluster with this node alone.
    Init,
    /// Re-create the cluster that this node has lost, without the other nodes.
    Refound,
    /// Return the node's public identity key.
    Identity,
    /// Make a ticket that lets another node in.
    Ticket {
        /// The identity of the only node that may use the ticket; by default any node may.
        #[serde(default)]
        holder: Option<String>,
        /// The ticket's lifetime.
        seconds: u64,
        /// The kind of keys that the node gets for the services.
        #[serde(default)]
        grant: ClusterGrant,
    },
    /// Join the cluster that issued a ticket.
    Join {
        /// The ticket.
        #[cfg_attr(feature = "admin", schema(value_type = String))]
        ticket: SecretText,
    },
    /// Remove this node from the cluster.
    Leave,
    /// Remove another node from the cluster.
    Evict {
        /// The node's name or member number.
        node: String,
    },
    /// Replace a published node with a standby.
    Swap {
        /// The node's name or member number.
        node: String,
    },
    /// Set how often Roulette draws the published nodes.
    Roulette {
        /// The level.
        level: status::RouletteLevel,
    },
}

/// The kind of keys that a node gets for the services when it joins a cluster.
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

/// The result of a command about the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct ClusterAnswer {
    /// The identity or the ticket, if the command asks for one.
    pub text: Option<String>,
}

/// A command about the keys of all nodes.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema), schema(as = ClusterVaultOrder))]
#[serde(tag = "order", rename_all = "lowercase", deny_unknown_fields)]
pub enum ClusterVaultCommand {
    /// Wipe sealed keys from the memory of all nodes.
    Lock {
        /// Also wipe the keys of the time periods that are published now.
        #[serde(default)]
        all: bool,
    },
    /// Lock the keys, and remove their files.
    Wipe,
    /// Hand the keys to the node that asks with a code.
    Approve {
        /// The code, as that node prints it.
        code: String,
    },
}

/// The result of a command about the keys of all nodes, as lists of node names.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct ClusterVaultAnswer {
    /// Nodes that have applied the command, or have received the keys.
    pub nodes: Vec<String>,
    /// Nodes that were not reached; they apply the command when they learn of it.
    pub unreached: Vec<String>,
    /// Nodes whose keys are not sealed, and so stay as they are.
    pub unsealed: Vec<String>,
    /// Nodes that are locked, but could not remove a file.
    pub files_left: Vec<String>,
}

impl ClusterVaultAnswer {
    /// Returns a line for each node that has not carried out the whole command.
    pub fn failures(&self) -> Vec<String> {
        let lists = [
            (&self.unsealed, "has keys that are NOT SEALED, which stay open and on its disk"),
            (&self.files_left, "locked, but NOT STORED, or a FILE IS LEFT; see its log"),
            (&self.unreached, "NOT REACHED; the node obeys when it hears of this"),
        ];
        let lines =
            lists.map(|(nodes, text)| nodes.iter().map(move |node| format!("{node}: {text}")));
        lines.into_iter().flatten().collect()
    }
}

/// Why a command about the cluster was refused; nothing has changed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ClusterRefused(pub String);
