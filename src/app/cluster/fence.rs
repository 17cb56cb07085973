//! What the publisher of a service asks this process as a node of a cluster.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::LocalNode;
use crate::cluster::command::{Name32, Rejection};
use crate::cluster::life::LifeStage;
use crate::cluster::member::MemberError;
use crate::cluster::node::Node;
use crate::onion::Service;
use crate::onion::fence::{Announced, Fence, NotAnnounced};

/// What a publisher asks.
pub(super) struct NodeFence {
    /// The node.
    pub(super) place: Arc<LocalNode>,
    /// The service.
    pub(super) service: Arc<Service>,
}

impl NodeFence {
    /// Whether the node has lost the others, and clients find no descriptor.
    fn has_to_publish(&self) -> bool {
        let is_alone = matches!(*self.place.life.stage().borrow(), LifeStage::Gathering);
        is_alone && self.service.publish_right.is_unpublished()
    }
}

impl Fence for NodeFence {
    fn is_open(&self) -> bool {
        let may =
            |node: Arc<Node>| node.is_publisher() && LocalNode::may_publish(&node, &self.service);
        self.place.life.node().is_ok_and(may) || self.has_to_publish()
    }

    fn hears_all(&self) -> bool {
        self.place.life.node().is_ok_and(|node| node.hears_all())
    }

    fn rank(&self) -> u64 {
        self.place.life.rank()
    }

    fn announced(&self, key: [u8; 32]) -> Announced {
        let Ok(node) = self.place.life.node() else { return Announced::default() };
        let state = Arc::clone(&node.member().state().borrow());
        let known = state.published().of(Name32(key));
        known.map_or_else(Announced::default, |known| Announced {
            counter: known.counter,
            documents: known.documents.iter().copied().collect(),
        })
    }

    fn announce(
        &self,
        key: [u8; 32],
        counter: u64,
        documents: Vec<u128>,
    ) -> BoxFuture<'static, Result<(), NotAnnounced>> {
        let later = |why: &dyn std::fmt::Display| NotAnnounced::NotNow(why.to_string());
        if self.has_to_publish() {
            self.place.life.publishes_alone(Name32(key), counter, documents);
            return futures::future::ready(Ok(())).boxed();
        }
        let (node, thread) = match (self.place.life.node(), self.place.thread.get()) {
            (Ok(node), Some(thread)) => (node, thread),
            (Err(error), _) => return futures::future::ready(Err(later(&error))).boxed(),
            (_, None) => return futures::future::ready(Err(later(&"no thread"))).boxed(),
        };
        let done =
            thread.spawn(async move { node.announce(Name32(key), counter, documents).await });
        async move {
            match done.await {
                Ok(Ok(())) => Ok(()),
                Ok(Err(MemberError::Refused(Rejection::OldCounter))) => {
                    Err(NotAnnounced::OldCounter)
                }
                Ok(Err(error)) => Err(NotAnnounced::NotNow(error.to_string())),
                Err(error) => Err(NotAnnounced::NotNow(error.to_string())),
            }
        }
        .boxed()
    }
}
