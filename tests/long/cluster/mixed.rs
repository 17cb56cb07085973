//! A cluster of this version and the last release, whose binary `RUSTBALANCE_TEST_OLD_BINARY`
//! names. Each version hands a sealed key to the other one, and outlives the other one's leader.
//! A single process of that release is upgraded too.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, symlink};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::{Lab, Size, wait_until};
use support::nodes::{NAMES, Node, aggregated, agreed, right};
use support::service::{Service, Spec};
use support::upgrading::{process, serving, under_requests, upgrade};

use super::leads;

/// Returns the binary of the last release. Without one, notes that the test is skipped.
pub(super) fn old_binary() -> Option<String> {
    let binary = std::env::var("RUSTBALANCE_TEST_OLD_BINARY").ok();
    if binary.is_none() {
        rustbalance_lab::skipped("RUSTBALANCE_TEST_OLD_BINARY names no binary");
    }
    binary
}

/// Has `binary` make the files `sealed` and `passphrase` in `directory`.
fn seal_new_key(binary: &str, directory: &Path) {
    let mut options = OpenOptions::new();
    let file = options.create_new(true).write(true).mode(0o600).open(directory.join("passphrase"));
    let written = file.and_then(|mut file| file.write_all(b"correct horse battery staple\n"));
    written.expect("the directory is ours");
    let script =
        r#""$0" key new plain && "$0" key seal plain sealed --passphrase-fd 3 3<passphrase"#;
    let done = Command::new("sh").args(["-c", script, binary]).current_dir(directory).output();
    let done = done.expect("there is a shell");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

fn wait_for_open_keys(nodes: &[Node]) {
    let is_open = |node: &Node| {
        node.service.try_status().unwrap_or_default()["services"][0]["vault"]["state"] == "open"
    };
    agreed(nodes, "all keys are open", || nodes.iter().all(is_open).then_some(()));
}

/// Kills the leader, and checks that the others elect one, commit and serve. Then starts the dead
/// node again, which has to get its key from them. Returns that node's index.
fn kill_the_leader(lab: &Lab, nodes: &mut Vec<Node>) -> usize {
    let has_vote =
        |node: &Node| leads(node) || node.cluster().is_some_and(|it| it["role"] == "voter");
    agreed(nodes, "all vote", || nodes.iter().all(has_vote).then_some(()));
    aggregated(nodes, 3);
    let index = agreed(nodes, "one leads", || nodes.iter().position(leads));
    let onion = nodes[index].service.onion.clone();
    let Node { mut service, mut spec } = nodes.remove(index);
    service.signal(Signal::SIGKILL);
    service.wait(30);

    agreed(nodes, "another one leads, and one publishes", || {
        let agree = right(&nodes[0])? == right(&nodes[1])?;
        (agree && nodes.iter().any(leads) && nodes.iter().any(Node::publishes)).then_some(())
    });
    nodes.iter().for_each(|node| drop(node.order(&["roulette", "off"])));
    let client = lab.client("visitor").expect("a client starts");
    agreed(nodes, "a page", || client.fetch_fresh(&onion, 80, "/").ok());

    let lines = spec.turbo_lines.lines().filter(|line| !line.starts_with("unlock"));
    spec.turbo_lines = Vec::from_iter(lines.chain(["unlock = \"wait\""])).join("\n");
    let service = Service::start_closed(lab, &spec, service.take_dir());
    nodes.insert(index, Node { service, spec });
    wait_for_open_keys(nodes);
    nodes[index].service.wait_until_ready();
    let event = format!("master key over to node \\\"{}\\\"", NAMES[index]);
    assert!(nodes.iter().any(|node| node.service.log().contains(&event)), "{event}");
    index
}

/// The founder runs one binary, and opens a key that the other binary has sealed. Two nodes with
/// that other binary join.
fn founder_and_two_others(founder: &str, others: &str) {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let kept = tempfile::tempdir().expect("a temporary directory can be made");
    seal_new_key(others, kept.path());
    let path = |name: &str| kept.path().join(name).display().to_string();
    let start = |number, binary: &str, key: &str, unlock: &str| {
        let turbo_lines = format!("[vault]\nunlock = {unlock:?}");
        let spec = Spec { binary: Some(binary.to_owned()), turbo_lines, ..Spec::default() };
        Node::start(&lab, number, key, &[], &|_| spec.clone())
    };
    let mut nodes = vec![
        start(0, founder, &path("sealed"), &format!("file:{}", path("passphrase"))),
        start(1, others, "cluster", "wait"),
        start(2, others, "cluster", "wait"),
    ];
    agreed(&nodes, "they answer", || nodes.iter().all(|it| it.cluster().is_some()).then_some(()));
    nodes[0].order(&["init"]);
    for node in &nodes[1..] {
        let identity = node.order(&["identity"]);
        let ticket = nodes[0].order(&["ticket", "--grant", "master", "--for", identity.trim()]);
        let said = node.order(&["join", ticket.trim()]);
        assert!(said.contains("open in memory, and sealed in"), "{said}");
    }
    wait_for_open_keys(&nodes);
    nodes.iter_mut().for_each(|node| node.service.wait_until_ready());

    assert_eq!(kill_the_leader(&lab, &mut nodes), 0, "the founder has led");
    // This election needs the votes of both versions.
    assert_ne!(kill_the_leader(&lab, &mut nodes), 0, "another node has led");
    for node in &nodes {
        assert!(!node.service.log().contains("is refused"), "{}", node.service.log());
    }
}

#[test]
fn this_version_gets_a_sealed_key_from_the_last_release_and_outlives_its_leader() {
    let Some(old) = old_binary() else { return };
    founder_and_two_others(&old, support::binary());
}

#[test]
fn the_last_release_gets_a_sealed_key_from_this_version_and_outlives_its_leader() {
    let Some(old) = old_binary() else { return };
    founder_and_two_others(support::binary(), &old);
}

/// With eight instances, the last release has more points than this version keeps.
#[test]
fn a_process_of_the_last_release_upgrades_under_clients_and_loses_none() {
    let Some(old) = old_binary() else { return };
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let client = lab.client("release").expect("a client starts");
    let installed = tempfile::tempdir().expect("a temporary directory can be made");
    let program = installed.path().join("rustbalance");
    symlink(old, &program).expect("the name is free");
    let binary = Some(program.display().to_string());
    let service = Service::start(&lab, &Spec { binary, instances: 8, ..Spec::default() });
    std::fs::remove_file(&program).expect("the link was made");
    symlink(support::binary(), &program).expect("the name is free");
    let (upgraded, (fetched, failed)) = under_requests(&client, &service.onion, |ended| {
        let go_on = || {
            let enough = ended.load(Ordering::Relaxed) + 10;
            let has_enough = || (ended.load(Ordering::Relaxed) >= enough).then_some(());
            wait_until("clients go on", 120, has_enough).map_err(|error| error.to_string())
        };
        go_on().and_then(|()| upgrade(&lab, &service)).and_then(|()| go_on())
    });
    let last = serving(&service).expect("a process answers");
    let running = std::fs::read_link(format!("/proc/{last}/exe")).expect("the process runs");
    kill(process(last), Signal::SIGKILL).expect("the process runs");
    upgraded.unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert_eq!(running, Path::new(support::binary()));
    println!("{} of {fetched} requests failed", failed.len());
    assert!(failed.is_empty(), "{failed:?}\n{}", service.log());
}
