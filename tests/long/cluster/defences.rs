//! Hydra, Roulette and proof of work on three real nodes, each under a CPU quota, with visitors at
//! a fixed rate. The lab's floods are small, so the thresholds and the queue's rate are scaled
//! down.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use rustbalance_lab::client::{IMPATIENT, Stirring};
use rustbalance_lab::open_loop::{OpenLoop, fetch_page};
use rustbalance_lab::quota::{self, Quotas};
use rustbalance_lab::{Client, Lab, LabOptions, Size};
use rustbalance_types::clock;
use serde_json::Value;
use support::introducer::{Introducer, Meeting};
use support::nodes::{Keys, NAMES, Node, agreed, cluster_with, named, publisher_of};
use support::rough::{Outcomes, last_for};
use support::service::Spec;

use super::partition::cut;
use super::{leads, one_cluster};

const PUZZLE: &str = "[service.pow]\nenabled = true\nqueue_rate = 2\n";
const ROULETTE: &str = "[cluster.roulette]\nlevel = \"calm\"\ndraw = \"auto\"\n";
/// A flood at this pace has 20 introductions a second at most.
const PACE: Duration = Duration::from_millis(300);

/// A cluster that has published, and a visitor who holds its descriptor.
struct DefendedCluster {
    nodes: Vec<Node>,
    onion: String,
    visitor: Client,
    attacker: Client,
    /// A rendezvous point that never answers.
    silent: TcpListener,
    /// So that relays tell each other at once which points are gone.
    _stirring: Stirring,
    _quotas: Vec<Quotas>,
    _key: tempfile::TempDir,
    lab: Lab,
}

impl DefendedCluster {
    /// `spec` has the puzzle and Roulette, if any. Each data core gets `percent` of a CPU.
    fn start(mode: &str, mut spec: Spec, percent: f64) -> DefendedCluster {
        // A time period lasts 24 minutes, so a client seldom fetches a descriptor by chance.
        let voting_seconds = Some(60);
        let options =
            LabOptions { size: Size::Full, quiet: true, voting_seconds, ..LabOptions::default() };
        let lab = Lab::start(options).expect("a lab starts");
        let published = if spec.turbo_lines.is_empty() { 2 } else { 1 };
        spec.turbo_lines +=
            &format!("[cluster.hydra]\nstandby = 1\nmode = {mode:?}\n[hydra]\nrate_floor = 1\n");
        let backend = lab.pattern_backend().expect("the backend listens");
        let (nodes, _key) = cluster_with(&lab, &vec![vec![backend]; 3], Keys::Copied, &spec);
        named(&nodes, published);
        agreed(&nodes, "all have their points", || {
            nodes.iter().all(|node| count(node, "/instances/0/intro_points") == 3).then_some(())
        });
        publisher_of(&nodes, 3 * published as u64);
        let onion = nodes[0].service.onion.clone();
        let visitor = lab.client_with("visitor", IMPATIENT).expect("a client starts");
        let visitor = visitor.with_timeout(Duration::from_secs(30));
        fetch_page(&visitor, &onion).expect("the cluster serves");
        let attacker = lab.client("attacker").expect("a client starts");
        let _stirring = attacker.stirring(lab.relays()).expect("tor answers");
        let limit = |node: &Node| {
            Quotas::for_data_threads(node.service.pid(), percent).expect("a quota can be set")
        };
        let _quotas = nodes.iter().filter(|_| quota::is_available()).map(limit).collect();
        let silent = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
        DefendedCluster { nodes, onion, visitor, attacker, silent, _stirring, _quotas, _key, lab }
    }

    fn visits(&self, rate: u32) -> OpenLoop {
        OpenLoop::start(std::slice::from_ref(&self.visitor), &self.onion, rate)
    }

    fn nowhere(&self) -> Meeting {
        Meeting::Nowhere(self.silent.local_addr().expect("it is bound"))
    }

    fn following_flood(&self, meeting: Meeting) -> Introducer {
        Introducer::following(&self.lab, &self.attacker, &self.onion, meeting, PACE)
    }

    fn hydra(&self) -> Value {
        self.nodes[0].cluster().expect("it answers")["hydra"].clone()
    }

    fn until(&self, what: &str, is_so: impl Fn() -> bool) {
        agreed(&self.nodes, what, || is_so().then_some(()));
    }

    fn logs(&self) -> String {
        self.nodes.iter().map(|node| node.service.log() + "\n").collect()
    }
}

/// Returns the number at this path in the status of a node's service.
fn count(node: &Node, path: &str) -> u64 {
    let status = node.service.service_status();
    status.pointer(path).and_then(Value::as_u64).unwrap_or_else(|| panic!("{path}: {status:#}"))
}

fn asks_for_effort(node: &Node) -> bool {
    count(node, "/pow/suggested_effort") > 0
}

#[test]
fn an_even_surge_is_not_swapped_and_the_standby_serves_its_paying_clients() {
    let spec = Spec { service_lines: PUZZLE.to_owned(), ..Spec::default() };
    let cluster = DefendedCluster::start("auto", spec, 20.0);
    let published = named(&cluster.nodes, 2);
    let standby = &cluster.nodes[3 - published[0] - published[1]];
    let _flood = cluster.following_flood(cluster.nowhere());
    cluster.until("the puzzle is on", || asks_for_effort(standby));
    // One tor solves the puzzles of all visitors, and could not work off a backlog from the
    // renewal.
    last_for(20);
    fetch_page(&cluster.visitor, &cluster.onion).expect("a returning visitor finds the puzzle");
    let before = count(standby, "/instances/0/rendezvous_total");
    // More than the two published nodes admit, and less than all three do.
    let visits = cluster.visits(5);
    last_for(60);
    let outcomes = Outcomes::of(&visits.finish(), ..);
    let by_standby = count(standby, "/instances/0/rendezvous_total") - before;
    let effort = count(standby, "/pow/suggested_effort");
    println!("{outcomes}; {by_standby} by the standby; effort {effort}");
    assert_eq!(cluster.hydra()["swaps_total"], 0, "{}", cluster.logs());
    assert!(outcomes.is_full_service() && by_standby >= 30, "{}", cluster.logs());
}

#[test]
fn a_flood_that_follows_takes_one_standby_for_a_moment_and_roulette_goes_on() {
    let fault = Some("epoch:90".to_owned());
    let spec = Spec { turbo_lines: ROULETTE.to_owned(), fault, ..Spec::default() };
    let cluster = DefendedCluster::start("auto", spec, 20.0);
    let visits = cluster.visits(2);
    let _flood = cluster.following_flood(Meeting::Nonsense);
    cluster.until("a node is swapped", || cluster.hydra()["swaps_total"] == 1);
    let swapped_at = clock::now();
    cluster.until("the flood has followed", || cluster.hydra()["state"] == "all");
    cluster.until("two nodes stand by", || cluster.hydra()["standby"][1].is_string());
    println!("the swapped node stands by after {:.0?}", clock::since(swapped_at));
    let epoch = || count(&cluster.nodes[0], "/roulette/epoch");
    let first = epoch();
    last_for(60);
    cluster.until("Roulette draws", || epoch() > first);
    let outcomes = Outcomes::of(&visits.finish(), ..);
    println!("{outcomes}");
    assert_eq!(cluster.hydra()["swaps_total"], 1, "{}", cluster.logs());
    assert!(outcomes.is_full_service(), "{}", cluster.logs());
}

#[test]
fn the_effort_outlasts_the_swap_and_the_death_of_the_flooded_node() {
    let spec = Spec {
        service_lines: PUZZLE.to_owned(),
        turbo_lines: ROULETTE.to_owned(),
        ..Spec::default()
    };
    let mut cluster = DefendedCluster::start("manual", spec, 20.0);
    let visits = cluster.visits(1);
    let flood = cluster.following_flood(cluster.nowhere());
    cluster.until("the puzzle is on", || cluster.nodes.iter().all(asks_for_effort));
    last_for(20);
    // Without the flood, no other node comes to need an effort of its own.
    drop(flood);
    let at = named(&cluster.nodes, 1)[0];
    let flooded = cluster.nodes.remove(at);
    let holds_for = |seconds| {
        let end = clock::now() + Duration::from_secs(seconds);
        cluster.until("time passes", || {
            assert!(cluster.nodes.iter().all(asks_for_effort), "{}", cluster.logs());
            clock::now() >= end
        });
    };
    flooded.order(&["swap", NAMES[at]]);
    holds_for(15);
    flooded.service.signal(Signal::SIGKILL);
    holds_for(30);
    cluster.until("the effort falls", || !cluster.nodes.iter().any(asks_for_effort));
    println!("{}", Outcomes::of(&visits.finish(), ..));
}

/// Floods the first descriptor without a puzzle. Returns the flood, the cluster, and how the
/// returning visitors have fared who came 30 to 90 s after its beginning.
fn overwhelm(mode: &str) -> (Introducer, DefendedCluster, Outcomes) {
    let spec = Spec { turbo_lines: ROULETTE.to_owned(), ..Spec::default() };
    let cluster = DefendedCluster::start(mode, spec, 2.0);
    let DefendedCluster { lab, attacker, onion, .. } = &cluster;
    let flood = Introducer::start(lab, attacker, onion, cluster.nowhere(), PACE / 5);
    cluster.until("the flood begins", || flood.sent() > 0);
    let visits = cluster.visits(1);
    let settled = last_for(30);
    last_for(60);
    let sent = flood.sent();
    let requests = visits.finish();
    let outcomes = Outcomes::of(&requests, settled..);
    println!(
        "{mode}, {sent} introductions: at first {}; then {outcomes}",
        Outcomes::of(&requests, ..settled)
    );
    (flood, cluster, outcomes)
}

#[test]
fn auto_escapes_a_flood_that_overwhelms_one_node() {
    let (_flood, cluster, outcomes) = overwhelm("auto");
    assert_eq!(cluster.hydra()["swaps_total"], 1, "{}", cluster.logs());
    assert!(20 * outcomes.lost <= outcomes.offered, "{}", cluster.logs());
}

#[test]
fn manual_reports_a_flood_that_stays_on_an_earlier_draw_and_a_swap_ends_it() {
    let (_flood, cluster, outcomes) = overwhelm("manual");
    assert!(
        !quota::is_available() || 20 * outcomes.lost > outcomes.offered,
        "the flood is too weak"
    );
    let flooded = named(&cluster.nodes, 1);
    cluster.nodes[0].order(&["roulette", "panic"]);
    cluster.until("another node is drawn", || named(&cluster.nodes, 1) != flooded);
    assert_eq!(cluster.hydra()["state"], "attack", "{}", cluster.logs());
    cluster.nodes[0].order(&["swap", NAMES[flooded[0]]]);
    cluster.until("the flood is over", || cluster.hydra()["state"] == "calm");
}

#[test]
fn a_standby_that_no_packet_reaches_is_not_published_whether_it_publishes_or_leads() {
    // This thread and its children have a network of their own, which ends with them.
    if let Err(refused) = unshare(CloneFlags::CLONE_NEWNET) {
        return rustbalance_lab::skipped(format!("no namespaces: {refused}"));
    }
    let up = Command::new("ip").args(["link", "set", "lo", "up"]).status();
    assert!(up.expect("iproute2 is installed").success());
    let spec = Spec { turbo_lines: ROULETTE.to_owned(), ..Spec::default() };
    let cluster = DefendedCluster::start("manual", spec, 20.0);
    let nodes = &cluster.nodes;
    for has_role in [Node::publishes, leads] {
        let at = agreed(nodes, "a node has the role", || nodes.iter().position(has_role));
        if named(nodes, 1) == [at] {
            nodes[at].order(&["swap", NAMES[at]]);
        }
        let published = named(nodes, 1);
        let others = [(at + 1) % 3, (at + 2) % 3];
        let cut_at = clock::now();
        cut(nodes, &others.map(|other| (other, at)));
        cluster
            .until("another node has it", || others.iter().any(|other| has_role(&nodes[*other])));
        println!("another node has the role after {:.1?}", clock::since(cut_at));
        last_for(45);
        cut(nodes, &[]);
        one_cluster(nodes);
        assert_eq!(named(nodes, 1), published, "{}", cluster.logs());
        assert!(
            !cluster.logs().contains("the other nodes do not answer, and"),
            "{}",
            cluster.logs()
        );
    }
}
