//! A cluster with the tutorial's configuration serves while any of its nodes can. Packets are
//! dropped and the consensus is hourly, so no relay notices a failure. Each test prints how long
//! new and returning visitors were lost.

mod backends;
mod evictions;

use std::cell::Cell;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use rustbalance_lab::open_loop::{OpenLoop, Request, fetch_page};
use rustbalance_lab::{Client, Lab, LabOptions, Size, wait_until};
use rustbalance_types::clock;
use support::far::far;
use support::nodes::{Keys, NAMES, Node, agreed, cluster_by, named, taken};
use support::service::Spec;

use super::leads;
use super::partition::{between, between_ports, drop_packets, sent_by};

/// The tables that `cluster init` writes.
pub(super) const TUTORIAL: &str =
    "[cluster.hydra]\nmode = \"auto\"\nstandby = 1\n[cluster.roulette]\ndraw = \"auto\"\n";
/// The time between two new visitors, each of which is a C tor process.
const NEWCOMER_PAUSE: Duration = Duration::from_secs(10);
/// Relays take longer than this to notice a failure by themselves.
const RECOVERY_SECONDS_MAX: u64 = 240;

/// A cluster under Roulette, with a private network of its own.
struct DrawnCluster {
    nodes: Vec<Node>,
    /// The indexes of the published nodes.
    drawn: Vec<usize>,
    /// The web server of all nodes.
    backend: SocketAddr,
    onion: String,
    _key: tempfile::TempDir,
    lab: Lab,
}

impl DrawnCluster {
    /// Returns `None` if the test cannot have a network of its own.
    fn start(count: usize, more: &dyn Fn(SocketAddr) -> Spec) -> Option<DrawnCluster> {
        if let Err(refused) = unshare(CloneFlags::CLONE_NEWNET) {
            rustbalance_lab::skipped(format!("no namespaces: {refused}"));
            return None;
        }
        let up = Command::new("ip").args(["link", "set", "lo", "up"]).status();
        assert!(up.expect("iproute2 is installed").success());
        let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::hourly() };
        let lab = Lab::start(options).expect("loopback is up");
        let backend = support::free_address();
        let pattern = lab.pattern_backend().expect("the lab has room for its socket");
        let mut forward = lab.command("socat");
        forward.args([&format!("TCP-LISTEN:{},bind=127.0.0.1,fork", backend.port()), &pattern]);
        lab.spawn_logged(&mut forward).expect("socat is installed");
        let backends = vec![vec![backend.to_string()]; count];
        let (nodes, key) = cluster_by(&lab, &backends, Keys::Granted, &|listen| {
            let spec = more(listen);
            // With a line, even an empty one, the node does not get the tests' quick checks.
            let port_lines = spec.port_lines + "\n";
            Spec { turbo_lines: spec.turbo_lines + TUTORIAL, port_lines, ..spec }
        });
        let onion = nodes[0].service.onion.clone();
        let mut cluster = DrawnCluster { nodes, drawn: Vec::new(), backend, onion, _key: key, lab };
        cluster.draw();
        Some(cluster)
    }

    fn of(count: usize) -> Option<DrawnCluster> {
        DrawnCluster::start(count, &|_| Spec::default())
    }

    fn draw(&mut self) {
        let count = self.nodes.len();
        self.nodes[0].order(&["roulette", "off"]);
        named(&self.nodes, count - 1);
        self.nodes[0].order(&["roulette", "calm"]);
        self.drawn = named(&self.nodes, count / 2);
    }

    fn standbys(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| !self.drawn.contains(node)).collect()
    }

    fn newcomer(&self) -> Client {
        self.lab.client("visitor").expect("a client starts").with_timeout(2 * NEWCOMER_PAUSE)
    }

    /// Returns a client that has the descriptor of the last draw.
    fn returning_client(&self) -> Client {
        agreed(&self.nodes, "the HSDirs have the draw", || {
            let publisher = self.nodes.iter().find(|node| node.publishes())?;
            let is_whole = |descriptor: &serde_json::Value| {
                descriptor["intro_points"].as_u64() <= Some(3 * self.drawn.len() as u64)
            };
            publisher.uploaded()?.iter().all(is_whole).then_some(())
        });
        let introductions = || -> u64 {
            let status = |node: &usize| self.nodes[*node].service.service_status();
            let counts = self.drawn.iter().map(status);
            counts.filter_map(|main| main["instances"][0]["introductions_total"].as_u64()).sum()
        };
        agreed(&self.nodes, "a client comes to a drawn node", || {
            let (client, before) = (self.newcomer(), introductions());
            fetch_page(&client, &self.onion).expect("the cluster serves");
            (introductions() > before).then_some(client)
        })
    }

    fn cut_power(&self, dead: &[usize]) {
        drop_packets(&Vec::from_iter(dead.iter().map(|node| sent_by(&self.nodes[*node]))));
        dead.iter().for_each(|node| self.nodes[*node].service.signal(Signal::SIGSTOP));
    }

    fn logs(&self) -> String {
        let log = |(node, name): (&Node, &str)| format!("--- {name}\n{}", node.service.log());
        self.nodes.iter().zip(NAMES).map(log).collect()
    }

    /// Causes a `fault` under visitors, and waits until both kinds are served for half a minute.
    /// Returns how many were lost.
    fn recovers_from(&self, fault: impl FnOnce()) -> usize {
        let load = OpenLoop::start(&[self.returning_client()], &self.onion, 1);
        let began = clock::now();
        let (mut new, mut returning) = (Vec::new(), Vec::new());
        let lost_until = |requests: &[Request]| {
            let lost = requests.iter().filter(|request| request.result.is_err());
            lost.map(|request| request.begun).max().unwrap_or(began)
        };
        let is_served = |requests: &[Request]| {
            let since = lost_until(requests) + 3 * NEWCOMER_PAUSE;
            requests.iter().any(|request| request.begun >= since)
        };
        fault();
        let recovered = std::thread::scope(|scope| {
            let mut visitors = Vec::new();
            let mut due: Instant = began;
            wait_until("visitors are served again", RECOVERY_SECONDS_MAX, || {
                if clock::now() >= due {
                    due += NEWCOMER_PAUSE;
                    visitors.push(scope.spawn(|| {
                        let client = self.newcomer();
                        Request::timed(clock::now(), || fetch_page(&client, &self.onion))
                    }));
                }
                let ended = visitors.extract_if(.., |visitor| visitor.is_finished());
                new.extend(ended.map(|visitor| visitor.join().expect("no visitor panics")));
                returning.extend(load.take_ended());
                (is_served(&new) && is_served(&returning)).then_some(())
            })
        });
        returning.extend(load.finish());
        let mut all_lost = 0;
        for (kind, requests) in [("new", &new), ("returning", &returning)] {
            let lost = requests.iter().filter(|request| request.result.is_err()).count();
            let served = requests.iter().filter(|request| request.begun >= lost_until(requests));
            let again =
                served.filter(|request| request.result.is_ok()).map(|first| first.ended).min();
            let after = again.map(|at| at - began);
            println!("{kind}: {lost} of {} lost; served again after {after:.0?}", requests.len());
            all_lost += lost;
        }
        recovered.unwrap_or_else(|error| panic!("{error}\n{}", self.logs()));
        all_lost
    }
}

#[test]
fn the_drawn_leader_of_three_distant_nodes_loses_its_power() {
    let distant = |listen| {
        let turbo_lines = format!("advertise = \"{}\"\n", far(listen, Duration::from_millis(75)));
        Spec { turbo_lines, ..Spec::default() }
    };
    let Some(mut cluster) = DrawnCluster::start(3, &distant) else { return };
    let is_leader_drawn = wait_until("the leader is drawn", 300, || {
        leads(&cluster.nodes[cluster.drawn[0]]).then_some(()).or_else(|| {
            cluster.draw();
            None
        })
    });
    is_leader_drawn.expect("every third draw is the leader");
    cluster.recovers_from(|| cluster.cut_power(&cluster.drawn));
    assert!(cluster.nodes[cluster.standbys()[0]].order(&["status"]).contains("a round trip to it"));
}

#[test]
fn the_three_drawn_nodes_of_seven_freeze() {
    let Some(cluster) = DrawnCluster::of(7) else { return };
    let freeze = |node: &usize| cluster.nodes[*node].service.signal(Signal::SIGSTOP);
    cluster.recovers_from(|| cluster.drawn.iter().for_each(freeze));
}

#[test]
fn a_planned_stop_of_the_drawn_node_loses_no_visitor() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    let lost =
        cluster.recovers_from(|| cluster.nodes[cluster.drawn[0]].service.signal(Signal::SIGTERM));
    assert_eq!(lost, 0, "{}", cluster.logs());
}

/// Cuts the drawn node and the web server off from the others. Returns how many visitors were lost.
fn cut_off_with_the_web_server(cluster: &DrawnCluster) -> usize {
    let standbys = cluster.standbys();
    let mut matches = between_ports(&cluster.nodes, &between(&[&cluster.drawn, &standbys]));
    matches.extend(cluster.packets_to_backend(&standbys));
    cluster.recovers_from(|| drop_packets(&matches))
}

#[test]
fn the_drawn_node_is_cut_off_together_with_the_only_web_server() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    cut_off_with_the_web_server(&cluster);
}

#[test]
fn a_majority_whose_checks_fail_leaves_the_node_with_the_only_web_server_alone() {
    let checked = |_| Spec { port_lines: "[service.port.check]".to_owned(), ..Spec::default() };
    let Some(cluster) = DrawnCluster::start(3, &checked) else { return };
    let lost = cut_off_with_the_web_server(&cluster);
    let has_closed = |node: &usize| cluster.nodes[*node].service.log().contains("of absent node");
    assert!(lost == 0 && !cluster.standbys().iter().any(has_closed), "{}", cluster.logs());
}

#[test]
fn two_of_three_nodes_lose_their_power() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    cluster.recovers_from(|| cluster.cut_power(&[cluster.drawn[0], cluster.standbys()[0]]));
}

/// Starts three nodes, of which those with these indexes run an earlier release. A new and an
/// earlier node outlive the power cut of the drawn third one.
fn mixed_cluster_recovers(earlier: &[usize], dead: usize) {
    let Some(binary) = super::mixed::old_binary() else { return };
    let started = Cell::new(0);
    let spec = |_| {
        let node = started.replace(started.get() + 1);
        Spec { binary: earlier.contains(&node).then(|| binary.clone()), ..Spec::default() }
    };
    let Some(mut cluster) = DrawnCluster::start(3, &spec) else { return };
    let is_drawn = wait_until("the node is drawn", 300, || {
        (cluster.drawn == [dead]).then_some(()).or_else(|| {
            cluster.draw();
            None
        })
    });
    is_drawn.expect("every third draw is that node");
    cluster.recovers_from(|| cluster.cut_power(&[dead]));
}

#[test]
fn a_leader_of_an_earlier_release_loses_its_power() {
    mixed_cluster_recovers(&[0, 1], 0);
}

#[test]
fn a_leader_of_an_earlier_release_replaces_a_node_of_this_one() {
    mixed_cluster_recovers(&[0], 1);
}

#[test]
fn a_standby_that_is_cut_off_does_not_displace_a_node_that_only_answers_no_one() {
    let place = tempfile::tempdir().expect("a temporary directory can be made");
    let flag = |listen: SocketAddr| place.path().join(listen.port().to_string());
    let silent = |listen| Spec {
        fault: Some(format!("silent:{}", flag(listen).display())),
        ..Spec::default()
    };
    let Some(cluster) = DrawnCluster::start(3, &silent) else { return };
    let _client = cluster.returning_client();
    let (owner, standbys) = (cluster.drawn[0], cluster.standbys());
    let nodes = &cluster.nodes;
    let port = super::partition::port(&nodes[owner]);
    std::fs::write(flag(([127, 0, 0, 1], port).into()), "").expect("a file can be written");
    drop_packets(&between_ports(nodes, &between(&[&[owner, standbys[1]], &[standbys[0]]])));
    let lone = &nodes[standbys[0]];
    agreed(nodes, "it is alone", || (lone.cluster()?["role"] == "island").then_some(()));
    let before = taken(lone);
    let has_contested = || lone.service.log().contains("has taken its point back").then_some(());
    wait_until("it contests a point", RECOVERY_SECONDS_MAX, has_contested)
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    support::rough::last_for(60);
    assert_eq!(taken(lone), before, "{}", cluster.logs());
}
