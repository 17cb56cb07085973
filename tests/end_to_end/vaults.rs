//! A sealed master key in a cluster: in the memory of every node, and on no disk.

use std::net::TcpListener;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::Lab;
use serde_json::Value;
use support::nodes::{Node, aggregated, agreed, publisher_of};
use support::upgrading::{process, serving, upgrade};

use crate::clients::PRIVATE;
use crate::sealed::{PASSPHRASE, vault, with_passphrase};
use crate::secrets::files;
use crate::service::{Service, Spec, state_dir};

/// Three nodes after one unlock on the first, which has granted the others this; the directory of
/// the sealed key; and the secret bytes of the key. `lines` end each `[[service]]` table.
fn cluster(lab: &Lab, grants: [&str; 2], lines: &str) -> (Vec<Node>, tempfile::TempDir, Vec<u8>) {
    let kept = tempfile::tempdir().expect("a temporary directory");
    let at = |name: &str| kept.path().join(name).display().to_string();
    let made = Command::new(support::binary()).args(["key", "new", &at("plain")]).output();
    assert!(made.expect("the binary was built").status.success());
    assert!(
        with_passphrase(PASSPHRASE, &["key", "seal", &at("plain"), &at("sealed")]).status.success()
    );
    let secret = std::fs::read(at("plain")).expect("it was made")[32..].to_vec();
    std::fs::remove_file(at("plain")).expect("it is there");
    let more = |_| Spec {
        turbo_lines: "[vault]\nunlock = \"wait\"".to_owned(),
        service_lines: lines.to_owned(),
        ..Spec::default()
    };
    let keys = [&at("sealed"), "cluster", "cluster"].map(str::to_owned);
    let start = |(number, key): (usize, &String)| Node::start(lab, number, key, &[], &more);
    let nodes: Vec<Node> = keys.iter().enumerate().map(start).collect();
    agreed(&nodes, "they answer", || nodes.iter().all(|one| one.cluster().is_some()).then_some(()));
    let (code, said) = run(&nodes[1], &["status", "--ready"]);
    assert!(
        code == 1 && said.contains("main: not served, because its keys have not come"),
        "{said}"
    );
    nodes[0].order(&["init"]);
    unlock(&nodes[0]);
    for (node, grant) in nodes[1..].iter().zip(grants) {
        let identity = node.order(&["identity"]);
        let ticket = nodes[0].order(&["ticket", "--grant", grant, "--for", identity.trim()]);
        let said = node.order(&["join", ticket.trim()]);
        assert!(said.contains("in memory") && !said.to_lowercase().contains("unsealed"), "{said}");
    }
    wait_for(&nodes, ["open"; 3]);
    (nodes, kept, secret)
}

/// Run a command on a node: its exit code, and what it says.
fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let socket = state_dir(&node.service).join("admin.sock");
    let done = Command::new(support::binary()).args(arguments).arg("--socket").arg(socket).output();
    let done = done.expect("the binary was built");
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    (done.status.code().expect("it ends by itself"), said)
}

/// `vault unlock`.
fn unlock(node: &Node) {
    assert_eq!(vault(&node.service, Some(PASSPHRASE), &["unlock"]), (0, "main: open\n".into()));
}

/// The status of a node's keys.
fn keys(node: &Node) -> Value {
    node.service.try_status().unwrap_or_default()["services"][0]["vault"].clone()
}

/// Wait until the keys of the nodes are in these states.
fn wait_for<const N: usize>(nodes: &[Node], states: [&str; N]) {
    let is_so = || nodes.iter().zip(states).all(|(node, state)| keys(node)["state"] == state);
    agreed(nodes, &format!("keys: {states:?}"), || is_so().then_some(()));
}

/// Wait until a node says this of its keys, which are locked; returns all that it says.
fn is_told(nodes: &[Node], number: usize, text: &str) -> String {
    let reason = || keys(&nodes[number])["reason"].as_str().map(str::to_owned);
    let reason = agreed(nodes, text, || reason().filter(|reason| reason.contains(text)));
    assert_eq!(keys(&nodes[number])["state"], "locked");
    assert_eq!(run(&nodes[number], &["status", "--ready"]).0, 1);
    reason
}

/// Approve on node `by` what node `number` asks for, once that is refused for this reason.
fn approve(nodes: &[Node], (by, number): (usize, usize), why: &str) {
    let reason = is_told(nodes, number, why);
    let code = reason.split("approve ").nth(1).and_then(|rest| rest.split('`').next());
    let code = code.expect("it prints its code");
    assert!(!nodes[by].service.log().contains(code), "the code comes from the asking node alone");
    assert_eq!(run(&nodes[by], &["cluster", "approve", "0000-0000-0000-0000-0000"]).0, 1);
    let (exit, said) = run(&nodes[by], &["cluster", "approve", code]);
    assert!(exit == 0 && said.ends_with(": has the keys\n"), "{said}");
    assert_eq!(keys(&nodes[number])["state"], "open");
}

/// SIGKILL.
pub(crate) fn kill(node: &mut Node) {
    node.service.signal(Signal::SIGKILL);
    node.service.wait(30);
}

/// Start a node again on its disk.
pub(crate) fn start(lab: &Lab, node: &mut Node) {
    let dir = node.service.take_dir();
    node.service = Service::start_closed(lab, &node.spec, dir);
}

/// Have a node listen at another port from its next start on.
fn relocate(spec: &mut Spec) {
    let free = support::free_address();
    let old = spec.turbo_lines.lines().find(|line| line.starts_with("listen")).expect("a line");
    spec.turbo_lines = spec.turbo_lines.replace(old, &format!("listen = \"{free}\""));
}

/// The files of a node that have these bytes.
fn files_with(node: &Node, bytes: &[u8]) -> usize {
    let has = |path: &&std::path::PathBuf| {
        std::fs::read(path).is_ok_and(|all| all.windows(bytes.len()).any(|some| some == bytes))
    };
    files(state_dir(&node.service).parent().expect("it has one")).iter().filter(has).count()
}

/// Whether the writable memory of a node, as root or a dump sees it, has these bytes; `None` for a
/// user who cannot read it.
fn memory_has(node: &Node, bytes: &[u8]) -> Option<bool> {
    let process = Path::new("/proc").join(node.service.pid().to_string());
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
    let (lab, client) = crate::lab();
    let (mut nodes, _kept, secret) = cluster(lab, ["master"; 2], "");
    nodes.iter_mut().for_each(|node| node.service.wait_until_ready());
    let onion = nodes[0].service.onion.clone();
    let said = nodes[0].order(&["roulette", "calm"]);
    assert!(said.contains("draws nothing") && said.contains("the cluster has 3"), "{said}");
    nodes[0].order(&["roulette", "off"]);
    let follows = |node: &Node| {
        let said = run(node, &["status"]).1;
        said.contains("main: ready") && said.contains("published by")
    };
    let followers = || nodes.iter().filter(|node| follows(node)).count();
    agreed(&nodes, "two say which node publishes", || (followers() == 2).then_some(()));
    let fetch =
        |nodes: &[Node]| agreed(nodes, "a page", || client.fetch_fresh(&onion, 80, "/").ok());
    for number in 0..3 {
        let other = (number + 1) % 3;
        // A node is ready before the others have heard of its points.
        aggregated(&nodes, 3);
        kill(&mut nodes[number]);
        let (status, name) =
            (|| nodes[other].service.service_status(), support::nodes::NAMES[number]);
        let missed = format!("2 of 3 nodes answer; {name} was last heard");
        let says =
            |status: &Value| status["reason"].as_str().is_some_and(|it| it.contains(&missed));
        let status = agreed(&nodes, &missed, || Some(status()).filter(says));
        assert_eq!(status["state"], "degraded");
        assert!(
            status["summary"].as_str().is_some_and(|it| it.contains("/3 Instances")),
            "{status}"
        );
        start(lab, &mut nodes[number]);
        wait_for(&nodes, ["open"; 3]);
        let event = format!("over to node \\\"{name}\\\"");
        let is_logged = || nodes.iter().all(|node| node.service.log().contains(&event));
        agreed(&nodes, "an event on every node", || is_logged().then_some(()));
        nodes[number].service.wait_until_ready();
        fetch(&nodes);
    }
    nodes.iter_mut().for_each(kill);
    nodes.iter_mut().for_each(|node| start(lab, node));
    let says_so = |(code, said): (i32, String)| code == 1 && said.contains("no node has open keys");
    agreed(&nodes, "none publishes", || {
        says_so(run(&nodes[1], &["cluster", "status"])).then_some(())
    });
    is_told(&nodes, 0, "vault unlock");
    unlock(&nodes[2]);
    wait_for(&nodes, ["open"; 3]);
    nodes.iter_mut().for_each(|node| node.service.wait_until_ready());
    // The first has asked its HSDirs after each restart, and C tor asks each once in 15 minutes.
    let client = lab.client("after-restarts").expect("it starts");
    agreed(&nodes, "a page", || client.fetch_fresh(&onion, 80, "/").ok());
    for node in &nodes {
        assert!(
            files_with(node, b"127.0.0.1") > 0 && memory_has(node, onion.as_bytes()) != Some(false)
        );
        for half in secret.chunks(32) {
            assert_eq!((files_with(node, half), memory_has(node, half) == Some(true)), (0, false));
        }
    }
}

#[test]
fn a_lock_reaches_all_nodes_after_one_has_handed_keys_over_with_a_clock_a_month_fast() {
    let (lab, _) = crate::lab();
    let (mut nodes, _kept, _) = cluster(lab, ["master"; 2], "");
    kill(&mut nodes[0]);
    let dir = nodes[0].service.take_dir();
    nodes[0].service = Service::start_with_clock(lab, &nodes[0].spec, dir, "+30d");
    wait_for(&nodes, ["open"; 3]);
    nodes[1..].iter_mut().for_each(kill);
    nodes[1..].iter_mut().for_each(|node| start(lab, node));
    wait_for(&nodes, ["open"; 3]);

    nodes.iter_mut().for_each(kill);
    nodes.iter_mut().for_each(|node| start(lab, node));
    is_told(&nodes, 1, "vault unlock");
    unlock(&nodes[1]);
    wait_for(&nodes, ["open"; 3]);
    let (code, said) = run(&nodes[1], &["vault", "lock", "--cluster"]);
    assert_eq!(code, 0, "{said}");
    wait_for(&nodes, ["locked"; 3]);
    unlock(&nodes[2]);
    wait_for(&nodes, ["open"; 3]);
}

#[test]
fn a_running_cluster_is_sealed_node_by_node() {
    let (lab, _) = crate::lab();
    // The second node gets credentials, and the third one the master key.
    let (mut nodes, kept) = support::nodes::cluster(lab, 3, support::nodes::Keys::Granted);
    let secret = std::fs::read(kept.path().join("main.key")).expect("it was made")[32..].to_vec();

    // A node that returns on the same day has the newest credentials already.
    assert_eq!(nodes[1].order(&["leave"]), "this node has left its cluster\n");
    let identity = nodes[1].order(&["identity"]);
    let ticket = nodes[0].order(&["ticket", "--grant", "credentials", "--for", identity.trim()]);
    nodes[1].order(&["join", ticket.trim()]);

    let (code, said) = vault(&nodes[0].service, Some(PASSPHRASE), &["seal"]);
    assert!(code == 0 && said.contains("node-b") && said.contains("node-c"), "{said}");
    let (code, said) = run(&nodes[1], &["vault", "seal"]);
    assert!(code == 0 && said.contains("in memory only"), "{said}");
    assert_eq!(files_with(&nodes[2], &secret), 1);
    assert_eq!(vault(&nodes[2].service, Some(PASSPHRASE), &["seal"]).0, 0);
    agreed(&nodes, "no disk has a plain key", || {
        let table = run(&nodes[0], &["cluster", "status"]).1;
        (table.matches(" sealed").count() == 2 && table.contains(" none")).then_some(())
    });
    assert_eq!(files_with(&nodes[1], b"rustbalance credentials\n"), 0);
    assert_eq!(files_with(&nodes[2], &secret), 0);

    kill(&mut nodes[1]);
    start(lab, &mut nodes[1]);
    wait_for(&nodes, ["open"; 3]);
    assert_eq!(run(&nodes[2], &["vault", "lock"]).0, 0);
    agreed(&nodes, "the lock is known", || {
        run(&nodes[1], &["cluster", "status"]).1.contains("locked").then_some(())
    });
    for passphrase in [Some("wrong"), None] {
        let (code, said) = vault(&nodes[1].service, passphrase, &["unlock"]);
        assert!(code == 1 && said.contains("the sealed master key"), "{said}");
    }
}

#[test]
fn an_upgrade_keeps_a_key_open_that_was_sealed_while_it_served() {
    let (lab, client) = crate::lab();
    let service =
        Service::start(lab, &Spec { top_lines: "drain_s = 1".to_owned(), ..Spec::default() });
    assert_eq!(vault(&service, Some(PASSPHRASE), &["seal"]).0, 0);
    // Automation may repeat the commands.
    assert_eq!(vault(&service, Some(PASSPHRASE), &["seal"]).0, 0);
    assert_eq!(vault(&service, Some("another passphrase of some length"), &["seal"]).0, 1);
    assert_eq!(vault(&service, None, &["unlock"]), (0, "main: open\n".to_owned()));
    assert_eq!(vault(&service, Some("another passphrase of some length"), &["unlock"]).0, 1);
    let upgraded = upgrade(lab, &service);
    let table = vault(&service, None, &["status"]).1;
    let page = client.fetch_fresh(&service.onion, 80, "/");
    // The new process is no child of this test.
    let new = process(serving(&service).expect("it answers"));
    nix::sys::signal::kill(new, Signal::SIGKILL).expect("it runs");
    upgraded.expect("the new process serves");
    assert!(table.contains(" open ") && table.contains(" sealed "), "{table}");
    page.expect("the page arrives");
}

/// Restart a node as `systemctl restart` does, which returns at `READY=1`.
fn restart_as_systemd(lab: &Lab, node: &mut Node) {
    node.service.signal(Signal::SIGTERM);
    node.service.wait(60);
    let place = tempfile::tempdir().expect("a temporary directory");
    let path = place.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("the path is short");
    socket.set_read_timeout(Some(Duration::from_secs(120))).expect("it is a socket");
    let environment = [("NOTIFY_SOCKET", path.to_str().expect("it is UTF-8"))];
    let dir = node.service.take_dir();
    node.service = Service::launch(lab, &node.spec, dir, &environment);
    let mut message = [0; 4096];
    loop {
        let length = socket.recv(&mut message);
        let length = length.unwrap_or_else(|error| panic!("{error}\n{}", node.service.log()));
        if String::from_utf8_lossy(&message[..length]).lines().any(|line| line == "READY=1") {
            return;
        }
    }
}

#[test]
fn a_rolling_restart_leaves_the_cluster_open_also_without_the_master_key() {
    let (lab, _) = crate::lab();
    let (mut nodes, _kept, _) = cluster(lab, ["master", "credentials"], "");
    nodes.iter_mut().for_each(|node| node.service.wait_until_ready());
    let onion = nodes[0].service.onion.clone();
    let has = |node: &Node, kind: &str| {
        let keys = keys(node);
        keys["state"] == "open" && keys["kind"] == kind
    };
    for (node, kind) in nodes.iter_mut().zip(["master", "master", "credentials"]) {
        restart_as_systemd(lab, node);
        assert!(has(node, kind), "{}", node.service.log());
    }

    nodes[..2].iter_mut().for_each(kill);
    nodes[..2].iter_mut().for_each(|node| start(lab, node));
    wait_for(&nodes, ["open"; 3]);
    restart_as_systemd(lab, &mut nodes[2]);
    assert!(nodes.iter().all(|node| has(node, "credentials")), "{}", nodes[2].service.log());
    let needs_unlock = |node: &Node| {
        let status = serde_json::from_str::<Value>(&run(node, &["status", "--json"]).1);
        status.expect("it answers")["services"][0]["needs_unlock"] == true
    };
    agreed(&nodes, "all ask for an unlock", || nodes.iter().all(needs_unlock).then_some(()));
    for node in &nodes {
        let until = keys(node)["until"].as_str().expect("credentials end").to_owned();
        let says = |text: &String| {
            text.contains(&until) && support::unfolded(text).contains("vault unlock")
        };
        agreed(&nodes, "the status has the end", || Some(run(node, &["status"]).1).filter(says));
        assert_eq!(files_with(node, b"rustbalance credentials\n"), 0);
    }
    nodes.iter_mut().for_each(|node| node.service.wait_until_ready());
    publisher_of(&nodes, 9);
    let client = lab.client("on-credentials").expect("it starts");
    agreed(&nodes, "a page", || client.fetch_fresh(&onion, 80, "/").ok());

    unlock(&nodes[0]);
    let is_renewable = || has(&nodes[1], "master") && !nodes.iter().any(needs_unlock);
    agreed(&nodes, "the master key is open again", || is_renewable().then_some(()));
}

/// A copy of the second node's state directory runs at another address, beside that node. It adds a
/// client and locks the cluster, and no node follows.
fn a_copy_changes_nothing(lab: &Lab, nodes: &[Node]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let state = dir.path().join("state");
    std::fs::DirBuilder::new().mode(0o700).create(&state).expect("the directory is writable");
    let original = std::fs::read_dir(state_dir(&nodes[1].service)).expect("the node has one");
    for entry in original.flatten().filter(|entry| entry.path().is_file()) {
        // Temporary files come and go in a running node's directory.
        let _ = std::fs::copy(entry.path(), state.join(entry.file_name()));
    }
    let mut spec = nodes[1].spec.clone();
    relocate(&mut spec);
    let copy = Node { service: Service::start_closed(lab, &spec, dir), spec };
    let is_refused = || copy.service.log().contains("this is a copy").then_some(());
    agreed(std::slice::from_ref(&copy), "the copy is refused", is_refused);
    assert_eq!(keys(&copy)["state"], "locked");
    let (code, said) = run(&copy, &["client", "add", "mallory"]);
    assert_eq!(code, 0, "{said}");
    let (code, said) = run(&copy, &["vault", "lock", "--cluster"]);
    assert!(code == 1 && said.contains("node-a: NOT REACHED"), "{said}");

    // The copy learns of this client only by calls that carry its own client and its lock.
    assert_eq!(run(&nodes[1], &["client", "add", "alice"]).0, 0);
    let clients = |node: &Node| run(node, &["client", "list"]).1;
    let all_know = || nodes.iter().chain([&copy]).all(|node| clients(node).contains("alice"));
    agreed(nodes, "the member's client is known", || all_know().then_some(()));
    for node in nodes {
        assert!(!clients(node).contains("mallory"), "{}", node.service.log());
        assert_eq!(keys(node)["state"], "open", "{}", node.service.log());
    }
}

#[test]
fn a_stolen_disk_an_evicted_node_and_one_with_credentials_get_no_master_key() {
    let (lab, _) = crate::lab();
    let (mut nodes, kept, _) = cluster(lab, ["master", "credentials"], PRIVATE);
    a_copy_changes_nothing(lab, &nodes);
    assert_eq!(files_with(&nodes[2], b"rustbalance credentials\n"), 0);
    kill(&mut nodes[2]);
    start(lab, &mut nodes[2]);
    wait_for(&nodes, ["open"; 3]);
    assert_eq!(keys(&nodes[2])["kind"], "credentials");

    // With a copy of the sealed file, it asks for the master key.
    kill(&mut nodes[2]);
    let copy = state_dir(&nodes[2].service).join("main.key");
    std::fs::copy(kept.path().join("sealed"), &copy).expect("there is room");
    start(lab, &mut nodes[2]);
    is_told(&nodes, 2, "the node has no grant");
    assert!(
        run(&nodes[2], &["vault", "wipe", "--yes", "--cluster"]).1.contains("only a node with")
    );

    kill(&mut nodes[1]);
    relocate(&mut nodes[1].spec);
    start(lab, &mut nodes[1]);
    approve(&nodes, (0, 1), "the node has a new address");

    // An open node that has not heard all others, and then one that is strict.
    nodes.iter_mut().for_each(kill);
    nodes[..2].iter_mut().for_each(|node| start(lab, node));
    wait_for(&nodes, ["locked"; 2]);
    unlock(&nodes[0]);
    approve(&nodes, (0, 1), "has not heard all other nodes");
    nodes[2].spec.turbo_lines.push_str("\nrejoin = \"approve\"");
    start(lab, &mut nodes[2]);
    is_told(&nodes, 2, "the node has no grant");
    kill(&mut nodes[1]);
    start(lab, &mut nodes[1]);
    approve(&nodes, (0, 1), "rejoin = \"approve\"");

    // Any member can let an evicted machine in again.
    let members = |node: &Node| node.cluster().and_then(|it| Some(it["members"].as_array()?.len()));
    agreed(&nodes, "all are in", || nodes.iter().all(|one| members(one) == Some(3)).then_some(()));
    kill(&mut nodes[1]);
    agreed(&nodes, "evicted", || {
        (run(&nodes[0], &["cluster", "evict", "node-b"]).0 == 0).then_some(())
    });
    start(lab, &mut nodes[1]);
    agreed(&nodes, "it is out", || nodes[1].cluster().filter(|it| it["role"] == "outside"));
    let identity = nodes[1].order(&["identity"]);
    agreed(&nodes, "it is let in", || {
        let ticket = nodes[2].order(&["ticket", "--for", identity.trim()]);
        (run(&nodes[1], &["cluster", "join", ticket.trim()]).0 == 0).then_some(())
    });
    is_told(&nodes, 1, "the node was evicted");
}

#[test]
fn a_lock_and_a_wipe_reach_a_node_that_was_away() {
    let (lab, _) = crate::lab();
    let (mut nodes, kept, _) = cluster(lab, ["master"; 2], "");
    assert_eq!(run(&nodes[1], &["vault", "lock"]), (0, "main: locked\n".to_owned()));
    kill(&mut nodes[1]);
    start(lab, &mut nodes[1]);
    // Meanwhile another node asks, and is served.
    kill(&mut nodes[2]);
    start(lab, &mut nodes[2]);
    wait_for(&nodes, ["open", "locked", "open"]);
    is_told(&nodes, 1, "a command has locked the keys");
    assert_eq!(run(&nodes[0], &["vault", "unlock"]).0, 0);
    wait_for(&nodes, ["open"; 3]);

    nodes[2].service.signal(Signal::SIGSTOP);
    let (code, said) = run(&nodes[0], &["vault", "lock", "--cluster"]);
    nodes[2].service.signal(Signal::SIGCONT);
    assert!(
        code == 1 && said.contains("node-a: locked") && said.contains("node-c: NOT REACHED"),
        "{said}"
    );
    wait_for(&nodes, ["locked"; 3]);
    unlock(&nodes[1]);
    wait_for(&nodes, ["open"; 3]);

    kill(&mut nodes[2]);
    let (code, said) = run(&nodes[1], &["vault", "wipe", "--yes", "--cluster"]);
    assert!(
        code == 1 && said.contains("node-b: wiped") && said.contains("node-c: NOT REACHED"),
        "{said}"
    );
    start(lab, &mut nodes[2]);
    let sealed = |node: &Node| state_dir(&node.service).join("main.key");
    let all = [kept.path().join("sealed"), sealed(&nodes[1]), sealed(&nodes[2])];
    agreed(&nodes, "no file is left", || all.iter().all(|file| !file.exists()).then_some(()));
    wait_for(&nodes, ["locked"; 3]);
}

#[test]
fn a_node_says_which_address_is_taken_and_which_port_has_no_backend() {
    let (lab, _) = crate::lab();
    let dead = support::free_address();
    let kept = tempfile::tempdir().expect("a temporary directory");
    let key = kept.path().join("main.key").display().to_string();
    let made = Command::new(support::binary()).args(["key", "new", &key]).output();
    assert!(made.expect("the binary was built").status.success());
    let taken = std::sync::Mutex::new(None);
    let more = |address| {
        *taken.lock().expect("no panic") = Some(TcpListener::bind(address).expect("it is free"));
        Spec::default()
    };
    let nodes = [Node::start(lab, 0, &key, &[dead.to_string()], &more)];
    let other = taken.into_inner().expect("no panic").expect("it was bound");
    let address = format!("other nodes at {}", other.local_addr().expect("it is bound"));
    agreed(&nodes, "it says so", || nodes[0].cluster().filter(|it| it["trouble"].is_string()));
    let (code, said) = run(&nodes[0], &["cluster", "init"]);
    assert!(code == 1 && said.contains(&address), "{said}");
    assert!(run(&nodes[0], &["status"]).1.contains(&address));
    assert!(nodes[0].service.log().contains(&address));
    drop(other);
    agreed(&nodes, "it listens", || (run(&nodes[0], &["cluster", "init"]).0 == 0).then_some(()));
    let says = || run(&nodes[0], &["status"]).1.contains("down (no backend is up for port 80)");
    agreed(&nodes, "it is down", || says().then_some(()));
}
