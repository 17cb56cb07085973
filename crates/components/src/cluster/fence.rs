//! Implements [`Fence`], the check that a publisher passes before each upload: this node must be
//! allowed to publish, and the revision counter must be new to the cluster.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_cluster::command::{Name32, Rejection};
use rustbalance_cluster::member::MemberError;
use rustbalance_cluster::membership::MembershipStage;
use rustbalance_cluster::node::Node;
use rustbalance_onion::Service;
use rustbalance_onion::publish::fence::{Announced, Fence, NotAnnounced};

use super::local_node::LocalNode;

/// The fence of one service's publisher on this node.
pub(super) struct NodeFence {
    pub(super) local_node: Arc<LocalNode>,
    pub(super) service: Arc<Service>,
}

impl NodeFence {
    /// Whether this node must publish without its cluster: it is still searching for the other
    /// nodes (`Gathering`), and the HSDirs show that no node publishes the service.
    fn must_publish_alone(&self) -> bool {
        let is_alone =
            matches!(*self.local_node.membership.stage().borrow(), MembershipStage::Gathering);
        is_alone && self.service.publish_right.is_unpublished()
    }
}

impl Fence for NodeFence {
    /// Whether this node may upload descriptors now.
    fn is_open(&self) -> bool {
        let may_publish =
            |node: Arc<Node>| node.is_publisher() && LocalNode::may_publish(&node, &self.service);
        self.local_node.membership.node().is_ok_and(may_publish) || self.must_publish_alone()
    }

    /// Whether all nodes answer, so that this node knows every descriptor of the cluster.
    fn hears_all(&self) -> bool {
        self.local_node.membership.node().is_ok_and(|node| node.hears_all())
    }

    /// This machine's index among the cluster's machines. In a network partition, a machine with a
    /// lower index probes the HSDirs earlier.
    fn rank(&self) -> u64 {
        self.local_node.membership.rank()
    }

    /// The highest revision counter, and the descriptors' digests, that the cluster has recorded
    /// for the blinded key `key`.
    fn announced(&self, key: [u8; 32]) -> Announced {
        let Ok(node) = self.local_node.membership.node() else { return Announced::default() };
        let state = node.member().current();
        let entry = state.published().of(Name32(key));
        entry.map_or_else(Announced::default, |entry| Announced {
            counter: entry.counter,
            documents: entry.documents.iter().copied().collect(),
        })
    }

    /// Record in the Raft log that this node is about to upload descriptors. `key` is their blinded
    /// key, `counter` their revision counter, and `documents` has their digests.
    fn announce(
        &self,
        key: [u8; 32],
        counter: u64,
        documents: Vec<u128>,
    ) -> BoxFuture<'static, Result<(), NotAnnounced>> {
        let not_now = |why: &dyn std::fmt::Display| NotAnnounced::NotNow(why.to_string());
        if self.must_publish_alone() {
            // There is no Raft log now. Store the record, so that the next cluster learns of it.
            self.local_node.membership.publishes_alone(Name32(key), counter, documents);
            return futures::future::ready(Ok(())).boxed();
        }
        let (node, thread) = match (self.local_node.membership.node(), self.local_node.thread.get())
        {
            (Ok(node), Some(thread)) => (node, thread),
            (Err(error), _) => return futures::future::ready(Err(not_now(&error))).boxed(),
            (_, None) => return futures::future::ready(Err(not_now(&"no thread"))).boxed(),
        };
        let task =
            thread.spawn(async move { node.announce(Name32(key), counter, documents).await });
        async move {
            match task.await {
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
