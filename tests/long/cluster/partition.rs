//! Partitions of a cluster, made with nftables, and what each side uploads in one.

use std::net::SocketAddr;
use std::time::Duration;

use kit::cluster::{GROUPS, NAMES, taken};
use kit::{Process, clock, pause};

use super::logs;
use crate::common::{secs, shell};

/// From a cut until a publisher without a majority has counted its last upload: its lease
/// (`CLUSTER_LEASE_MS`), and as much again for a busy machine.
const LAPSE: Duration = secs(4);

/// Returns a key of a node's table `[cluster]`.
fn setting(node: &Process, key: &str) -> String {
    let tables: toml::Table = node.config.to_string().parse().expect("a configuration is TOML");
    tables["cluster"][key].as_str().expect("every node has the key").to_owned()
}

/// Lets no packet through from the first node of each pair to the port of the second. Replaces the
/// earlier rules.
pub(crate) fn cut(nodes: &[Process], pairs: &[(usize, usize)]) {
    drop_packets(&between_ports(nodes, pairs));
}

/// Returns the matches of nftables for the packets that [`cut`] drops.
pub(crate) fn between_ports(nodes: &[Process], pairs: &[(usize, usize)]) -> Vec<String> {
    let rule = |(from, to): &(usize, usize)| {
        let listen: SocketAddr = setting(&nodes[*to], "listen").parse().expect("an address");
        format!("{} tcp dport {}", sent_by(&nodes[*from]), listen.port())
    };
    pairs.iter().map(rule).collect()
}

/// Returns the match of nftables for all packets of a node.
pub(crate) fn sent_by(node: &Process) -> String {
    let number = NAMES.iter().position(|name| *name == setting(node, "name"));
    format!("meta skgid {}", GROUPS as usize + number.expect("every node has one of the names"))
}

/// Drops the packets of these `matches`, and no others.
pub(crate) fn drop_packets(matches: &[String]) {
    let rules = matches.iter().map(|packets| format!("  {packets} drop\n"));
    load_rules("filter", &String::from_iter(rules));
}

/// Replaces all rules for outgoing packets with these, in a chain of this `kind`.
pub(crate) fn load_rules(kind: &str, rules: &str) {
    let rules = format!(
        "table inet nodes\ndelete table inet nodes\ntable inet nodes {{\n chain out {{\n  type \
         {kind} hook output priority 0;\n{rules} }}\n}}\n"
    );
    shell(&format!("echo '{rules}' | nft -f -"));
}

/// All ways between nodes of different sides.
pub(crate) fn between(sides: &[&[usize]]) -> Vec<(usize, usize)> {
    let side = |node: &usize| sides.iter().position(|side| side.contains(node));
    let all: Vec<usize> = sides.concat();
    let pairs = all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to)));
    pairs.filter(|(from, to)| side(from) != side(to)).collect()
}

/// Descriptors that HSDirs have taken from each node.
pub(crate) fn uploads(nodes: &[Process]) -> Vec<u64> {
    nodes.iter().map(|node| taken(node).expect("the node answers")).collect()
}

/// Part the nodes into these `sides`, and fail if more than one side publishes. `request` is made
/// again and again, from the cut until `seconds` after the end of all leases.
/// Returns the uploads of each side.
///
/// A publisher keeps its right until its lease ends, and a round that it has begun goes on until
/// then. So uploads of a side without a majority count only after [`LAPSE`].
pub(crate) fn one_side_publishes(
    nodes: &[Process],
    sides: &[&[usize]],
    seconds: u64,
    request: impl Fn(),
) -> Vec<u64> {
    let at_cut = uploads(nodes);
    cut(nodes, &between(sides));
    let begun = clock::now();
    // On a thread of its own: a request may go on for longer than a lease.
    let at_lapse = std::thread::scope(|scope| {
        let at_lapse = scope.spawn(|| {
            pause(LAPSE);
            uploads(nodes)
        });
        while clock::since(begun) < LAPSE + secs(seconds) {
            request();
        }
        at_lapse.join().expect("every node answers")
    });
    let at_end = uploads(nodes);
    let of = |side: &[usize], from: &[u64], to: &[u64]| -> u64 {
        side.iter().map(|node| to[*node] - from[*node]).sum()
    };
    let counted = |side: &&[usize]| {
        of(side, if 2 * side.len() > nodes.len() { &at_cut } else { &at_lapse }, &at_end)
    };
    let counted: Vec<u64> = sides.iter().map(counted).collect();
    let early: Vec<u64> = sides.iter().map(|side| of(side, &at_cut, &at_lapse)).collect();
    println!("{sides:?}: {counted:?} uploads count; {early:?} in the first {LAPSE:?}");
    let publishing = counted.iter().filter(|count| **count > 0).count();
    assert!(publishing <= 1, "{counted:?}\n{}", logs(nodes));
    counted
}
