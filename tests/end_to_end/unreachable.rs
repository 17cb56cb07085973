//! A process says when it cannot serve, and what cannot serve gets no client while something else
//! can: a Tor stack, a node with one dead port, a stopping node. The last node serves on.

use kit::cluster::{Cluster, Keys, QUICK_CHECKS, agreed, publisher_of};
use kit::manual::recipe;
use kit::{
    Answer, Client, Config, Place, Process, Signal, Visitors, echo, echoes, fetch_page, fresh_user,
};
use rustbalance_lab::Latency;
use rustbalance_lab::client::Stream;

use crate::clients::authorized;
use crate::nodes::publisher;
use crate::scene::{
    PRIVATE, Steps as _, assert_all_served, client, far, has_published, lab, let_come, newcomer,
    timed,
};

/// Runs the command of a step of the manual.
fn follow(service: &Process, heading: &str, changes: &[(&str, &str)]) -> Answer {
    let line = recipe("docs/runbooks/unreachable.md", heading, changes);
    service.run(line.strip_prefix("rustbalance ").expect("the step is a command"))
}

/// Follows the manual's first step until the process says that `step` fails, or else `ready`.
#[track_caller]
fn wait_for_step(service: &Process, step: Option<&str>) {
    let expected = step.map_or("ready\n".to_owned(), |step| format!("main: not ready ({step}: "));
    timed(&format!("{step:?}"), || {
        service.wait_until(&expected, 90, || {
            let answer = follow(service, "1. Ask the process", &[]);
            answer.code == i32::from(step.is_some()) && answer.out.starts_with(&expected)
        });
    });
}

/// Has so many new clients come at `rate`, all of which have to be served.
#[track_caller]
fn assert_serves(service: &Process, client: Client, rate: u32, clients: usize) {
    let visitors = Visitors::pages(&[client], &service.onion, rate);
    let_come(&visitors, clients);
    assert_all_served(visitors, service);
}

#[test]
fn the_manuals_steps_name_a_dead_backend_and_a_lost_network_without_any_client() {
    let Some((lab, far)) = far(Latency::ms(5, 0)) else { return };
    let backend = echo();
    far.reach(backend.parse().expect("the echo has an address")).expect("the namespace is new");
    let service = Config::new().backends([&backend]).start(&lab);
    assert_eq!(service.ask("status --ready"), "ready");
    service.wait_until("all HSDirs have it", 90, || {
        follow(&service, "2. Ask the HSDirs", &[]).code == 0
    });

    service.ask(["backend", "drain", &backend]);
    wait_for_step(&service, Some("backend"));
    let main = service.main();
    assert_eq!([&main["state"], &main["serving"]["level"]], ["degraded", "down"]);
    assert_eq!(service.run("status").code, 0, "the process is alive");
    service.ask(["backend", "ready", &backend]);
    wait_for_step(&service, None);

    lab.relays().iter().for_each(|relay| far.block(&relay.nickname));
    wait_for_step(&service, Some("guards"));
    assert!(service.status()["network"]["trouble"].is_string());
    let counts_none = || service.run("status").out.starts_with("Aggregating 0/2 ");
    service.wait_until("no instance counts as reached", 60, counts_none);
    far.unblock_all();
    wait_for_step(&service, None);
    // The HSDirs may still list points from before the outage.
    service.wait_until("a probe is served", 90, || {
        follow(&service, "3. Visit the service", &[("ADDRESS.onion", &service.onion)]).code == 0
    });
}

/// One stack's source address has no route. At the second start that is the first stack, through
/// which descriptors are uploaded otherwise.
#[test]
fn a_stack_without_a_guard_gets_neither_clients_nor_uploads() {
    let Some((lab, _far)) = far(Latency::ms(5, 0)) else { return };
    let ip = |line: &str| Answer::of(lab.command("ip").args(line.split(' '))).ok();
    // The rule for local addresses would precede every other rule.
    ip("rule add pref 100 lookup local");
    ip("rule del pref 0");
    let (sources, place) = (["127.0.1.9", "127.0.1.10"], Place::new());
    let config = Config::new().backends([lab.pattern_backend().expect("the backend listens")]);
    let config = config.with(format!("[turbo]\nstacks = 2\nsource_addresses = {sources:?}"));
    for dead in [1, 0] {
        ip(&format!("rule add pref 10 from {} prohibit", sources[dead]));
        let service = config.start_in(&lab, &place);
        let status = service.wait_for("the stack is down", 60, |status| {
            status["stacks"][dead]["step"] == "guards" && status["serving"]["level"] == "degraded"
        });
        assert!(status["ready"] == true && status["network"]["trouble"].is_string(), "{status:#}");
        assert_serves(&service, newcomer("of-one-stack"), 4, 24);
        assert_eq!(service.counts("rendezvous_failed_total")[dead], 0);
        service.stop(60);
        ip("rule del pref 10");
    }
}

/// Starts two nodes in front of a backend, with these lines. Returns the publisher's index too.
fn two_nodes(backend: &str, lines: &str) -> (Cluster, usize) {
    let nodes = Cluster::start_with(lab(), 2, Keys::Copied, |_, _, config| {
        config.backends([backend]).port(QUICK_CHECKS).with(lines)
    });
    let publisher = publisher_of(&nodes, 6);
    (nodes, publisher)
}

/// Opens streams as new clients until the first node takes one. Returns that one with its user.
fn stream_to_the_first(nodes: &[Process]) -> (Stream, String) {
    agreed(nodes, "a stream is on the first node", || {
        let (user, before) = (fresh_user(), nodes[0].total("streams_total"));
        let stream = nodes[0].open_as(&user, 80).ok()?;
        (nodes[0].total("streams_total") > before).then_some((stream, user))
    })
}

#[test]
fn a_node_with_one_dead_port_loses_no_new_client_and_one_request_of_a_returning_visitor() {
    let backend = lab().pattern_backend().expect("the backend listens");
    let (nodes, _) = two_nodes(&backend, "[[service.port]]\nvirtual = 81\nhello = true");
    let (first, (stream, visitor)) = (&nodes[0], stream_to_the_first(&nodes));
    drop(stream);
    agreed(&nodes, "the visitor's stream ends", || first.total("streams_open") == 0);

    first.ask(["backend", "drain", &backend]);
    first.wait_for_log("degraded: no backend is up for port 80", 90);
    let visitors = Visitors::pages(std::slice::from_ref(client()), &first.onion, 2);
    first.open_as(&visitor, 80).expect_err("its circuit leads to the first node");
    agreed(&nodes, "the circuit is closed", || first.total("rendezvous_open") == 0);
    agreed(&nodes, "the DESTROY has reached the client", || {
        let circuits = client().control().ok()?.command("GETINFO circuit-status").ok()?.concat();
        let is_visitors = |line: &str| line.contains("HSCR_JOINED") && line.contains(&visitor);
        (!circuits.lines().any(is_visitors)).then_some(())
    });
    first.open_as(&visitor, 80).expect("the next request finds the other node");
    agreed(&nodes, "only the other node is published", || {
        publisher(&nodes).is_some_and(|node| has_published(&node.main(), 3))
    });
    assert_all_served(visitors, first);
    let status = first.status();
    assert!(status["ready"] == true && status["serving"]["step"] == "backend", "{status:#}");
    fetch_page(client(), &first.onion).expect("the other node serves");
}

#[test]
fn a_stopping_node_takes_no_client_whose_stream_its_end_would_cut() {
    let (nodes, _) = two_nodes(&echo(), "drain_s = 300");
    let (first, (mut early, _)) = (&nodes[0], stream_to_the_first(&nodes));
    first.signal(Signal::SIGTERM);
    // The points close one after another, and each serves the clients that reach it before then.
    agreed(&nodes, "the node closes its points", || first.total("intro_points") == 0);
    let open = || first.open_as(&fresh_user(), 80).ok();
    let mut late = [(); 8].map(|()| agreed(&nodes, "one more client comes", open));
    assert_eq!(first.total("streams_open"), 1, "only the early stream is on the first node");
    assert!(echoes(&mut early, 1000));
    drop(early);
    assert!(first.wait(60).success());
    assert!(late.iter_mut().all(|stream| echoes(stream, 1000)), "{}", first.log());
}

/// A removal replaces all introduction points, so the other client needs a new descriptor.
#[test]
fn the_survivor_of_two_nodes_publishes_the_removal_of_a_client_and_serves_the_other() {
    let (nodes, publisher) =
        two_nodes(&lab().pattern_backend().expect("the backend listens"), PRIVATE);
    let survivor = &nodes[publisher];
    let [alice, _] = ["alice", "bob"].map(|name| survivor.ask(["client", "add", name]));
    nodes[1 - publisher].kill();
    agreed(&nodes, "the survivor is alone", || survivor.cluster()["role"] == "island");
    let cluster = survivor.cluster();
    let listed = ["members", "remembered"].map(|list| cluster[list].as_array().map_or(0, Vec::len));
    assert_eq!(listed[0] + listed[1], 2, "it still lists both nodes: {cluster:#}");
    let revision = || survivor.uploaded()?[0]["revision"].as_u64();
    let before = agreed(&nodes, "its descriptors are uploaded", revision);
    survivor.ask("client remove bob --keep-circuits");
    let is_published = || revision() > Some(before);
    timed("until the removal is published", || agreed(&nodes, "new descriptors", is_published));
    assert_serves(survivor, authorized(&alice), 2, 10);
    assert_eq!(survivor.status()["ready"], true);
}
