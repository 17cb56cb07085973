//! Three machines with one address: one publishes the points of all, another one does when it dies,
//! and it comes back by itself.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::wait_until;
use rustbalance_types::clock;
use serde_json::Value;

use crate::introducer::{Introducer, Meeting};
use crate::nodes::{
    Keys, NAMES, Node, aggregated, agreed, cluster, cluster_of, cluster_with, fetch, named,
    publisher_of, right, taken,
};
use crate::recovery::{Fetched, served_again};
use crate::service::{Service, Spec, state_dir};
use crate::upgrading::{process, replace, under_requests};

#[test]
fn nodes_serve_one_address_and_one_of_them_publishes_whichever_dies() {
    let (lab, client) = crate::lab();
    let (mut nodes, _kept) = cluster(lab, 3, Keys::Copied);
    agreed(&nodes, "nodes that do not publish are ready", || {
        let publisher = NAMES[nodes.iter().position(Node::publishes)?];
        let is_ready = |node: &Node| {
            let main = node.service.service_status();
            main["state"] == "ready" && main["published_by"] == publisher
        };
        let mut others = nodes.iter().filter(|node| !node.publishes());
        others.all(is_ready).then_some(())
    });
    aggregated(&nodes, 3);
    // Otherwise a relay may go on acknowledging introductions for a point that has closed.
    let _stirring = client.stirring(lab.relays()).expect("tor answers");
    (0..10).for_each(|_| fetch(client, &nodes));

    let first = publisher_of(&nodes, 9);
    nodes[first].service.signal(Signal::SIGKILL);
    let killed = clock::now();
    let dead = nodes.remove(first);
    let before: Vec<_> = nodes.iter().map(taken).collect();
    agreed(&nodes, "another one has published", || {
        nodes.iter().zip(&before).any(|(node, before)| taken(node) > *before).then_some(())
    });
    println!("an HSDir has another node's descriptor {:?} after the kill", clock::since(killed));
    publisher_of(&nodes, 6);
    let newcomer = lab.client("after-a-death").expect("a client starts");
    (0..5).for_each(|_| fetch(&newcomer, &nodes));
    // This one knows the points of the dead node as well, and may lose time with them.
    let again = served_again(client, &nodes[0].service, 180);
    println!("a client with an older descriptor is served again after {again:?}");

    // It comes back without a ticket.
    let Node { mut service, spec } = dead;
    let service = Service::start_in(lab, &spec, service.take_dir());
    nodes.push(Node { service, spec });
    publisher_of(&nodes, 9);
    for node in &nodes {
        let alarm = &node.service.service_status()["verification"]["alarm"];
        assert_eq!(alarm, false, "a node takes another one for a thief");
    }
}

/// A new process that has no keys for a service does not take over from one that has them.
fn refuses_an_upgrade_without_keys(node: &Node) {
    let keys = state_dir(&node.service).join("main.periods");
    let away = keys.with_extension("away");
    std::fs::rename(&keys, &away).expect("they came by joining");
    node.service.signal(Signal::SIGUSR2);
    wait_until("the new process is told", 60, || {
        node.service
            .log()
            .contains("has no keys, and the running process may serve it")
            .then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", node.service.log()));
    assert_eq!(node.service.service_status()["state"], "ready");
    std::fs::rename(&away, &keys).expect("it is there");
}

/// Proves that a node that has no majority without the other one asks the relays of its points, and
/// publishes without them; and that it then publishes a change of its own.
#[test]
fn of_two_nodes_the_one_that_is_left_publishes_without_the_other() {
    let (lab, client) = crate::lab();
    let (mut nodes, _kept) = cluster(lab, 2, Keys::Copied);
    let first = publisher_of(&nodes, 6);
    nodes[first].service.signal(Signal::SIGKILL);
    let killed = clock::now();
    let _dead = nodes.remove(first);
    let before = taken(&nodes[0]);
    let _stirring = client.stirring(lab.relays()).expect("tor answers");
    wait_until("it publishes alone", 150, || (taken(&nodes[0]) > before).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", nodes[0].service.log()));
    println!("the one that is left has published alone {:?} after the kill", clock::since(killed));
    // The command waits for descriptors with the new instance.
    crate::instances::order(&nodes[0].service, &["set", "2"]);
    let newcomer = lab.client("of-two").expect("a client starts");
    (0..3).for_each(|_| fetch(&newcomer, &nodes));
}

/// Proves that a publisher that was stopped has lost its right, and uploads nothing when it goes
/// on; that nodes that are all started anew are one cluster again; and that nodes publish with keys
/// that they got by joining, and have them still after a new start.
#[test]
fn a_publisher_that_sleeps_is_replaced_and_nodes_that_all_start_anew_find_each_other() {
    let (lab, _) = crate::lab();
    let (mut nodes, _kept) = cluster(lab, 3, Keys::Granted);
    let files = ["main.periods", "main.key"].map(Path::new);
    for (node, (own, other)) in nodes[1..].iter().zip([(files[0], files[1]), (files[1], files[0])])
    {
        let state_dir = state_dir(&node.service);
        assert!(state_dir.join(own).exists() && !state_dir.join(other).exists());
    }
    publisher_of(&nodes, 9);
    refuses_an_upgrade_without_keys(&nodes[1]);
    let first = publisher_of(&nodes, 9);
    let before = (taken(&nodes[first]), right(&nodes[first]));
    nodes[first].service.signal(Signal::SIGSTOP);
    let awake: Vec<usize> = (0..nodes.len()).filter(|at| *at != first).collect();
    agreed(&[], "another one publishes", || {
        awake.iter().any(|at| nodes[*at].publishes()).then_some(())
    });
    // To relays the one that sleeps looks alive, so clients that know its points lose time there.
    // Others are told of the points of those that are awake.
    agreed(&[], "its points are out of the descriptor", || {
        let publisher = awake.iter().find(|at| nodes[**at].publishes())?;
        let main = nodes[*publisher].service.try_status()?["services"][0].clone();
        let is_out =
            |one: &Value| one["intro_points"] == 6 && one["hsdirs_ok"] == one["hsdirs_total"];
        main["descriptors"].as_array()?.iter().all(is_out).then_some(())
    });
    let newcomer = lab.client("newcomer").expect("a client starts");
    (0..3).for_each(|_| fetch(&newcomer, &nodes[awake[0]..=awake[0]]));
    nodes[first].service.signal(Signal::SIGCONT);
    agreed(&nodes, "it is a member again", || {
        let roles = nodes.iter().filter_map(|node| Some(node.cluster()?["quorum"] == true));
        (roles.filter(|quorum| *quorum).count() == 3).then_some(())
    });
    let now = publisher_of(&nodes, 9);
    let after = (taken(&nodes[first]), right(&nodes[first]));
    assert!(after.1 > before.1, "another one had the right meanwhile");
    // It may have been drawn anew.
    assert!(now == first || after.0 == before.0, "what was under way is given up");

    for node in &mut nodes {
        node.service.signal(Signal::SIGKILL);
        node.service.wait(10);
    }
    let nodes: Vec<Node> = nodes
        .into_iter()
        .map(|Node { mut service, spec }| {
            let service = Service::start_closed(lab, &spec, service.take_dir());
            Node { service, spec }
        })
        .collect();
    publisher_of(&nodes, 9);
    assert_eq!(nodes.iter().filter(|node| node.publishes()).count(), 1);
}

/// Proves that a node can be upgraded, and another one ended, while clients come.
#[test]
fn nodes_are_upgraded_and_end_while_clients_come() {
    let (lab, _) = crate::lab();
    let (mut nodes, _kept) = cluster(lab, 3, Keys::Copied);
    let client = lab.client("cluster-upgrades").expect("a client starts");
    let first = publisher_of(&nodes, 9);
    let onion = nodes[0].service.onion.clone();
    let (upgraded, (fetched, failed)) = under_requests(&client, &onion, |_| {
        let upgraded = replace(lab, &nodes[first].service);
        upgraded.map(|_| publisher_of(&nodes, 9))
    });
    upgraded.unwrap_or_else(|error| panic!("{error}\n{}", nodes[first].service.log()));
    assert!(fetched > 0 && failed.is_empty(), "{failed:?}\n{}", nodes[first].service.log());

    let log = nodes[first].service.log();
    let since_ready = log.split_once("\nready\n").map_or("", |(_, rest)| rest);
    assert!(!since_ready.contains("`rustbalance cluster init` founds one"), "{log}");

    // One that was not upgraded: the new process is no child of ours.
    let mut last = nodes.remove((first + 1) % nodes.len());
    last.service.signal(Signal::SIGTERM);
    let status = last.service.wait(60);
    assert!(status.success(), "{status}\n{}", last.service.log());
    publisher_of(&nodes, 6);
    let newcomer = lab.client("after-an-end").expect("a client starts");
    (0..3).for_each(|_| fetch(&newcomer, &nodes));
}

/// Proves that a published node keeps its place through an upgrade, while clients come.
#[test]
fn an_upgrade_of_a_published_node_publishes_no_standby() {
    let (lab, _) = crate::lab();
    let more = Spec { turbo_lines: "[cluster.hydra]\nstandby = 1\n".to_owned(), ..Spec::default() };
    let (nodes, _kept) = cluster_with(lab, &vec![Vec::new(); 3], Keys::Copied, &more);
    let before = named(&nodes, 2);
    publisher_of(&nodes, 6);
    let client = lab.client("beside-a-standby").expect("a client starts");
    let service = &nodes[before[0]].service;
    let (upgraded, (fetched, failed)) =
        under_requests(&client, &service.onion, |_| replace(lab, service));
    upgraded.unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert!(fetched > 0 && failed.is_empty(), "{failed:?}\n{}", service.log());
    assert_eq!(named(&nodes, 2), before);
}

/// Proves that clients that come through the points of a node without a backend are served by
/// another node, a second after the backend was found down.
#[test]
fn a_node_without_a_backend_has_another_one_serve_its_clients() {
    let (lab, _) = crate::lab();
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    std::fs::write(root.path().join("page"), "Hello").expect("a file can be written");
    let servers = [(); 2].map(|()| lab.nginx(root.path()).expect("nginx starts"));
    let backends = servers.each_ref().map(|nginx| vec![nginx.address.to_string()]);
    let (nodes, _kept) = cluster_of(lab, &backends, Keys::Copied);
    publisher_of(&nodes, 6);
    let client = lab.client("has-all-points").expect("a client starts");
    let onion = &nodes[0].service.onion;
    let fetch = || client.fetch_fresh(onion, 80, "/page");
    let local = (0..5).map(|_| {
        let begun = clock::now();
        fetch().expect("it is served");
        clock::since(begun)
    });
    let local: Vec<Duration> = local.collect();
    kill(process(u64::from(servers[0].pid)), Signal::SIGKILL).expect("it runs");
    let backend = || nodes[0].service.service_status()["backends"][0]["state"].clone();
    agreed(&nodes, "its backend is down", || (backend() != "up").then_some(()));
    let down = clock::now();
    let handed = || {
        let main = nodes[0].service.service_status();
        main["instances"][0]["handed_to_nodes_total"].as_u64().expect("it counts them")
    };
    // The client knows the points of both nodes, and takes any of them.
    let enough = agreed(&nodes, "some come through its points", || {
        let began = clock::since(down);
        match fetch() {
            Ok(page) => assert_eq!(page.body, b"Hello"),
            Err(_) if began < Duration::from_secs(2) => {}
            Err(error) => panic!("{error:#}\n{}", nodes[0].service.log()),
        }
        (handed() >= 3).then(handed)
    });
    let (mut by_it, mut without) = (Vec::new(), Vec::new());
    for _ in 0..10 {
        let (begun, before) = (clock::now(), handed());
        fetch().expect("it is served");
        if handed() > before { &mut by_it } else { &mut without }.push(clock::since(begun));
    }
    println!(
        "{enough} clients were handed to the other node; requests took {local:?} before, then \
         {by_it:?} by way of this node and {without:?} by way of the other one"
    );
    // Turbo does not wait for descriptors that another node publishes.
    let other = nodes.iter().find(|node| !node.publishes()).expect("only one node publishes");
    crate::instances::order(&other.service, &["set", "2"]);
    agreed(&nodes, "neither counts the node without a backend as published", || {
        let [first, second] =
            [0, 1].map(|at| nodes[at].service.service_status()["summary"].clone());
        let counts = first.as_str()?.split(' ').nth(1)?;
        (first == second && ["1/3", "2/3"].contains(&counts)).then_some(())
    });
}

/// Introductions that have come to a node.
fn introductions(node: &Node) -> Option<u64> {
    node.service.service_status()["instances"][0]["introductions_total"].as_u64()
}

/// Proves that descriptors name the nodes that the cluster has agreed on, and that clients find no
/// other one: some stand by, one of them takes a place at an order, and others are drawn.
#[test]
fn some_nodes_stand_by_and_others_are_drawn() {
    let (lab, _) = crate::lab();
    let more = Spec {
        turbo_lines: "[cluster.hydra]\nstandby = 1\n[cluster.roulette]\ndraw = 1\n".to_owned(),
        ..Spec::default()
    };
    let (nodes, _kept) = cluster_with(lab, &vec![Vec::new(); 3], Keys::Copied, &more);
    let found_alone = |found: &[usize], what: &str| {
        publisher_of(&nodes, 3 * found.len() as u64);
        let client = lab.client(what).expect("a client starts");
        let others: Vec<&Node> = nodes
            .iter()
            .enumerate()
            .filter(|(at, _)| !found.contains(at))
            .map(|one| one.1)
            .collect();
        let before: Vec<_> = others.iter().map(|node| introductions(node)).collect();
        (0..5).for_each(|_| fetch(&client, &nodes));
        let after: Vec<_> = others.iter().map(|node| introductions(node)).collect();
        assert_eq!(before, after, "{what}: a client finds a node that stands by");
    };
    let first = named(&nodes, 2);
    found_alone(&first, "two-of-three");
    let uploads = || nodes.iter().filter_map(taken).sum::<u64>();
    let replaced = &nodes[first[0]];
    let early = lab.client("before-the-swap").expect("a client starts");
    let _stirring = early.stirring(lab.relays()).expect("tor answers");
    fetch(&early, &nodes);
    let (before, begun) = (uploads(), clock::now());
    nodes[0].order(&["swap", NAMES[first[0]]]);
    // Clients ask six HSDirs of each time period: half of them have the new descriptors by now.
    let uploads = uploads() - before;
    assert!(uploads >= 2 * 3, "`cluster swap` has ended after {uploads} uploads");
    for (what, points) in [("its published points close", 0), ("its fresh points are up", 3)] {
        let now = || replaced.service.service_status()["instances"][0]["intro_points"].clone();
        agreed(&nodes, what, || (now() == points).then_some(()));
        println!("{what} {:.1?} after the order", clock::since(begun));
    }
    let before = introductions(replaced);
    (0..10).for_each(|_| fetch(&early, &nodes));
    assert_eq!(introductions(replaced), before, "an old descriptor leads to the replaced node");
    let second = agreed(&nodes, "another one is named", || {
        let now = named(&nodes, 2);
        (now != first).then_some(now)
    });
    assert!(!second.contains(&first[0]), "{first:?} {second:?}");
    nodes[1].order(&["roulette", "calm"]);
    let drawn = named(&nodes, 1);
    found_alone(&drawn, "one-of-three");
    let said = nodes[2].order(&["roulette", "status"]);
    assert!(said.contains(NAMES[drawn[0]]) && said.contains("epoch 1"), "{said}");
    nodes[2].order(&["roulette", "off"]);
    named(&nodes, 2);
    let has_reasons = |node: &Node| {
        let log = node.service.log();
        ["the operator asked for it", "Roulette had started"].iter().all(|why| log.contains(why))
    };
    agreed(&nodes, "all log the swap and the draw", || nodes.iter().all(has_reasons).then_some(()));
    // Those that stand by do not count.
    aggregated(&nodes, 2);
}

/// Proves that a node whose introduction points are flooded leaves the descriptors, that one which
/// stood by takes its place, and that honest clients are served meanwhile.
#[test]
fn a_flooded_node_is_replaced_while_clients_come() {
    let (lab, client) = crate::lab();
    let more = Spec {
        turbo_lines: "[cluster.hydra]\nstandby = 1\nmode = \"auto\"\n[hydra]\nrate_floor = 1\n"
            .to_owned(),
        ..Spec::default()
    };
    let (nodes, _kept) = cluster_with(lab, &vec![Vec::new(); 3], Keys::Copied, &more);
    let before = named(&nodes, 2);
    publisher_of(&nodes, 6);
    let quiet = clock::now();
    (0..20).for_each(|_| fetch(client, &nodes));
    let quiet = clock::since(quiet) / 20;

    let onion = &nodes[0].service.onion;
    let begun = clock::now();
    let ((), fetched) = Fetched::during(client, onion, || {
        let pace = Duration::from_millis(300);
        let flood = Introducer::start(lab, client, onion, Meeting::Nonsense, pace);
        let first = wait_until("the flood begins", 60, || (flood.sent() > 0).then(clock::now));
        let first = first.unwrap_or_else(|error| panic!("{error}: {}", flood.failure()));
        let now = agreed(&nodes, "another node is named", || {
            let now = named(&nodes, 2);
            (now != before).then_some(now)
        });
        println!(
            "a flooded node was replaced {:?} after the first introduction",
            clock::since(first)
        );
        let flooded = (0..nodes.len()).max_by_key(|at| introductions(&nodes[*at]));
        assert!(!now.contains(&flooded.expect("there are nodes")), "{before:?} {now:?}");
        wait_until("the flood goes on", 90, || (flood.sent() >= 500).then_some(()))
            .unwrap_or_else(|error| panic!("{error}: {} {}", flood.sent(), flood.failure()));
    });
    let each = clock::since(begun) / u32::try_from(fetched.count).expect("there are few").max(1);
    println!("a request took {quiet:?} before, and {each:?} in the flood: {fetched:?}");
    assert!(fetched.failed.len() <= 1 + fetched.count / 20, "{fetched:?}");
}
