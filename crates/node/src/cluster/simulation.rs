//! Lets a test run a node in virtual time, on the test's own thread.

use std::sync::Arc;

use rustbalance_cluster::node::Node;
use tokio::runtime::Handle;

use super::{Cluster, run_membership};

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
}
