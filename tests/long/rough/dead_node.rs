//! One of three nodes loses its power or freezes, and visitors return with its descriptor.
//!
//! The node's links stay open at its guards, and a time period lasts two hours. So a visitor
//! fetches another descriptor only if the survivors close the node's introduction points.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kit::cluster::{NAMES, agreed, all, named};
use kit::{Client, Config, Json as _, Process, Signal, Visitors, clock, fetch_page, pause};
use rustbalance_lab::rough::{Machine, PATIENCE, Rough};
use support::descriptors::held_with_names;
use support::rough::{delayed, launch, machine, network};
use tor_checkable::Timebound as _;
use tor_hscrypto::pk::{HsId, HsIdKey};
use tor_hscrypto::time::TimePeriod;
use tor_netdoc::doc::hsdesc::HsDesc;

use crate::cluster::{leads, logs, publisher};
use crate::common::{at_once, loses_at_most, outcomes, pattern_backend, secs};

/// Requests that begin this long after the failure have to be served.
const RECOVERY_SECONDS: u64 = 30;
/// The length of a time period on a rough network.
const PERIOD: Duration = Duration::from_secs(2 * 3600);
/// The end of a survivor's log line after the last point.
const CLOSED: &str = "are closed";

/// Three nodes and their visitors. The fields are dropped in this order.
struct RoughCluster {
    nodes: Vec<Process>,
    /// The machine of each node.
    machines: Vec<Machine>,
    visitors: Vec<Client>,
    _visitors_machine: Machine,
    _rough: Rough,
}

fn start_node(rough: &Rough, machine: &Machine, number: usize, points: u8) -> Process {
    let key = if number == 0 { "" } else { "key = 'cluster'" };
    let config = Config::new()
        .instances(1)
        .backends([pattern_backend(&machine.lab)])
        .service(format!("intro_points_per_instance = {points}\n{key}"))
        .with("[cluster]\nenabled = true\nroulette.draw = 1")
        .set("cluster.name", NAMES[number])
        .set("cluster.listen", format!("{}:7400", machine.address()));
    launch(rough, machine, &config)
}

impl RoughCluster {
    /// Starts a cluster in which each node has this many `points`, and is published.
    fn start(points: u8) -> RoughCluster {
        let rough = network(delayed());
        let machines = Vec::from_iter((0..3).map(|_| machine(&rough)));
        let start = |number| start_node(&rough, &machines[number], number, points);
        let mut nodes = Vec::from_iter((0..3).map(start));
        // The visitors exclude no relay: sixteen points do not fit on the common relays.
        let _visitors_machine = machine(&rough);
        let visitor = |number: usize| {
            let torrc = "CircuitBuildTimeout 2\nMaxClientCircuitsPending 1024";
            let client = _visitors_machine.lab.client_with(&number.to_string(), torrc);
            client.expect("a client starts").with_timeout(PATIENCE)
        };
        let visitors = (0..6).map(visitor).collect();
        all(&nodes, "all answer", |node| !node.cluster().is_null());
        nodes[0].ask("cluster init");
        nodes[0].wait_until_ready();
        for (node, grant) in nodes[1..].iter().zip(["--grant credentials", "--grant master"]) {
            node.expect(nodes[0].try_admit(node, grant));
        }
        agreed(&nodes, "three nodes have all their points", || {
            let cluster = nodes[0].cluster();
            let members = cluster["members"].as_array().into_iter().flatten();
            members.filter(|member| member["points"] == points).count() == 3
        });
        // A check of the HSDirs gets no result if the publisher changes meanwhile.
        agreed(&nodes, "another node than the leader publishes", || {
            publisher(&nodes).is_some_and(|node| !leads(node))
        });
        RoughCluster { nodes, machines, visitors, _visitors_machine, _rough: rough }
    }

    /// Waits until the HSDirs list exactly the nodes with these `numbers`.
    fn wait_for_hsdirs(&self, numbers: &[usize]) {
        let wanted = Vec::from_iter(numbers.iter().map(|number| NAMES[*number]));
        agreed(&self.nodes, &format!("the HSDirs list {wanted:?}"), || {
            let publisher = self.nodes.iter().position(Process::publishes)?;
            self.nodes[publisher].uploaded()?;
            let held = held_with_names(&self.nodes[publisher]);
            let names = held.values().map(|name| name.as_deref().unwrap_or(NAMES[publisher]));
            let mut names = Vec::from_iter(names);
            names.sort_unstable();
            (names == wanted).then_some(())
        });
    }

    /// Sets Roulette's level, and returns the node that it draws in place of `before`.
    fn draw(&self, level: &str, before: Option<usize>) -> usize {
        self.nodes[0].ask(["cluster", "roulette", level]);
        let drawn = agreed(&self.nodes, "another node is drawn", || {
            named(&self.nodes, 1).pop().filter(|drawn| Some(*drawn) != before)
        });
        self.wait_for_hsdirs(&[drawn]);
        drawn
    }

    fn onion(&self) -> &str {
        &self.nodes[0].onion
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

    /// Waits until a survivor has closed the last point, and returns the time since `failed_at`.
    fn closed_after(&self, failed_at: Instant) -> Option<Duration> {
        let is_closed = || logs(&self.nodes).contains(CLOSED).then(|| clock::since(failed_at));
        kit::wait_until("the points are closed", 2 * RECOVERY_SECONDS, is_closed).ok()
    }

    /// Checks that the visitors are served after `fail`. Half of them ask all along, and the others
    /// return when the time for the recovery is over.
    fn assert_recovery(&self, fail: impl FnOnce()) {
        let before = self.descriptors();
        let (steady, returning) = self.visitors.split_at(self.visitors.len() / 2);
        kit::assert_lacks(&logs(&self.nodes), &[CLOSED]);
        fail();
        let failed_at = clock::now();
        let steady = Visitors::pages(steady, self.onion(), 1);
        let (recovered_at, returning) = std::thread::scope(|scope| {
            scope.spawn(|| println!("closed after {:.1?}", self.closed_after(failed_at)));
            let recovered_at = pause(secs(RECOVERY_SECONDS));
            let returning = Visitors::pages(returning, self.onion(), 1);
            pause(secs(40));
            (recovered_at, returning)
        });
        let circuits = self.ask_visitors("circuit-status").concat();
        let waiting = circuits.matches("HSCR_ESTABLISHED_WAITING").count();
        let kept = before.iter().zip(self.descriptors()).filter(|(old, new)| *old == new).count();
        println!("{kept} visitors have the old descriptor; {waiting} acknowledged circuits wait");
        let loads = at_once([steady, returning], Visitors::finish);
        println!("during the recovery: {}", outcomes(&loads[0], ..recovered_at));
        let later = [0, 1].map(|load| outcomes(&loads[load], recovered_at..));
        println!("steady: {}\nreturning: {}", later[0], later[1]);
        let logs = logs(&self.nodes);
        logs.lines().filter(|line| line.contains(CLOSED)).for_each(|line| println!("{line}"));
        assert!(later.iter().all(|visits| loses_at_most(visits, 5)), "{logs}");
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
    let frozen = agreed(nodes, "a node publishes", || publisher(nodes));
    cluster.assert_recovery(|| frozen.signal(Signal::SIGSTOP));
    frozen.signal(Signal::SIGCONT);
    // C tor avoids a closed point for two minutes, unless it gets a new identity.
    let mut control = cluster.visitors[0].control().expect("the client answers");
    let streams = || frozen.main()["instances"].sum("streams_total");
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
    let load = Visitors::pages(&cluster.visitors[1..], cluster.onion(), 1);
    let nodes = &cluster.nodes;
    nodes[drawn].take_over();
    pause(secs(RECOVERY_SECONDS));
    let renewals = || logs(nodes).matches("replaces its published introduction points").count();
    assert_eq!(renewals(), 0, "{}", logs(nodes));
    let shared = agreed(nodes, "a descriptor", || cluster.fetch_point_keys());
    let published = named(nodes, 1)[0];
    let evicted = (0..3).find(|number| ![drawn, published].contains(number));
    nodes[published].ask(["cluster", "evict", NAMES[evicted.expect("there are three nodes")]]);
    agreed(nodes, "the descriptor has only new points", || {
        cluster.fetch_point_keys().filter(|keys| keys.is_disjoint(&shared))
    });
    pause(secs(RECOVERY_SECONDS));
    let visits = outcomes(&load.finish(), ..);
    println!("{visits}");
    assert_eq!(renewals(), 2, "{}", logs(nodes));
    assert!(visits.lost() == 0 && !logs(nodes).contains(CLOSED), "{}", logs(nodes));
}
