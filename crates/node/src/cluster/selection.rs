//! Applies the cluster's *selection* to this node's services, and reports it in the status. The
//! selection is the set of nodes whose introduction points the descriptors list.
//!
//! Two policies change the selection. Roulette draws other nodes for each epoch. Hydra swaps a
//! flooded node for a standby.
//!
//! A selection or a descriptor *names* the nodes whose points it lists.

use std::time::Duration;

use rustbalance_cluster::command::{MemberId, Name32};
use rustbalance_cluster::membership::CommandError;
use rustbalance_cluster::node::{Node, SeenSwap};
use rustbalance_cluster::state::State;
use rustbalance_config::ClusterConfig;
use rustbalance_onion::status::LiveDescriptor;
use rustbalance_policy::hydra::peers::NodeStanding;
use rustbalance_policy::roulette::grace::{Grace, Visibility};
use rustbalance_policy::roulette::{Kept, Rules};
use rustbalance_status::{
    HydraMode, HydraState, NodeState, NodeStatus, NodesHydraStatus, RouletteLevel, RouletteState,
    RouletteStatus,
};
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::role::Role;

use super::local_node::{LocalNode, POLL};
use crate::limits;
use crate::services::registry::ServiceShared;

/// Whether a member is selected.
pub(super) fn is_selected(state: &State, id: MemberId) -> bool {
    state.members().get(&id).is_none_or(|member| state.selection().publishes(member.machine))
}

/// The selection rules from `[cluster.roulette]` and `[cluster.hydra]`.
pub(super) fn rules(config: &ClusterConfig) -> Rules {
    #[cfg(feature = "fault-injection")]
    let epoch = crate::fault::epoch().unwrap_or(config.roulette.epoch);
    #[cfg(not(feature = "fault-injection"))]
    let epoch = config.roulette.epoch;
    Rules {
        level: config.roulette.level,
        draw: config.roulette.draw.map(usize::from),
        epoch,
        standby: match config.hydra.mode {
            HydraMode::Off => 0,
            HydraMode::Manual | HydraMode::Auto => usize::from(config.hydra.standby),
        },
        replaces: config.hydra.mode == HydraMode::Auto,
        swaps_per_hour: config.hydra.swaps_per_hour,
    }
}

/// Whether another node is selected. A node that is missing from this node's copy of the Raft log
/// may be a standby. So it counts as selected only if the selection leaves no node out.
pub(super) fn is_peer_selected(node: &Node, id: MemberId) -> bool {
    let state = node.member().current();
    match state.members().get(&id) {
        Some(member) => state.selection().publishes(member.machine),
        None => state.selection().published.is_empty(),
    }
}

/// Returns whether this node is selected, on standby, or replaced by a swap. Returns
/// [`NodeStanding::Independent`] if it is not a member. `mode` is its `[cluster.hydra] mode`.
pub(super) fn standing(cluster: Option<(&Node, &State)>, mode: HydraMode) -> NodeStanding {
    let Some((node, state)) = cluster else { return NodeStanding::Independent };
    let member = state.members().get(&node.member().id());
    let selection = state.selection();
    let is_auto = mode == HydraMode::Auto;
    match member.map(|member| member.machine) {
        None => NodeStanding::Independent,
        Some(machine) if selection.publishes(machine) => NodeStanding::Selected,
        Some(machine) if selection.replaced.contains(&machine) => {
            NodeStanding::Replaced { is_auto }
        }
        Some(_) if node.may_flood_follow() => NodeStanding::StandbyInFlood,
        Some(_) => NodeStanding::Standby { is_auto },
    }
}

/// Whether a swap has just replaced this node, so that it is about to close its published points.
/// The points stay open if descriptors still lead clients to this node (`is_found_here`).
pub(super) fn is_closing_points(service: &ServiceShared) -> bool {
    service.peer_state.is_just_replaced(clock::now())
        && !service.service.table.is_found_here()
        && service
            .service
            .table
            .local_instances()
            .iter()
            .any(|local| local.role() == Role::Replaced)
}

/// Record whether the descriptors at the HSDirs still list this node, and retire this node's points
/// once it is no longer selected.
pub(super) fn follow_hsdirs(
    service: &ServiceShared,
    cluster: Option<(&Node, &State)>,
    grace: &mut Grace,
) {
    let Some((node, state)) = cluster else { return service.peer_state.note_hsdirs(None, false) };
    let selection = state.selection();
    // `last_round` is the log index at which descriptors were last announced. `published_since` is
    // the log index at which the set of selected nodes last changed.
    let hsdirs_have_selection = || {
        let last_round = state.published().last_round(&service.publisher.borrow().live_keys);
        last_round > selection.published_since
            && node.is_accepted(&service.onion, selection.changed)
    };
    // `Leaving`: HSDirs may still have descriptors with this node's points. `Left`: HSDirs have
    // accepted descriptors without those points. Even new descriptors list this node
    // (`is_found_here`) if no selected node has points.
    let visibility = if is_selected(state, node.member().id()) {
        Visibility::Selected
    } else if hsdirs_have_selection() && !service.service.table.is_found_here() {
        Visibility::Left
    } else {
        Visibility::Leaving
    };
    let accepted = has_uploaded(service, state).then_some(selection.changed);
    service.peer_state.note_hsdirs(accepted, visibility == Visibility::Left);
    // The grace period is the time for which this node's old points stay open.
    let delay = grace.poll(visibility, selection, state.members().len());
    // After a swap there is no grace period: Hydra closes the points.
    if let Some(delay) = delay.filter(|_| !service.peer_state.standing().is_replaced()) {
        tracing::info!(
            service = service.name(),
            "this node's turn is over: its published introduction points close in {} s",
            delay.as_secs()
        );
        service.service.table.retire_points(clock::now() + delay);
    }
}

/// Whether this node has published the current selection for a service. That is so if, for each
/// current time period:
///
/// * this node built the cluster's latest descriptor;
/// * that descriptor lists only selected nodes;
/// * at least half of the HSDirs that clients ask have accepted it.
fn has_uploaded(service: &ServiceShared, state: &State) -> bool {
    let publisher = service.publisher.borrow();
    let own_descriptors = &publisher.descriptors;
    let is_done = |descriptor: &LiveDescriptor| {
        descriptor.is_accepted()
            && descriptor
                .instances()
                .all(|instance| service.service.table.is_machine_selected(instance))
    };
    let mut latest =
        publisher.live_keys.iter().filter_map(|key| state.published().of(Name32(*key)));
    !own_descriptors.is_empty()
        && own_descriptors.iter().all(is_done)
        && latest.all(|entry| {
            own_descriptors.iter().any(|descriptor| descriptor.revision == entry.counter)
        })
}

impl LocalNode {
    /// Replace the node `name` with a standby, and wait until HSDirs have accepted the new
    /// descriptors.
    pub(super) async fn swap(&self, name: &str) -> Result<(), CommandError> {
        let node = self.membership.node()?;
        let timeout = Duration::from_secs(limits::CLUSTER_SWAP_SECONDS_MAX);
        let deadline = tokio::time::Instant::from_std(clock::now() + timeout);
        let index = self.membership.replace(name).await?;
        let mut states = node.member().state();
        let accepted = async {
            // The swap of a node that is not published changes no descriptor.
            let state = states.wait_for(|state| state.last() >= index).await;
            let index = state.map_or(index, |state| index.min(state.selection().published_since));
            while !self.has_announced_after(&node, index, |onion| node.is_accepted(onion, index)) {
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::time::timeout_at(deadline, accepted).await.map_err(|_| CommandError::NotPublished)
    }

    /// Whether the cluster has announced new descriptors after log index `index`, for every service
    /// that it publishes. To *announce* descriptors is to record them in the Raft log before their
    /// upload. In addition, `is_done` must return true for each such service's address.
    fn has_announced_after(&self, node: &Node, index: u64, is_done: impl Fn(&str) -> bool) -> bool {
        let state = node.member().current();
        let ledger = state.published();
        let mut has_published_service = false;
        for service in self.keys.registry.cluster_wide() {
            // The service's blinded keys. The list is empty if this node does not know them.
            let keys = service.publisher.borrow().live_keys.clone();
            if keys.is_empty() || keys.iter().any(|key| ledger.of(Name32(*key)).is_some()) {
                if ledger.last_round(&keys) <= index || !is_done(&service.onion) {
                    return false;
                }
                has_published_service = true;
            }
        }
        has_published_service
    }

    /// Hydra's status for the cluster: which `members` are standbys, and which were replaced after
    /// a flood.
    pub(super) fn hydra_status(&self, node: &Node, members: &[NodeStatus]) -> NodesHydraStatus {
        let swap = node.last_swap();
        let replicated = node.member().current();
        let timeout = Duration::from_secs(limits::CLUSTER_SWAP_SECONDS_MAX);
        let is_under_way = |swap: &SeenSwap| {
            clock::wall().duration_since(swap.at).is_ok_and(|since| since < timeout)
                && !self.has_announced_after(node, swap.index, |_| true)
        };
        let names_where = |predicate: &dyn Fn(&&NodeStatus) -> bool| -> Vec<String> {
            members.iter().filter(predicate).map(|member| member.node.clone()).collect()
        };
        let is_ready_standby = |member: &&NodeStatus| {
            !member.named && !member.flooded && member.state == NodeState::Serving
        };
        let standby = names_where(&is_ready_standby);
        let awaits_points = |member: &NodeStatus| {
            let record = replicated.members().get(&member.member);
            member.state == NodeState::Joining
                && record
                    .is_some_and(|each| replicated.selection().replaced.contains(&each.machine))
        };
        // `kept` is the reason why the leader has not replaced a flooded node.
        let state = match node.kept() {
            _ if swap.as_ref().is_some_and(is_under_way) => HydraState::Swapping,
            Some(Kept::All) => HydraState::All,
            Some(Kept::NoStandby) => HydraState::NoStandby,
            Some(Kept::Exhausted) => HydraState::Exhausted,
            _ if !members.iter().any(|member| member.flooded) => HydraState::Calm,
            _ if standby.is_empty()
                && members.iter().any(|member| member.named && member.flooded) =>
            {
                HydraState::NoStandby
            }
            _ => HydraState::Attack,
        };
        let mut status = NodesHydraStatus::default();
        status.mode = self.hydra_mode;
        status.state = state;
        status.swaps_total = replicated.selection().swaps;
        status.last_swap_at = swap.map(|seen| rfc3339(seen.at));
        status.out =
            names_where(&|member| !member.named && (member.flooded || awaits_points(member)));
        status.standby = standby;
        status
    }

    /// Roulette's level, and the nodes that are selected now.
    pub(super) fn roulette(&self) -> RouletteStatus {
        let Ok(node) = self.membership.node() else { return RouletteStatus::default() };
        let state = node.member().current();
        let selection = state.selection();
        let (level, next_draw) = node.level();
        let selected =
            state.members().values().filter(|member| selection.publishes(member.machine));
        let mut status = RouletteStatus::default();
        status.level = level;
        status.state = match level {
            RouletteLevel::Off => RouletteState::Off,
            _ if selection.published.is_empty() => RouletteState::PoolTooSmall,
            // The next epoch is postponed until enough nodes can be drawn, and can agree on
            // that.
            _ if node.is_put_off() || !node.has_quorum() => RouletteState::PutOff,
            _ => RouletteState::Running,
        };
        status.epoch = selection.epoch;
        status.named = selected.map(|member| member.name.clone()).collect();
        status.next_at = next_draw.map(rfc3339);
        status
    }
}
