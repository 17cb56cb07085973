//! Builds the cluster's part of the status document, from this node's copy of the replicated state
//! and from the other nodes' reports.
//!
//! `Serves` is a node's report on its services. A node is *selected* (`named` in the status) if the
//! descriptors are to list its introduction points. An *island* is a node that is cut off from the
//! majority of its cluster.

use std::sync::Arc;

use data_encoding::HEXLOWER;
use rustbalance_cluster::command::{MemberId, Name32};
use rustbalance_cluster::keys::vault::LocalKeys as _;
use rustbalance_cluster::member::Serves;
use rustbalance_cluster::membership::MembershipStage;
use rustbalance_cluster::node::Node;
use rustbalance_cluster::protocol::vault::{StoredKeys, WriteState};
use rustbalance_cluster::protocol::{Served, Unable};
use rustbalance_cluster::state::{MemberRecord, State};
use rustbalance_status::{
    ClusterDescriptor, ClusterStatus, KeyOnDisk, KeysState, NodeRole, NodeState, NodeStatus,
};
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::role::Role;
use rustbalance_types::stage::Stage;
use rustbalance_vault::ServiceKeys;

use super::local_node::LocalNode;
use super::selection;
use crate::health::standing;
use crate::services::registry::ServiceShared;

/// Returns the name of the node that the cluster has chosen to publish descriptors. Returns `None`
/// if there is no such node, if that node lacks the keys to sign for any service, or if there is no
/// quorum that could renew its permit.
pub(super) fn publisher(node: &Node, state: &State) -> Option<String> {
    let holder = state.publisher().filter(|_| node.has_quorum())?.holder;
    let report = node.report(holder);
    let lacks_keys = matches!(report.cannot_publish, Some(Unable::NoCredentials | Unable::NoKeys));
    let member = state.members().get(&holder).filter(|_| !lacks_keys || report.signs > 0);
    member.map(|member| member.name.clone())
}

/// Returns the number of instances that this node reports for a service: those `with_points`, or,
/// if it offers no point, those that should serve.
pub(super) fn reported_instances(service: &ServiceShared, with_points: u16) -> u16 {
    if with_points > 0 {
        return with_points;
    }
    let locals = service.service.table.local_instances();
    let wanted = locals
        .iter()
        .filter(|local| local.role() == Role::Published && local.entry.stage() == Stage::Serves);
    let without_points = service.service.table.instances_without_points().len();
    u16::try_from(wanted.count() + without_points).unwrap_or(u16::MAX)
}

/// How many instances of a service run on members that are selected for the descriptors, but do not
/// answer or offer no point.
pub(super) fn silent_instances(node: &Node, service: &ServiceShared) -> usize {
    let state = node.member().current();
    let live_peers = node.live_peers();
    let reports = node.member().served().borrow().clone();
    let externals = service.service.table.external_instances();
    // A silent member remains one of the service's external instances until the next poll, and is
    // counted with those. Count it here only after that poll, so that it is not counted twice.
    let is_no_instance = |member: &MemberRecord| {
        externals.iter().all(|external| external.config.label != member.name)
    };
    let is_selected_and_no_instance = |id: &MemberId| {
        state.members().get(id).is_some_and(is_no_instance) && selection::is_selected(&state, *id)
    };
    let mut instances = 0;
    for (id, serves) in reports.iter().filter(|(id, _)| is_selected_and_no_instance(id)) {
        let served = serves.iter().find(|served| served.onion == service.onion);
        let silent =
            served.filter(|served| !live_peers.contains_key(id) || served.points.is_empty());
        instances += silent.map_or(0, |served| usize::from(served.instances));
    }
    instances
}

/// Returns the status text that says why a node cannot publish or serve; `None` without a problem.
/// `shortfall` is the text about a protection, a service or a port that the node lacks.
fn problem_text<'a>(
    unable: Option<Unable>,
    is_locked: bool,
    serves: Option<&Serves>,
    shortfall: Option<&'a str>,
) -> Option<&'a str> {
    let takes_no_clients =
        serves.is_some_and(|serves| serves.iter().any(|served| served.percent == 0));
    Some(match unable {
        _ if is_locked => "its keys are locked; `rustbalance status` on that node says what to do",
        Some(Unable::NoKeys) => "it has no keys; give it a ticket of `cluster ticket --grant`",
        Some(Unable::NoCredentials) => "its credentials do not cover this time period",
        Some(Unable::Clock | Unable::Behind) => "its clock is wrong",
        Some(Unable::Offline) => "it has no Tor directory, or reaches no guard",
        Some(Unable::Disk) => "it cannot write to its state directory",
        Some(Unable::Other) => "it cannot publish",
        Some(Unable::Leaves) => return None,
        None if takes_no_clients && shortfall.is_none() => {
            "it takes no clients: a port has no backend, or memory is short"
        }
        None => shortfall.or_else(|| {
            standing::problem_text(serves?.iter().map(|served| served.standing).max()?)
        })?,
    })
}

/// Whether a published node has points of a service, and can serve their clients or pass them to a
/// node that can. `offers` has each live node's report, and whether that node is published.
fn is_served(offers: &[(&Served, bool)]) -> bool {
    let with_points = || offers.iter().filter(|(served, _)| !served.points.is_empty());
    with_points().any(|(_, is_published)| *is_published)
        && with_points().any(|(served, _)| served.percent > 0 && served.standing.serves())
}

fn member_role(node: &Node) -> NodeRole {
    if !node.has_quorum() {
        NodeRole::Island
    } else if node.leads() {
        NodeRole::Leader
    } else if node.votes() {
        NodeRole::Voter
    } else {
        NodeRole::Learner
    }
}

impl LocalNode {
    /// Adds the latest changes of the selection to the history, and logs each of them.
    pub(super) fn update_history(&self, node: &Node) {
        let member = node.member();
        let now = clock::unix_time().as_secs();
        // Read the state under the lock, so that no caller presents an older state after a newer.
        let mut history = self.history.lock();
        let events = history.poll(member.cluster_id(), member.id(), &member.current(), now);
        drop(history);
        for event in events {
            tracing::info!("{event}");
        }
    }

    /// Returns the status of the cluster, as this node knows it.
    pub(super) fn status(&self) -> ClusterStatus {
        let mut status = ClusterStatus::default();
        status.node = self.membership.name().to_owned();
        status.islands_total = self.membership.islands_total();
        status.wrong_frames_total = self.membership.wrong_frames_total();
        status.trouble = self.listen_error.borrow().clone();
        status.services_without_keys = self.keys.services_without_keys();
        let (role, member) = match &*self.membership.stage().borrow() {
            MembershipStage::Outside => (NodeRole::Outside, None),
            MembershipStage::Gathering => (NodeRole::Island, None),
            MembershipStage::Member(node) => (member_role(node), Some(Arc::clone(node))),
        };
        status.role = role;
        if role != NodeRole::Outside {
            status.key_warnings = self.key_warnings();
        }
        if role == NodeRole::Island && member.is_none() {
            status.remembered = self.membership.remembered_names();
        }
        if let Some(node) = member {
            self.add_membership(&mut status, &node);
            // `status` may show a change that the next poll has yet to see.
            self.update_history(&node);
        }
        status.events = self.history.lock().events();
        status
    }

    /// Adds the fields that only a member knows, all from one copy of the replicated state.
    fn add_membership(&self, status: &mut ClusterStatus, node: &Node) {
        let member = node.member();
        let state = member.current();
        let (next_draw, takeovers_total) = node.turns();
        status.id = Some(HEXLOWER.encode(&member.cluster_id()));
        status.member = Some(member.id());
        status.quorum = node.has_quorum();
        status.publisher = publisher(node, &state);
        status.token = state.publisher().map(|lease| lease.token);
        status.next_draw_at = next_draw.map(rfc3339);
        status.takeovers_total = takeovers_total;
        status.members = self.members(node, &state);
        let lease = state.publisher().filter(|_| status.publisher.is_some());
        for member in &mut status.members {
            member.publishes = lease.is_some_and(|lease| lease.holder == member.member);
        }
        status.hydra = self.hydra_status(node, &status.members);
        let absent = self.membership.absent_names(member);
        status.lost = absent.lost;
        status.away = absent.away;
        status.published = self.published_revisions(&state);
        status.unserved = self.unserved(node, &state);
    }

    /// Returns the names of the services that no published node can serve.
    fn unserved(&self, node: &Node, state: &State) -> Vec<String> {
        let mut serves = node.live_peers();
        serves.insert(node.member().id(), node.serves());
        let mut names = Vec::new();
        for service in self.keys.registry.cluster_wide() {
            let offers = serves.iter().filter_map(|(id, report)| {
                let served = report.iter().find(|served| served.onion == service.onion)?;
                Some((served, selection::is_selected(state, *id)))
            });
            if !is_served(&Vec::from_iter(offers)) {
                names.push(service.name().to_owned());
            }
        }
        names
    }

    /// Returns the status of each member.
    fn members(&self, node: &Node, state: &State) -> Vec<NodeStatus> {
        let member = node.member();
        // The services of the live peers, and of this node.
        let mut serves = node.live_peers();
        serves.insert(member.id(), node.serves());
        let clocks = member.clocks();
        let local_services = self.keys.local_services();
        let is_locked_here = local_services.iter().any(|local| {
            matches!(*local.keys, ServiceKeys::Locked(_))
                && !local.keys.has_borrowed_credentials(clock::wall())
        });
        let mut shortfalls = self.missing_ports(node);
        shortfalls.extend(self.missing_protections(node));
        let status_of = |(id, record): (&MemberId, &MemberRecord)| {
            let served = serves.get(id);
            let report = node.report(*id);
            let services = served.iter().flat_map(|list| list.iter());
            let points = services.map(|service| service.points.len() as u64).sum();
            let traffic = served.and_then(|_| member.traffic(*id));
            let is_locked = if *id == member.id() {
                Some(is_locked_here)
            } else {
                served.and_then(|_| self.vault.is_peer_locked(record.machine))
            };
            let shortfall = shortfalls.get(id).map(String::as_str);
            let reason =
                problem_text(report.cannot_publish, is_locked == Some(true), served, shortfall);
            let mut status = NodeStatus::default();
            status.node = record.name.clone();
            status.member = *id;
            status.state = match (served, points) {
                _ if report.cannot_publish == Some(Unable::Leaves) => NodeState::Leaving,
                (None, _) => NodeState::Suspect,
                (Some(_), 0) => NodeState::Joining,
                (Some(_), _) => NodeState::Serving,
            };
            status.points = points;
            status.skew_ms = clocks.get(id).map(|(_, skew_ms)| *skew_ms);
            status.heard_ms =
                member.silence(*id).and_then(|ago| u64::try_from(ago.as_millis()).ok());
            status.named = selection::is_selected(state, *id);
            status.flooded = report.flooded;
            status.keys = match (is_locked, report.cannot_publish) {
                (Some(true), _) => Some(KeysState::Locked),
                (_, Some(Unable::NoKeys | Unable::NoCredentials)) => Some(KeysState::Missing),
                (is_locked, _) => is_locked.map(|_| KeysState::Open),
            };
            status.reason = reason.map(str::to_owned).or_else(|| member.warning(*id));
            status.bytes_in_per_second = traffic.map(|(from_clients, _)| from_clients);
            status.bytes_out_per_second = traffic.map(|(_, to_clients)| to_clients);
            if let Some(disk) = self.vault.disk_of(record.machine) {
                status.unstored = disk.write == WriteState::Failed;
                status.key_on_disk = Some(match disk.keys {
                    StoredKeys::None => KeyOnDisk::None,
                    StoredKeys::Sealed => KeyOnDisk::Sealed,
                    StoredKeys::Plain => KeyOnDisk::Plain,
                });
            }
            status
        };
        state.members().iter().map(status_of).collect()
    }

    /// Returns the last revision counter that was announced to the cluster, for each current time
    /// period of each service.
    fn published_revisions(&self, state: &State) -> Vec<ClusterDescriptor> {
        let mut descriptors = Vec::new();
        for service in self.keys.registry.served() {
            let publisher = service.publisher.borrow();
            let periods = publisher.live.into_iter().flat_map(|live| live.periods());
            for (period, key) in periods.zip(&publisher.live_keys) {
                let Some(last) = state.published().of(Name32(*key)) else { continue };
                let mut descriptor = ClusterDescriptor::default();
                descriptor.service = service.name().to_owned();
                descriptor.period = period.interval_num();
                descriptor.revision = last.counter;
                descriptors.push(descriptor);
            }
        }
        descriptors
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_policy::standing::BackendStanding::{
        self, Answers, Silent, Unreachable, Untried,
    };

    use super::{Served, is_served};

    fn offer(points: usize, percent: u8, standing: BackendStanding) -> Served {
        Served {
            onion: String::new(),
            instances: 1,
            percent,
            congestion_control: true,
            usual_introductions: 0,
            accepted: None,
            lacks_points: false,
            pow_effort: None,
            doubts_backends: false,
            standing,
            points: vec![String::new(); points],
        }
    }

    #[test]
    fn a_service_needs_a_published_node_with_points_and_any_node_with_a_backend() {
        for (published, standby, expected) in [
            (offer(3, 100, Answers), offer(0, 0, Unreachable), true),
            (offer(3, 100, Silent), offer(3, 100, Answers), true),
            (offer(0, 100, Answers), offer(3, 100, Answers), false),
            (offer(3, 100, Silent), offer(3, 100, Untried), false),
            (offer(3, 100, Unreachable), offer(3, 0, Answers), false),
        ] {
            let offers = [(&published, true), (&standby, false)];
            assert_eq!(is_served(&offers), expected, "{offers:?}");
        }
    }
}
