//! Replaces `cluster.rs` where the feature `cluster` is off: this process is no node.

use std::path::Path;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::changing::Changing;
use super::fronts::Fronts;
use super::hydra::Hydra;
use super::options::FromCluster;
use super::roster::{Roster, ServiceShared};
use super::vault::Vault;
use crate::admin::status::{ClusterStatus, RouletteStatus};
use crate::admin::{ClusterAnswer, ClusterOrder, ClusterRefused};
use crate::config::Cluster as Config;
use crate::onion::fence::Fence;

/// None.
pub(super) struct Cluster;

/// What a start lacks to be a node, in a sentence, if something.
pub(super) fn problem(config: &Config) -> Option<String> {
    let text = "[cluster] is enabled, and this program was built without the feature `cluster`";
    config.enabled.then(|| text.to_owned())
}

/// Nothing listens.
pub(super) fn address_problem(_: &Config) -> Option<String> {
    None
}

impl Cluster {
    /// It needs nothing.
    pub(super) fn new(
        _: &(Config, Vec<FromCluster>),
        _: &Path,
        _: (&Arc<Roster>, &Arc<Changing>, &Arc<Fronts>, &Arc<Vault>),
    ) -> Result<Cluster, String> {
        Ok(Cluster)
    }

    /// No keys come.
    pub(super) fn follow(&self, _: Vec<FromCluster>) {}

    /// There is no thread.
    pub(super) fn start(&self) -> std::io::Result<()> {
        Ok(())
    }

    /// Nothing goes on.
    pub(super) fn go_on(&self) {}

    /// Nothing begins.
    pub(super) fn begin(&self, _: bool) {
        self.go_on();
    }

    /// There is room.
    pub(super) fn make_room(&self) {}

    /// It has ended.
    pub(super) async fn end(&self) {
        self.make_room();
    }

    /// Does not come back.
    pub(super) async fn run(&self, _: &Roster, _: &Hydra) {
        std::future::pending().await
    }

    /// No other machine publishes.
    pub(super) fn fence(&self, _: &ServiceShared) -> Option<Arc<dyn Fence>> {
        None
    }

    /// Does not come back.
    pub(super) async fn attend(&self, _: &ServiceShared) {
        std::future::pending().await
    }

    /// Every order is refused.
    pub(super) fn order(
        &self,
        _: ClusterOrder,
    ) -> BoxFuture<'static, Result<ClusterAnswer, ClusterRefused>> {
        let text = "this program was built without the feature `cluster`".to_owned();
        futures::future::ready(Err(ClusterRefused(text))).boxed()
    }

    /// So is every order about the keys of other nodes.
    #[cfg(feature = "admin")]
    pub(super) fn order_vault(
        &self,
        _: crate::admin::ClusterVaultOrder,
    ) -> BoxFuture<'static, Result<crate::admin::ClusterVaultAnswer, ClusterRefused>> {
        self.order(ClusterOrder::Identity)
            .map(|refused| refused.map(|_| Default::default()))
            .boxed()
    }

    /// No other node has keys.
    pub(super) fn advice(&self, _: &ServiceShared) -> Option<String> {
        None
    }

    /// No other node has instances.
    pub(super) fn silent_instances(&self, _: &ServiceShared) -> usize {
        0
    }

    /// None: there is no cluster.
    pub(super) fn publisher(&self) -> Option<String> {
        None
    }

    /// No node is drawn.
    pub(super) fn roulette(&self) -> RouletteStatus {
        RouletteStatus::default()
    }

    /// There is none.
    pub(super) fn status(&self) -> Option<ClusterStatus> {
        None
    }
}
