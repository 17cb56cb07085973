//! Hydra, Roulette and proof of work on three real nodes, each under a CPU quota, with visitors at
//! a fixed rate. The lab's floods are small, so the thresholds and the queue's rate are scaled
//! down.

use std::time::Duration;

use kit::cluster::{Cluster, NAMES, agreed, all, named, publisher_of};
use kit::{
    Client, Config, Json as _, Lab, LabOptions, Process, Tally, Value, Visitors, clock, fetch_page,
    pause,
};
use rustbalance_lab::client::{IMPATIENT, Stirring};
use rustbalance_lab::quota::{self, Quotas};
use support::introducer::{Introducer, Meeting};

use super::partition::cut;
use super::{leads, logs, one_cluster, start_with_pages};
use crate::common::{
    full, loses_at_most, new_client, outcomes, own_lab, own_network, secs, stir, visitors,
};

/// A flood at this pace has 20 introductions a second at most.
const PACE: Duration = Duration::from_millis(300);

/// A cluster that has published, and a visitor who holds its descriptor.
struct DefendedCluster {
    nodes: Cluster,
    onion: String,
    visitor: Client,
    attacker: Client,
    _stirring: Stirring,
    _quotas: Vec<Quotas>,
    lab: Lab,
}

impl DefendedCluster {
    /// `defend` adds the puzzle and Roulette, if any. Each data core gets `percent` of a CPU.
    fn start(mode: &str, defend: fn(Config) -> Config, percent: f64) -> DefendedCluster {
        // A time period lasts 24 minutes, so a client seldom fetches a descriptor by chance.
        let lab = own_lab(LabOptions { voting_seconds: Some(60), ..full() });
        let hydra =
            format!("cluster.hydra = {{ standby = 1, mode = '{mode}' }}\nhydra.rate_floor = 1");
        let nodes = start_with_pages(&lab, 3, |config| defend(config).with(&hydra));
        let published = if nodes[0].config.to_string().contains("roulette") { 1 } else { 2 };
        named(&nodes, published);
        all(&nodes, "all have their points", |node| node.counts("intro_points")[0] == 3);
        publisher_of(&nodes, 3 * published as u64);
        let onion = nodes[0].onion.clone();
        let visitor = lab.client_with("visitor", IMPATIENT).expect("a client starts");
        let visitor = visitor.with_timeout(secs(30));
        fetch_page(&visitor, &onion).expect("the cluster serves");
        let attacker = new_client(&lab, "attacker");
        let _stirring = stir(&lab, &attacker);
        let limit = |node: &Process| node.expect(Quotas::for_data_threads(node.pid(), percent));
        let _quotas = nodes.iter().filter(|_| quota::is_available()).map(limit).collect();
        DefendedCluster { nodes, onion, visitor, attacker, _stirring, _quotas, lab }
    }

    fn visits(&self, rate: u32) -> Visitors {
        visitors(&self.visitor, &self.onion, rate)
    }

    fn following_flood(&self, meeting: Meeting) -> Introducer {
        Introducer::following(&self.lab, &self.attacker, &self.onion, meeting, PACE)
    }

    fn hydra(&self) -> Value {
        self.nodes[0].cluster()["hydra"].take()
    }

    #[track_caller]
    fn until(&self, what: &str, is_so: impl Fn() -> bool) {
        agreed(&self.nodes, what, is_so);
    }
}

fn puzzle(config: Config) -> Config {
    config.service("pow = { enabled = true, queue_rate = 2 }")
}

fn roulette(config: Config) -> Config {
    config.with("cluster.roulette = { level = 'calm', draw = 'auto' }")
}

fn effort(node: &Process) -> u64 {
    node.main()["pow"]["suggested_effort"].number()
}

fn asks_for_effort(node: &Process) -> bool {
    effort(node) > 0
}

#[test]
fn an_even_surge_is_not_swapped_and_the_standby_serves_its_paying_clients() {
    let cluster = DefendedCluster::start("auto", puzzle, 20.0);
    let published = named(&cluster.nodes, 2);
    let standby = &cluster.nodes[3 - published[0] - published[1]];
    let _flood = cluster.following_flood(Meeting::Nowhere);
    cluster.until("the puzzle is on", || asks_for_effort(standby));
    // One tor solves the puzzles of all visitors, and could not work off a backlog from the
    // renewal.
    pause(secs(20));
    fetch_page(&cluster.visitor, &cluster.onion).expect("a returning visitor finds the puzzle");
    let before = standby.counts("rendezvous_total")[0];
    // More than the two published nodes admit, and less than all three do.
    let visits = cluster.visits(5);
    pause(secs(60));
    let visits = outcomes(&visits.finish(), ..);
    let by_standby = standby.counts("rendezvous_total")[0] - before;
    println!("{visits}; {by_standby} by the standby; effort {}", effort(standby));
    assert_eq!(cluster.hydra()["swaps_total"], 0, "{}", logs(&cluster.nodes));
    assert!(loses_at_most(&visits, 1) && by_standby >= 30, "{}", logs(&cluster.nodes));
}

#[test]
fn a_flood_that_follows_takes_one_standby_for_a_moment_and_roulette_goes_on() {
    let cluster = DefendedCluster::start("auto", |config| roulette(config).fault("epoch:90"), 20.0);
    let visits = cluster.visits(2);
    let _flood = cluster.following_flood(Meeting::Nonsense);
    cluster.until("a node is swapped", || cluster.hydra()["swaps_total"] == 1);
    let swapped_at = clock::now();
    cluster.until("the flood has followed", || cluster.hydra()["state"] == "all");
    cluster.until("two nodes stand by", || cluster.hydra()["standby"][1].is_string());
    println!("the swapped node stands by after {:.0?}", clock::since(swapped_at));
    let epoch = || cluster.nodes[0].main()["roulette"]["epoch"].number();
    let first = epoch();
    pause(secs(60));
    cluster.until("Roulette draws", || epoch() > first);
    let visits = outcomes(&visits.finish(), ..);
    println!("{visits}");
    assert_eq!(cluster.hydra()["swaps_total"], 1, "{}", logs(&cluster.nodes));
    assert!(loses_at_most(&visits, 1), "{}", logs(&cluster.nodes));
}

#[test]
fn the_effort_outlasts_the_swap_and_the_death_of_the_flooded_node() {
    let mut cluster = DefendedCluster::start("manual", |config| roulette(puzzle(config)), 20.0);
    let visits = cluster.visits(1);
    let flood = cluster.following_flood(Meeting::Nowhere);
    all(&cluster.nodes, "the puzzle is on", asks_for_effort);
    pause(secs(20));
    // Without the flood, no other node comes to need an effort of its own.
    drop(flood);
    let at = named(&cluster.nodes, 1)[0];
    let flooded = cluster.nodes.remove(at);
    let holds_for = |seconds| {
        let end = clock::now() + secs(seconds);
        cluster.until("time passes", || {
            assert!(cluster.nodes.iter().all(asks_for_effort), "{}", logs(&cluster.nodes));
            clock::now() >= end
        });
    };
    flooded.ask(["cluster", "swap", NAMES[at]]);
    holds_for(15);
    flooded.kill();
    holds_for(30);
    all(&cluster.nodes, "the effort falls", |node| !asks_for_effort(node));
    println!("{}", outcomes(&visits.finish(), ..));
}

/// Floods the first descriptor without a puzzle. Returns the flood, the cluster, and how the
/// returning visitors have fared who came 30 to 90 s after its beginning.
fn overwhelm(mode: &str) -> (Introducer, DefendedCluster, Tally) {
    let cluster = DefendedCluster::start(mode, roulette, 2.0);
    let DefendedCluster { lab, attacker, onion, .. } = &cluster;
    let flood = Introducer::start(lab, attacker, onion, Meeting::Nowhere, PACE / 5);
    cluster.until("the flood begins", || flood.sent() > 0);
    let visits = cluster.visits(1);
    let settled = pause(secs(30));
    pause(secs(60));
    let (sent, visits) = (flood.sent(), visits.finish());
    let (early, late) = (outcomes(&visits, ..settled), outcomes(&visits, settled..));
    println!("{mode}, {sent} introductions: at first {early}; then {late}");
    (flood, cluster, late)
}

#[test]
fn auto_escapes_a_flood_that_overwhelms_one_node() {
    let (_flood, cluster, visits) = overwhelm("auto");
    assert_eq!(cluster.hydra()["swaps_total"], 1, "{}", logs(&cluster.nodes));
    assert!(loses_at_most(&visits, 5), "{}", logs(&cluster.nodes));
}

#[test]
fn manual_reports_a_flood_that_stays_on_an_earlier_draw_and_a_swap_ends_it() {
    let (_flood, cluster, visits) = overwhelm("manual");
    assert!(!quota::is_available() || !loses_at_most(&visits, 5), "the flood is too weak");
    let flooded = named(&cluster.nodes, 1);
    cluster.nodes[0].ask("cluster roulette panic");
    cluster.until("another node is drawn", || named(&cluster.nodes, 1) != flooded);
    assert_eq!(cluster.hydra()["state"], "attack", "{}", logs(&cluster.nodes));
    cluster.nodes[0].ask(["cluster", "swap", NAMES[flooded[0]]]);
    cluster.until("the flood is over", || cluster.hydra()["state"] == "calm");
}

#[test]
fn a_standby_that_no_packet_reaches_is_not_published_whether_it_publishes_or_leads() {
    let Some(()) = own_network() else { return };
    let cluster = DefendedCluster::start("manual", roulette, 20.0);
    let nodes = &cluster.nodes;
    for has_role in [Process::publishes, leads] {
        let at = agreed(nodes, "a node has the role", || nodes.iter().position(has_role));
        if named(nodes, 1) == [at] {
            nodes[at].ask(["cluster", "swap", NAMES[at]]);
        }
        let published = named(nodes, 1);
        let others = [(at + 1) % 3, (at + 2) % 3];
        let cut_at = clock::now();
        cut(nodes, &others.map(|other| (other, at)));
        agreed(nodes, "another node has it", || others.iter().any(|at| has_role(&nodes[*at])));
        println!("another node has the role after {:.1?}", clock::since(cut_at));
        pause(secs(45));
        cut(nodes, &[]);
        one_cluster(nodes);
        assert_eq!(named(nodes, 1), published, "{}", logs(nodes));
        kit::assert_lacks(&logs(nodes), &["the other nodes do not answer, and"]);
    }
}
