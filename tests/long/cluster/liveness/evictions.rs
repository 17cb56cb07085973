//! An eviction holds, whichever node has missed it.

use kit::cluster::{Cluster, Keys, NAMES, agreed, fetch, taken};
use kit::{Config, Place, Process, clock, fetch_page};

use super::{DrawnCluster, RECOVERY_SECONDS_MAX};
use crate::cluster::has_role;
use crate::cluster::partition::{between, between_ports, drop_packets};
use crate::common::{full_lab, launch_again, new_client};

/// Returns whether a node knows exactly the members a, c and d, and misses none.
fn is_whole(node: &Process) -> bool {
    let cluster = node.cluster();
    let members = cluster["members"].as_array().into_iter().flatten();
    let mut names = Vec::from_iter(members.filter_map(|member| member["node"].as_str()));
    names.sort_unstable();
    let is_empty = |list: &str| cluster[list].as_array().is_none_or(Vec::is_empty);
    names == [NAMES[0], NAMES[2], NAMES[3]] && is_empty("lost") && is_empty("away")
}

#[test]
fn a_node_that_has_missed_a_replacement_boots_first_and_undoes_nothing() {
    let lab = full_lab();
    let mut nodes = Cluster::start(&lab, 3, Keys::Granted);
    nodes[2].stop(60);
    let config = Config::new().with("drain_s = 3").node(3, "cluster", kit::free_address());
    nodes.push(config.launch(&lab, &Place::new()));
    agreed(&nodes, "the new node answers", || has_role(&nodes[3], "outside"));
    nodes[3].expect(nodes[0].try_admit(&nodes[3], "--grant master"));
    agreed(&nodes, "the new node votes", || has_role(&nodes[3], "voter"));
    nodes[1].kill();
    nodes[0].ask(["cluster", "evict", NAMES[1]]);
    nodes[0].kill();
    nodes[3].kill();

    launch_again(&lab, &mut nodes[2]);
    agreed(&nodes, "the stale node founds a cluster", || has_role(&nodes[2], "leader"));
    [1, 0, 3].into_iter().for_each(|number| launch_again(&lab, &mut nodes[number]));
    agreed(&nodes, "the evicted node is outside", || has_role(&nodes[1], "outside"));
    let others = [0, 2, 3];
    agreed(&nodes, "the others are one cluster", || others.iter().all(|at| is_whole(&nodes[*at])));
    agreed(&nodes, "one publishes", || nodes.iter().any(|node| taken(node) > Some(0)));
    others.into_iter().for_each(|number| nodes[number].wait_until_ready());
    fetch(&new_client(&lab, "visitor"), &nodes);
    assert!(has_role(&nodes[1], "outside"));
}

/// Cuts a standby off, and evicts it once it has a cluster of its own. Then the others lose their
/// web server until it has taken over. Returns the standby.
fn let_an_evicted_node_take_over(cluster: &DrawnCluster) -> usize {
    let nodes = &cluster.nodes;
    let evicted = cluster.standbys()[0];
    let others = Vec::from_iter((0..3).filter(|node| *node != evicted));
    let partition = between_ports(nodes, &between(&[&[evicted], &others]));
    drop_packets(&partition);
    agreed(nodes, "the standby is cut off", || has_role(&nodes[evicted], "island"));
    agreed(nodes, "the standby founds a cluster", || has_role(&nodes[evicted], "leader"));
    nodes[others[0]].ask(["cluster", "evict", NAMES[evicted]]);

    let before = taken(&nodes[evicted]);
    drop_packets(&[cluster.packets_to_backend(&others), partition].concat());
    let has_published = || taken(&nodes[evicted]) > before;
    cluster.wait_until("the evicted node takes over", 2 * RECOVERY_SECONDS_MAX, has_published);
    evicted
}

/// Switches a node off, repairs everything else, and waits until a new visitor is served.
fn recovers_without(cluster: &DrawnCluster, evicted: usize) {
    let began = clock::now();
    cluster.cut_power(&[evicted]);
    let is_served = || fetch_page(&cluster.newcomer(), &cluster.onion).ok();
    cluster.wait_until("a new visitor is served", RECOVERY_SECONDS_MAX, is_served);
    println!("served again after {:.0?}", clock::since(began));
}

#[test]
fn an_evicted_node_that_has_taken_over_is_switched_off() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    let evicted = let_an_evicted_node_take_over(&cluster);
    recovers_without(&cluster, evicted);
}

#[test]
fn an_evicted_node_that_has_taken_over_leaves_when_the_partition_heals() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    let evicted = let_an_evicted_node_take_over(&cluster);
    drop_packets(&[]);
    let nodes = &cluster.nodes;
    agreed(nodes, "the evicted node is outside", || has_role(&nodes[evicted], "outside"));
    recovers_without(&cluster, evicted);
}
