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

use kit::cluster::{
    self, Cluster, Keys, NAMES, QUICK_CHECKS, agreed, all, fetch, named, publisher_of, taken,
};
use kit::{
    Config, Json as _, Lab, Place, Process, Signal, SmallDisk, Value, Visitors, clock, pause,
};
use support::introducer::{Introducer, Meeting};
use support::upgrading::{GIVEN_UP, LoggedClient};

use self::partition::{between, cut, one_side_publishes, uploads};
use crate::common::{
    full, full_lab, new_client, outcomes, own_lab, own_network, pattern_backend, pause_until, run,
    secs, stir, visitors,
};

/// How often a node is killed: in turns the one that publishes and the one that leads.
const KILLS: usize = 20;
/// How many upgrades there are.
const UPGRADES: usize = 10;

/// For how long nodes die that no descriptor names, and how often.
const DEATHS_SECONDS: u64 = 20 * 60;
/// See [`DEATHS_SECONDS`].
const DEATH_EACH_SECONDS: u64 = 30;

/// The epoch lasts for longer than any test, unless a fault shortens it.
pub(crate) const DRAW_TWO: &str = "[cluster.roulette]\nlevel = 'calm'\ndraw = 2";

/// Starts so many nodes with a copied key, each with these further lines.
#[track_caller]
pub(crate) fn start(lab: &Lab, count: usize, lines: &str) -> Cluster {
    Cluster::start_with(lab, count, Keys::Copied, |_, _, config| config.with(lines))
}

/// As [`start`], for nodes whose epochs last 90 s. The publisher has a round a minute.
#[track_caller]
pub(crate) fn start_with_short_epochs(lab: &Lab, count: usize, lines: &str) -> Cluster {
    let change = |_, _, config: Config| config.with(lines).fault("epoch:90");
    Cluster::start_with(lab, count, Keys::Copied, change)
}

/// Starts so many nodes that check the pattern backend each second.
#[track_caller]
fn start_with_pages(lab: &Lab, count: usize, change: impl Fn(Config) -> Config) -> Cluster {
    let backend = pattern_backend(lab);
    let change = |_, _, config: Config| change(config.backends([&backend]).port(QUICK_CHECKS));
    Cluster::start_with(lab, count, Keys::Copied, change)
}

fn has_role(node: &Process, role: &str) -> bool {
    node.cluster()["role"] == role
}

pub(crate) fn leads(node: &Process) -> bool {
    has_role(node, "leader")
}

pub(crate) fn publisher(nodes: &[Process]) -> Option<&Process> {
    nodes.iter().find(|node| node.publishes())
}

pub(crate) fn logs(nodes: &[Process]) -> String {
    nodes.iter().map(|node| format!("--- process {}\n{}", node.pid(), node.log())).collect()
}

/// Returns whether Hydra has swapped, and the publisher has told the others of new descriptors.
pub(crate) fn has_swapped(hydra: &Value) -> bool {
    hydra["swaps_total"].as_u64() > Some(0) && hydra["state"] != "swapping"
}

fn roulette(node: &Process, field: &str) -> Value {
    node.main()["roulette"][field].take()
}

/// Kills nodes, and takes them out of the list.
fn kill(nodes: &mut Vec<Process>, is_meant: impl Fn(&Process) -> bool) -> Vec<Process> {
    let dead = Vec::from_iter(nodes.extract_if(.., |node| is_meant(node)));
    assert!(!dead.is_empty() && !nodes.is_empty(), "{} dead", dead.len());
    // At the same moment, before any is waited for.
    dead.iter().for_each(|node| node.signal(Signal::SIGKILL));
    dead.iter().for_each(|node| node.kill());
    dead
}

/// Starts dead nodes again, at the end of the list.
fn revive(lab: &Lab, nodes: &mut Vec<Process>, dead: Vec<Process>) {
    nodes.extend(dead.into_iter().map(|node| node.config.start_in(lab, &node.place)));
}

/// How long it takes until an HSDir has a descriptor of one of these nodes that it has not now.
fn published(nodes: &[Process]) -> Duration {
    let (begun, before) = (clock::now(), Vec::from_iter(nodes.iter().map(taken)));
    let more = || nodes.iter().zip(&before).any(|(node, before)| taken(node) > *before);
    cluster::expect(nodes, kit::wait_until("one of them publishes", 60, || more().then_some(())));
    clock::since(begun)
}

/// Waits until all nodes are one cluster, of which one publishes. Returns how long that took.
fn one_cluster(nodes: &[Process]) -> Duration {
    let begun = clock::now();
    agreed(nodes, "they are one cluster", || {
        let all = Vec::from_iter(nodes.iter().map(Process::cluster));
        let agree = |one: &Value| one["quorum"] == true && one["id"] == all[0]["id"];
        all.iter().all(agree) && nodes.iter().filter(|node| node.publishes()).count() == 1
    });
    let took = clock::since(begun);
    assert!(took < secs(30), "{took:?}");
    took
}

/// Does `work` while a C tor client fetches pages. No request may fail but those that the client
/// gives up by itself, as its log says.
fn loses_no_request(lab: &Lab, onion: &str, work: impl FnOnce()) {
    let logged = LoggedClient::start(lab, "logged", "");
    let _stirring = stir(lab, &logged.client);
    let visitors = Visitors::fetching(&logged.client, onion);
    work();
    let (visits, given_up) = (visitors.finish(), logged.count(GIVEN_UP));
    println!("{given_up} given up by the client; {visits}");
    assert!(visits.lost() <= given_up, "{visits}");
}

/// Proves that the publisher or the leader is replaced each time, and that clients lose only what
/// the dead node had in its hands.
#[test]
fn nodes_are_killed_twenty_times_and_replaced_each_time() {
    let lab = full_lab();
    let client = new_client(&lab, "kills");
    let mut nodes = start(&lab, 3, "");
    let visitors = Visitors::fetching(&client, &nodes[0].onion);
    let mut took = [Vec::new(), Vec::new()];
    for kind in (0..KILLS).map(|number| number % 2) {
        publisher_of(&nodes, 9);
        let dead = kill(&mut nodes, [Process::publishes, leads][kind]);
        took[kind].push(published(&nodes));
        let _stirring = stir(&lab, &client);
        revive(&lab, &mut nodes, dead);
    }
    let visits = visitors.finish();
    println!("from a kill of the publisher to the next one's first upload: {:?}", took[0]);
    println!("from a kill of the leader to a descriptor without its points: {:?}", took[1]);
    println!("{visits}");
    assert!(visits.lost() <= KILLS, "more than one request is lost for each kill");
}

/// Proves that clients notice nothing of the deaths of nodes whose introduction points no
/// descriptor names, although one of these publishes and one leads.
#[test]
fn for_twenty_minutes_publishers_and_leaders_die_and_clients_notice_nothing() {
    let lab = full_lab();
    let mut nodes = start(&lab, 3, "cluster.hydra.standby = 2");
    all(&nodes, "three are members", |node| node.cluster()["members"][2].is_object());
    let spared = NAMES[named(&nodes, 1)[0]];
    publisher_of(&nodes, 3);
    let onion = nodes[0].onion.clone();
    let (begun, mut deaths) = (clock::now(), 0_u64);
    loses_no_request(&lab, &onion, || {
        while clock::since(begun) < secs(DEATHS_SECONDS) {
            let next = clock::now() + secs(DEATH_EACH_SECONDS);
            let (publisher, leader) = agreed(&nodes, "they have their parts", || {
                let at = |is_meant: fn(&Process) -> bool| nodes.iter().position(is_meant);
                at(Process::publishes).zip(at(leads)).filter(|(one, other)| one != other)
            });
            let order = if deaths % 2 == 0 { [publisher, leader] } else { [leader, publisher] };
            let one = order.into_iter().find(|at| nodes[*at].cluster()["node"] != spared);
            let pid = nodes[one.expect("one of two is not named")].pid();
            let dead = kill(&mut nodes, |node| node.pid() == pid);
            revive(&lab, &mut nodes, dead);
            one_cluster(&nodes);
            deaths += 1;
            pause_until(next);
        }
    });
    println!("{deaths} deaths");
    assert!(deaths >= DEATHS_SECONDS / DEATH_EACH_SECONDS / 2, "only {deaths} deaths");
}

/// Proves that a flooded node is replaced to the end where the publisher dies as soon as it has
/// told the others of new descriptors: the flooded points close, and clients find the other nodes.
#[test]
fn the_publisher_dies_while_a_flooded_node_is_replaced() {
    let lab = full_lab();
    let mut nodes =
        start(&lab, 4, "cluster.hydra = { standby = 2, mode = 'auto' }\nhydra.rate_floor = 1");
    let before = named(&nodes, 2);
    publisher_of(&nodes, 6);
    let client = new_client(&lab, "before-the-flood");
    let pace = Duration::from_millis(300);
    let flood = Introducer::start(&lab, &client, &nodes[0].onion, Meeting::Nonsense, pace);
    agreed(&nodes, "new descriptors are announced", || {
        let hydra = &nodes[0].cluster()["hydra"];
        hydra["swaps_total"] == 1 && has_swapped(hydra)
    });
    let now = named(&nodes, 2);
    let flooded = before.iter().find(|one| !now.contains(one)).expect("one was replaced");
    let flooded = nodes[*flooded].pid();
    let dead = kill(&mut nodes, Process::publishes);
    println!("{:?} from the publisher's death to an upload", published(&nodes));
    if let Some(node) = nodes.iter().find(|node| node.pid() == flooded) {
        agreed(&nodes, "the flooded points close", || node.logged("the flood is over") > 0);
    }
    drop(flood);
    let newcomer = new_client(&lab, "after-the-flood");
    (0..5).for_each(|_| fetch(&newcomer, &nodes));
    revive(&lab, &mut nodes, dead);
    one_cluster(&nodes);
    named(&nodes, 2);
    for node in nodes.iter() {
        let alarm = &node.main()["verification"]["alarm"];
        assert_eq!(alarm, false, "a node takes another one for a thief");
    }
}

/// Proves that nodes publish nothing while another one can that has room for its counters, or whose
/// clock is right, although they would be drawn first.
#[test]
fn a_full_disk_and_a_wrong_clock_leave_publishing_to_others() {
    let lab = full_lab();
    let mut nodes = start(&lab, 3, "cluster.weight = 0");

    // The last node comes back as the first, on a small disk, and would always be drawn.
    let disk = SmallDisk::mount(48);
    let (last, place) = (nodes.remove(2), Place::below(disk.path()));
    last.kill();
    run(Command::new("cp").arg("-a").args([last.place.path("."), place.path("")]));
    let preferred = last.config.clone().with("cluster.weight = 1");
    nodes.insert(0, preferred.start_in(&lab, &place));
    one_cluster(&nodes);
    if !nodes[0].publishes() {
        let dead = kill(&mut nodes, Process::publishes);
        agreed(&nodes, "the preferred node publishes", || nodes[0].publishes());
        revive(&lab, &mut nodes, dead);
        one_cluster(&nodes);
    }
    assert_eq!(publisher_of(&nodes, 9), 0, "it is drawn first");
    let filling = disk.fill();
    // Its points have to leave the descriptor.
    let dead = nodes.split_off(2);
    dead[0].kill();
    println!("with a full disk, {:?} until another one has published", published(&nodes[1..]));
    std::fs::remove_file(filling).expect("the file is ours");
    revive(&lab, &mut nodes, dead);
    one_cluster(&nodes);

    for off in ["+10m", "-10m"] {
        nodes[0].kill();
        nodes[0] = preferred.clone().clock(off).launch(&lab, &place);
        one_cluster(&nodes);
        // It may be drawn before relays have told it the time, and is replaced then.
        let mut since = clock::now();
        agreed(&nodes, "another one publishes, and goes on", || {
            if publisher(&nodes[1..]).is_none() {
                since = clock::now();
            }
            clock::since(since) > secs(5)
        });
        let dead = kill(&mut nodes, Process::publishes);
        let took = published(&nodes[1..]);
        println!("with a clock that is off by {off}, {took:?} until another one has published");
        assert!(!nodes[0].publishes());
        revive(&lab, &mut nodes, dead);
        one_cluster(&nodes);
    }
    fetch(&new_client(&lab, "disk-and-clock"), &nodes[1..]);
}

/// Proves that of five nodes three go on without the leader and the publisher, that two serve on
/// without a majority, and that all five are one cluster again.
#[test]
fn of_five_nodes_two_are_left_and_all_come_back() {
    let lab = full_lab();
    let client = new_client(&lab, "before");
    let mut nodes = start(&lab, 5, "");
    fetch(&client, &nodes);
    let mut dead = kill(&mut nodes, |node| node.publishes() || leads(node));
    assert_eq!(dead.len(), 2, "one leads, and another one publishes");
    println!("without leader and publisher, {:?} until an upload", published(&nodes));
    fetch(&new_client(&lab, "three"), &nodes);

    // The first two are still members: so soon no node is taken out. The others are in the last
    // descriptor, so they leave it as it is.
    dead.extend(kill(&mut nodes, Process::publishes));
    let _stirring = stir(&lab, &client);
    let newcomer = new_client(&lab, "two");
    (0..5).for_each(|_| fetch(&newcomer, &nodes));
    // If the first two have lost their votes by now, two of three voters are left.
    all(&nodes, "they know", |node| {
        let cluster = node.cluster();
        let members = cluster["members"].as_array().into_iter().flatten();
        members.filter(|member| member["state"] == "suspect").count() == 3
            || cluster["quorum"] == false
    });
    fetch(&newcomer, &nodes);

    revive(&lab, &mut nodes, dead);
    one_cluster(&nodes);
    fetch(&new_client(&lab, "five"), &nodes);
}

/// Proves that every node can be upgraded while clients come.
#[test]
fn ten_upgrades_over_three_nodes_lose_no_request() {
    let lab = full_lab();
    let nodes = start(&lab, 3, "");
    publisher_of(&nodes, 9);
    let visitors = Visitors::fetching(&new_client(&lab, "upgrades"), &nodes[0].onion);
    for node in nodes.iter().cycle().take(UPGRADES) {
        cluster::expect(&nodes, node.try_replace());
        publisher_of(&nodes, 9);
    }
    let visits = visitors.finish();
    assert_eq!(visits.lost(), 0, "{visits}\n{}", logs(&nodes));
}

/// Proves that a node which is upgraded while it is named stays named, in the same epoch. It is out
/// of the cluster for a moment, and without it the others are too few to be drawn from.
#[test]
fn an_upgrade_changes_nothing_of_who_was_drawn() {
    let lab = full_lab();
    let nodes = start(&lab, 4, DRAW_TWO);
    let before = (named(&nodes, 2), roulette(&nodes[0], "epoch"));
    let upgraded = &nodes[before.0[0]];
    loses_no_request(&lab, &upgraded.onion, || {
        upgraded.expect(upgraded.try_replace());
    });
    assert_eq!((named(&nodes, 2), roulette(upgraded, "epoch")), before, "{}", logs(&nodes));
}

/// Proves that a standby takes the place of a drawn node that dies, within the same epoch.
#[test]
fn under_roulette_a_standby_replaces_a_dead_node() {
    let lab = full_lab();
    let mut nodes = start_with_pages(&lab, 4, |config| config.with(DRAW_TWO));
    let dead = named(&nodes, 2)[0];
    let epoch = roulette(&nodes[0], "epoch");
    nodes.remove(dead).kill();
    agreed(&nodes, "a standby has its place", || {
        let names = roulette(&nodes[0], "in");
        names.as_array().is_some_and(|all| all.len() == 2 && !all.contains(&NAMES[dead].into()))
    });
    assert_eq!(roulette(&nodes[0], "epoch"), epoch);
    publisher_of(&nodes, 6);
    let load = visitors(&new_client(&lab, "after-a-replacement"), &nodes[0].onion, 2);
    pause(secs(10));
    let visits = outcomes(&load.finish(), ..);
    assert_eq!(visits.lost(), 0, "{visits}");
}

/// Proves that with `reuse_points = false` a node's introduction points answer in the grace and not
/// after it, that it has others in its next turn, and that it can be upgraded in the grace.
#[test]
fn old_points_answer_for_the_grace_and_then_close() {
    let lab = full_lab();
    let lines = "[cluster.roulette]\nlevel = 'calm'\ndraw = 1\nreuse_points = false\ngrace_s = 20";
    let nodes = start_with_short_epochs(&lab, 3, lines);
    let client = new_client(&lab, "grace");
    let _stirring = stir(&lab, &client);
    let told = |node: &Process, field: &str| node.main()["instances"][0][field].take();
    let comes_to = |node: &Process| {
        let before = told(node, "introductions_total");
        (0..3).for_each(|_| fetch(&client, &nodes));
        told(node, "introductions_total") != before
    };
    let next_grace = || {
        let drawn = &nodes[named(&nodes, 1)[0]];
        agreed(&nodes, "the client finds the node that was drawn", || comes_to(drawn));
        drawn.wait_until("its turn is over", 120, || told(drawn, "role") == "grace");
        drawn
    };
    let mut answered = 0;
    for _ in 0..nodes.len() {
        let old = next_grace();
        answered += usize::from(comes_to(old));
        agreed(&nodes, "the grace ends", || told(old, "role") != "grace");
        // The points need time to close. The client keeps its descriptor while one of them answers.
        pause(secs(12));
        assert!(!comes_to(old), "an old point answers\n{}", old.log());
        assert_eq!(told(old, "intro_points"), 3, "fresh ones are up");
        assert_eq!(told(old, "unnamed_introductions_total"), 0);
    }
    // The client forgets its descriptor when a time period begins, which happens once at most.
    assert!(answered >= nodes.len() - 1, "old points have answered in {answered} graces");
    let old = next_grace();
    loses_no_request(&lab, &old.onion, || {
        old.expect(old.try_replace());
        fetch(&client, &nodes);
    });
}

/// Proves that the next epoch waits for a node that has no introduction points, that every other
/// node's status says so, and that the draws go on without it after half an epoch.
#[test]
fn an_epoch_is_put_off_for_a_node_without_points() {
    let lab = full_lab();
    let mut nodes = start_with_short_epochs(&lab, 4, DRAW_TWO);
    named(&nodes, 2);
    // In the second epoch all have been up for long, and the two that are not named come next.
    let first = roulette(&nodes[0], "epoch");
    nodes[0].wait_until("the next epoch", 150, || roulette(&nodes[0], "epoch") != first);
    let (begun, epoch, drawn) = (clock::now(), roulette(&nodes[0], "epoch"), named(&nodes, 2));
    let next = (0..nodes.len()).find(|at| !drawn.contains(at)).expect("two are not named");
    nodes.remove(next).kill();
    let all_say = |state: &str| {
        let is_said = || nodes.iter().all(|node| roulette(node, "state") == state).then_some(());
        cluster::expect(&nodes, kit::wait_until(state, 120, is_said));
        clock::since(begun)
    };
    let put_off = all_say("put_off");
    assert_eq!(roulette(&nodes[0], "epoch"), epoch);
    kit::assert_has(&logs(&nodes), &["the next draw of nodes is put off"]);
    fetch(&new_client(&lab, "put-off"), &nodes);
    let drawn = all_say("running");
    println!("an epoch of 90 s: put off after {put_off:.0?}, over after {drawn:.0?}");
    assert!(drawn > secs(125), "the node was waited for until {drawn:?}");
    agreed(&nodes, "others are drawn", || roulette(&nodes[0], "epoch") != epoch);
}

/// Proves that nodes on several continents are one cluster: with half a second from a question to
/// its answer none is taken for dead, and a publisher that dies is replaced.
#[test]
fn nodes_that_are_far_from_each_other_are_one_cluster() {
    let lab = full_lab();
    let mut nodes = Cluster::start_with(&lab, 3, Keys::Copied, |_, listen, config| {
        let seen = support::far::far(listen, Duration::from_millis(250));
        config.set("cluster.profile", "wan").set("cluster.advertise", seen)
    });
    publisher_of(&nodes, 9);
    let deaths = || -> u64 {
        let seen = Value::from_iter(nodes.iter().map(Process::cluster));
        seen.sum("takeovers_total") + seen.sum("islands_total")
    };
    let before = deaths();
    pause(secs(60));
    assert_eq!(deaths(), before, "one was taken for dead that lives");
    let dead = kill(&mut nodes, Process::publishes);
    println!("far nodes: {:?} from the publisher's death to an upload", published(&nodes));
    revive(&lab, &mut nodes, dead);
    one_cluster(&nodes);
    fetch(&new_client(&lab, "far"), &nodes);
}

/// Proves that nodes that lose sight of each other, in whatever way, do not publish against each
/// other, that clients are served meanwhile, and that the nodes are one cluster again as soon as
/// they see each other.
#[test]
fn parted_nodes_do_not_publish_against_each_other() {
    let Some(()) = own_network() else { return };
    let lab = own_lab(full());
    let client = new_client(&lab, "parted");
    let nodes = start(&lab, 5, "");
    one_cluster(&nodes);
    let request = || fetch(&client, &nodes);
    let serve_for = |seconds| {
        let end = clock::now() + secs(seconds);
        while clock::now() < end {
            request();
        }
    };
    let heal = |fault: &str| {
        cut(&nodes, &[]);
        println!("{fault}: one cluster {:?} after it", one_cluster(&nodes));
    };
    let ways: [&[&[usize]]; 3] =
        [&[&[0, 1, 2], &[3, 4]], &[&[0, 1], &[2, 3], &[4]], &[&[0, 1, 2, 3], &[4]]];
    for sides in ways {
        one_side_publishes(&nodes, sides, 60, request);
        heal("a partition");
    }
    // The publisher is cut off, and its successor after the first upload of its first round.
    let first = agreed(&nodes, "one publishes", || nodes.iter().position(Process::publishes));
    let mut others: Vec<usize> = (0..nodes.len()).filter(|node| *node != first).collect();
    let before = uploads(&nodes);
    cut(&nodes, &between(&[&others, &[first]]));
    let second = agreed(&nodes, "another one uploads", || {
        others.iter().copied().find(|node| taken(&nodes[*node]) > Some(before[*node]))
    });
    others.retain(|node| *node != second);
    let counted = one_side_publishes(&nodes, &[&others, &[first], &[second]], 30, request);
    assert!(counted[0] > 0, "the majority has no publisher");
    heal("two publishers cut off");
    // One that hears the others, and reaches none of them.
    cut(&nodes, &(1..5).map(|to| (0, to)).collect::<Vec<_>>());
    serve_for(30);
    heal("one way");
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
    let lab = full_lab();
    let nodes = start(&lab, 3, "cluster.hydra.standby = 1");
    let client = new_client(&lab, "twice");
    let _stirring = stir(&lab, &client);
    let first = named(&nodes, 2);
    publisher_of(&nodes, 6);
    fetch(&client, &nodes);
    let begun = clock::now();
    for gone in &first {
        nodes[0].ask(["cluster", "swap", NAMES[*gone]]);
        println!("a swap has ended after {:.1?}", clock::since(begun));
    }
    let back = &nodes[first[0]].main()["instances"][0];
    assert!(back["role"] == "named" && back["intro_points"] == 3, "{back:#}");
    assert!(!named(&nodes, 2).contains(&first[1]));
    (0..10).for_each(|_| fetch(&client, &nodes));
}
