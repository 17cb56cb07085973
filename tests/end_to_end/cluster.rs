//! Three machines with one address: one publishes the points of all, another one does when it dies,
//! and it comes back by itself.

use std::time::Duration;

use kit::cluster::{
    Cluster, Keys, NAMES, QUICK_CHECKS, aggregated, agreed, all, named, publisher_of, right, taken,
};
use kit::{Process, Signal, Visitors, assert_has, clock, send_signal};
use support::introducer::Introducer;
use support::recovery::served_again;

use crate::nodes::{cluster, publisher, relaunch_all, visit};
use crate::scene::{
    Site, Steps as _, assert_all_served, client, has_published, lab, newcomer, stir, timed,
};

const STANDBY: &str = "[cluster.hydra]\nstandby = 1\n";

fn introductions(node: &Process) -> u64 {
    node.total("introductions_total")
}

#[test]
fn nodes_serve_one_address_and_one_of_them_publishes_whichever_dies() {
    let mut nodes = cluster(3, "");
    agreed(&nodes, "nodes that do not publish are ready", || {
        let publisher = NAMES[nodes.iter().position(Process::publishes)?];
        let mut others = nodes.iter().filter(|node| !node.publishes()).map(Process::main);
        others
            .all(|main| main["state"] == "ready" && main["published_by"] == publisher)
            .then_some(())
    });
    aggregated(&nodes, 3);
    let _stirring = stir(client());
    visit(client(), &nodes, 10);

    let first = publisher_of(&nodes, 9);
    let dead = nodes.remove(first);
    dead.kill();
    let before = Vec::from_iter(nodes.iter().map(taken));
    let has_more = || nodes.iter().zip(&before).any(|(node, before)| taken(node) > *before);
    timed("from the kill to another's upload", || agreed(&nodes, "another publishes", has_more));
    publisher_of(&nodes, 6);
    visit(&newcomer("after-a-death"), &nodes, 5);
    // This one knows the points of the dead node as well, and may lose time with them.
    let again = served_again(client(), &nodes[0], 180);
    println!("a client with an older descriptor is served again after {again:?}");

    // It comes back without a ticket.
    nodes.push(dead.config.start_in(lab(), &dead.place));
    publisher_of(&nodes, 9);
    for node in nodes.iter() {
        assert_eq!(node.main()["verification"]["alarm"], false, "a node takes another for a thief");
    }
}

/// A new process that has no keys for a service does not take over from one that has them.
fn refuses_an_upgrade_without_keys(node: &Process) {
    let [keys, away] = ["main.periods", "main.away"].map(|name| node.state(name));
    std::fs::rename(&keys, &away).expect("the keys came by joining");
    node.signal(Signal::SIGUSR2);
    node.wait_for_log("main.key is gone", 60);
    assert_eq!(node.main()["state"], "ready");
    std::fs::rename(&away, &keys).expect("the file is there");
}

/// Proves that a node that has no majority without the other one asks the relays of its points, and
/// publishes without them; and that it then publishes a change of its own.
#[test]
fn of_two_nodes_the_one_that_is_left_publishes_without_the_other() {
    let mut nodes = cluster(2, "");
    let _stirring = stir(client());
    let first = publisher_of(&nodes, 6);
    nodes.remove(first).kill();
    let (left, before) = (&nodes[0], taken(&nodes[0]));
    timed("from the kill to an upload", || {
        left.wait_until("the node publishes alone", 150, || taken(left) > before);
    });
    // The command waits for descriptors with the new instance.
    left.ask("turbo set 2");
    visit(&newcomer("of-two"), &nodes, 3);
}

/// Proves that a publisher that was stopped has lost its right, and uploads nothing when it goes
/// on; that nodes that are all started anew are one cluster again; and that nodes publish with keys
/// that they got by joining, and have them still after a new start.
#[test]
fn a_publisher_that_sleeps_is_replaced_and_nodes_that_all_start_anew_find_each_other() {
    let mut nodes = Cluster::start(lab(), 3, Keys::Granted);
    let has = |at: usize| ["main.periods", "main.key"].map(|file| nodes[at].state(file).exists());
    assert_eq!([has(1), has(2)], [[true, false], [false, true]]);
    publisher_of(&nodes, 9);
    refuses_an_upgrade_without_keys(&nodes[1]);
    let first = publisher_of(&nodes, 9);
    let sleeper = nodes.remove(first);
    let before = (taken(&sleeper), right(&sleeper));
    sleeper.signal(Signal::SIGSTOP);
    agreed(&nodes, "another one publishes", || publisher(&nodes).is_some());
    // To relays the one that sleeps looks alive, so clients that know its points lose time there.
    // Others are told of the points of those that are awake.
    agreed(&nodes, "its points are out of the descriptor", || {
        publisher(&nodes).is_some_and(|node| has_published(&node.main(), 6))
    });
    visit(&newcomer("newcomer"), &nodes, 3);
    sleeper.signal(Signal::SIGCONT);
    nodes.insert(first, sleeper);
    all(&nodes, "it is a member again", |node| node.cluster()["quorum"] == true);
    let now = publisher_of(&nodes, 9);
    let after = (taken(&nodes[first]), right(&nodes[first]));
    assert!(after.1 > before.1, "another one had the right meanwhile");
    // It may have been drawn anew.
    assert!(now == first || after.0 == before.0, "what was under way is given up");

    relaunch_all(&mut nodes);
    publisher_of(&nodes, 9);
    assert_eq!(nodes.iter().filter(|node| node.publishes()).count(), 1);
}

/// Proves that a node can be upgraded, and another one ended, while clients come.
#[test]
fn nodes_are_upgraded_and_end_while_clients_come() {
    let mut nodes = cluster(3, "");
    let client = newcomer("cluster-upgrades");
    let first = publisher_of(&nodes, 9);
    let visitors = Visitors::fetching(&client, &nodes[0].onion);
    nodes[first].expect(nodes[first].try_replace());
    publisher_of(&nodes, 9);
    assert_all_served(visitors, &nodes[first]);

    let log = nodes[first].err();
    let (_, since_ready) = log.split_once("ready after").expect("the node logs that it is ready");
    assert!(!since_ready.contains("`rustbalance cluster init` founds one"), "{log}");

    let last = nodes.remove((first + 1) % 3);
    assert!(last.stop(60).success(), "{}", last.log());
    publisher_of(&nodes, 6);
    visit(&newcomer("after-an-end"), &nodes, 3);
}

/// Proves that a published node keeps its place through an upgrade, while clients come.
#[test]
fn an_upgrade_of_a_published_node_publishes_no_standby() {
    let nodes = cluster(3, STANDBY);
    let before = named(&nodes, 2);
    publisher_of(&nodes, 6);
    let node = &nodes[before[0]];
    let visitors = Visitors::fetching(client(), &node.onion);
    node.expect(node.try_replace());
    assert_all_served(visitors, node);
    assert_eq!(named(&nodes, 2), before);
}

/// Proves that clients that come through the points of a node without a backend are served by
/// another node, a second after the backend was found down.
#[test]
fn a_node_without_a_backend_has_another_one_serve_its_clients() {
    let sites = ["Hello"; 2].map(Site::named);
    let nodes = Cluster::start_with(lab(), 2, Keys::Copied, |number, _, config| {
        config.backends([sites[number].address()]).port(QUICK_CHECKS)
    });
    publisher_of(&nodes, 6);
    let fetch = || client().fetch_fresh(&nodes[0].onion, 80, "/who");
    let times = |count| Vec::from_iter((0..count).map(|_| nodes[0].expect(fetch()).elapsed));
    println!("requests with both backends: {:?}", times(5));
    send_signal(sites[0].nginx.pid, Signal::SIGKILL);
    agreed(&nodes, "its backend is down", || nodes[0].main()["backends"][0]["state"] != "up");
    let down = clock::now();
    // The client knows the points of both nodes, and takes any of them.
    agreed(&nodes, "some come through its points", || {
        let may_fail = clock::since(down) < Duration::from_secs(2);
        match fetch() {
            Err(_) if may_fail => {}
            page => assert_eq!(nodes[0].expect(page).body, b"Hello"),
        }
        nodes[0].total("handed_to_nodes_total") >= 3
    });
    println!("requests with one backend: {:?}", times(10));
    // Turbo does not wait for descriptors that another node publishes.
    nodes.iter().find(|node| !node.publishes()).expect("one node publishes").ask("turbo set 2");
    agreed(&nodes, "neither counts the node without a backend as published", || {
        let [first, second] = [0, 1].map(|at| nodes[at].main()["summary"].take());
        let counts = first.as_str()?.split(' ').nth(1)?;
        (first == second && ["1/3", "2/3"].contains(&counts)).then_some(())
    });
}

/// Proves that a new client comes to no other nodes than these.
#[track_caller]
fn are_found_alone(nodes: &[Process], found: &[usize]) {
    publisher_of(nodes, 3 * found.len() as u64);
    let client = newcomer("of-some-nodes");
    let others = (0..nodes.len()).filter(|at| !found.contains(at));
    let counts = || Vec::from_iter(others.clone().map(|at| introductions(&nodes[at])));
    let before = counts();
    visit(&client, nodes, 5);
    assert_eq!(counts(), before, "a client finds a node that stands by");
}

/// Waits until other nodes are named than `before`, and as many.
#[track_caller]
fn others_named(nodes: &[Process], before: &[usize]) -> Vec<usize> {
    let others = || Some(named(nodes, before.len())).filter(|now| now != before);
    agreed(nodes, "another node is named", others)
}

/// Proves that descriptors name the nodes that the cluster has agreed on, and that clients find no
/// other one: some stand by, one of them takes a place at an order, and others are drawn.
#[test]
fn some_nodes_stand_by_and_others_are_drawn() {
    let nodes = cluster(3, &format!("{STANDBY}[cluster.roulette]\ndraw = 1"));
    let first = named(&nodes, 2);
    are_found_alone(&nodes, &first);
    let uploads = || nodes.iter().filter_map(taken).sum::<u64>();
    let (replaced, early) = (&nodes[first[0]], client());
    let _stirring = stir(early);
    visit(early, &nodes, 1);
    let before = uploads();
    nodes[0].ask(["cluster", "swap", NAMES[first[0]]]);
    // Clients ask six HSDirs of each time period: half of them have the new descriptors by now.
    let uploads = uploads() - before;
    assert!(uploads >= 2 * 3, "`cluster swap` has ended after {uploads} uploads");
    for (what, points) in [("its published points close", 0), ("its fresh points are up", 3)] {
        timed(what, || agreed(&nodes, what, || replaced.total("intro_points") == points));
    }
    let before = introductions(replaced);
    visit(early, &nodes, 10);
    assert_eq!(introductions(replaced), before, "an old descriptor leads to the replaced node");
    let second = others_named(&nodes, &first);
    assert!(!second.contains(&first[0]), "{first:?} {second:?}");

    nodes[1].ask("cluster roulette calm");
    let drawn = named(&nodes, 1);
    are_found_alone(&nodes, &drawn);
    assert_has(&nodes[2].ask("cluster roulette status"), &[NAMES[drawn[0]], "epoch 1"]);
    nodes[2].ask("cluster roulette off");
    named(&nodes, 2);
    all(&nodes, "all log the swap and the draw", |node| {
        node.logged("the operator asked for it") > 0 && node.logged("Roulette had started") > 0
    });
    // Those that stand by do not count.
    aggregated(&nodes, 2);
}

/// Proves that a node whose introduction points are flooded leaves the descriptors, that one which
/// stood by takes its place, and that honest clients are served meanwhile.
#[test]
fn a_flooded_node_is_replaced_while_clients_come() {
    let nodes = cluster(3, &format!("{STANDBY}mode = 'auto'\n[hydra]\nrate_floor = 1"));
    let before = named(&nodes, 2);
    publisher_of(&nodes, 6);
    timed("20 requests before the flood", || visit(client(), &nodes, 20));

    let flood = Introducer::stocked(lab(), client(), &nodes[0].onion);
    let visitors = Visitors::with_backoff(client(), &nodes[0].onion, 1);
    let now = timed("from the flood to the swap", || others_named(&nodes, &before));
    let flooded = (0..3).max_by_key(|at| introductions(&nodes[*at])).expect("there are nodes");
    assert!(!now.contains(&flooded), "{before:?} {now:?}");
    flood.wait_until_sent(500, 90);
    let tally = visitors.finish();
    println!("in the flood: {tally}");
    assert!(tally.lost() <= 1 + tally.len() / 20, "{tally}");
}
