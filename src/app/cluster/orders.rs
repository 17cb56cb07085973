//! The operator's orders, carried out on the cluster's thread.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::{Cluster, LOOK, LocalNode, naming};
use crate::admin::status::RouletteLevel;
use crate::admin::{
    ClusterAnswer, ClusterOrder, ClusterRefused, ClusterVaultAnswer, ClusterVaultOrder,
};
use crate::cluster::command::Name32;
use crate::cluster::life::OrderError;
use crate::cluster::member::MemberError;
use crate::cluster::vault::{ClosingCommand, Reached};
use crate::limits;

/// The answer to an order.
type Answered<T> = BoxFuture<'static, Result<T, ClusterRefused>>;

/// An error as a refusal.
fn refused(error: impl std::error::Error) -> ClusterRefused {
    ClusterRefused(error.to_string())
}

impl Cluster {
    /// Carry out an order.
    pub(in crate::app) fn order(&self, order: ClusterOrder) -> Answered<ClusterAnswer> {
        self.on_its_thread(|place| async move { place.carry_out(order).await.map_err(refused) })
    }

    /// Carry out an order about the keys of all nodes.
    #[cfg(feature = "admin")]
    pub(in crate::app) fn order_vault(
        &self,
        order: ClusterVaultOrder,
    ) -> Answered<ClusterVaultAnswer> {
        self.on_its_thread(|place| async move {
            let command = match order {
                ClusterVaultOrder::Lock { all } => ClosingCommand::Lock(all),
                ClusterVaultOrder::Wipe => ClosingCommand::Wipe,
                ClusterVaultOrder::Approve { code } => {
                    let nodes = vec![place.vault.approve(&code).await.map_err(refused)?];
                    return Ok(ClusterVaultAnswer { nodes, ..ClusterVaultAnswer::default() });
                }
            };
            let Reached { obeyed, unreached, plain, files_left } =
                place.vault.command(command).await.map_err(refused)?;
            Ok(ClusterVaultAnswer { nodes: obeyed, unreached, unsealed: plain, files_left })
        })
    }

    /// Do some work on the cluster's thread, for as long as an order may take.
    fn on_its_thread<T, F>(&self, work: impl FnOnce(Arc<LocalNode>) -> F) -> Answered<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClusterRefused>> + Send + 'static,
    {
        let none = "this process is no node: write [cluster] enabled = true, and `listen`";
        let Some((place, thread)) = self.0.as_ref().and_then(|one| Some((one, one.thread.get()?)))
        else {
            return futures::future::ready(Err(ClusterRefused(none.to_owned()))).boxed();
        };
        let longest = Duration::from_secs(limits::CLUSTER_ORDER_SECONDS_MAX - 5);
        let work = work(Arc::clone(place));
        let done = thread.spawn(async move {
            let done = tokio::time::timeout(longest, work).await;
            done.unwrap_or_else(|_| Err(refused(OrderError::TooLong)))
        });
        done.map(|done| done.unwrap_or_else(|_| Err(refused(OrderError::Ending)))).boxed()
    }
}

impl LocalNode {
    /// Carry out an order. On the cluster's thread.
    async fn carry_out(&self, order: ClusterOrder) -> Result<ClusterAnswer, OrderError> {
        let needs_address =
            matches!(order, ClusterOrder::Init | ClusterOrder::Refound | ClusterOrder::Join { .. });
        let mut trouble = self.trouble.subscribe();
        if needs_address {
            // The first try to listen may be under way.
            let _ = tokio::time::timeout(LOOK, trouble.wait_for(Option::is_some)).await;
        }
        if let Some(why) = trouble.borrow().clone().filter(|_| needs_address) {
            return Err(MemberError::NotLetIn(why).into());
        }
        let text = match order {
            ClusterOrder::Init => self.life.found_cluster().await.map(|()| None)?,
            ClusterOrder::Refound => self.life.refound_cluster().await.map(|()| None)?,
            ClusterOrder::Identity => Some(String::from(self.life.identity())),
            ClusterOrder::Ticket { holder, seconds, grant } => {
                let holder = holder.map(Name32::try_from).transpose();
                let holder = holder.map_err(OrderError::NoIdentity)?;
                let lifetime = Duration::from_secs(seconds);
                let grant = self.keys.grant(grant)?;
                Some(self.life.ticket(lifetime, grant, holder)?)
            }
            ClusterOrder::Join { ticket } => {
                let kept = self.join(ticket.expose()).await?;
                (!kept.is_empty())
                    .then(|| format!("this node is in the cluster\n{}", kept.join("\n")))
            }
            ClusterOrder::Leave => self.life.leave().await.map(|()| None)?,
            ClusterOrder::Evict { node } => self.life.evict(&node).await.map(|()| None)?,
            ClusterOrder::Swap { node } => self.swap(&node).await.map(|()| None)?,
            ClusterOrder::Roulette { level } => {
                self.life.set_level(naming::ordered(level)).await?;
                let node = self.life.node()?;
                let members = node.member().state().borrow().members().len();
                node.members_needed().filter(|_| level != RouletteLevel::Off).map(|needed| {
                    format!(
                        "Roulette is set, but draws nothing: it needs {needed} nodes, and the \
                         cluster has {members}; add nodes, or lower `draw` in [cluster.roulette]"
                    )
                })
            }
        };
        Ok(ClusterAnswer { text })
    }
}
