//! Nodes of a cluster, each a real process beside a lab.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};

use anyhow::Result;

use crate::{Client, Config, Found, Json as _, Lab, Place, Process, Value, or_panic, wait_until};

/// Only catches nodes that never agree. More than a minute: a point that has to leave its relay to
/// another node's, and finds none free in the lab, looks again after a minute.
const AGREED_SECONDS_MAX: u64 = 90;

/// The group of the first node's process; those of the others follow.
pub const GROUPS: u32 = 20_000;

/// The names of the nodes.
pub const NAMES: [&str; 7] = ["node-a", "node-b", "node-c", "node-d", "node-e", "node-f", "node-g"];

/// For [`Config::port`]: backends are checked each second.
pub const QUICK_CHECKS: &str = "check = { interval_s = 1, fall = 1 }";

/// Nodes with one address. It has the methods of their list.
pub struct Cluster {
    /// The processes; the founder is the first.
    pub nodes: Vec<Process>,
    /// Has the operator's `main.key`.
    pub operator: Place,
}

/// How nodes get the key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    /// The operator has copied it.
    Copied,
    /// By joining: credentials and the master key, in turn.
    Granted,
}

impl Config {
    /// Adds the table `[cluster]`, and changes no other default.
    #[must_use]
    pub fn cluster(self, name: &str, listen: SocketAddr) -> Config {
        self.with(format!("[cluster]\nenabled = true\nname = '{name}'\nlisten = '{listen}'"))
    }

    /// Makes this a node with one instance. `key` is a path, or `cluster`.
    #[must_use]
    pub fn node(self, number: usize, key: &str, listen: SocketAddr) -> Config {
        // Machines have addresses of their own: relays bound the circuits for each.
        let sources = format!("turbo.source_addresses = ['127.0.1.{}']", number + 1);
        let node = self.instances(1).set("service.key", key).with(sources);
        let node = node.cluster(NAMES[number], listen);
        if nix::unistd::geteuid().is_root() { node.group(GROUPS + number as u32) } else { node }
    }
}

impl Process {
    /// Returns its status of the cluster, or null while it does not answer.
    pub fn cluster(&self) -> Value {
        self.try_status().map(|mut status| status["cluster"].take()).unwrap_or_default()
    }

    /// Returns whether it is the cluster's publisher.
    pub fn publishes(&self) -> bool {
        let cluster = self.cluster();
        !cluster.is_null() && cluster["publisher"] == cluster["node"]
    }

    /// Returns the descriptors of its first service, once every HSDir has them.
    pub fn uploaded(&self) -> Option<Vec<Value>> {
        let all = self.try_status()?["services"][0]["descriptors"].as_array()?.clone();
        let is_taken = |one: &Value| one["hsdirs_ok"] == one["hsdirs_total"];
        (!all.is_empty() && all.iter().all(is_taken)).then_some(all)
    }

    /// Returns whether its first service counts so many instances, all of them published.
    pub fn aggregates(&self, instances: usize) -> bool {
        let all = format!("Aggregating {instances}/{instances} Instances.");
        let status = self.try_status().unwrap_or_default();
        status["services"][0]["summary"].as_str().is_some_and(|summary| summary.starts_with(&all))
    }

    /// Lets `joiner` into its cluster, by a ticket with these further arguments.
    pub fn try_admit(&self, joiner: &Process, ticket: &str) -> Result<()> {
        let identity = joiner.run("cluster identity").result()?;
        let ticket = self.run(format!("cluster ticket {ticket} --for {identity}")).result()?;
        joiner.run(["cluster", "join", ticket.trim()]).result().map(drop)
    }
}

impl Cluster {
    /// Starts so many nodes that serve the built-in page.
    #[track_caller]
    pub fn start(lab: &Lab, count: usize, keys: Keys) -> Cluster {
        Cluster::start_with(lab, count, keys, |_, _, config| config)
    }

    /// Starts so many nodes, and waits until all are ready. `change` gets each node's number, the
    /// address at which it listens, and its configuration, in which a drain takes 3 s.
    #[track_caller]
    pub fn start_with(
        lab: &Lab,
        count: usize,
        keys: Keys,
        change: impl Fn(usize, SocketAddr, Config) -> Config,
    ) -> Cluster {
        let operator = Place::new();
        let key = operator.name("main.key");
        operator.new_key(&key);
        let start = |number| {
            let key = if number == 0 || keys == Keys::Copied { &key } else { "cluster" };
            let listen = crate::free_address();
            let config = Config::new().with("drain_s = 3").node(number, key, listen);
            change(number, listen, config).launch(lab, &Place::new())
        };
        let mut cluster = Cluster { nodes: (0..count).map(start).collect(), operator };
        all(&cluster, "they answer", |node| !node.cluster().is_null());
        assert_eq!(cluster[1].cluster()["role"], "outside");
        cluster[0].ask("cluster init");
        let grants = ["--grant credentials", "--grant master"].into_iter().cycle();
        for (node, grant) in cluster[1..].iter().zip(grants) {
            let ticket = if keys == Keys::Copied { "--ttl 1m" } else { grant };
            node.expect(cluster[0].try_admit(node, ticket));
        }
        cluster.iter_mut().for_each(Process::wait_until_ready);
        // The founder leads, and publishes until the others can. Of two, the leader may publish.
        agreed(&cluster, "another one than the leader publishes", || {
            let publisher = cluster.iter().find(|node| node.publishes());
            publisher.is_some_and(|node| count < 3 || node.cluster()["role"] != "leader")
        });
        assert!(cluster.iter().all(|node| node.onion == cluster[0].onion), "they have one address");
        cluster
    }
}

impl Deref for Cluster {
    type Target = Vec<Process>;

    fn deref(&self) -> &Vec<Process> {
        &self.nodes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Vec<Process> {
        &mut self.nodes
    }
}

/// Returns the value, or panics with the error and with all that the nodes say.
#[track_caller]
pub fn expect<T>(nodes: &[Process], result: Result<T>) -> T {
    let reports = || String::from_iter(nodes.iter().map(Process::report));
    or_panic(result.map_err(|error| format!("{error:#}\n{}", reports())))
}

/// Waits for a condition.
#[track_caller]
pub fn agreed<F: Found>(nodes: &[Process], what: &str, mut is: impl FnMut() -> F) -> F::Value {
    expect(nodes, wait_until(what, AGREED_SECONDS_MAX, || is().found()))
}

/// Waits until a condition holds for every node.
#[track_caller]
pub fn all(nodes: &[Process], what: &str, is: impl Fn(&Process) -> bool) {
    agreed(nodes, what, || nodes.iter().all(&is));
}

/// Waits until every node counts so many instances in the cluster, all of them published.
#[track_caller]
pub fn aggregated(nodes: &[Process], instances: usize) {
    all(nodes, &format!("all count {instances} instances"), |node| node.aggregates(instances));
}

/// Waits until the publisher's descriptors name so many points, and returns its index. Up to two
/// may be missing: of two nodes' points at one relay only one is named, until the other one has
/// found a free relay, of which the lab has few.
#[track_caller]
pub fn publisher_of(nodes: &[Process], points: u64) -> usize {
    agreed(nodes, &format!("{points} points are published"), || {
        let publisher = nodes.iter().position(Process::publishes)?;
        let is_whole = |one: &Value| (points - 2..=points).contains(&one["intro_points"].number());
        nodes[publisher].uploaded()?.iter().all(is_whole).then_some(publisher)
    })
}

/// Waits until all nodes say that descriptors name the same `count` of them. Returns their indices.
#[track_caller]
pub fn named(nodes: &[Process], count: usize) -> Vec<usize> {
    let indices = |node: &Process| {
        let members = node.cluster()["members"].as_array()?.clone();
        let is_named = |name| members.iter().any(|one| one["node"] == name && one["named"] == true);
        Some(Vec::from_iter((0..NAMES.len()).filter(|at| is_named(NAMES[*at]))))
    };
    agreed(nodes, &format!("{count} nodes are named"), || {
        let first = indices(&nodes[0]).filter(|first| first.len() == count)?;
        nodes.iter().all(|node| indices(node).as_ref() == Some(&first)).then_some(first)
    })
}

/// Fetches a page as a new client, through whichever node.
#[track_caller]
pub fn fetch(client: &Client, nodes: &[Process]) {
    expect(nodes, client.fetch_fresh(&nodes[0].onion, 80, "/"));
}

/// Returns the number of descriptors that HSDirs have taken from a node.
pub fn taken(node: &Process) -> Option<u64> {
    node.try_status()?["services"][0]["uploads"]["taken_total"].as_u64()
}

/// Returns the number of the right to publish, as a node knows it.
pub fn right(node: &Process) -> Option<u64> {
    node.cluster()["token"].as_u64()
}
