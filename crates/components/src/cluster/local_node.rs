//! The state of this node. The sibling modules implement its methods.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustbalance_cluster::keys::vault::ClusterVault;
use rustbalance_cluster::membership::Membership;
use rustbalance_config::HydraMode;
use rustbalance_policy::roulette::grace::Grace;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::keys::transfer::Keys;
use crate::limits;

/// How often permits and points are checked. A new permit is noticed at once.
pub(super) const POLL: Duration = Duration::from_millis(limits::CLUSTER_POLL_MS);

/// The state of this node, shared by the cluster's thread and the control core.
pub(super) struct LocalNode {
    pub(super) membership: Membership,
    /// The address at which this node listens for other nodes.
    pub(super) listen: SocketAddr,
    /// Whether this process should be a member.
    pub(super) wanted: watch::Sender<bool>,
    /// Whether the membership has stopped, and the listen address is free.
    pub(super) is_stopped: watch::Sender<bool>,
    /// The runtime of the cluster's thread.
    pub(super) thread: OnceLock<Handle>,
    pub(super) keys: Arc<Keys>,
    /// Exchanges keys and lock commands with the other nodes' vaults.
    pub(super) vault: Arc<ClusterVault>,
    /// Whether this process takes over as the node in an upgrade, or resumes after a failed
    /// upgrade.
    pub(super) takes_over: AtomicBool,
    /// Why the listen address cannot be bound. In an upgrade, it is set only after a grace period.
    pub(super) listen_error: watch::Sender<Option<String>>,
    /// Whether this node has warned that no other node serves one of its addresses.
    pub(super) warned: AtomicBool,
    /// Whether swaps of nodes are off, manual or automatic.
    pub(super) hydra_mode: HydraMode,
    /// Decides how long this node's introduction points stay open once it is no longer selected.
    pub(super) grace: Grace,
}
