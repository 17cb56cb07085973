//! Nodes of a cluster, each a real process beside the private Tor network.

use std::net::SocketAddr;
use std::process::Command;

use rustbalance_lab::{Client, Lab, wait_until};
use serde_json::Value;

use crate::instances::aggregates;
use crate::service::{Service, Spec, state_dir};

/// Longest until all nodes agree on something, on a machine that carries the network as well. More
/// than a minute: a point that has to leave its relay to another node's, and finds none free in the
/// lab, looks again after a minute.
const AGREED_SECONDS_MAX: u64 = 90;

/// The group of the first node's process; those of the others follow.
const GROUPS: u32 = 20_000;

/// Backends are checked each second.
const CHECKS: &str = "[service.port.check]\ninterval_s = 1\nfall = 1\n";

/// What the nodes are called.
pub const NAMES: [&str; 7] = ["node-a", "node-b", "node-c", "node-d", "node-e", "node-f", "node-g"];

/// What a node that listens at this address has beside what all have.
type More<'a> = &'a dyn Fn(SocketAddr) -> Spec;

/// A node and what it was started with.
pub struct Node {
    /// Its process.
    pub service: Service,
    /// Its configuration.
    pub spec: Spec,
}

/// Run the program; what it printed.
fn run(arguments: &[&str]) -> String {
    let done =
        Command::new(crate::binary()).args(arguments).output().expect("the binary was built");
    let said = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{arguments:?}: {said}");
    String::from_utf8(done.stdout).expect("it prints text")
}

impl Node {
    /// A node that is in no cluster yet, with this `key` and these backends. `more` has further
    /// lines after the table `[cluster]`, and a fault; it is told where the node listens.
    pub fn start(lab: &Lab, number: usize, key: &str, backends: &[String], more: More<'_>) -> Node {
        let name = NAMES[number];
        let address = crate::free_address();
        let (more, address) = (more(address), address.to_string());
        let source = format!("127.0.1.{}", number + 1);
        let spec = Spec {
            instances: 1,
            backends: backends.to_vec(),
            port_lines: match more.port_lines.as_str() {
                "" if !backends.is_empty() => CHECKS.to_owned(),
                lines => lines.to_owned(),
            },
            service_lines: format!("key = {key:?}\n{}", more.service_lines),
            // Machines have addresses of their own: relays bound the circuits for each.
            turbo_lines: format!(
                "source_addresses = [{source:?}]\n[cluster]\nenabled = true\nname = {name:?}\n\
                 listen = {address:?}\n{}",
                more.turbo_lines
            ),
            top_lines: if more.top_lines.is_empty() { "drain_s = 3" } else { &more.top_lines }
                .to_owned(),
            fault: more.fault.clone(),
            binary: more.binary.clone(),
            group: nix::unistd::geteuid().is_root().then(|| GROUPS + number as u32),
            ..Spec::default()
        };
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let service = Service::start_closed(lab, &spec, dir);
        Node { service, spec }
    }

    /// `rustbalance cluster ...`
    pub fn order(&self, arguments: &[&str]) -> String {
        let socket = state_dir(&self.service).join("admin.sock");
        let socket = socket.to_str().expect("it is Unicode");
        run(&[&["cluster"], arguments, &["--socket", socket]].concat())
    }

    /// What it says of the cluster.
    pub fn cluster(&self) -> Option<Value> {
        Some(self.service.try_status()?["cluster"].clone())
    }

    /// Its descriptors, once every HSDir has them.
    pub fn uploaded(&self) -> Option<Vec<Value>> {
        let all = self.service.try_status()?["services"][0]["descriptors"].as_array()?.clone();
        let is_taken = |one: &Value| one["hsdirs_ok"] == one["hsdirs_total"];
        (!all.is_empty() && all.iter().all(is_taken)).then_some(all)
    }

    /// Whether it publishes.
    pub fn publishes(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster["publisher"] == cluster["node"])
    }
}

/// Wait for this; the logs of all nodes are told where it takes too long.
pub fn agreed<T>(nodes: &[Node], what: &str, is_so: impl FnMut() -> Option<T>) -> T {
    wait_until(what, AGREED_SECONDS_MAX, is_so).unwrap_or_else(|error| {
        let tell = |node: &Node| {
            let status = node.service.try_status().unwrap_or_default();
            let (cluster, main) = (&status["cluster"], &status["services"][0]);
            let (summary, published) = (&main["summary"], &main["descriptors"]);
            format!("{cluster}\n{summary}\n{published}\n{}", node.service.log())
        };
        panic!("{error}\n{}", nodes.iter().map(tell).collect::<String>())
    })
}

/// Wait until every node counts so many instances in the cluster, all of them published.
pub fn aggregated(nodes: &[Node], instances: usize) {
    let knows = |node: &Node| aggregates(&node.service.service_status(), instances);
    agreed(nodes, &format!("all count {instances} instances"), || {
        nodes.iter().all(knows).then_some(())
    });
}

/// Wait until the descriptors of the node that publishes name so many points; its index. Up to two
/// may be missing: of two nodes' points at one relay only one is named, until the other one has
/// found a free relay, of which the lab has few.
pub fn publisher_of(nodes: &[Node], points: u64) -> usize {
    agreed(nodes, &format!("{points} points are published"), || {
        let publisher = nodes.iter().position(Node::publishes)?;
        let is_whole = |one: &Value| {
            let named = one["intro_points"].as_u64().unwrap_or_default();
            (points - 2..=points).contains(&named)
        };
        nodes[publisher].uploaded()?.iter().all(is_whole).then_some(publisher)
    })
}

/// How nodes get the key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    /// The operator has copied it.
    Copied,
    /// By joining: one of them credentials, the other one the master key.
    Granted,
}

/// So many nodes in one cluster, and what keeps their key. They serve the built-in page.
pub fn cluster(lab: &Lab, count: usize, keys: Keys) -> (Vec<Node>, tempfile::TempDir) {
    cluster_of(lab, &vec![Vec::new(); count], keys)
}

/// A cluster with a node for each of these lists of backends, and what keeps their key.
pub fn cluster_of(
    lab: &Lab,
    backends: &[Vec<String>],
    keys: Keys,
) -> (Vec<Node>, tempfile::TempDir) {
    cluster_with(lab, backends, keys, &Spec::default())
}

/// See [`cluster_of`]; each node has further lines after the table `[cluster]`, and a fault, as
/// `more` says.
pub fn cluster_with(
    lab: &Lab,
    backends: &[Vec<String>],
    keys: Keys,
    more: &Spec,
) -> (Vec<Node>, tempfile::TempDir) {
    cluster_by(lab, backends, keys, &|_| more.clone())
}

/// See [`cluster_with`]; each node has `more` of its own.
pub fn cluster_by(
    lab: &Lab,
    backends: &[Vec<String>],
    keys: Keys,
    more: More<'_>,
) -> (Vec<Node>, tempfile::TempDir) {
    let count = backends.len();
    let kept = tempfile::tempdir().expect("a temporary directory can be made");
    let key = kept.path().join("main.key");
    let key = key.to_str().expect("it is Unicode");
    run(&["key", "new", key]);
    let key_of = |number| if number == 0 || keys == Keys::Copied { key } else { "cluster" };
    let start = |(number, backends): (usize, &Vec<String>)| {
        Node::start(lab, number, key_of(number), backends, more)
    };
    let mut nodes: Vec<Node> = backends.iter().enumerate().map(start).collect();
    agreed(&nodes, "they answer", || {
        nodes.iter().all(|node| node.cluster().is_some()).then_some(())
    });
    assert_eq!(nodes[1].cluster().expect("it answers")["role"], "outside");
    nodes[0].order(&["init"]);
    for (node, grant) in nodes[1..].iter().zip(["credentials", "master"].iter().cycle()) {
        let identity = node.order(&["identity"]);
        let plain = ["ticket", "--ttl", "1m", "--for", identity.trim()];
        let granted = ["ticket", "--grant", grant, "--for", identity.trim()];
        let ticket = nodes[0].order(match keys {
            Keys::Copied => &plain,
            Keys::Granted => &granted,
        });
        node.order(&["join", ticket.trim()]);
    }
    nodes.iter_mut().for_each(|node| node.service.wait_until_ready());
    // The founder leads, and publishes until the others can. Of two, the leader may publish.
    agreed(&nodes, "another one than the leader publishes", || {
        let publisher = nodes.iter().find(|node| node.publishes())?;
        (count < 3 || publisher.cluster()?["role"] != "leader").then_some(())
    });
    let onion = &nodes[0].service.onion;
    assert!(nodes.iter().all(|node| node.service.onion == *onion), "they have one address");
    (nodes, kept)
}

/// A page, through whichever node.
pub fn fetch(client: &Client, nodes: &[Node]) {
    client.fetch_fresh(&nodes[0].service.onion, 80, "/").unwrap_or_else(|error| {
        let tell = |node: &Node| {
            format!("{:#}\n{}", node.service.service_status()["instances"], node.service.log())
        };
        panic!("{error:#}\n{}", nodes.iter().map(tell).collect::<String>())
    });
}

/// Descriptors that HSDirs have taken from a node.
pub fn taken(node: &Node) -> Option<u64> {
    node.service.try_status()?["services"][0]["uploads"]["taken_total"].as_u64()
}

/// The number of the right to publish, as a node knows it.
pub fn right(node: &Node) -> Option<u64> {
    node.cluster()?["token"].as_u64()
}

/// The nodes that descriptors name, as all of them say, once there are so many.
pub fn named(nodes: &[Node], count: usize) -> Vec<usize> {
    agreed(nodes, &format!("{count} nodes are named"), || {
        let names = |node: &Node| {
            let all = node.cluster()?["members"].as_array()?.clone();
            let named = all.iter().filter(|one| one["named"] == true);
            Some(named.map(|one| one["node"].clone()).collect::<Vec<Value>>())
        };
        let first = names(&nodes[0])?;
        let all_agree = nodes.iter().all(|node| names(node).as_ref() == Some(&first));
        let at = (0..nodes.len()).filter(|at| first.iter().any(|name| *name == NAMES[*at]));
        (all_agree && first.len() == count).then(|| at.collect())
    })
}
