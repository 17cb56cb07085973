//! One of three nodes loses its power or freezes, and visitors return with its descriptor.
//!
//! The node's links stay open at its guards, and a time period lasts two hours. So a visitor
//! fetches another descriptor only if the survivors close the node's introduction points.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use rustbalance_lab::open_loop::{OpenLoop, fetch_page};
use rustbalance_lab::rough::{Machine, PATIENCE, Rough, RoughOptions};
use rustbalance_lab::{Client, wait_until};
use rustbalance_types::clock;
use support::nodes::{NAMES, Node, agreed, named};
use support::rough::{Outcomes, last_for};
use support::service::{Service, Spec, held_with_names, sum_of_instances};
use support::upgrading::take_over;
use tor_checkable::Timebound as _;
use tor_hscrypto::pk::{HsId, HsIdKey};
use tor_hscrypto::time::TimePeriod;
use tor_netdoc::doc::hsdesc::HsDesc;

/// Requests that begin this long after the failure have to be served.
const RECOVERY_SECONDS: u64 = 30;
/// The length of a time period on a rough network.
const PERIOD: Duration = Duration::from_secs(2 * 3600);
/// The end of a survivor's log line after the last point.
const CLOSED: &str = "are closed";

/// Three nodes and their visitors. The fields are dropped in this order.
struct RoughCluster {
    nodes: Vec<Node>,
    /// The machine of each node.
    machines: Vec<Machine>,
    visitors: Vec<Client>,
    _visitors_machine: Machine,
    _rough: Rough,
}

fn start_node(rough: &Rough, machine: &Machine, number: usize, points: u8) -> Node {
    let key = if number == 0 { "" } else { "key = \"cluster\"" };
    let spec = Spec {
        instances: 1,
        backends: vec![machine.lab.pattern_backend().expect("the backend listens")],
        service_lines: format!("intro_points_per_instance = {points}\n{key}"),
        turbo_lines: format!(
            "[cluster]\nenabled = true\nname = {:?}\nlisten = \"{}:7400\"\n\
             [cluster.roulette]\ndraw = 1\n",
            NAMES[number],
            machine.address()
        ),
        ..Spec::default()
    };
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    rough.assign_roles(&dir.path().join("state")).expect("the directory is writable");
    Node { service: Service::start_closed(&machine.lab, &spec, dir), spec }
}

impl RoughCluster {
    /// Starts a cluster in which each node has this many `points`, and is published.
    fn start(points: u8) -> RoughCluster {
        let options = RoughOptions { delay: true, quiet: true, ..RoughOptions::default() };
        let rough = Rough::start(options).expect("root can start a rough network");
        let machine = || rough.machine().expect("root can make a namespace");
        let machines = vec![machine(), machine(), machine()];
        let start = |number| start_node(&rough, &machines[number], number, points);
        let mut nodes = Vec::from_iter((0..3).map(start));
        // The visitors exclude no relay: sixteen points do not fit on the common relays.
        let _visitors_machine = machine();
        let visitor = |number: usize| {
            let torrc = "CircuitBuildTimeout 2\nMaxClientCircuitsPending 1024";
            let client = _visitors_machine.lab.client_with(&number.to_string(), torrc);
            client.expect("a client starts").with_timeout(PATIENCE)
        };
        let visitors = (0..6).map(visitor).collect();
        agreed(&nodes, "all answer", || nodes.iter().try_for_each(|node| node.cluster().map(drop)));
        nodes[0].order(&["init"]);
        nodes[0].service.wait_until_ready();
        for (node, grant) in nodes[1..].iter().zip(["credentials", "master"]) {
            let identity = node.order(&["identity"]);
            let ticket = nodes[0].order(&["ticket", "--grant", grant, "--for", identity.trim()]);
            node.order(&["join", ticket.trim()]);
        }
        let cluster = RoughCluster { nodes, machines, visitors, _visitors_machine, _rough: rough };
        cluster.wait_for_points(points);
        // A check of the HSDirs gets no result if the publisher changes meanwhile.
        agreed(&cluster.nodes, "another node than the leader publishes", || {
            let publisher = cluster.nodes.iter().find(|node| node.publishes())?;
            (publisher.cluster()?["role"] != "leader").then_some(())
        });
        cluster
    }

    fn wait_for_points(&self, points: u8) {
        agreed(&self.nodes, "three nodes have all their points", || {
            let members = self.nodes[0].cluster()?["members"].as_array()?.clone();
            let complete = members.iter().filter(|member| member["points"] == points);
            (complete.count() == 3).then_some(())
        });
    }

    /// Waits until the HSDirs list exactly the nodes with these `numbers`.
    fn wait_for_hsdirs(&self, numbers: &[usize]) {
        let wanted = Vec::from_iter(numbers.iter().map(|number| NAMES[*number]));
        agreed(&self.nodes, &format!("the HSDirs list {wanted:?}"), || {
            let publisher = self.nodes.iter().position(Node::publishes)?;
            self.nodes[publisher].uploaded()?;
            let held = held_with_names(&self.nodes[publisher].service);
            let names = held.values().map(|name| name.as_deref().unwrap_or(NAMES[publisher]));
            let mut names = Vec::from_iter(names);
            names.sort_unstable();
            (names == wanted).then_some(())
        });
    }

    /// Sets Roulette's level, and returns the node that it draws in place of `before`.
    fn draw(&self, level: &str, before: Option<usize>) -> usize {
        self.nodes[0].order(&["roulette", level]);
        let drawn = agreed(&self.nodes, "another node is drawn", || {
            named(&self.nodes, 1).pop().filter(|drawn| Some(*drawn) != before)
        });
        self.wait_for_hsdirs(&[drawn]);
        drawn
    }

    fn onion(&self) -> &str {
        &self.nodes[0].service.onion
    }

    /// Gives each visitor the current descriptor.
    fn visit(&self) {
        for visitor in &self.visitors {
            agreed(&self.nodes, "a first page", || fetch_page(visitor, self.onion()).ok());
        }
    }

    /// Returns each visitor's answer to `GETINFO`.
    fn ask_visitors(&self, key: &str) -> Vec<String> {
        let ask = |visitor: &Client| visitor.control()?.command(&format!("GETINFO {key}"));
        self.visitors.iter().map(|visitor| ask(visitor).unwrap_or_default().concat()).collect()
    }

    fn descriptors(&self) -> Vec<String> {
        self.ask_visitors(&format!("hs/client/desc/id/{}", self.onion().trim_end_matches(".onion")))
    }

    /// Makes the first visitor fetch the descriptor, and returns the keys of its points.
    fn fetch_point_keys(&self) -> Option<BTreeSet<[u8; 32]>> {
        let mut control = self.visitors[0].control().ok()?;
        // C tor asks each HSDir once for each identity.
        control.new_identity().ok()?;
        let text = control.fetch_descriptor(self.onion()).ok()? + "\n";
        let key = HsIdKey::try_from(self.onion().parse::<HsId>().ok()?).ok()?;
        let now = TimePeriod::new(PERIOD, clock::wall(), PERIOD / 2).ok()?;
        let descriptor = [now.prev(), Some(now)].into_iter().flatten().find_map(|period| {
            let (blinded, subcredential) = key.compute_blinded_key(period).ok()?;
            HsDesc::parse_decrypt_validate(&text, &blinded.id(), &subcredential, None).ok()
        })?;
        let descriptor = descriptor.dangerously_assume_timely();
        let points = descriptor.intro_points().iter();
        Some(points.map(|point| *point.ipt_sid_key().as_bytes()).collect())
    }

    fn logs(&self) -> String {
        self.nodes.iter().map(|node| node.service.log() + "\n").collect()
    }

    /// Waits until a survivor has closed the last point, and returns the time since `failed_at`.
    fn closed_after(&self, failed_at: Instant) -> Option<Duration> {
        let is_closed = || self.logs().contains(CLOSED).then(|| clock::since(failed_at));
        wait_until("the points are closed", 2 * RECOVERY_SECONDS, is_closed).ok()
    }

    /// Checks that the visitors are served after `fail`. Half of them ask all along, and the others
    /// return when the time for the recovery is over.
    fn assert_recovery(&self, fail: impl FnOnce()) {
        let before = self.descriptors();
        let (steady, returning) = self.visitors.split_at(self.visitors.len() / 2);
        assert!(!self.logs().contains(CLOSED), "{}", self.logs());
        fail();
        let failed_at = clock::now();
        let steady = OpenLoop::start(steady, self.onion(), 1);
        let (recovered_at, returning) = std::thread::scope(|scope| {
            scope.spawn(|| println!("closed after {:.1?}", self.closed_after(failed_at)));
            let recovered_at = last_for(RECOVERY_SECONDS);
            let returning = OpenLoop::start(returning, self.onion(), 1);
            last_for(40);
            (recovered_at, returning)
        });
        let circuits = self.ask_visitors("circuit-status").concat();
        let waiting = circuits.matches("HSCR_ESTABLISHED_WAITING").count();
        let kept = before.iter().zip(self.descriptors()).filter(|(old, new)| *old == new).count();
        println!("{kept} visitors have the old descriptor; {waiting} acknowledged circuits wait");
        let loads = [steady, returning].map(|load| std::thread::spawn(|| load.finish()));
        let [steady, returning] = loads.map(|load| load.join().expect("the load ends"));
        println!("during the recovery: {}", Outcomes::of(&steady, ..recovered_at));
        let outcomes = [steady, returning].map(|load| Outcomes::of(&load, recovered_at..));
        println!("steady: {}\nreturning: {}", outcomes[0], outcomes[1]);
        let logs = self.logs();
        logs.lines().filter(|line| line.contains(CLOSED)).for_each(|line| println!("{line}"));
        assert!(outcomes.iter().all(|load| 20 * load.lost <= load.offered), "{logs}");
        assert_eq!(logs.matches(CLOSED).count(), 1, "{logs}");
    }
}

#[test]
fn visitors_are_served_after_a_power_cut_of_the_drawn_node_with_sixteen_points() {
    let cluster = RoughCluster::start(16);
    let drawn = cluster.draw("calm", None);
    cluster.visit();
    cluster.assert_recovery(|| cluster.machines[drawn].drop_packets(true));
}

#[test]
fn visitors_of_an_earlier_draw_are_served_after_a_power_cut_of_its_node() {
    let cluster = RoughCluster::start(3);
    let earlier = cluster.draw("calm", None);
    cluster.visit();
    let descriptors = cluster.descriptors();
    cluster.draw("panic", Some(earlier));
    assert!(cluster.descriptors() == descriptors, "a visitor has fetched the new draw");
    cluster.assert_recovery(|| cluster.machines[earlier].drop_packets(true));
}

#[test]
fn visitors_are_served_while_the_publisher_is_frozen_and_it_gets_its_points_back() {
    let cluster = RoughCluster::start(3);
    cluster.wait_for_hsdirs(&[0, 1, 2]);
    cluster.visit();
    let nodes = &cluster.nodes;
    let frozen = agreed(nodes, "a node publishes", || nodes.iter().find(|node| node.publishes()));
    cluster.assert_recovery(|| frozen.service.signal(Signal::SIGSTOP));
    frozen.service.signal(Signal::SIGCONT);
    // C tor avoids a closed point for two minutes, unless it gets a new identity.
    let mut control = cluster.visitors[0].control().expect("the client answers");
    let streams = || sum_of_instances(&frozen.service.service_status(), "streams_total");
    let before = streams();
    agreed(nodes, "the node serves a visitor again", || {
        control.new_identity().ok()?;
        fetch_page(&cluster.visitors[0], cluster.onion()).ok().filter(|()| streams() > before)
    });
}

#[test]
fn an_upgrade_closes_no_point_and_an_eviction_replaces_the_points_without_losing_a_visitor() {
    let cluster = RoughCluster::start(3);
    let drawn = cluster.draw("calm", None);
    cluster.visit();
    let load = OpenLoop::start(&cluster.visitors[1..], cluster.onion(), 1);
    let nodes = &cluster.nodes;
    take_over(&cluster.machines[drawn].lab, &nodes[drawn].service);
    last_for(RECOVERY_SECONDS);
    let renewals = || cluster.logs().matches("replaces its published introduction points").count();
    assert_eq!(renewals(), 0, "{}", cluster.logs());
    let shared = agreed(nodes, "a descriptor", || cluster.fetch_point_keys());
    let published = named(nodes, 1)[0];
    let evicted = (0..3).find(|number| ![drawn, published].contains(number));
    nodes[published].order(&["evict", NAMES[evicted.expect("there are three nodes")]]);
    agreed(nodes, "the descriptor has only new points", || {
        cluster.fetch_point_keys().filter(|keys| keys.is_disjoint(&shared))
    });
    last_for(RECOVERY_SECONDS);
    let outcomes = Outcomes::of(&load.finish(), ..);
    println!("{outcomes}");
    assert_eq!(renewals(), 2, "{}", cluster.logs());
    assert!(outcomes.lost == 0 && !cluster.logs().contains(CLOSED), "{}", cluster.logs());
}
