//! A cluster with the tutorial's configuration serves while any of its nodes can. Packets are
//! dropped and the consensus is hourly, so no relay notices a failure. Each test prints how long
//! new and returning visitors were lost.

mod backends;
mod evictions;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use kit::cluster::{Cluster, Keys, agreed, named, taken};
use kit::{
    Client, Config, Found, Lab, LabOptions, Place, Program, Request, Signal, Tally, Value, clock,
    fetch_page, pause,
};

use super::partition::{between, between_ports, drop_packets, sent_by};
use super::{has_role, leads, logs, publisher};
use crate::common::{new_client, own_lab, own_network, pattern_backend_at, secs, visitors};

/// The tables that `cluster init` writes.
pub(super) const TUTORIAL: &str =
    "[cluster.hydra]\nmode = \"auto\"\nstandby = 1\n[cluster.roulette]\ndraw = \"auto\"\n";
/// The time between two new visitors, each of which is a C tor process.
const NEWCOMER_PAUSE: Duration = Duration::from_secs(10);
/// Relays take longer than this to notice a failure by themselves.
const RECOVERY_SECONDS_MAX: u64 = 240;

/// A cluster under Roulette, with a private network of its own.
struct DrawnCluster {
    nodes: Cluster,
    /// The indexes of the published nodes.
    drawn: Vec<usize>,
    /// The web server of all nodes.
    backend: SocketAddr,
    onion: String,
    _web_server: Program,
    lab: Lab,
}

impl DrawnCluster {
    /// Returns `None` if the test cannot have a network of its own.
    fn start(
        count: usize,
        change: impl Fn(usize, SocketAddr, Config) -> Config,
    ) -> Option<DrawnCluster> {
        own_network()?;
        let lab = own_lab(LabOptions::hourly());
        let backend = kit::free_address();
        let _web_server = pattern_backend_at(&lab, backend.port());
        let nodes = Cluster::start_with(&lab, count, Keys::Granted, |number, listen, config| {
            change(number, listen, config.backends([backend]).with(TUTORIAL))
        });
        let onion = nodes[0].onion.clone();
        let mut cluster = DrawnCluster { nodes, drawn: vec![], backend, onion, _web_server, lab };
        cluster.draw();
        Some(cluster)
    }

    fn of(count: usize) -> Option<DrawnCluster> {
        DrawnCluster::start(count, |_, _, config| config)
    }

    fn draw(&mut self) {
        let count = self.nodes.len();
        self.nodes[0].ask("cluster roulette off");
        named(&self.nodes, count - 1);
        self.nodes[0].ask("cluster roulette calm");
        self.drawn = named(&self.nodes, count / 2);
    }

    /// Draws until `is_wanted` holds, as it does for every third draw.
    fn draw_until(&mut self, is_wanted: impl Fn(&DrawnCluster) -> bool) {
        let end = clock::now() + secs(300);
        while !is_wanted(self) {
            assert!(clock::now() < end, "the wanted node is never drawn");
            self.draw();
        }
    }

    fn standbys(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| !self.drawn.contains(node)).collect()
    }

    fn newcomer(&self) -> Client {
        new_client(&self.lab, "visitor").with_timeout(2 * NEWCOMER_PAUSE)
    }

    #[track_caller]
    fn wait_until<F: Found>(&self, what: &str, seconds: u64, mut is: impl FnMut() -> F) {
        kit::cluster::expect(&self.nodes, kit::wait_until(what, seconds, || is().found()));
    }

    /// Returns a client that has the descriptor of the last draw.
    fn returning_client(&self) -> Client {
        let points = 3 * self.drawn.len() as u64;
        agreed(&self.nodes, "the HSDirs have the draw", || {
            let is_whole = |descriptor: &Value| descriptor["intro_points"].as_u64() <= Some(points);
            publisher(&self.nodes)?.uploaded()?.iter().all(is_whole).then_some(())
        });
        let introductions = || -> u64 {
            self.drawn.iter().map(|node| self.nodes[*node].counts("introductions_total")[0]).sum()
        };
        agreed(&self.nodes, "a client comes to a drawn node", || {
            let (client, before) = (self.newcomer(), introductions());
            fetch_page(&client, &self.onion).expect("the cluster serves");
            (introductions() > before).then_some(client)
        })
    }

    fn cut_power(&self, dead: &[usize]) {
        drop_packets(&Vec::from_iter(dead.iter().map(|node| sent_by(&self.nodes[*node]))));
        dead.iter().for_each(|node| self.nodes[*node].signal(Signal::SIGSTOP));
    }

    /// Causes a `fault` under visitors, and waits until both kinds are served for half a minute.
    /// Returns how many were lost.
    fn recovers_from(&self, fault: impl FnOnce()) -> usize {
        let load = visitors(&self.returning_client(), &self.onion, 1);
        let began = clock::now();
        let (mut new, mut returning) = (Tally::default(), Tally::default());
        let lost_until = |all: &Tally| all.failures().map(|one| one.begun).max().unwrap_or(began);
        let is_served = |all: &Tally| {
            let since = lost_until(all) + 3 * NEWCOMER_PAUSE;
            all.iter().any(|one| one.begun >= since)
        };
        fault();
        let recovered = std::thread::scope(|scope| {
            let mut visitors = Vec::new();
            let mut due: Instant = began;
            kit::wait_until("visitors are served again", RECOVERY_SECONDS_MAX, || {
                if clock::now() >= due {
                    due += NEWCOMER_PAUSE;
                    visitors.push(scope.spawn(|| {
                        let client = self.newcomer();
                        Request::timed(clock::now(), || fetch_page(&client, &self.onion))
                    }));
                }
                let ended = visitors.extract_if(.., |visitor| visitor.is_finished());
                new.0.extend(ended.map(|visitor| visitor.join().expect("no visitor panics")));
                returning.0.extend(load.take_ended().0);
                (is_served(&new) && is_served(&returning)).then_some(())
            })
        });
        returning.0.extend(load.finish().0);
        for (kind, all) in [("new", &new), ("returning", &returning)] {
            let served = all.iter().filter(|one| one.result.is_ok());
            let again = served.filter(|one| one.begun >= lost_until(all)).map(|one| one.ended);
            println!("{kind}: served again after {:.0?}; {all}", again.min().map(|at| at - began));
        }
        kit::cluster::expect(&self.nodes, recovered);
        new.lost() + returning.lost()
    }
}

#[test]
fn the_drawn_leader_of_three_distant_nodes_loses_its_power() {
    let distant = |_, listen, config: Config| {
        config.set("cluster.advertise", support::far::far(listen, Duration::from_millis(75)))
    };
    let Some(mut cluster) = DrawnCluster::start(3, distant) else { return };
    cluster.draw_until(|cluster| leads(&cluster.nodes[cluster.drawn[0]]));
    cluster.recovers_from(|| cluster.cut_power(&cluster.drawn));
    let status = cluster.nodes[cluster.standbys()[0]].ask("cluster status");
    kit::assert_has(&status, &["a round trip to it"]);
}

#[test]
fn the_three_drawn_nodes_of_seven_freeze() {
    let Some(cluster) = DrawnCluster::of(7) else { return };
    let freeze = |node: &usize| cluster.nodes[*node].signal(Signal::SIGSTOP);
    cluster.recovers_from(|| cluster.drawn.iter().for_each(freeze));
}

#[test]
fn a_planned_stop_of_the_drawn_node_loses_no_visitor() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    let lost = cluster.recovers_from(|| cluster.nodes[cluster.drawn[0]].signal(Signal::SIGTERM));
    assert_eq!(lost, 0, "{}", logs(&cluster.nodes));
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
    let checked = |_, _, config: Config| config.port("check = {}");
    let Some(cluster) = DrawnCluster::start(3, checked) else { return };
    let lost = cut_off_with_the_web_server(&cluster);
    let has_closed = |node: &usize| cluster.nodes[*node].logged("of absent node") > 0;
    assert!(lost == 0 && !cluster.standbys().iter().any(has_closed), "{}", logs(&cluster.nodes));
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
    let mixed = |node, _, config: Config| {
        if earlier.contains(&node) { config.binary(&binary) } else { config }
    };
    let Some(mut cluster) = DrawnCluster::start(3, mixed) else { return };
    cluster.draw_until(|cluster| cluster.drawn == [dead]);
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
    let flags = Place::new();
    let flag = |node: usize| flags.name(&node.to_string());
    let silent = |node, _, config: Config| config.fault(format!("silent:{}", flag(node)));
    let Some(cluster) = DrawnCluster::start(3, silent) else { return };
    let _client = cluster.returning_client();
    let (owner, standbys) = (cluster.drawn[0], cluster.standbys());
    let nodes = &cluster.nodes;
    kit::write(flag(owner), "");
    drop_packets(&between_ports(nodes, &between(&[&[owner, standbys[1]], &[standbys[0]]])));
    let lone = &nodes[standbys[0]];
    agreed(nodes, "the standby is alone", || has_role(lone, "island"));
    let before = taken(lone);
    cluster.wait_until("the standby contests a point", RECOVERY_SECONDS_MAX, || {
        lone.logged("has taken its point back") > 0
    });
    pause(secs(60));
    assert_eq!(taken(lone), before, "{}", logs(nodes));
}
