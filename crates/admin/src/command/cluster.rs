//! The commands about a cluster's members and about the keys of all its nodes, and their answers.

use rustbalance_status::RouletteLevel;
use serde::{Deserialize, Serialize};

use crate::SecretText;

/// A command about the cluster.
#[derive(Debug, Serialize, Deserialize)]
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
        /// The identity of the only node that may use the ticket.
        #[serde(default)]
        holder: Option<String>,
        /// In place of `holder`: any machine that has the ticket may use it.
        #[serde(default)]
        anyone: bool,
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
    /// Succeed if this node may stop now, and otherwise fail with the reasons. Changes nothing.
    #[serde(rename = "ok-to-stop")]
    OkToStop,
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
        level: RouletteLevel,
    },
}

/// The kind of keys that a node gets for the services when it joins a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "admin", derive(utoipa::ToSchema))]
pub struct ClusterAnswer {
    /// The identity or the ticket, if the command asks for one.
    pub text: Option<String>,
}

/// A command about the keys of all nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
            (
                &self.unsealed,
                "has keys that are NOT SEALED, which stay on its disk; its log names them",
            ),
            (&self.files_left, "locked, but NOT STORED, or a FILE IS LEFT; see its log"),
            (&self.unreached, "NOT REACHED; the node obeys when it hears of this"),
        ];
        let lines =
            lists.map(|(nodes, text)| nodes.iter().map(move |node| format!("{node}: {text}")));
        lines.into_iter().flatten().collect()
    }
}
