//! Decides whether this node may publish a service. Sets the service's publish permit, and
//! implements [`Fence`], the check that a publisher passes before each upload: this node must be
//! allowed to publish, and the revision counter must be new to the cluster.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_cluster::command::{Name32, Rejection};
use rustbalance_cluster::member::MemberError;
use rustbalance_cluster::membership::MembershipStage;
use rustbalance_cluster::node::Node;
use rustbalance_onion::Service;
use rustbalance_onion::publish::fence::{Announced, Fence, NotAnnounced};
use rustbalance_onion::service::permit::Reason;

use super::local_node::LocalNode;
use crate::registry::ServiceShared;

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
        let not_now = |why: String| futures::future::ready(Err(NotAnnounced::NotNow(why))).boxed();
        if self.must_publish_alone() {
            // There is no Raft log now. Store the record, so that the next cluster learns of it.
            self.local_node.membership.publishes_alone(Name32(key), counter, documents);
            return futures::future::ready(Ok(())).boxed();
        }
        let node = match self.local_node.membership.node() {
            Ok(node) => node,
            Err(error) => return not_now(error.to_string()),
        };
        let Some(thread) = self.local_node.thread.get() else {
            return not_now("no thread".to_owned());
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

impl LocalNode {
    /// Grant a service's publish permit if the cluster lets this node publish. Otherwise withhold
    /// the permit, and record why.
    pub(super) fn set_permit(&self, service: &ServiceShared) {
        let reason = match &*self.membership.stage().borrow() {
            MembershipStage::Outside => Some(Reason::NotJoined),
            // While the node searches for the other nodes (`Gathering`), it publishes only if the
            // HSDirs have no usable descriptor.
            MembershipStage::Gathering if service.service.publish_right.is_unpublished() => None,
            MembershipStage::Gathering => Some(Reason::Alone),
            MembershipStage::Member(node)
                if node.is_publisher() && LocalNode::may_publish(node, &service.service) =>
            {
                None
            }
            // This node is the publisher, but the cluster was founded again without some nodes.
            // Those nodes may be publishing too.
            MembershipStage::Member(node) if node.is_publisher() => Some(Reason::Alone),
            MembershipStage::Member(_) => Some(Reason::NotDrawn),
        };
        let permit = &service.service.publish_right;
        // Withhold for the new reason first, so that the permit is never granted in between.
        if let Some(reason) = reason {
            permit.withhold_with(reason, self.rejoining_message(reason));
        }
        let reasons = [Reason::NotJoined, Reason::Alone, Reason::NotDrawn];
        // Clear each of these reasons, except the one that applies now.
        let cleared = reasons.into_iter().filter(|candidate| Some(*candidate) != reason);
        cleared.for_each(|reason| permit.give_back(reason));
    }

    /// Whether `node`, which the cluster has made the publisher, may upload descriptors. If the
    /// cluster was founded again without some nodes, those may be publishing too. Then `node` may
    /// upload only if the HSDirs have no usable descriptor.
    fn may_publish(node: &Node, service: &Service) -> bool {
        !node.has_lost_machines() || service.publish_right.is_unpublished()
    }

    /// Returns the message for a process that is about to rejoin its cluster. The usual message of
    /// `reason` would ask the operator to act. Returns `None` if that usual message fits.
    fn rejoining_message(&self, reason: Reason) -> Option<&'static str> {
        let is_rejoining = match reason {
            // Another process on this machine may still be the member.
            Reason::NotJoined => self.membership.has_stored_cluster(),
            Reason::Alone => {
                self.follows_process.load(Ordering::Relaxed)
                    && self.membership.islands_total() == 0
                    && self.membership.node().is_err()
            }
            _ => false,
        };
        is_rejoining.then_some("this process has not rejoined its cluster yet")
    }
}
