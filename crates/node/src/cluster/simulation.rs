//! Lets a test run a node in virtual time, on the test's own thread.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use futures::future::BoxFuture;
use rustbalance_admin::{AdminError, ClusterVaultAnswer, ClusterVaultCommand};
use rustbalance_cluster::membership::MembershipStage;
use rustbalance_cluster::node::Node;
use rustbalance_config::{FullConfig, ServiceConfig};
use rustbalance_vault::ServiceKeys;
use rustbalance_vault::unlock::Unlocker;
use tokio::runtime::Handle;

use super::{Cluster, run_membership};
use crate::keys::vault::{SealedKeysContext, Vault, source};

impl Cluster {
    /// Does the work of the thread that [`Cluster::start`] would start.
    pub async fn run_without_thread(&self) {
        let Some(local_node) = &self.0 else { return };
        let _ = local_node.thread.set(Handle::current());
        let should_be_member = local_node.should_be_member.subscribe();
        Box::pin(run_membership(&Arc::downgrade(local_node), should_be_member)).await;
    }

    /// Returns the node that runs this process's current member.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.0.as_ref()?.membership.node().ok()
    }

    /// Whether this machine is in no cluster, and looks for none.
    pub fn is_outside(&self) -> bool {
        self.0.as_ref().is_none_or(|local_node| {
            matches!(*local_node.membership.stage().borrow(), MembershipStage::Outside)
        })
    }

    /// Whether `systemctl restart` still waits for this process's keys.
    pub fn delays_start(&self) -> bool {
        self.expects_keys()
    }

    /// Carries out `vault lock --cluster`.
    pub fn lock_keys(&self) -> BoxFuture<'static, Result<ClusterVaultAnswer, AdminError>> {
        self.command_vault(ClusterVaultCommand::Lock { all: false })
    }
}

impl Vault {
    /// Returns the keys with which a start runs `service`: locked ones if its file stays sealed.
    ///
    /// # Errors
    /// A message that says why the service cannot start.
    pub fn keys_at_start(
        config: &FullConfig,
        service: &ServiceConfig,
        unlocker: &Unlocker,
    ) -> Result<Arc<ServiceKeys>, String> {
        let found = unlocker.load(&source(config, service)).map_err(|error| error.to_string())?;
        SealedKeysContext { unlocker, served: Vec::new() }.keys(config, service, found)
    }

    /// Returns the open keys for the next process of an upgrade.
    ///
    /// # Errors
    /// As [`Unlocker::hand_over`].
    pub fn keys_for_upgrade(&self) -> std::io::Result<Option<OwnedFd>> {
        self.unlocker().hand_over()
    }
}
