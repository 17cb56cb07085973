//! The methods of [`Running`] for the cluster's members, for Hydra and for Roulette.

use std::time::Duration;

use rustbalance_admin::{AdminCommand, ClusterCommand, ClusterGrant, SecretText, SwapRequest};
use rustbalance_status::RouletteLevel;

use super::Running;
use crate::error::{Error, ErrorKind};
use crate::notice::Notice;

/// # Cluster, Hydra and Roulette
///
/// These methods do what the commands `rustbalance cluster` and `rustbalance hydra` do. The async
/// ones fail in a process that is no node, and those that change the cluster need its majority.
impl Running {
    /// Found a cluster with this node alone. A node publishes nothing until it has founded or
    /// joined a cluster. It does so once: after a restart, it finds its cluster by itself.
    ///
    /// # Errors
    /// If the node is in a cluster, or cannot listen at its address.
    pub async fn found_cluster(&self) -> Result<(), Error> {
        // The command may be repeated, and then answers with a text.
        let repeated = self.command_cluster(ClusterCommand::Init).await?;
        repeated.map_or(Ok(()), |text| Err(Error::new(ErrorKind::Other, vec![text])))
    }

    /// Go on without the other nodes, after most of them are lost for good.
    ///
    /// # Errors
    /// If the node has not lost its cluster.
    pub async fn refound_cluster(&self) -> Result<(), Error> {
        self.command_cluster(ClusterCommand::Refound).await.map(drop)
    }

    /// Returns this node's public identity, for which a member makes a [ticket](Self::make_ticket).
    ///
    /// # Errors
    /// If the process is no node.
    pub async fn node_identity(&self) -> Result<String, Error> {
        self.command_cluster(ClusterCommand::Identity).await.map(Option::unwrap_or_default)
    }

    /// Make a ticket with which the node of this `identity` can join once, within `lifetime`. That
    /// node then gets the keys of `grant` from this one. The ticket has no key in it, but it has
    /// the nodes' addresses.
    ///
    /// # Errors
    /// If the identity or the lifetime is invalid, or this node lacks the keys that it is to grant.
    pub async fn make_ticket(
        &self,
        identity: &str,
        grant: ClusterGrant,
        lifetime: Duration,
    ) -> Result<SecretText, Error> {
        let holder = Some(identity.to_owned());
        let seconds = lifetime.as_secs();
        let command = ClusterCommand::Ticket { holder, anyone: false, seconds, grant };
        Ok(SecretText::new(self.command_cluster(command).await?.unwrap_or_default()))
    }

    /// Join the cluster that has made `ticket`, and fetch the keys that the ticket grants.
    ///
    /// # Errors
    /// If the ticket is refused, or the node's services differ from the cluster's. If only the
    /// keys have not come, call it again with the same ticket. It may be repeated after a success.
    pub async fn join_cluster(&self, ticket: &str) -> Result<(), Error> {
        let ticket = SecretText::new(ticket.trim().to_owned());
        self.command_cluster(ClusterCommand::Join { ticket }).await.map(drop)
    }

    /// Check that this node may stop now: the other nodes would serve and publish without it, and
    /// would give it its keys back. The answer holds for one node at a time.
    ///
    /// # Errors
    /// If the node should not stop, with each reason and its remedy.
    pub async fn ok_to_stop(&self) -> Result<(), Error> {
        self.command_cluster(ClusterCommand::OkToStop).await.map(drop)
    }

    /// Take this node out of its cluster for good, and lock its keys as [`Running::lock_keys`]
    /// does. A notice names the keys, and the nodes that were not reached.
    ///
    /// # Errors
    /// Also if the node has left, but a disk does not have that yet; the message then says so.
    pub async fn leave_cluster(&self) -> Result<Vec<Notice>, Error> {
        self.command_cluster(ClusterCommand::Leave).await.map(warnings)
    }

    /// As [`Running::leave_cluster`], for the node with this name or member number.
    ///
    /// # Errors
    /// As [`Running::leave_cluster`].
    pub async fn evict_node(&self, node: &str) -> Result<Vec<Notice>, Error> {
        self.command_cluster(ClusterCommand::Evict { node: node.to_owned() }).await.map(warnings)
    }

    /// Publish a standby in place of the node with this name or member number.
    ///
    /// # Errors
    /// If no standby is ready, or the limit of swaps is reached.
    pub async fn swap_node(&self, node: &str) -> Result<(), Error> {
        self.command_cluster(ClusterCommand::Swap { node: node.to_owned() }).await.map(drop)
    }

    /// Publish a standby in place of one of this process's instances of `service`. `instance` is
    /// its `id` in the status. Blocks only while a reload is under way; the status shows the
    /// progress.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if there is no such instance. Otherwise the error is transient.
    pub fn swap_instance(&self, service: &str, instance: u16) -> Result<(), Error> {
        let request = SwapRequest { instance, service: Some(service.to_owned()) };
        self.components.hydra.swap(&self.components.registry, &request)?;
        Ok(())
    }

    /// Set how often the whole cluster draws its published nodes. The level outlives a restart. A
    /// notice says if the cluster is still too small for a draw.
    ///
    /// # Errors
    /// If the node is in no cluster.
    pub async fn set_roulette(&self, level: RouletteLevel) -> Result<Vec<Notice>, Error> {
        self.command_cluster(ClusterCommand::Roulette { level }).await.map(warnings)
    }

    /// Returns the text of the command's answer, if it has one.
    async fn command_cluster(&self, command: ClusterCommand) -> Result<Option<String>, Error> {
        Ok(self.ask(AdminCommand::Cluster, command).await?.text)
    }
}

fn warnings(text: Option<String>) -> Vec<Notice> {
    text.into_iter().map(Notice::Warning).collect()
}
