//! A sealed master key in a cluster: in the memory of every node, and on no disk.

use std::net::TcpListener;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use kit::cluster::{Cluster, Keys, NAMES, QUICK_CHECKS, aggregated, agreed, all, publisher_of};
use kit::{Client, Config, Json as _, Place, Process, Signal, Value, assert_has, free_address};

use crate::nodes::{change, launch, relaunch, relaunch_all, relaunch_with};
use crate::scene::{PRIVATE, Steps as _, client, lab, newcomer, said, says, start, told};
use crate::sealed::{PASSPHRASE, sealed_key, unlock, unlock_unattended, vault};
use crate::systemd::Manager;

/// The first line of a file of credentials.
const CREDENTIALS: &[u8] = b"rustbalance credentials\n";

/// Returns three nodes after one unlock on the first, which has granted the others this; and the
/// secret bytes of the key. The operator has `sealed.key`.
fn cluster(grants: [&str; 2], lines: &str) -> (Cluster, Vec<u8>) {
    let (operator, secret) = sealed_key();
    let config = Config::new().set("vault.unlock", "wait").with(lines);
    let nodes = launch([&operator.name("sealed.key"), "cluster", "cluster"], &config);
    told(nodes[1].run("status --ready"), 1, &["main: not served, because its keys have not come"]);
    nodes[0].ask("cluster init");
    unlock(&nodes[0]);
    for (node, grant) in nodes[1..].iter().zip(grants) {
        let identity = node.ask("cluster identity");
        let ticket = nodes[0].ask(format!("cluster ticket --grant {grant} --for {identity}"));
        let said = node.ask(["cluster", "join", &ticket]);
        assert!(said.contains("in memory") && !said.to_lowercase().contains("unsealed"), "{said}");
    }
    wait_for(&nodes, ["open"; 3]);
    (Cluster { nodes: nodes.into(), operator }, secret)
}

/// Returns the status of a node's keys.
fn keys(node: &Process) -> Value {
    node.try_status().unwrap_or_default()["services"][0]["vault"].clone()
}

/// Waits until the keys of the nodes are in these states.
#[track_caller]
fn wait_for<const N: usize>(nodes: &[Process], states: [&str; N]) {
    let is_so = || nodes.iter().zip(states).all(|(node, state)| keys(node)["state"] == state);
    agreed(nodes, &format!("keys: {states:?}"), is_so);
}

/// Waits until a node gives this reason for its locked keys. Returns the whole reason.
#[track_caller]
fn is_told(nodes: &[Process], number: usize, text: &str) -> String {
    let node = &nodes[number];
    let found = agreed(nodes, text, || Some(keys(node)).filter(|keys| says(&keys["reason"], text)));
    assert_eq!(keys(node)["state"], "locked");
    assert_eq!(node.run("status --ready").code, 1);
    found["reason"].text().to_owned()
}

/// Approves on the first node what the second asks for, once that is refused for this reason.
#[track_caller]
fn approve(nodes: &[Process], why: &str) {
    let reason = is_told(nodes, 1, why);
    let code = reason.split("approve ").nth(1).and_then(|rest| rest.split('`').next());
    let code = code.expect("the node prints its code");
    assert_eq!(nodes[0].logged(code), 0, "the code comes from the asking node alone");
    nodes[0].run("cluster approve 0000-0000-0000-0000-0000").fails(1, &[]);
    let said = kit::cluster::expect(nodes, nodes[0].run(["cluster", "approve", code]).result());
    assert!(said.ends_with(": has the keys\n"), "{said}");
    assert_eq!(keys(&nodes[1])["state"], "open");
}

/// Waits until all nodes are ready, and then until `client` gets a page.
#[track_caller]
fn serve(nodes: &mut [Process], client: &Client) {
    nodes.iter_mut().for_each(Process::wait_until_ready);
    agreed(nodes, "a page", || client.fetch_fresh(&nodes[0].onion, 80, "/").ok());
}

/// Returns the number of a node's files that have these bytes.
fn files_with(node: &Process, bytes: &[u8]) -> usize {
    crate::scene::files_with(&node.place.path(""), bytes)
}

/// Returns whether the writable memory of a node, as root or a dump sees it, has these bytes;
/// `None` for a user who cannot read it.
fn memory_has(node: &Process, bytes: &[u8]) -> Option<bool> {
    let process = Path::new("/proc").join(node.pid().to_string());
    let memory = std::fs::File::open(process.join("mem")).ok()?;
    let pages = std::fs::File::open(process.join("pagemap")).ok()?;
    let maps = std::fs::read_to_string(process.join("maps")).ok()?;
    let has = |line: &str| {
        let (from, to) = line.split(' ').next()?.split_once('-')?;
        let (from, to) = (u64::from_str_radix(from, 16).ok()?, u64::from_str_radix(to, 16).ok()?);
        let mut entries = vec![0; (to - from) as usize / 4096 * 8];
        pages.read_exact_at(&mut entries, from / 4096 * 8).ok()?;
        // The highest two bits of an entry: the page is in memory, or in swap.
        let used = entries.chunks(8).zip((from..).step_by(4096)).filter(|(one, _)| one[7] >= 64);
        let mut page = vec![0; 4096];
        used.map(|(_, at)| at).find(|at| {
            memory.read_exact_at(&mut page, *at).is_ok()
                && memchr::memmem::find(&page, bytes).is_some()
        })
    };
    Some(maps.lines().filter(|line| line.contains(" rw")).any(|line| has(line).is_some()))
}

#[test]
fn one_unlock_serves_through_all_restarts_and_the_key_is_on_no_disk() {
    let (mut nodes, secret) = cluster(["master"; 2], "");
    nodes.iter_mut().for_each(Process::wait_until_ready);
    assert_has(&nodes[0].ask("cluster roulette calm"), &["draws nothing", "the cluster has 3"]);
    nodes[0].ask("cluster roulette off");
    agreed(&nodes, "two say which node publishes", || {
        let all = nodes.iter().map(|node| said(node.run("status")));
        all.filter(|it| it.contains("main: ready") && it.contains("published by")).count() == 2
    });
    for (number, name) in NAMES[..3].iter().enumerate() {
        // A node is ready before the others have heard of its points.
        aggregated(&nodes, 3);
        nodes[number].kill();
        let missed = format!("2 of 3 nodes answer; {name} was last heard");
        let other = &nodes[(number + 1) % 3];
        let main = other.wait_for_main(&missed, 90, |main| says(&main["reason"], &missed));
        assert!(main["state"] == "degraded" && says(&main["summary"], "/3 Instances"), "{main}");
        relaunch(&mut nodes[number]);
        wait_for(&nodes, ["open"; 3]);
        let event = format!("over to node \\\"{name}\\\"");
        all(&nodes, "an event on every node", |node| node.logged(&event) > 0);
        serve(&mut nodes, client());
    }
    relaunch_all(&mut nodes);
    agreed(&nodes, "none publishes", || {
        let answer = nodes[1].run("cluster status");
        answer.code == 1 && said(answer).contains("no node has open keys")
    });
    is_told(&nodes, 0, "vault unlock");
    unlock(&nodes[2]);
    wait_for(&nodes, ["open"; 3]);
    // The first has asked its HSDirs after each restart, and C tor asks each once in 15 minutes.
    serve(&mut nodes, &newcomer("after-restarts"));
    for node in nodes.iter() {
        assert!(files_with(node, b"127.0.0.1") > 0, "the search of files works");
        assert_ne!(memory_has(node, node.onion.as_bytes()), Some(false), "that of memory works");
        for half in secret.chunks(32) {
            assert_eq!((files_with(node, half), memory_has(node, half) == Some(true)), (0, false));
        }
    }
}

#[test]
fn a_lock_reaches_all_nodes_after_one_has_handed_keys_over_with_a_clock_a_month_fast() {
    let (mut nodes, _) = cluster(["master"; 2], "");
    relaunch_with(&mut nodes[0], |config| config.clock("+30d"));
    wait_for(&nodes, ["open"; 3]);
    relaunch_all(&mut nodes[1..]);
    wait_for(&nodes, ["open"; 3]);

    relaunch_all(&mut nodes);
    is_told(&nodes, 1, "vault unlock");
    unlock(&nodes[1]);
    wait_for(&nodes, ["open"; 3]);
    nodes[1].ask("vault lock --cluster");
    wait_for(&nodes, ["locked"; 3]);
    unlock(&nodes[2]);
    wait_for(&nodes, ["open"; 3]);
}

#[test]
fn a_running_cluster_is_sealed_node_by_node() {
    // The second node gets credentials, and the third one the master key.
    let mut nodes = Cluster::start(lab(), 3, Keys::Granted);
    let secret = nodes.operator.bytes("main.key").split_off(32);

    // A node that returns on the same day has the newest credentials already.
    told(nodes[1].run("cluster leave"), 0, &["this node has left its cluster", "NOT SEALED"]);
    nodes[1].expect(nodes[0].try_admit(&nodes[1], "--grant credentials"));

    told(vault(&nodes[0], PASSPHRASE, "seal"), 0, &["node-b", "node-c"]);
    told(nodes[1].run("vault seal"), 0, &["in memory only"]);
    assert_eq!(files_with(&nodes[2], &secret), 1);
    vault(&nodes[2], PASSPHRASE, "seal").ok();
    agreed(&nodes, "no disk has a plain key", || {
        let table = said(nodes[0].run("cluster status"));
        table.matches(" sealed").count() == 2 && table.contains(" none")
    });
    assert_eq!([files_with(&nodes[1], CREDENTIALS), files_with(&nodes[2], &secret)], [0, 0]);

    relaunch(&mut nodes[1]);
    wait_for(&nodes, ["open"; 3]);
    nodes[2].ask("vault lock");
    agreed(&nodes, "the lock is known", || said(nodes[1].run("cluster status")).contains("locked"));
    for answer in [vault(&nodes[1], "wrong", "unlock"), unlock_unattended(&nodes[1])] {
        told(answer, 1, &["the sealed master key"]);
    }
}

#[test]
fn an_upgrade_keeps_a_key_open_that_was_sealed_while_it_served() {
    const ANOTHER: &str = "another passphrase of some length";
    let service = start(&Config::new().with("drain_s = 1"));
    vault(&service, PASSPHRASE, "seal").ok();
    // Automation may repeat the commands.
    vault(&service, PASSPHRASE, "seal").ok();
    vault(&service, ANOTHER, "seal").fails(1, &[]);
    assert_eq!(unlock_unattended(&service).ok(), "main: open\n");
    vault(&service, ANOTHER, "unlock").fails(1, &[]);
    service.upgrade();
    assert_has(&service.run("vault status").out, &[" open ", " sealed "]);
    service.visit(1);
}

/// Restarts a node as `systemctl restart` does, which returns at `READY=1`.
fn restart_as_systemd(node: &mut Process) {
    node.stop(60);
    let manager = Manager::new();
    relaunch_with(node, |config| manager.manage(config));
    manager.wait_for(node, "READY=1", 1);
}

fn has_open(node: &Process, kind: &str) -> bool {
    let keys = keys(node);
    keys["state"] == "open" && keys["kind"] == kind
}

fn needs_unlock(node: &Process) -> bool {
    let status: Value = node.run("status --json").out.parse().expect("the node answers");
    status["services"][0]["needs_unlock"] == true
}

#[test]
fn a_rolling_restart_leaves_the_cluster_open_also_without_the_master_key() {
    let (mut nodes, _) = cluster(["master", "credentials"], "");
    nodes.iter_mut().for_each(Process::wait_until_ready);
    for (node, kind) in nodes.iter_mut().zip(["master", "master", "credentials"]) {
        restart_as_systemd(node);
        assert!(has_open(node, kind), "{}", node.log());
    }

    relaunch_all(&mut nodes[..2]);
    wait_for(&nodes, ["open"; 3]);
    restart_as_systemd(&mut nodes[2]);
    assert!(nodes.iter().all(|node| has_open(node, "credentials")), "{}", nodes[2].log());
    all(&nodes, "all ask for an unlock", needs_unlock);
    all(&nodes, "the status has the end", |node| {
        let text = said(node.run("status"));
        text.contains(keys(node)["until"].text())
            && support::unfolded(&text).contains("vault unlock")
    });
    assert!(nodes.iter().all(|node| files_with(node, CREDENTIALS) == 0));
    publisher_of(&nodes, 9);
    serve(&mut nodes, client());

    unlock(&nodes[0]);
    let is_renewable = || has_open(&nodes[1], "master") && !nodes.iter().any(needs_unlock);
    agreed(&nodes, "the master key is open again", is_renewable);
}

/// A copy of the second node's state directory runs at another address, beside that node. It adds a
/// client and locks the cluster, and no node follows.
fn a_copy_changes_nothing(nodes: &[Process]) {
    let place = Place::new();
    place.directory("state");
    let original = nodes[1].state("").read_dir().expect("the node has a state directory");
    for entry in original.flatten().filter(|entry| entry.path().is_file()) {
        // Temporary files come and go in a running node's directory.
        let _ = std::fs::copy(entry.path(), place.path("state").join(entry.file_name()));
    }
    let copy = nodes[1].config.clone().set("cluster.listen", free_address()).launch(lab(), &place);
    copy.wait_for_log("this is a copy", 90);
    assert_eq!(keys(&copy)["state"], "locked");
    copy.ask("client add mallory");
    told(copy.run("vault lock --cluster"), 1, &["node-a: NOT REACHED"]);

    // The copy learns of this client only by calls that carry its own client and its lock.
    nodes[1].ask("client add alice");
    let knows = |node: &Process, name| node.run("client list").out.contains(name);
    let all_know = || nodes.iter().chain([&copy]).all(|node| knows(node, "alice"));
    agreed(nodes, "the member's client is known", all_know);
    for node in nodes {
        assert!(!knows(node, "mallory") && keys(node)["state"] == "open", "{}", node.report());
    }
}

#[test]
fn a_stolen_disk_an_evicted_node_and_one_with_credentials_get_no_master_key() {
    let (mut nodes, _) = cluster(["master", "credentials"], PRIVATE);
    a_copy_changes_nothing(&nodes);
    assert_eq!(files_with(&nodes[2], CREDENTIALS), 0);
    relaunch(&mut nodes[2]);
    wait_for(&nodes, ["open"; 3]);
    assert_eq!(keys(&nodes[2])["kind"], "credentials");

    // With a copy of the sealed file, it asks for the master key.
    nodes[2].kill();
    nodes[2].place.write_private("state/main.key", nodes.operator.bytes("sealed.key"));
    relaunch(&mut nodes[2]);
    is_told(&nodes, 2, "the node has no grant");
    assert_has(&said(nodes[2].run("vault wipe --yes --cluster")), &["only a node with"]);

    change(&mut nodes[1], format!("cluster.listen = '{}'", free_address()));
    relaunch(&mut nodes[1]);
    approve(&nodes, "the node has a new address");

    // An open node that has not heard all others, and then one that is strict.
    nodes[2].kill();
    relaunch_all(&mut nodes[..2]);
    wait_for(&nodes, ["locked"; 2]);
    unlock(&nodes[0]);
    approve(&nodes, "has not heard all other nodes");
    change(&mut nodes[2], "vault.rejoin = 'approve'");
    relaunch(&mut nodes[2]);
    is_told(&nodes, 2, "the node has no grant");
    relaunch(&mut nodes[1]);
    approve(&nodes, "rejoin = \"approve\"");

    // Any member can let an evicted machine in again.
    all(&nodes, "all are in", |node| node.cluster()["members"].as_array().map(Vec::len) == Some(3));
    nodes[1].kill();
    agreed(&nodes, "evicted", || nodes[0].run("cluster evict node-b").code == 0);
    relaunch(&mut nodes[1]);
    agreed(&nodes, "it is out", || nodes[1].cluster()["role"] == "outside");
    agreed(&nodes, "it is let in", || nodes[2].try_admit(&nodes[1], "").ok());
    is_told(&nodes, 1, "the node was evicted");
}

#[test]
fn a_lock_and_a_wipe_reach_a_node_that_was_away() {
    let (mut nodes, _) = cluster(["master"; 2], "");
    assert_eq!(nodes[1].ask("vault lock"), "main: locked");
    relaunch(&mut nodes[1]);
    // Meanwhile another node asks, and is served.
    relaunch(&mut nodes[2]);
    wait_for(&nodes, ["open", "locked", "open"]);
    is_told(&nodes, 1, "a command has locked the keys");
    unlock_unattended(&nodes[0]).ok();
    wait_for(&nodes, ["open"; 3]);

    nodes[2].signal(Signal::SIGSTOP);
    let locked = nodes[0].run("vault lock --cluster");
    nodes[2].signal(Signal::SIGCONT);
    told(locked, 1, &["node-a: locked", "node-c: NOT REACHED"]);
    wait_for(&nodes, ["locked"; 3]);
    unlock(&nodes[1]);
    wait_for(&nodes, ["open"; 3]);

    nodes[2].kill();
    told(nodes[1].run("vault wipe --yes --cluster"), 1, &["node-b: wiped", "node-c: NOT REACHED"]);
    relaunch(&mut nodes[2]);
    all(&nodes[1..], "no node has a sealed file", |node| !node.state("main.key").exists());
    agreed(&nodes, "nor has the operator", || !nodes.operator.has("sealed.key"));
    wait_for(&nodes, ["locked"; 3]);
}

#[test]
fn a_node_says_which_address_is_taken_and_which_port_has_no_backend() {
    let (place, listen) = (Place::new(), free_address());
    place.new_key("main.key");
    let other = TcpListener::bind(listen).expect("the port is free");
    let config = Config::new().backends([free_address()]).port(QUICK_CHECKS);
    let node = config.node(0, "main.key", listen).launch(lab(), &place);
    let address = format!("other nodes at {listen}");
    node.wait_until("the node says so", 90, || node.cluster()["trouble"].is_string());
    told(node.run("cluster init"), 1, &[&address]);
    assert_has(&said(node.run("status")), &[&address]);
    assert_has(&node.log(), &[&address]);
    drop(other);
    node.wait_until("the node listens", 90, || node.run("cluster init").code == 0);
    let is_down = || said(node.run("status")).contains("down (no backend is up for port 80)");
    node.wait_until("the service is down", 90, is_down);
}
