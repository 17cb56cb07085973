//! The commands that take a right away: `cluster evict`, `cluster leave` and `client remove`. Each
//! holds in memory at once, and succeeds only if every node that answers has stored it.

use std::sync::Arc;

use rustbalance_cluster::keys::vault::storage::Unconfirmed;
use rustbalance_cluster::membership::CommandError;
use rustbalance_types::text::escape_control;

use super::local_node::LocalNode;

/// Why a command about the cluster has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClusterCommandError {
    #[error(transparent)]
    Membership(#[from] CommandError),
    #[error(
        "{effect}, but that is NOT STORED on {nodes}; make the disk writable there before a \
         restart, and the node stores it by itself{}",
        .warning.as_ref().map(|text| format!("; {text}")).unwrap_or_default()
    )]
    NotStored { effect: String, nodes: String, warning: Option<String> },
    #[error(
        "this node has left its cluster, but its keys are NOT LOCKED; run `rustbalance vault lock` \
         ({0})"
    )]
    NotLocked(String),
    #[error("this node should not stop now:\n  {}", .0.join("\n  "))]
    NotOkToStop(Vec<String>),
    #[error(
        "a ticket names its machine: give --for IDENTITY (`holder`), which `rustbalance cluster \
         identity` prints there; or else --anyone (`anyone`), with which any holder can join"
    )]
    TicketHolder,
}

impl LocalNode {
    /// Evicts a machine. Returns a text for the operator if a node was not reached.
    pub(super) async fn evict(&self, name: &str) -> Result<Option<String>, ClusterCommandError> {
        let eviction = self.membership.eviction(name)?;
        let machine = eviction.machine;
        if machine == self.membership.identity() {
            return self.leave().await;
        }
        self.membership.commit_eviction(eviction).await?;
        answer(&format!("{name} is out of the cluster"), self.vault.confirm_eviction(machine).await)
    }

    /// Leaves the cluster, and locks the keys. Returns a text for the operator that names the keys,
    /// and the nodes that were not reached.
    pub(super) async fn leave(&self) -> Result<Option<String>, ClusterCommandError> {
        let mut nodes = match self.membership.node() {
            Ok(node) if node.has_quorum() => self.vault.give_up_grants().await,
            // The command will fail, or only forget the other nodes.
            _ => Unconfirmed::default(),
        };
        let left = async {
            self.membership.leave().await?;
            self.membership.confirm_leave().await
        };
        match left.await {
            Err(CommandError::File(_)) => nodes.unstored.push(self.membership.name().to_owned()),
            left => left?,
        }
        let vault = Arc::clone(&self.keys.vault);
        let lock = move || vault.lock_after_leave().map_err(|error| error.to_string());
        let keys = rustbalance_cluster::blocking::run(lock).await;
        let keys = keys.unwrap_or_else(|error| Err(error.to_string()));
        let effect = "this node has left its cluster";
        let keys = keys.map_err(ClusterCommandError::NotLocked)?;
        let with_keys = [effect.to_owned(), keys.join("; ")].join("; ");
        let judged = judge(if keys.is_empty() { effect } else { &with_keys }, nodes)?;
        let lines = Vec::from_iter(judged.into_iter().chain(keys));
        Ok((!lines.is_empty()).then(|| format!("{effect}\nwarning: {}", lines.join("\nwarning: "))))
    }
}

/// Returns a command's text, if it has a warning.
fn answer(effect: &str, nodes: Unconfirmed) -> Result<Option<String>, ClusterCommandError> {
    Ok(judge(effect, nodes)?.map(|warning| format!("{effect}\nwarning: {warning}")))
}

/// Fails if a node has not stored a command. Returns a warning if a node was not reached.
pub(super) fn judge(
    effect: &str,
    nodes: Unconfirmed,
) -> Result<Option<String>, ClusterCommandError> {
    let list = |mut names: Vec<String>| {
        names.sort();
        names.dedup();
        (!names.is_empty()).then(|| escape_control(&names.join(", ")))
    };
    let warning = list(nodes.unreached).map(|nodes| {
        format!("NOT REACHED: {nodes}; a node goes on as before until it hears of this")
    });
    match list(nodes.unstored) {
        Some(nodes) => {
            Err(ClusterCommandError::NotStored { effect: effect.to_owned(), nodes, warning })
        }
        None => Ok(warning),
    }
}
