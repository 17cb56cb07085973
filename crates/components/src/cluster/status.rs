//! The cluster, as this node knows it, for the status document.

use std::sync::Arc;

use rustbalance_admin::status::{
    ClusterDescriptor, ClusterStatus, KeysState, NodeRole, NodeState, NodeStatus,
};
use rustbalance_cluster::command::{MemberId, Name32};
use rustbalance_cluster::keys::vault::LocalKeys as _;
use rustbalance_cluster::member::Serves;
use rustbalance_cluster::membership::MembershipStage;
use rustbalance_cluster::node::Node;
use rustbalance_cluster::protocol::Unable;
use rustbalance_cluster::state::{MemberRecord, State};
use rustbalance_types::clock::rfc3339;
use rustbalance_vault::ServiceKeys;

use super::local_node::LocalNode;
use super::selection;
use crate::registry::ServiceShared;

/// The name of the node that holds the publish permit, unless it can sign nothing.
pub(super) fn publisher(node: &Node) -> Option<String> {
    let state = node.member().current();
    let holder = state.publisher()?.holder;
    let report = node.report(holder);
    let lacks_keys = matches!(report.cannot_publish, Some(Unable::NoCredentials | Unable::NoKeys));
    let member = state.members().get(&holder).filter(|_| !lacks_keys || report.signs > 0);
    member.map(|member| member.name.clone())
}

/// How many instances of a service run on members that are selected for the descriptors, but do not
/// answer.
pub(super) fn silent_instances(node: &Node, service: &ServiceShared) -> usize {
    let state = node.member().current();
    let live_peers = node.sisters();
    let reports = node.member().served().borrow().clone();
    let externals = service.service.external_instances();
    // Until the next poll, a silent member still counts as an external instance.
    let has_left = |member: &MemberRecord| {
        externals.iter().all(|external| external.config.label != member.name)
    };
    let is_selected_and_silent = |id: &MemberId| {
        let is_silent =
            !live_peers.contains_key(id) && state.members().get(id).is_some_and(has_left);
        is_silent && selection::is_selected(&state, *id)
    };
    let silent = reports.iter().filter(|(id, _)| is_selected_and_silent(id));
    silent
        .flat_map(|(_, serves)| serves.iter())
        .filter(|served| served.onion == service.onion)
        .map(|served| usize::from(served.instances))
        .sum()
}

/// The status text on why a node cannot publish or serve, with the remedy.
fn reason<'a>(
    unable: Option<Unable>,
    is_locked: bool,
    serves: Option<&Serves>,
    shortfall: Option<&'a str>,
) -> Option<&'a str> {
    let refuses = serves.is_some_and(|serves| serves.iter().any(|served| served.percent == 0));
    Some(match unable {
        _ if is_locked => "its keys are locked; `rustbalance status` on that node says what to do",
        Some(Unable::NoKeys) => "it has no keys; give it a ticket of `cluster ticket --grant`",
        Some(Unable::NoCredentials) => "its credentials do not cover this time period",
        Some(Unable::Clock | Unable::Behind) => "its clock is wrong",
        Some(Unable::Offline) => "it has no Tor directory",
        Some(Unable::Disk) => "it cannot write to its state directory",
        Some(Unable::Other) => "it cannot publish",
        Some(Unable::Leaves) => return None,
        None if refuses && shortfall.is_none() => {
            "it takes no clients: no backend is up, or memory is short"
        }
        None => shortfall?,
    })
}

impl LocalNode {
    pub(super) fn status(&self) -> ClusterStatus {
        let base = ClusterStatus {
            node: self.membership.name().to_owned(),
            islands_total: self.membership.islands_total(),
            wrong_frames_total: self.membership.wrong_frames_total(),
            trouble: self.listen_error.borrow().clone(),
            services_without_keys: self.keys.missing(),
            ..ClusterStatus::default()
        };
        let node = match &*self.membership.stage().borrow() {
            MembershipStage::Outside => return base,
            MembershipStage::Gathering => return ClusterStatus { role: NodeRole::Island, ..base },
            MembershipStage::Member(node) => Arc::clone(node),
        };
        let state = node.member().current();
        let (next_draw, takeovers_total) = node.turns();
        let members = self.members(&node, &state);
        let (cluster_id, _) = node.member().whose();
        ClusterStatus {
            hydra: self.hydra(&node, &members),
            id: Some(cluster_id.iter().map(|byte| format!("{byte:02x}")).collect()),
            member: Some(node.member().id()),
            role: match (node.leads(), node.votes()) {
                _ if !node.has_quorum() => NodeRole::Island,
                (true, _) => NodeRole::Leader,
                (false, true) => NodeRole::Voter,
                (false, false) => NodeRole::Learner,
            },
            quorum: node.has_quorum(),
            publisher: publisher(&node),
            token: state.publisher().map(|grant| grant.token),
            next_draw_at: next_draw.map(rfc3339),
            members,
            takeovers_total,
            lost: state.lost_names(),
            away: self.membership.away(&state),
            published: self.published(&state),
            ..base
        }
    }

    fn members(&self, node: &Node, state: &State) -> Vec<NodeStatus> {
        let member = node.member();
        // The services of the live peers, and of this node.
        let mut serves = node.sisters();
        serves.insert(member.id(), node.serves());
        let clocks = member.clocks();
        let own = self.keys.local_services();
        let is_locked_here = own.iter().any(|local| matches!(*local.keys, ServiceKeys::Locked(_)));
        let shortfalls = self.shortfalls(node);
        let status_of = |(id, record): (&MemberId, &MemberRecord)| {
            let served = serves.get(id);
            let report = node.report(*id);
            let points =
                served.iter().flat_map(|list| list.iter()).map(|entry| entry.points.len() as u64);
            let points = points.sum();
            let traffic = served.and_then(|_| member.traffic(*id));
            let is_locked = match *id == member.id() {
                true => Some(is_locked_here),
                false => served.and_then(|_| self.vault.is_locked_at(record.machine)),
            };
            let shortfall = shortfalls.get(id).map(String::as_str);
            NodeStatus {
                node: record.name.clone(),
                member: *id,
                state: match (served, points) {
                    _ if report.cannot_publish == Some(Unable::Leaves) => NodeState::Leaving,
                    (None, _) => NodeState::Suspect,
                    (Some(_), 0) => NodeState::Joining,
                    (Some(_), _) => NodeState::Serving,
                },
                points,
                skew_ms: clocks.get(id).map(|(_, skew_ms)| *skew_ms),
                heard_ms: member.silence(*id).and_then(|ago| u64::try_from(ago.as_millis()).ok()),
                named: selection::is_selected(state, *id),
                flooded: report.flooded,
                keys: match (is_locked, report.cannot_publish) {
                    (Some(true), _) => Some(KeysState::Locked),
                    (_, Some(Unable::NoKeys | Unable::NoCredentials)) => Some(KeysState::Missing),
                    (is_locked, _) => is_locked.map(|_| KeysState::Open),
                },
                reason: reason(report.cannot_publish, is_locked == Some(true), served, shortfall)
                    .map(str::to_owned),
                bytes_in_per_second: traffic.map(|(from_clients, _)| from_clients),
                bytes_out_per_second: traffic.map(|(_, to_clients)| to_clients),
            }
        };
        state.members().iter().map(status_of).collect()
    }

    /// The last announced revision for each live time period of each service.
    fn published(&self, state: &State) -> Vec<ClusterDescriptor> {
        let mut descriptors = Vec::new();
        for service in self.keys.served() {
            let publisher = service.publisher.borrow();
            let periods = publisher.live.into_iter().flat_map(|live| live.periods());
            for (period, key) in periods.zip(&publisher.live_keys) {
                let last = state.published().of(Name32(*key));
                descriptors.extend(last.map(|last| ClusterDescriptor {
                    service: service.name().to_owned(),
                    period: period.interval_num(),
                    revision: last.counter,
                }));
            }
        }
        descriptors
    }
}
