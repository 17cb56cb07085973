//! Defines [`LocalNode`], the state of this process as a node of a cluster. The parent module
//! creates it; its methods are there and in the sibling modules.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustbalance_cluster::history::SelectionHistory;
use rustbalance_cluster::keys::vault::ClusterVault;
use rustbalance_cluster::membership::Membership;
use rustbalance_policy::roulette::grace::Grace;
use rustbalance_status::{HydraMode, RouletteLevel};
use rustbalance_types::sync::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::point_recipients::PointRecipients;
use crate::keys::transfer::KeyTransfer;
use crate::limits;

/// How often the node checks its permit to publish descriptors, and the nodes' introduction points.
/// A new permit is also noticed at once, without a poll.
pub(super) const POLL: Duration = Duration::from_millis(limits::CLUSTER_POLL_MS);

/// The state of this node, shared by the cluster's thread and the control core.
pub(super) struct LocalNode {
    /// Founds, joins and leaves a cluster, and gives access to it while this process is a member.
    pub(super) membership: Membership,
    /// The address at which this node listens for other nodes.
    pub(super) listen: SocketAddr,
    /// Whether this process should be a member. The cluster's thread starts and stops the
    /// membership accordingly.
    pub(super) should_be_member: watch::Sender<bool>,
    /// Whether this process is about to stop, and leaves its clients to the other nodes.
    pub(super) hands_over: AtomicBool,
    /// Whether the membership has stopped, and the listen address is free.
    pub(super) is_stopped: watch::Sender<bool>,
    /// The runtime of the cluster's thread.
    pub(super) thread: OnceLock<Handle>,
    /// The recent draws, swaps and replacements. Updated at each poll and for each status.
    pub(super) history: Mutex<SelectionHistory>,
    /// Gives the services' keys to other nodes, and starts services whose keys arrive.
    pub(super) keys: Arc<KeyTransfer>,
    /// Exchanges keys and lock commands with the other nodes' vaults.
    pub(super) vault: Arc<ClusterVault>,
    /// The machines that may have the keys that close this node's points.
    pub(super) point_recipients: Mutex<PointRecipients>,
    /// Whether another process on this machine has been the node until now. That process may still
    /// hold the listen address.
    pub(super) follows_process: AtomicBool,
    /// Why the listen address cannot be bound. With `follows_process`, it is set only after a grace
    /// period.
    pub(super) listen_error: watch::Sender<Option<String>>,
    /// Whether this node has warned that no other node serves one of its onion addresses.
    pub(super) has_warned_alone: AtomicBool,
    /// `level` in `[cluster.roulette]`.
    pub(super) configured_level: RouletteLevel,
    /// Whether a flooded node is replaced with a standby node: never, on command, or automatically.
    pub(super) hydra_mode: HydraMode,
    /// Decides how long this node's introduction points stay open once the cluster no longer
    /// selects the node for the descriptors.
    pub(super) grace: Grace,
}
