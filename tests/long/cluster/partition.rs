//! Partitions of a cluster, made with nftables, and what each side uploads in one.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustbalance_cluster::limits::CLUSTER_LEASE_MS;
use rustbalance_lab::wait_until;
use rustbalance_types::clock;
use support::nodes::{Node, taken};

/// From a cut until a publisher without a majority has counted its last upload: its lease, and as
/// much again for a busy machine.
const LAPSE: Duration = Duration::from_millis(2 * CLUSTER_LEASE_MS);

/// The port at which other nodes reach this one.
pub(crate) fn port(node: &Node) -> u16 {
    let mut lines = node.spec.turbo_lines.lines();
    let listen = lines.find_map(|line| line.strip_prefix("listen = \"127.0.0.1:"));
    listen.and_then(|rest| rest.trim_end_matches('"').parse().ok()).expect("it has one")
}

/// Let no packet through from the first node of each pair to the port of the second. Takes the
/// place of what was said before.
pub(crate) fn cut(nodes: &[Node], pairs: &[(usize, usize)]) {
    drop_packets(&between_ports(nodes, pairs));
}

/// Returns the matches of nftables for the packets that [`cut`] drops.
pub(crate) fn between_ports(nodes: &[Node], pairs: &[(usize, usize)]) -> Vec<String> {
    let rule = |(from, to): &(usize, usize)| {
        format!("{} tcp dport {}", sent_by(&nodes[*from]), port(&nodes[*to]))
    };
    pairs.iter().map(rule).collect()
}

/// Returns the match of nftables for all packets of a node.
pub(crate) fn sent_by(node: &Node) -> String {
    format!("meta skgid {}", node.spec.group.expect("root runs this"))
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
    let mut nft = Command::new("nft");
    let mut nft = nft.args(["-f", "-"]).stdin(Stdio::piped()).spawn().expect("nft is installed");
    nft.stdin.take().expect("it is piped").write_all(rules.as_bytes()).expect("it reads");
    assert!(nft.wait().expect("it is our child").success(), "{rules}");
}

/// All ways between nodes of different sides.
pub(crate) fn between(sides: &[&[usize]]) -> Vec<(usize, usize)> {
    let side = |node: &usize| sides.iter().position(|side| side.contains(node));
    let all: Vec<usize> = sides.concat();
    let pairs = all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to)));
    pairs.filter(|(from, to)| side(from) != side(to)).collect()
}

/// Descriptors that HSDirs have taken from each node.
pub(crate) fn uploads(nodes: &[Node]) -> Vec<u64> {
    nodes.iter().map(|node| taken(node).expect("it answers")).collect()
}

/// Part the nodes into these `sides`, and fail if more than one side publishes. `request` is made
/// again and again, from the cut until `seconds` after the end of all leases.
/// Returns the uploads of each side.
///
/// A publisher keeps its right until its lease ends, and a round that it has begun goes on until
/// then. So uploads of a side without a majority count only after [`LAPSE`].
pub(crate) fn one_side_publishes(
    nodes: &[Node],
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
            wait_until("leases have ended", 60, || (clock::since(begun) >= LAPSE).then_some(()))
                .expect("time passes");
            uploads(nodes)
        });
        while clock::since(begun) < LAPSE + Duration::from_secs(seconds) {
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
    let logs = || nodes.iter().map(|node| node.service.log()).collect::<String>();
    assert!(counted.iter().filter(|count| **count > 0).count() <= 1, "{counted:?}\n{}", logs());
    counted
}
