//! An eviction holds, whichever node has missed it.

use nix::sys::signal::Signal;
use rustbalance_lab::open_loop::fetch_page;
use rustbalance_lab::{Lab, Size, wait_until};
use rustbalance_types::clock;
use support::nodes::{Keys, NAMES, Node, agreed, cluster, fetch, taken};
use support::service::{Service, Spec};

use super::{DrawnCluster, RECOVERY_SECONDS_MAX};
use crate::cluster::partition::{between, between_ports, drop_packets, sent_by};

fn has_role(node: &Node, role: &str) -> Option<()> {
    (node.cluster()?["role"] == role).then_some(())
}

fn end(node: &mut Node, signal: Signal) {
    node.service.signal(signal);
    node.service.wait(60);
}

fn start(lab: &Lab, node: &mut Node) {
    node.service = Service::start_closed(lab, &node.spec, node.service.take_dir());
}

#[test]
fn a_node_that_has_missed_a_replacement_boots_first_and_undoes_nothing() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let (mut nodes, _key) = cluster(&lab, 3, Keys::Granted);
    end(&mut nodes[2], Signal::SIGTERM);
    nodes.push(Node::start(&lab, 3, "cluster", &[], &|_| Spec::default()));
    agreed(&nodes, "the new node answers", || has_role(&nodes[3], "outside"));
    let identity = nodes[3].order(&["identity"]);
    let ticket = nodes[0].order(&["ticket", "--grant", "master", "--for", identity.trim()]);
    nodes[3].order(&["join", ticket.trim()]);
    agreed(&nodes, "the new node votes", || has_role(&nodes[3], "voter"));
    end(&mut nodes[1], Signal::SIGKILL);
    nodes[0].order(&["evict", NAMES[1]]);
    [0, 3].into_iter().for_each(|number| end(&mut nodes[number], Signal::SIGKILL));

    start(&lab, &mut nodes[2]);
    agreed(&nodes, "the stale node founds a cluster", || has_role(&nodes[2], "leader"));
    [1, 0, 3].into_iter().for_each(|number| start(&lab, &mut nodes[number]));
    agreed(&nodes, "the evicted node is outside", || has_role(&nodes[1], "outside"));
    let is_whole = |number: &usize| {
        let cluster = nodes[*number].cluster().unwrap_or_default();
        let members = cluster["members"].as_array().into_iter().flatten();
        let mut names = Vec::from_iter(members.filter_map(|member| member["node"].as_str()));
        names.sort_unstable();
        let is_empty = |list: &str| cluster[list].as_array().is_none_or(Vec::is_empty);
        names == [NAMES[0], NAMES[2], NAMES[3]] && is_empty("lost") && is_empty("away")
    };
    agreed(&nodes, "the others are one cluster", || [0, 2, 3].iter().all(is_whole).then_some(()));
    agreed(&nodes, "one publishes", || nodes.iter().position(|node| taken(node) > Some(0)));
    [0, 2, 3].into_iter().for_each(|number| nodes[number].service.wait_until_ready());
    fetch(&lab.client("visitor").expect("a client starts"), &nodes);
    assert_eq!(has_role(&nodes[1], "outside"), Some(()));
}

/// Cuts a standby off, and evicts it once it has a cluster of its own. Then the others lose their
/// web server until it has taken over. Returns the standby.
fn let_an_evicted_node_take_over(cluster: &DrawnCluster) -> usize {
    let DrawnCluster { nodes, backend, .. } = cluster;
    let evicted = cluster.standbys()[0];
    let others = Vec::from_iter((0..3).filter(|node| *node != evicted));
    let partition = between_ports(nodes, &between(&[&[evicted], &others]));
    drop_packets(&partition);
    agreed(nodes, "the standby is cut off", || has_role(&nodes[evicted], "island"));
    agreed(nodes, "the standby founds a cluster", || has_role(&nodes[evicted], "leader"));
    nodes[others[0]].order(&["evict", NAMES[evicted]]);

    let before = taken(&nodes[evicted]);
    let to_backend =
        |node: &usize| format!("{} tcp dport {}", sent_by(&nodes[*node]), backend.port());
    drop_packets(&Vec::from_iter(others.iter().map(to_backend).chain(partition)));
    let has_published = || (taken(&nodes[evicted]) > before).then_some(());
    wait_until("the evicted node takes over", 2 * RECOVERY_SECONDS_MAX, has_published)
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    evicted
}

/// Switches a node off, repairs everything else, and waits until a new visitor is served.
fn recovers_without(cluster: &DrawnCluster, evicted: usize) {
    let began = clock::now();
    cluster.cut_power(&[evicted]);
    let is_served = || fetch_page(&cluster.newcomer(), &cluster.onion).ok();
    wait_until("a new visitor is served", RECOVERY_SECONDS_MAX, is_served)
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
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
