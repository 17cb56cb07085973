//! A process says when it cannot serve, and what cannot serve gets no client while something else
//! can: a Tor stack, a node with one dead port, a stopping node. The last node serves on.

use std::process::Command;

use nix::sys::signal::Signal;
use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::open_loop::{OpenLoop, fetch_page};
use rustbalance_lab::{Client, Latency, skipped, wait_until};
use rustbalance_types::clock;
use serde_json::Value;
use support::manual::recipe;
use support::nodes::{Keys, Node, agreed, cluster_with, publisher_of};
use support::service::{Service, Spec, echo, echoes, state_dir, sum_of_instances};

use crate::clients;

/// Runs a command line of `rustbalance` for a service. Returns its exit code and its output.
fn run(service: &Service, line: &str) -> (Option<i32>, String) {
    let mut command = Command::new(support::binary());
    command.args(line.split_whitespace().skip(1));
    command.arg("--socket").arg(state_dir(service).join("admin.sock"));
    let done = command.output().expect("the binary was built");
    (done.status.code(), String::from_utf8_lossy(&done.stdout).into_owned())
}

/// Follows the manual's first step until the process says that `step` fails, or else `ready`.
fn wait_for_step(service: &Service, step: Option<&str>) {
    let command = recipe("docs/runbooks/unreachable.md", "1. Ask the process", &[]);
    let expected = step.map_or("ready\n".to_owned(), |step| format!("main: not ready ({step}: "));
    let begun = clock::now();
    wait_until(&expected, 90, || {
        let (code, printed) = run(service, &command);
        (code == Some(step.is_some().into()) && printed.starts_with(&expected)).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
    println!("{step:?} after {:.1?}", clock::since(begun));
}

#[test]
fn the_manuals_steps_name_a_dead_backend_and_a_lost_network_without_any_client() {
    if !nix::unistd::geteuid().is_root() {
        return skipped("a network namespace needs root");
    }
    let (lab, far) = crate::lab().0.far(Latency::ms(5, 0)).expect("root can make a namespace");
    let backend = echo();
    far.reach(backend.parse().expect("it is an address")).expect("the namespace has the port");
    let service =
        Service::start(&lab, &Spec { backends: vec![backend.clone()], ..Spec::default() });
    assert_eq!(run(&service, "rustbalance status --ready"), (Some(0), "ready\n".to_owned()));
    let verify = recipe("docs/runbooks/unreachable.md", "2. Ask the HSDirs", &[]);
    wait_until("all HSDirs have it", 90, || (run(&service, &verify).0 == Some(0)).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));

    assert_eq!(run(&service, &format!("rustbalance backend drain {backend}")).0, Some(0));
    wait_for_step(&service, Some("backend"));
    let main = service.service_status();
    assert_eq!((&main["state"], &main["serving"]["level"]), (&"degraded".into(), &"down".into()));
    assert_eq!(run(&service, "rustbalance status").0, Some(0), "the process is alive");
    assert_eq!(run(&service, &format!("rustbalance backend ready {backend}")).0, Some(0));
    wait_for_step(&service, None);

    lab.relays().iter().for_each(|relay| far.block(&relay.nickname));
    wait_for_step(&service, Some("guards"));
    assert!(service.status()["network"]["trouble"].is_string());
    let counts_none = || run(&service, "rustbalance status").1.starts_with("Aggregating 0/2 ");
    wait_until("no instance counts as reached", 60, || counts_none().then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {:#}", service.status()));
    far.unblock_all();
    wait_for_step(&service, None);
    let probe = recipe(
        "docs/runbooks/unreachable.md",
        "3. Visit the service",
        &[("ADDRESS.onion", &service.onion)],
    );
    // The HSDirs may still list points from before the outage.
    wait_until("a probe is served", 90, || (run(&service, &probe).0 == Some(0)).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {}\n{}", run(&service, &probe).1, service.log()));
}

/// One stack's source address has no route. At the second start that is the first stack, through
/// which descriptors are uploaded otherwise.
#[test]
fn a_stack_without_a_guard_gets_neither_clients_nor_uploads() {
    if !nix::unistd::geteuid().is_root() {
        return skipped("a network namespace needs root");
    }
    let near = &crate::lab().0;
    let (lab, _far) = near.far(Latency::ms(5, 0)).expect("root can make a namespace");
    let ip = |line: &str| {
        let status = lab.command("ip").args(line.split_whitespace()).status();
        assert!(status.expect("iproute2 is installed").success(), "{line}");
    };
    // The rule for local addresses would precede every other rule.
    ip("rule add pref 100 lookup local");
    ip("rule del pref 0");
    let sources = ["127.0.1.9", "127.0.1.10"];
    let backends = vec![near.pattern_backend().expect("the backend listens")];
    let mut dir = tempfile::tempdir().expect("a temporary directory can be made");
    for dead in [1, 0] {
        ip(&format!("rule add pref 10 from {} prohibit", sources[dead]));
        let turbo_lines = format!("stacks = 2\nsource_addresses = {sources:?}\n");
        let spec = Spec { backends: backends.clone(), turbo_lines, ..Spec::default() };
        let mut service = Service::start_in(&lab, &spec, dir);
        let is_known = |status: &Value| {
            status["stacks"][dead]["step"] == "guards" && status["serving"]["level"] == "degraded"
        };
        let status = wait_until("the stack is down", 60, || service.try_status().filter(is_known))
            .unwrap_or_else(|error| panic!("{error}: {:#}", service.status()));
        assert!(status["ready"] == true && status["network"]["trouble"].is_string(), "{status:#}");
        let client = near.client(&format!("stack-{dead}")).expect("a client starts");
        let load = OpenLoop::start(&[client], &service.onion, 4);
        wait_until("clients come", 60, || (load.offered() >= 24).then_some(())).expect("they do");
        let lost = load.finish().into_iter().filter_map(|request| request.result.err());
        assert_eq!(Vec::from_iter(lost.map(|error| format!("{error:#}"))), [""; 0]);
        assert_eq!(service.service_status()["instances"][dead]["rendezvous_failed_total"], 0);
        service.signal(Signal::SIGTERM);
        service.wait(60);
        dir = service.take_dir();
        ip("rule del pref 10");
    }
}

fn open_streams(node: &Node) -> u64 {
    sum_of_instances(&node.service.service_status(), "streams_open")
}

/// Opens a stream for `user`, and returns it if `node` has taken it.
fn stream_through(node: &Node, client: &Client, user: &str) -> Option<Stream> {
    let served = || sum_of_instances(&node.service.service_status(), "streams_total");
    let before = served();
    client.stream(&node.service.onion, 80, user).ok().filter(|_| served() > before)
}

#[test]
fn a_node_with_one_dead_port_loses_no_new_client_and_one_request_of_a_returning_visitor() {
    let lab = &crate::lab().0;
    let backend = lab.pattern_backend().expect("the backend listens");
    let second_port = "[[service.port]]\nvirtual = 81\nhello = true".to_owned();
    let more = Spec { service_lines: second_port, ..Spec::default() };
    let (nodes, _kept) = cluster_with(lab, &vec![vec![backend.clone()]; 2], Keys::Copied, &more);
    publisher_of(&nodes, 6);
    let client = lab.client("dead-port").expect("a client starts");
    let onion = &nodes[0].service.onion;
    let visitor = agreed(&nodes, "a visitor has a circuit to the first node", || {
        let user = fresh_user();
        stream_through(&nodes[0], &client, &user).map(|_| user)
    });
    agreed(&nodes, "the visitor's stream ends", || (open_streams(&nodes[0]) == 0).then_some(()));

    assert_eq!(run(&nodes[0].service, &format!("rustbalance backend drain {backend}")).0, Some(0));
    let is_logged = || nodes[0].service.log().contains("degraded: no backend is up for port 80");
    agreed(&nodes, "the node has noticed", || is_logged().then_some(()));
    let load = OpenLoop::start(std::slice::from_ref(&client), onion, 2);
    client.stream(onion, 80, &visitor).map(drop).expect_err("its circuit leads to the first node");
    let circuits = || sum_of_instances(&nodes[0].service.service_status(), "rendezvous_open");
    agreed(&nodes, "the circuit is closed", || (circuits() == 0).then_some(()));
    agreed(&nodes, "the DESTROY has reached the client", || {
        let circuits = client.control().ok()?.command("GETINFO circuit-status").ok()?.concat();
        let is_visitors = |line: &str| line.contains("HSCR_JOINED") && line.contains(&visitor);
        (!circuits.lines().any(is_visitors)).then_some(())
    });
    client.stream(onion, 80, &visitor).map(drop).expect("the next request finds the other node");
    let has_three_points = |descriptor: &Value| descriptor["intro_points"] == 3;
    agreed(&nodes, "only the other node is published", || {
        let descriptors = nodes.iter().find(|node| node.publishes())?.uploaded()?;
        descriptors.iter().all(has_three_points).then_some(())
    });
    let lost = load.finish().into_iter().filter_map(|request| request.result.err());
    assert_eq!(Vec::from_iter(lost.map(|error| format!("{error:#}"))), [""; 0]);
    let status = nodes[0].service.status();
    assert!(status["ready"] == true && status["serving"]["step"] == "backend", "{status:#}");
    fetch_page(&client, onion).expect("the other node serves");
}

#[test]
fn a_stopping_node_takes_no_client_whose_stream_its_end_would_cut() {
    let lab = &crate::lab().0;
    let top_lines = "drain_s = 300".to_owned();
    let more = Spec { top_lines, ..Spec::default() };
    let (mut nodes, _kept) = cluster_with(lab, &vec![vec![echo()]; 2], Keys::Copied, &more);
    publisher_of(&nodes, 6);
    let client = lab.client("rolling").expect("a client starts");
    let onion = nodes[0].service.onion.clone();
    let open = || client.stream(&onion, 80, &fresh_user());
    let mut early = agreed(&nodes, "a stream is on the first node", || {
        stream_through(&nodes[0], &client, &fresh_user())
    });
    nodes[0].service.signal(Signal::SIGTERM);
    // The points close one after another, and each serves the clients that reach it before then.
    let points = || sum_of_instances(&nodes[0].service.service_status(), "intro_points");
    agreed(&nodes, "the node closes its points", || (points() == 0).then_some(()));
    let mut late = Vec::new();
    agreed(&nodes, "eight more clients come", || {
        late.extend(open().ok());
        (late.len() == 8).then_some(())
    });
    assert_eq!(open_streams(&nodes[0]), 1, "only the early stream is on the first node");
    assert!(echoes(&mut early, 1000));
    drop(early);
    assert!(nodes[0].service.wait(60).success());
    assert!(late.iter_mut().all(|stream| echoes(stream, 1000)), "{}", nodes[0].service.log());
}

/// A removal replaces all introduction points, so the other client needs a new descriptor.
#[test]
fn the_survivor_of_two_nodes_publishes_the_removal_of_a_client_and_serves_the_other() {
    let lab = &crate::lab().0;
    let backend = lab.pattern_backend().expect("the backend listens");
    let more = Spec { service_lines: clients::PRIVATE.to_owned(), ..Spec::default() };
    let (mut nodes, _kept) = cluster_with(lab, &vec![vec![backend]; 2], Keys::Copied, &more);
    let publisher = publisher_of(&nodes, 6);
    let [alice, _] = ["alice", "bob"]
        .map(|name| clients::run(&nodes[publisher].service, &["client", "add", name]));
    nodes.remove(1 - publisher).service.signal(Signal::SIGKILL);
    let is_alone = || nodes[0].cluster().is_some_and(|cluster| cluster["role"] == "island");
    agreed(&nodes, "the survivor is alone", || is_alone().then_some(()));
    let cluster = nodes[0].cluster().expect("it answers");
    let listed = ["members", "remembered"].map(|list| cluster[list].as_array().map_or(0, Vec::len));
    assert_eq!(listed[0] + listed[1], 2, "it still lists both nodes: {cluster:#}");
    let revision = || nodes[0].uploaded()?[0]["revision"].as_u64();
    let before = agreed(&nodes, "its descriptors are uploaded", revision);
    clients::run(&nodes[0].service, &["client", "remove", "bob", "--keep-circuits"]);
    let removed = clock::now();
    agreed(&nodes, "the removal is published", || revision().filter(|now| *now > before));
    println!("published {:.1?} after the removal", clock::since(removed));
    let (client, _keys) = clients::client(lab, "of-the-survivor", &alice);
    let load = OpenLoop::start(&[client], &nodes[0].service.onion, 2);
    wait_until("clients come", 60, || (load.offered() >= 10).then_some(())).expect("they do");
    let lost = load.finish().into_iter().filter_map(|request| request.result.err());
    assert_eq!(Vec::from_iter(lost.map(|error| format!("{error:#}"))), [""; 0]);
    assert_eq!(nodes[0].service.status()["ready"], true);
}
