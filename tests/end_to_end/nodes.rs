//! Steps with the nodes of a cluster, besides those of the kit.

use kit::cluster::{Cluster, Keys, all};
use kit::{Client, Config, Place, Process};

use crate::scene::lab;

/// Starts so many nodes with copies of the key, and with these lines.
#[track_caller]
pub(crate) fn cluster(count: usize, lines: &str) -> Cluster {
    Cluster::start_with(lab(), count, Keys::Copied, |_, _, config| config.with(lines))
}

/// Starts a node for each of these values of `key`. They answer, and are in no cluster yet.
#[track_caller]
pub(crate) fn launch<const N: usize>(keys: [&str; N], config: &Config) -> [Process; N] {
    let nodes = std::array::from_fn(|number| {
        let config = config.clone().with("drain_s = 3");
        config.node(number, keys[number], kit::free_address()).launch(lab(), &Place::new())
    });
    all(&nodes, "they answer", |node| !node.cluster().is_null());
    nodes
}

/// Changes the configuration with which a node starts from now on.
pub(crate) fn change(node: &mut Process, lines: impl AsRef<str>) {
    node.config = node.config.clone().with(lines);
}

/// Changes a node's configuration by a reload.
pub(crate) fn reload(node: &mut Process, lines: &str) {
    change(node, lines);
    node.reload(&node.config);
}

/// Kills what is left of a node, and starts it again on its disk. Waits for nothing.
pub(crate) fn relaunch(node: &mut Process) {
    relaunch_with(node, |config| config);
}

/// As [`relaunch`], with a change for this start alone.
pub(crate) fn relaunch_with(node: &mut Process, change: impl FnOnce(Config) -> Config) {
    node.kill();
    let mut next = change(node.config.clone()).launch(lab(), &node.place);
    (next.config, next.onion) = (node.config.clone(), node.onion.clone());
    *node = next;
}

/// Kills all these nodes, and only then starts them again.
pub(crate) fn relaunch_all(nodes: &mut [Process]) {
    nodes.iter().for_each(|node| node.kill());
    nodes.iter_mut().for_each(relaunch);
}

/// Fetches a page as so many new clients, through whichever node.
#[track_caller]
pub(crate) fn visit(client: &Client, nodes: &[Process], clients: usize) {
    for _ in 0..clients {
        kit::cluster::fetch(client, nodes);
    }
}

/// Returns the node that publishes.
pub(crate) fn publisher(nodes: &[Process]) -> Option<&Process> {
    nodes.iter().find(|node| node.publishes())
}
