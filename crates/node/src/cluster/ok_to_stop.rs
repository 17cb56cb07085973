//! Answers `cluster ok-to-stop`: whether the other nodes would serve and publish without this one,
//! and would give it its keys back. The status warns of the keys by the same rule.

use std::collections::{BTreeMap, BTreeSet};

use rustbalance_cluster::command::{MemberId, Name32};
use rustbalance_cluster::keys::vault::{KeysRisk, LocalKeys as _, LocalService};
use rustbalance_cluster::node::Node;
use rustbalance_cluster::protocol::Unable;
use rustbalance_cluster::protocol::vault::WriteState;
use rustbalance_policy::standing::BackendStanding;
use rustbalance_status::KeyOnDisk;

use super::hand_over::other_servers;
use super::local_node::LocalNode;
use super::removals::ClusterCommandError;

/// Why this node should not stop now, and the remedy.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("service {0:?}: {1}")]
    Keys(String, KeysRisk),
    #[error(
        "service {0:?}: no other node serves all its ports; wait for one, or see \
         `rustbalance cluster status`"
    )]
    NoServer(String),
    #[error("no other node can publish; wait for one, or see `rustbalance cluster status`")]
    NoPublisher,
    #[error(
        "only {staying} of {known} nodes would remain, which is no majority; wait for the missing \
         nodes, or evict those that will not return"
    )]
    NoMajority { staying: usize, known: usize },
    #[error("this node sees no majority or no leader; wait, or see `rustbalance cluster status`")]
    NoQuorum,
    #[error("a change is NOT STORED on this node yet, and would be lost; check its disk")]
    NotStored,
}

impl LocalNode {
    /// Succeeds if this node may stop now. Must run on the cluster's thread.
    pub(super) async fn ok_to_stop(&self) -> Result<(), ClusterCommandError> {
        let node = self.membership.node()?;
        let staying = self.staying_members(&node).into_values().collect();
        let senders = self.vault.refresh_reports(&staying).await;
        let mut obstacles = self.key_obstacles(&senders, |_| true);
        obstacles.extend(self.serving_obstacles(&node, &senders));
        let disk = self.vault.disk_of(self.membership.identity());
        if disk.is_some_and(|disk| disk.write != WriteState::Stored) {
            obstacles.push(Obstacle::NotStored);
        }
        if obstacles.is_empty() {
            return Ok(());
        }
        Err(ClusterCommandError::NotOkToStop(obstacles.iter().map(Obstacle::to_string).collect()))
    }

    /// Returns a sentence for each service whose keys a restart of this node would leave locked.
    pub(super) fn key_warnings(&self) -> Vec<String> {
        let obstacles = self.key_obstacles(&self.vault.known_machines(), KeysRisk::needs_warning);
        obstacles.iter().map(Obstacle::to_string).collect()
    }

    fn key_obstacles(
        &self,
        senders: &BTreeSet<Name32>,
        is_wanted: fn(&KeysRisk) -> bool,
    ) -> Vec<Obstacle> {
        let mut services = self.keys.local_services();
        services.retain(|service| service.is_sealed && !self.opens_by_itself(service));
        let obstacle = |service: LocalService| {
            let risk = self.vault.restart_risk(&service, senders).filter(is_wanted)?;
            Some(Obstacle::Keys(service.name, risk))
        };
        services.into_iter().filter_map(obstacle).collect()
    }

    /// Whether a start opens the service's sealed file without the operator and the other nodes.
    fn opens_by_itself(&self, service: &LocalService) -> bool {
        let vault = &self.keys.vault;
        vault.unlocker().is_unattended()
            && self.keys.registry.cluster_wide().iter().any(|shared| {
                shared.onion == service.onion
                    && !shared.is_locked()
                    && vault.key_on_disk(shared) == Some(KeyOnDisk::Sealed)
            })
    }

    /// Returns why visitors would not be served by the machines that have just `answered`.
    fn serving_obstacles(&self, node: &Node, answered: &BTreeSet<Name32>) -> Vec<Obstacle> {
        let mut members = self.staying_members(node);
        members.retain(|_, machine| answered.contains(machine));
        let mut peers = node.live_peers();
        peers.retain(|id, _| members.contains_key(id));
        let mut services = self.configured_services();
        services.retain(|service| {
            // An untried standby gets no request until this node has stopped.
            let mut servers = other_servers(&peers, &service.onion);
            servers.all(|served| served.standing >= BackendStanding::Silent)
        });
        let names = services.iter().map(|service| service.name().to_owned());
        let mut obstacles = Vec::from_iter(names.map(Obstacle::NoServer));
        let mut reports = members.keys().map(|id| node.report(*id));
        if !reports.any(|report| report.cannot_publish.is_none() && report.signs > 0) {
            obstacles.push(Obstacle::NoPublisher);
        }
        let staying = BTreeSet::from_iter(members.values()).len();
        let known = self.vault.known_machines().len();
        if !node.has_quorum() {
            obstacles.push(Obstacle::NoQuorum);
        } else if 2 * staying <= known && staying + 1 < known {
            // Of two nodes one may stop, since it takes its vote with it.
            obstacles.push(Obstacle::NoMajority { staying, known });
        }
        obstacles
    }

    /// Returns the members on other machines that answer and are not leaving, with their machines.
    fn staying_members(&self, node: &Node) -> BTreeMap<MemberId, Name32> {
        let state = node.member().current();
        let ids = node.live_peers().into_keys();
        let ids = ids.filter(|id| node.report(*id).cannot_publish != Some(Unable::Leaves));
        let members = ids.filter_map(|id| Some((id, state.members().get(&id)?.machine)));
        members.filter(|(_, machine)| *machine != self.membership.identity()).collect()
    }
}
