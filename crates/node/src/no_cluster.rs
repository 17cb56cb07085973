//! Replaces `cluster.rs` in a build without the feature `cluster`. It has the same functions, so
//! that callers need no `cfg`, but the process never joins a cluster.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::{AdminError, AdminErrorKind, ClusterAnswer, ClusterCommand};
use rustbalance_config::{ClusterConfig, FullConfig};
use rustbalance_onion::intro_point::authentication::EstablishShared;
use rustbalance_onion::publish::fence::Fence;
use rustbalance_status::{ClusterStatus, RouletteStatus};

use crate::change_lock::ChangeLock;
use crate::hydra::Hydra;
use crate::keys::receiving::ReceivingService;
use crate::keys::vault::Vault;
use crate::services::registry::{ServiceRegistry, ServiceShared};
use crate::traffic::listeners::Listeners;

/// A stub for the cluster component: every method does nothing, or refuses.
pub struct Cluster;

/// Returns an error message if `[cluster]` is enabled, because this build cannot start with it.
pub fn problem(config: &ClusterConfig) -> Option<String> {
    let text = "[cluster] is enabled, and this program was built without the feature `cluster`";
    config.enabled.then(|| text.to_owned())
}

/// Returns `false`: there is no cluster.
pub(crate) fn is_member(_: &FullConfig) -> bool {
    false
}

/// Returns `None`: there is no address to bind.
pub(crate) fn address_problem(_: &ClusterConfig) -> Option<String> {
    None
}

impl Cluster {
    /// Ignores its arguments, and always succeeds.
    pub(crate) fn new(
        _: &ClusterConfig,
        _: Vec<ReceivingService>,
        _: &Arc<ServiceRegistry>,
        _: &Arc<ChangeLock>,
        _: &Arc<Listeners>,
        _: &Arc<Vault>,
    ) -> Result<Cluster, String> {
        Ok(Cluster)
    }

    /// Does nothing: no keys come from other nodes.
    pub(crate) fn reconfigure(&self, _: Vec<ReceivingService>) {}

    /// Does nothing: there is no cluster thread to start.
    pub(crate) fn start(&self) -> std::io::Result<()> {
        Ok(())
    }

    /// Does nothing: there is no membership to begin.
    pub(crate) fn start_membership(&self, _: bool) {}

    /// Does nothing: there is no membership to stop.
    pub(crate) fn stop_membership(&self) {}

    /// Returns at once: there is no other node to hand publishing over to.
    pub(crate) async fn end(&self) {}

    /// Never returns.
    pub(crate) async fn run(&self, _: &ServiceRegistry, _: &Hydra) {
        std::future::pending().await
    }

    /// Returns `None`: no other machine publishes, so descriptor uploads need no check (fence).
    pub(crate) fn fence(&self, _: &Arc<ServiceShared>) -> Option<Arc<dyn Fence>> {
        None
    }

    /// Never returns.
    pub(crate) async fn run_service(&self, _: &ServiceShared) {
        std::future::pending().await
    }

    /// Never returns.
    pub(crate) async fn close_absent_points(&self, _: &dyn EstablishShared) {
        std::future::pending().await
    }

    /// Refuses every command.
    pub(crate) fn command(
        &self,
        _: ClusterCommand,
    ) -> BoxFuture<'static, Result<ClusterAnswer, AdminError>> {
        let text = "this program was built without the feature `cluster`";
        futures::future::ready(Err(AdminError::new(AdminErrorKind::Other, text))).boxed()
    }

    /// Refuses every command.
    pub(crate) fn command_vault(
        &self,
        _: rustbalance_admin::ClusterVaultCommand,
    ) -> BoxFuture<'static, Result<rustbalance_admin::ClusterVaultAnswer, AdminError>> {
        self.command(ClusterCommand::Identity)
            .map(|refused| refused.map(|_| Default::default()))
            .boxed()
    }

    /// Succeeds at once: no other node has to store the removal of a client.
    pub(crate) async fn confirm_removal(
        &self,
        _: String,
        _: String,
    ) -> Result<Option<String>, AdminError> {
        Ok(None)
    }

    /// Returns `None`: no keys are expected from other nodes.
    pub(crate) fn key_advice(&self, _: &ServiceShared) -> Option<String> {
        None
    }

    /// Returns `false`: no keys come from other nodes.
    pub(crate) fn expects_keys(&self) -> bool {
        false
    }

    /// Returns `false`: no other node renews credentials.
    pub(crate) fn needs_unlock(&self, _: &ServiceShared) -> bool {
        false
    }

    /// Returns `None`: there are no other nodes with which to compare the service.
    pub(crate) fn difference(&self, _: &ServiceShared) -> Option<String> {
        None
    }

    /// Returns `false`: there are no other nodes.
    pub(crate) fn can_hand_over(&self) -> bool {
        false
    }

    /// Returns at once.
    pub(crate) async fn hand_over(&self) {}

    /// Returns 0: there are no other nodes whose instances could fail to answer.
    pub(crate) fn silent_instances(&self, _: &ServiceShared) -> usize {
        0
    }

    /// Returns `None`: there is no cluster.
    pub(crate) fn publisher(&self) -> Option<String> {
        None
    }

    /// Returns the default status of Roulette, the rotation of the published nodes.
    pub(crate) fn roulette(&self) -> RouletteStatus {
        RouletteStatus::default()
    }

    /// Returns `None`: there is no cluster.
    pub(crate) fn status(&self) -> Option<ClusterStatus> {
        None
    }
}
