//! Clusters whose nodes die again and again, one or several at a time, or are upgraded one after
//! another, while clients come.

mod defences;
mod demo;
mod differences;
mod liveness;
mod lost_tor;
mod mixed;
mod partition;
mod restarts;
pub(crate) mod tutorial;

use std::process::Command;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use partition::{between, cut, one_side_publishes, uploads};
use rustbalance_lab::open_loop::OpenLoop;
use rustbalance_lab::{Lab, LabOptions, Size, wait_until};
use rustbalance_types::clock;
use serde_json::Value;
use support::disk::SmallDisk;
use support::far::far;
use support::introducer::{Introducer, Meeting};
use support::nodes::{
    self, Keys, Node, agreed, cluster, cluster_by, cluster_with, fetch, named, publisher_of, taken,
};
use support::rough::{Outcomes, last_for};
use support::service::{Service, Spec};
use support::upgrading::{GIVEN_UP, LoggedClient, replace, under_requests};

/// How often a node is killed: in turns the one that publishes and the one that leads.
const KILLS: usize = 20;
/// How many upgrades there are.
const UPGRADES: usize = 10;

/// For how long nodes die that no descriptor names, and how often.
const DEATHS_SECONDS: u64 = 20 * 60;
/// See [`DEATHS_SECONDS`].
const DEATH_EACH_SECONDS: u64 = 30;

/// Whether a node leads the others.
fn leads(node: &Node) -> bool {
    node.cluster().is_some_and(|cluster| cluster["role"] == "leader")
}

/// Kill nodes; what is left of them.
fn kill(nodes: &mut Vec<Node>, is_meant: impl Fn(&Node) -> bool) -> Vec<Node> {
    let (dead, alive) = std::mem::take(nodes).into_iter().partition(|node| is_meant(node));
    *nodes = alive;
    let dead: Vec<Node> = dead;
    assert!(!dead.is_empty() && !nodes.is_empty(), "{} dead", dead.len());
    dead.iter().for_each(|node| node.service.signal(Signal::SIGKILL));
    dead
}

/// Start nodes again that were killed.
fn start_again(lab: &Lab, nodes: &mut Vec<Node>, dead: Vec<Node>) {
    nodes.extend(dead.into_iter().map(|Node { mut service, spec }| {
        // Until it has ended, it holds the lock of its state directory.
        service.wait(10);
        let service = Service::start_in(lab, &spec, service.take_dir());
        Node { service, spec }
    }));
}

/// How long it takes until an HSDir has a descriptor of one of these nodes that it has not now.
fn published(nodes: &[Node]) -> Duration {
    let (begun, before) = (clock::now(), nodes.iter().map(taken).collect::<Vec<_>>());
    let more = || nodes.iter().zip(&before).any(|(node, before)| taken(node) > *before);
    let published = wait_until("one of them publishes", 60, || more().then_some(()));
    let logs = || nodes.iter().map(|node| node.service.log()).collect::<String>();
    published.unwrap_or_else(|error| panic!("{error}\n{}", logs()));
    clock::since(begun)
}

/// Do something while a C tor client fetches pages. No request may fail but those that the client
/// gives up by itself, as its log says.
fn loses_no_request<T>(lab: &Lab, name: &str, onion: &str, work: impl FnOnce() -> T) -> T {
    let logged = LoggedClient::start(lab, name, "");
    // So that relays tell each other at once which points are gone.
    let _stirring = logged.client.stirring(lab.relays()).expect("tor answers");
    let (done, (fetched, failed)) = under_requests(&logged.client, onion, |_| work());
    let given_up = logged.count(GIVEN_UP);
    println!("{fetched} requests, {failed:?} failed, {given_up} given up by the client");
    assert!(failed.len() <= given_up, "{failed:?}");
    done
}

/// Proves that the publisher or the leader is replaced each time, and that clients lose only what
/// the dead node had in its hands.
#[test]
fn nodes_are_killed_twenty_times_and_replaced_each_time() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let client = lab.client("kills").expect("a client starts");
    let (mut nodes, _kept) = cluster(&lab, 3, Keys::Copied);
    let onion = nodes[0].service.onion.clone();
    let (took, (fetched, failed)) = under_requests(&client, &onion, |_| {
        let kill_one = |turn: usize| {
            publisher_of(&nodes, 9);
            let is_meant = if turn.is_multiple_of(2) { Node::publishes } else { leads };
            let dead = kill(&mut nodes, is_meant);
            let took = published(&nodes);
            // So that relays tell each other at once which points are gone.
            let _stirring = client.stirring(lab.relays()).expect("tor answers");
            start_again(&lab, &mut nodes, dead);
            took
        };
        (0..KILLS).map(kill_one).collect::<Vec<Duration>>()
    });
    let of = |kind: usize| took.iter().skip(kind).step_by(2).collect::<Vec<_>>();
    println!("from a kill of the publisher to the next one's first upload: {:?}", of(0));
    println!("from a kill of the leader to a descriptor without its points: {:?}", of(1));
    println!("{fetched} requests, {} failed: {failed:#?}", failed.len());
    assert!(failed.len() <= KILLS, "more than one request is lost for each kill");
}

/// Proves that clients notice nothing of the deaths of nodes whose introduction points no
/// descriptor names, although one of these publishes and one leads.
#[test]
fn for_twenty_minutes_publishers_and_leaders_die_and_clients_notice_nothing() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let more = Spec { turbo_lines: "[cluster.hydra]\nstandby = 2\n".to_owned(), ..Spec::default() };
    let (mut nodes, _kept) = cluster_with(&lab, &vec![Vec::new(); 3], Keys::Copied, &more);
    let named = agreed(&nodes, "one node is named", || {
        let members = nodes[0].cluster()?["members"].as_array()?.clone();
        let named: Vec<_> = members.iter().filter(|one| one["named"] == true).collect();
        (members.len() == 3 && named.len() == 1).then(|| named[0]["node"].clone())
    });
    publisher_of(&nodes, 3);
    let onion = nodes[0].service.onion.clone();
    let (begun, mut deaths) = (clock::now(), 0_u64);
    loses_no_request(&lab, "deaths", &onion, || {
        while clock::since(begun) < Duration::from_secs(DEATHS_SECONDS) {
            let turn = clock::now();
            let may_die = |node: &Node| node.cluster().is_some_and(|one| one["node"] != named);
            let (publisher, leader) = agreed(&nodes, "they have their parts", || {
                let at = |is_meant: fn(&Node) -> bool| nodes.iter().position(is_meant);
                at(Node::publishes).zip(at(leads)).filter(|(one, other)| one != other)
            });
            let order = if deaths % 2 == 0 { [publisher, leader] } else { [leader, publisher] };
            let one = order.into_iter().find(|at| may_die(&nodes[*at])).expect("one of two");
            let pid = nodes[one].service.pid();
            let dead = kill(&mut nodes, |node| node.service.pid() == pid);
            start_again(&lab, &mut nodes, dead);
            one_cluster(&nodes);
            deaths += 1;
            let each = Duration::from_secs(DEATH_EACH_SECONDS);
            wait_until("the next one", 60, || (clock::since(turn) >= each).then_some(()))
                .expect("time passes");
        }
    });
    println!("{deaths} deaths");
    assert!(deaths >= DEATHS_SECONDS / DEATH_EACH_SECONDS / 2, "only {deaths} deaths");
}

/// Proves that a flooded node is replaced to the end where the publisher dies as soon as it has
/// told the others of new descriptors: the flooded points close, and clients find the other nodes.
#[test]
fn the_publisher_dies_while_a_flooded_node_is_replaced() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let lines = "[cluster.hydra]\nstandby = 2\nmode = \"auto\"\n[hydra]\nrate_floor = 1\n";
    let more = Spec { turbo_lines: lines.to_owned(), ..Spec::default() };
    let (mut nodes, _kept) = cluster_with(&lab, &vec![Vec::new(); 4], Keys::Copied, &more);
    let before = named(&nodes, 2);
    publisher_of(&nodes, 6);
    let client = lab.client("before-the-flood").expect("a client starts");
    let (onion, pace) = (nodes[0].service.onion.clone(), Duration::from_millis(300));
    let flood = Introducer::start(&lab, &client, &onion, Meeting::Nonsense, pace);
    agreed(&nodes, "new descriptors are announced", || {
        let hydra = nodes[0].cluster()?["hydra"].clone();
        (hydra["swaps_total"] == 1 && hydra["state"] != "swapping").then_some(())
    });
    let now = named(&nodes, 2);
    let flooded = before.iter().find(|one| !now.contains(one)).expect("one was replaced");
    let flooded = nodes[*flooded].service.pid();
    let dead = kill(&mut nodes, Node::publishes);
    println!("{:?} from the publisher's death to an upload", published(&nodes));
    if let Some(node) = nodes.iter().find(|node| node.service.pid() == flooded) {
        agreed(&nodes, "the flooded points close", || {
            node.service.log().contains("the flood is over").then_some(())
        });
    }
    drop(flood);
    let newcomer = lab.client("after-the-flood").expect("a client starts");
    (0..5).for_each(|_| fetch(&newcomer, &nodes));
    start_again(&lab, &mut nodes, dead);
    one_cluster(&nodes);
    named(&nodes, 2);
    for node in &nodes {
        let alarm = &node.service.service_status()["verification"]["alarm"];
        assert_eq!(alarm, false, "a node takes another one for a thief");
    }
}

/// Proves that nodes publish nothing while another one can that has room for its counters, or whose
/// clock is right, although they would be drawn first.
#[test]
fn a_full_disk_and_a_wrong_clock_leave_publishing_to_others() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let more = Spec { turbo_lines: "weight = 0\n".to_owned(), ..Spec::default() };
    let (mut nodes, _kept) = cluster_with(&lab, &vec![Vec::new(); 3], Keys::Copied, &more);
    // The last one of the list dies; it comes back as the first, and would always be drawn.
    let preferred = |mut node: Node, dir: Option<tempfile::TempDir>, clock: Option<&str>| {
        node.service.signal(Signal::SIGKILL);
        node.service.wait(10);
        let old = node.service.take_dir();
        let dir = match dir {
            Some(dir) => {
                let files = format!("{}/.", old.path().display());
                let copied = Command::new("cp").args(["-a", &files]).arg(dir.path()).status();
                assert!(copied.expect("cp is installed").success());
                dir
            }
            None => old,
        };
        let mut spec = node.spec;
        spec.turbo_lines = spec.turbo_lines.replace("weight = 0", "weight = 1");
        let service = match clock {
            Some(off) => Service::start_with_clock(&lab, &spec, dir, off),
            None => Service::start_in(&lab, &spec, dir),
        };
        Node { service, spec }
    };

    let disk = SmallDisk::mount(48);
    let dir = tempfile::tempdir_in(disk.path()).expect("there is room");
    let last = nodes.pop().expect("there are three");
    nodes.insert(0, preferred(last, Some(dir), None));
    one_cluster(&nodes);
    if !nodes[0].publishes() {
        let dead = kill(&mut nodes, Node::publishes);
        agreed(&nodes, "it publishes", || nodes[0].publishes().then_some(()));
        start_again(&lab, &mut nodes, dead);
        one_cluster(&nodes);
    }
    assert_eq!(publisher_of(&nodes, 9), 0, "it is drawn first");
    let filling = disk.fill();
    // Its points have to leave the descriptor.
    let dead = vec![nodes.pop().expect("there are three")];
    dead[0].service.signal(Signal::SIGKILL);
    println!("with a full disk, {:?} until another one has published", published(&nodes[1..]));
    std::fs::remove_file(filling).expect("it is there");
    start_again(&lab, &mut nodes, dead);
    one_cluster(&nodes);

    for off in ["+10m", "-10m"] {
        let node = nodes.remove(0);
        nodes.insert(0, preferred(node, None, Some(off)));
        one_cluster(&nodes);
        // It may be drawn before relays have told it the time, and is replaced then.
        let mut since = clock::now();
        agreed(&nodes, "another one publishes, and goes on", || {
            if !nodes[1..].iter().any(Node::publishes) {
                since = clock::now();
            }
            (clock::since(since) > Duration::from_secs(5)).then_some(())
        });
        let dead = kill(&mut nodes, Node::publishes);
        let took = published(&nodes[1..]);
        println!("with a clock that is off by {off}, {took:?} until another one has published");
        assert!(!nodes[0].publishes());
        start_again(&lab, &mut nodes, dead);
        one_cluster(&nodes);
    }
    fetch(&lab.client("disk-and-clock").expect("a client starts"), &nodes[1..]);
}

/// Proves that of five nodes three go on without the leader and the publisher, that two serve on
/// without a majority, and that all five are one cluster again.
#[test]
fn of_five_nodes_two_are_left_and_all_come_back() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let client = lab.client("before").expect("a client starts");
    let (mut nodes, _kept) = cluster(&lab, 5, Keys::Copied);
    fetch(&client, &nodes);
    let mut dead = kill(&mut nodes, |node| node.publishes() || leads(node));
    assert_eq!(dead.len(), 2, "one leads, and another one publishes");
    println!("without leader and publisher, {:?} until an upload", published(&nodes));
    fetch(&lab.client("three").expect("a client starts"), &nodes);

    // The first two are still members: so soon no node is taken out. The others are in the last
    // descriptor, so they leave it as it is.
    dead.extend(kill(&mut nodes, Node::publishes));
    let _stirring = client.stirring(lab.relays()).expect("tor answers");
    let newcomer = lab.client("two").expect("a client starts");
    (0..5).for_each(|_| fetch(&newcomer, &nodes));
    // If the first two have lost their votes by now, two of three voters are left.
    let is_alone = |node: &Node| {
        node.cluster().is_some_and(|cluster| {
            let members = cluster["members"].as_array().into_iter().flatten();
            members.filter(|member| member["state"] == "suspect").count() == 3
                || cluster["quorum"] == false
        })
    };
    agreed(&nodes, "they know", || nodes.iter().all(is_alone).then_some(()));
    fetch(&newcomer, &nodes);

    start_again(&lab, &mut nodes, dead);
    one_cluster(&nodes);
    fetch(&lab.client("five").expect("a client starts"), &nodes);
}

/// Proves that every node can be upgraded while clients come.
#[test]
fn ten_upgrades_over_three_nodes_lose_no_request() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let (nodes, _kept) = cluster(&lab, 3, Keys::Copied);
    publisher_of(&nodes, 9);
    let onion = nodes[0].service.onion.clone();
    let client = lab.client("cluster-upgrades").expect("a client starts");
    let (done, (_, failed)) = under_requests(&client, &onion, |_| {
        (0..UPGRADES).try_for_each(|upgrade| {
            replace(&lab, &nodes[upgrade % nodes.len()].service)?;
            publisher_of(&nodes, 9);
            Ok::<(), String>(())
        })
    });
    let logs = || nodes.iter().map(|node| node.service.log()).collect::<String>();
    done.unwrap_or_else(|error| panic!("{error}\n{}", logs()));
    assert!(failed.is_empty(), "{failed:?}\n{}", logs());
}

/// Proves that a node which is upgraded while it is named stays named, in the same epoch. It is out
/// of the cluster for a moment, and without it the others are too few to be drawn from.
#[test]
fn an_upgrade_changes_nothing_of_who_was_drawn() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    // The epoch lasts for longer than all of this.
    let roulette = "[cluster.roulette]\nlevel = \"calm\"\ndraw = 2\n".to_owned();
    let more = Spec { turbo_lines: roulette, ..Spec::default() };
    let (nodes, _kept) = cluster_with(&lab, &vec![Vec::new(); 4], Keys::Copied, &more);
    let drawn = named(&nodes, 2);
    let epoch = |at: usize| nodes[at].service.service_status()["roulette"]["epoch"].as_u64();
    let (before, onion) = (epoch(0), nodes[0].service.onion.clone());
    let upgraded = loses_no_request(&lab, "roulette-upgrade", &onion, || {
        replace(&lab, &nodes[drawn[0]].service)
    });
    upgraded.unwrap_or_else(|error| panic!("{error}\n{}", nodes[drawn[0]].service.log()));
    let logs = || nodes.iter().map(|node| node.service.log()).collect::<String>();
    assert_eq!((named(&nodes, 2), epoch(drawn[0])), (drawn, before), "{}", logs());
}

/// Proves that a standby takes the place of a drawn node that dies, within the same epoch.
#[test]
fn under_roulette_a_standby_replaces_a_dead_node() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let roulette = "[cluster.roulette]\nlevel = \"calm\"\ndraw = 2\n".to_owned();
    let more = Spec { turbo_lines: roulette, ..Spec::default() };
    let backend = lab.pattern_backend().expect("the backend listens");
    let (mut nodes, _kept) = cluster_with(&lab, &vec![vec![backend]; 4], Keys::Copied, &more);
    let drawn = named(&nodes, 2);
    let roulette = |node: &Node| node.service.service_status()["roulette"].clone();
    let epoch = roulette(&nodes[0])["epoch"].clone();
    let dead = nodes.remove(drawn[0]);
    dead.service.signal(Signal::SIGKILL);
    agreed(&nodes, "a standby has its place", || {
        let names = roulette(&nodes[0])["in"].as_array()?.clone();
        let is_replaced = names.iter().all(|name| *name != nodes::NAMES[drawn[0]]);
        (names.len() == 2 && is_replaced).then_some(())
    });
    assert_eq!(roulette(&nodes[0])["epoch"], epoch);
    publisher_of(&nodes, 6);
    let newcomer = lab.client("after-a-replacement").expect("a client starts");
    let load = OpenLoop::start(&[newcomer], &nodes[0].service.onion, 2);
    last_for(10);
    let outcomes = Outcomes::of(&load.finish(), ..);
    assert_eq!(outcomes.lost, 0, "{outcomes}");
}

/// Proves that with `reuse_points = false` a node's introduction points answer in the grace and not
/// after it, that it has others in its next turn, and that it can be upgraded in the grace.
#[test]
fn old_points_answer_for_the_grace_and_then_close() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let lines =
        "[cluster.roulette]\nlevel = \"calm\"\ndraw = 1\nreuse_points = false\ngrace_s = 20\n";
    let fault = Some("epoch:90".to_owned());
    let more = Spec { turbo_lines: lines.to_owned(), fault, ..Spec::default() };
    let (nodes, _kept) = cluster_with(&lab, &vec![Vec::new(); 3], Keys::Copied, &more);
    let client = lab.client("grace").expect("a client starts");
    let _stirring = client.stirring(lab.relays()).expect("tor answers");
    let told =
        |at: usize, what: &str| nodes[at].service.service_status()["instances"][0][what].clone();
    let comes_to = |at: usize| {
        let before = told(at, "introductions_total");
        (0..3).for_each(|_| fetch(&client, &nodes));
        told(at, "introductions_total") != before
    };
    let next_grace = || {
        let drawn = named(&nodes, 1)[0];
        agreed(&nodes, "the client finds the node that was drawn", || {
            comes_to(drawn).then_some(())
        });
        wait_until("its turn is over", 120, || (told(drawn, "role") == "grace").then_some(()))
            .unwrap_or_else(|error| panic!("{error}\n{}", nodes[drawn].service.log()));
        drawn
    };
    let mut answered = 0;
    for _ in 0..nodes.len() {
        let old = next_grace();
        answered += usize::from(comes_to(old));
        agreed(&nodes, "the grace ends", || (told(old, "role") != "grace").then_some(()));
        // The client keeps its descriptor for as long as one point in it answers.
        let ended = clock::now();
        agreed(&nodes, "the points have had time to close", || {
            (clock::since(ended) > Duration::from_secs(12)).then_some(())
        });
        assert!(!comes_to(old), "an old point answers\n{}", nodes[old].service.log());
        assert_eq!(told(old, "intro_points"), 3, "fresh ones are up");
        assert_eq!(told(old, "unnamed_introductions_total"), 0);
    }
    // The client forgets its descriptor when a time period begins, which happens once at most.
    assert!(answered >= nodes.len() - 1, "old points have answered in {answered} graces");
    let old = &nodes[next_grace()].service;
    loses_no_request(&lab, "grace-upgrade", &old.onion, || {
        replace(&lab, old).unwrap_or_else(|error| panic!("{error}\n{}", old.log()));
        fetch(&client, &nodes);
    });
}

/// Proves that the next epoch waits for a node that has no introduction points, that every other
/// node's status says so, and that the draws go on without it after half an epoch.
#[test]
fn an_epoch_is_put_off_for_a_node_without_points() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let lines = "[cluster.roulette]\nlevel = \"calm\"\ndraw = 2\n".to_owned();
    let more = Spec { turbo_lines: lines, fault: Some("epoch:90".to_owned()), ..Spec::default() };
    let (mut nodes, _kept) = cluster_with(&lab, &vec![Vec::new(); 4], Keys::Copied, &more);
    let told = |node: &Node, what: &str| node.service.service_status()["roulette"][what].clone();
    named(&nodes, 2);
    // In the second epoch all have been up for long, and the two that are not named come next.
    let first = told(&nodes[0], "epoch");
    wait_until("the next epoch", 150, || (told(&nodes[0], "epoch") != first).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", nodes[0].service.log()));
    let (begun, epoch, drawn) = (clock::now(), told(&nodes[0], "epoch"), named(&nodes, 2));
    let next = (0..nodes.len()).find(|at| !drawn.contains(at)).expect("two are not named");
    let dead = nodes.remove(next);
    dead.service.signal(Signal::SIGKILL);
    let logs = || nodes.iter().map(|node| node.service.log()).collect::<String>();
    let all_say = |state: &str| {
        let is_said = || nodes.iter().all(|node| told(node, "state") == state).then_some(());
        wait_until(state, 120, is_said).unwrap_or_else(|error| panic!("{error}\n{}", logs()));
        clock::since(begun)
    };
    let put_off = all_say("put_off");
    assert_eq!(told(&nodes[0], "epoch"), epoch);
    assert!(logs().contains("the next draw of nodes is put off"), "{}", logs());
    fetch(&lab.client("put-off").expect("a client starts"), &nodes);
    let drawn = all_say("running");
    println!("an epoch of 90 s: put off after {put_off:.0?}, over after {drawn:.0?}");
    assert!(drawn > Duration::from_secs(125), "the node was waited for until {drawn:?}");
    agreed(&nodes, "others are drawn", || (told(&nodes[0], "epoch") != epoch).then_some(()));
}

/// Proves that nodes on several continents are one cluster: with half a second from a question to
/// its answer none is taken for dead, and a publisher that dies is replaced.
#[test]
fn nodes_that_are_far_from_each_other_are_one_cluster() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let (mut nodes, _kept) = cluster_by(&lab, &vec![Vec::new(); 3], Keys::Copied, &|listen| {
        let seen = far(listen, Duration::from_millis(250));
        let turbo_lines = format!("profile = \"wan\"\nadvertise = \"{seen}\"\n");
        Spec { turbo_lines, ..Spec::default() }
    });
    publisher_of(&nodes, 9);
    let deaths = || -> u64 {
        let seen = nodes.iter().filter_map(Node::cluster);
        let counts =
            seen.flat_map(|one| ["takeovers_total", "islands_total"].map(|what| one[what].clone()));
        counts.filter_map(|count| count.as_u64()).sum()
    };
    let (before, begun) = (deaths(), clock::now());
    wait_until("a quiet minute", 90, || (clock::since(begun).as_secs() >= 60).then_some(()))
        .expect("time passes");
    assert_eq!(deaths(), before, "one was taken for dead that lives");
    let dead = kill(&mut nodes, Node::publishes);
    println!("far nodes: {:?} from the publisher's death to an upload", published(&nodes));
    start_again(&lab, &mut nodes, dead);
    one_cluster(&nodes);
    fetch(&lab.client("far").expect("a client starts"), &nodes);
}

/// Wait until all nodes are one cluster, of which one publishes; how long that takes.
fn one_cluster(nodes: &[Node]) -> Duration {
    let begun = clock::now();
    agreed(nodes, "they are one cluster", || {
        let all: Option<Vec<_>> = nodes.iter().map(Node::cluster).collect();
        let all = all?;
        let agree = |one: &Value| one["quorum"] == true && one["id"] == all[0]["id"];
        let publishers = nodes.iter().filter(|node| node.publishes()).count();
        (all.iter().all(agree) && publishers == 1).then_some(())
    });
    let took = clock::since(begun);
    assert!(took < Duration::from_secs(30), "{took:?}");
    took
}

/// Proves that nodes that lose sight of each other, in whatever way, do not publish against each
/// other, that clients are served meanwhile, and that the nodes are one cluster again as soon as
/// they see each other.
#[test]
fn parted_nodes_do_not_publish_against_each_other() {
    // This thread and its children have a network of their own, which ends with them.
    if let Err(refused) = unshare(CloneFlags::CLONE_NEWNET) {
        return rustbalance_lab::skipped(format!("no namespaces: {refused}"));
    }
    let up = Command::new("ip").args(["link", "set", "lo", "up"]).status();
    assert!(up.expect("iproute2 is installed").success());
    let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() };
    let lab = Lab::start(options).expect("loopback is up");
    let client = lab.client("parted").expect("a client starts");
    let (nodes, _kept) = cluster(&lab, 5, Keys::Copied);
    one_cluster(&nodes);
    let serve_for = |seconds: u64| {
        let begun = clock::now();
        while clock::since(begun) < Duration::from_secs(seconds) {
            fetch(&client, &nodes);
        }
    };
    let heal = || {
        cut(&nodes, &[]);
        println!("one cluster {:?} after it", one_cluster(&nodes));
    };
    let ways: [&[&[usize]]; 3] =
        [&[&[0, 1, 2], &[3, 4]], &[&[0, 1], &[2, 3], &[4]], &[&[0, 1, 2, 3], &[4]]];
    for sides in ways {
        one_side_publishes(&nodes, sides, 60, || fetch(&client, &nodes));
        heal();
    }
    // The publisher is cut off, and its successor after the first upload of its first round.
    let first = agreed(&nodes, "one publishes", || nodes.iter().position(Node::publishes));
    let mut others: Vec<usize> = (0..nodes.len()).filter(|node| *node != first).collect();
    let before = uploads(&nodes);
    cut(&nodes, &between(&[&others, &[first]]));
    let second = agreed(&nodes, "another one uploads", || {
        others.iter().copied().find(|node| taken(&nodes[*node]) > Some(before[*node]))
    });
    others.retain(|node| *node != second);
    let counted =
        one_side_publishes(&nodes, &[&others, &[first], &[second]], 30, || fetch(&client, &nodes));
    assert!(counted[0] > 0, "the majority has no publisher");
    heal();
    // One that hears the others, and reaches none of them.
    cut(&nodes, &(1..5).map(|to| (0, to)).collect::<Vec<_>>());
    serve_for(30);
    cut(&nodes, &[]);
    println!("one way: one cluster {:?} after it", one_cluster(&nodes));
    for _ in 0..6 {
        cut(&nodes, &between(&[&[0, 1, 2], &[3, 4]]));
        serve_for(4);
        cut(&nodes, &[]);
        serve_for(4);
    }
    println!("six times in a minute: one cluster {:?} after it", one_cluster(&nodes));
    serve_for(5);
}

/// Proves that a second order waits for the fresh points of the only node that can stand by, and
/// that clients are served through both swaps.
#[test]
fn two_swaps_follow_each_other_with_one_standby() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let lines = "[cluster.hydra]\nstandby = 1\n".to_owned();
    let more = Spec { turbo_lines: lines, ..Spec::default() };
    let (nodes, _kept) = cluster_with(&lab, &vec![Vec::new(); 3], Keys::Copied, &more);
    let client = lab.client("twice").expect("a client starts");
    let _stirring = client.stirring(lab.relays()).expect("tor answers");
    let first = named(&nodes, 2);
    publisher_of(&nodes, 6);
    fetch(&client, &nodes);
    let begun = clock::now();
    for gone in &first {
        nodes[0].order(&["swap", nodes::NAMES[*gone]]);
        println!("a swap has ended after {:.1?}", clock::since(begun));
    }
    let back = nodes[first[0]].service.service_status()["instances"][0].clone();
    assert!(back["role"] == "named" && back["intro_points"] == 3, "{back:#}");
    assert!(!named(&nodes, 2).contains(&first[1]));
    (0..10).for_each(|_| fetch(&client, &nodes));
}
