//! Evictions and locks that reach some nodes late, or that bear the date of a wrong clock.

use std::sync::Arc;

use rustbalance_types::clock;
use rustbalance_vault::MasterKey;
use tempfile::TempDir;

use super::{TestNode, address, call_all, copy_of};
use crate::keys::vault::record::VaultRecord;
use crate::keys::vault::{ClusterVault, LockOrWipe};
use crate::link::tests::identity;
use crate::ticket::PeerEndpoint;

const MONTH_MS: u64 = 30 * 24 * 3600 * 1000;

/// A node whose vault handles whole reports.
struct ReportingNode {
    number: u8,
    vault: Arc<ClusterVault>,
    onion: String,
    _state_dir: TempDir,
}

impl ReportingNode {
    async fn hear(&self, other: &ReportingNode) {
        let report = other.vault.report(self.vault.me());
        self.vault.process_report(other.vault.me(), &report, address(other.number)).await;
    }

    fn is_locked(&self) -> bool {
        self.vault.state().record.is_locked_by_command(&self.onion)
    }

    /// Gives `vault lock --cluster`, which reaches no other node yet.
    async fn lock_cluster(&self) {
        let at_ms = self.vault.state().lock_timestamp();
        self.vault.obey(LockOrWipe::Lock(false), at_ms).await.expect("the keys are sealed");
    }

    fn knows(&self, number: u8) -> bool {
        self.vault.known_machines().contains(&identity(number).public())
    }
}

/// Three nodes that have the master key, and have heard each other.
fn nodes() -> [ReportingNode; 3] {
    let master = MasterKey::generate();
    let nodes = [1, 2, 3].map(|number| TestNode::new(number, &master, copy_of(&master)));
    call_all(&nodes);
    nodes.map(|node| ReportingNode {
        onion: node.onion(),
        number: node.number,
        vault: Arc::new(node.vault),
        _state_dir: node.state_dir,
    })
}

async fn hear_all(nodes: &[ReportingNode]) {
    for _ in 0..2 {
        for node in nodes {
            for other in nodes.iter().filter(|other| other.number != node.number) {
                node.hear(other).await;
            }
        }
    }
}

#[tokio::test]
async fn a_node_that_has_missed_a_replacement_learns_of_it_and_undoes_nothing() {
    let [informed, evicted, stale] = nodes();
    informed.vault.membership.update(|stored| {
        stored.evictions.add(evicted.vault.me(), 1);
        let addresses = vec![address(4).to_string()];
        stored.endpoints.push(PeerEndpoint { machine: identity(4).public(), addresses });
    });
    informed.hear(&stale).await;
    stale.hear(&informed).await;
    for node in [&informed, &stale] {
        assert!(!node.knows(2) && node.knows(4));
    }
    assert_eq!(stale.vault.address_of(identity(4).public()), Some(address(4)));
}

#[tokio::test]
async fn a_node_is_not_informed_before_it_has_heard_the_machines_that_it_had_missed() {
    let [first, second, stale] = nodes();
    second.vault.membership.update(|stored| stored.known.push(identity(4).public()));
    stale.vault.state().forget_reports();
    stale.hear(&first).await;
    stale.hear(&second).await;
    assert!(!stale.vault.state().record.is_informed);
}

#[tokio::test]
async fn the_lock_of_a_machine_that_another_node_has_evicted_is_not_obeyed() {
    for is_evicted in [false, true] {
        let [informed, stale, sender] = nodes();
        if is_evicted {
            informed.vault.membership.update(|stored| stored.evictions.add(sender.vault.me(), 1));
        }
        stale.hear(&informed).await;
        sender.lock_cluster().await;
        stale.hear(&sender).await;
        assert_eq!(stale.is_locked(), !is_evicted);
    }
}

#[tokio::test]
async fn evictions_that_only_the_vaults_record_has_stored_hold() {
    let [upgraded, evicted, stale] = nodes();
    upgraded.vault.membership.update(|stored| {
        stored.endpoints.retain(|endpoint| endpoint.machine != evicted.vault.me());
    });
    // The third node has wiped its keys, and is still a member.
    let evicted_ms = [(evicted.vault.me(), 5), (stale.vault.me(), 6)].into();
    upgraded.vault.migrate(&mut VaultRecord { evicted: evicted_ms, ..Default::default() });
    upgraded.hear(&stale).await;
    assert!(!upgraded.knows(2) && upgraded.knows(3));
}

#[tokio::test]
async fn a_lock_reaches_all_nodes_after_a_clock_was_a_month_fast() {
    let nodes = nodes();
    nodes[0].vault.state().latest_ms = clock::unix_ms() + MONTH_MS;
    nodes[0].vault.note_unlock();
    hear_all(&nodes).await;
    nodes[1].lock_cluster().await;
    hear_all(&nodes).await;
    assert!(nodes.iter().all(ReportingNode::is_locked));
    nodes[2].vault.note_unlock();
    hear_all(&nodes).await;
    assert!(!nodes.iter().any(ReportingNode::is_locked));
}

#[tokio::test]
async fn an_unlock_does_not_lift_a_lock_that_it_has_not_heard_of() {
    let nodes = nodes();
    nodes[0].vault.state().latest_ms = clock::unix_ms() + MONTH_MS;
    nodes[0].lock_cluster().await;
    nodes[0].vault.note_unlock();
    nodes[1].lock_cluster().await;
    hear_all(&nodes).await;
    assert!(nodes.iter().all(ReportingNode::is_locked));
}

#[tokio::test]
async fn an_unlock_lifts_a_lock_for_which_a_repeated_one_stands() {
    let nodes = nodes();
    nodes[0].lock_cluster().await;
    hear_all(&nodes).await;
    nodes[0].lock_cluster().await;
    // A restart.
    nodes[0].vault.state().forget_reports();
    nodes[0].vault.note_unlock();
    hear_all(&nodes).await;
    assert!(!nodes.iter().any(ReportingNode::is_locked));
}

#[tokio::test]
async fn a_lock_stays_lifted_if_the_record_of_its_unlock_lists_none() {
    let nodes = nodes();
    nodes[0].lock_cluster().await;
    hear_all(&nodes).await;
    nodes[0].vault.note_unlock();
    let mut record = nodes[0].vault.state().record.clone();
    record.lifted.clear();
    record.is_migrated = false;
    nodes[0].vault.migrate(&mut record);
    nodes[0].vault.state().record = record;
    hear_all(&nodes).await;
    assert!(!nodes.iter().any(ReportingNode::is_locked));
}

#[tokio::test]
async fn a_node_that_has_missed_further_locks_and_unlocks_locks_no_one_again() {
    let nodes = nodes();
    nodes[0].lock_cluster().await;
    hear_all(&nodes).await;
    nodes[0].vault.note_unlock();
    nodes[0].lock_cluster().await;
    nodes[0].vault.note_unlock();
    hear_all(&nodes).await;
    assert!(!nodes.iter().any(ReportingNode::is_locked));
}
