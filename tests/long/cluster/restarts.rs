//! The manual's rolling restart of a cluster with a sealed key: while all is well, and after a node
//! has died and another one has stood still.

use std::process::Command;

use nix::sys::signal::Signal;
use rustbalance_lab::{Lab, Size};
use support::nodes::{Node, agreed};
use support::rough::last_for;
use support::service::{Service, Spec, state_dir};

use super::liveness::TUTORIAL;

/// Longer than a node may stand still without doubting that it knows all evictions.
const PAUSE_SECONDS: u64 = 35;

/// Runs a command on a node. Returns its exit code, and its output on one line.
fn run(node: &Node, line: &str) -> (Option<i32>, String) {
    let mut command = Command::new(support::binary());
    command.args(line.split(' ')).arg("--socket").arg(state_dir(&node.service).join("admin.sock"));
    let done = command.output().expect("the binary was built");
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    (done.status.code(), support::unfolded(&said))
}

/// Waits until a command on one node exits with `code`, and prints `words`.
fn wait_for(nodes: &[Node], at: usize, line: &str, code: i32, words: &str) {
    agreed(nodes, &format!("node {at}, {line}: {code}, {words}"), || {
        let (exit, said) = run(&nodes[at], line);
        (exit == Some(code) && said.contains(words)).then_some(())
    });
}

fn restart(lab: &Lab, node: &mut Node) {
    node.service.signal(Signal::SIGTERM);
    node.service.wait(60);
    let dir = node.service.take_dir();
    node.service = Service::start_closed(lab, &node.spec, dir);
}

/// Returns the tutorial's three nodes, and the directory of the first one's key.
fn sealed_cluster(lab: &Lab) -> (Vec<Node>, tempfile::TempDir) {
    let kept = tempfile::tempdir().expect("a temporary directory can be made");
    let shell = |script: &str, argument: &std::path::Path| {
        let mut command = Command::new("sh");
        command.args(["-ec", script, support::binary()]).arg(argument).current_dir(kept.path());
        assert!(command.status().expect("there is a shell").success(), "{script}");
    };
    let key = kept.path().join("main.key");
    shell(r#""$0" key new "$1"; echo correct horse battery staple >passphrase"#, &key);
    let spec = Spec { turbo_lines: TUTORIAL.to_owned(), ..Spec::default() };
    let keys = [key.to_str().expect("the path is Unicode"), "cluster", "cluster"];
    let start = |at: usize| Node::start(lab, at, keys[at], &[], &|_| spec.clone());
    let mut nodes = Vec::from_iter((0..3).map(start));
    (0..3).for_each(|at| wait_for(&nodes, at, "status", 0, ""));
    let socket = state_dir(&nodes[0].service).join("admin.sock");
    shell(r#""$0" vault seal --socket "$1" --passphrase-fd 3 3<passphrase"#, &socket);
    nodes[0].order(&["init"]);
    wait_for(&nodes, 0, "cluster ok-to-stop", 1, "this node has the last open key");
    for node in &nodes[1..] {
        let identity = node.order(&["identity"]);
        let ticket = nodes[0].order(&["ticket", "--grant", "master", "--for", identity.trim()]);
        node.order(&["join", ticket.trim()]);
    }
    for node in &mut nodes {
        // A test has no terminal to ask at, like a unit of systemd.
        node.spec.turbo_lines += "[vault]\nunlock = \"wait\"\n";
        node.service.wait_until_ready();
    }
    nodes[0].order(&["roulette", "calm"]);
    (nodes, kept)
}

#[test]
fn the_operator_is_told_before_a_rolling_restart_locks_the_last_key() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let (mut nodes, _kept) = sealed_cluster(&lab);
    for at in 0..3 {
        wait_for(&nodes, at, "cluster ok-to-stop", 0, "this node may stop now");
        restart(&lab, &mut nodes[at]);
        wait_for(&nodes, at, "status --ready", 0, "ready");
    }
    wait_for(&nodes, 0, "cluster ok-to-stop", 0, "this node may stop now");
    assert_eq!(nodes[0].cluster().expect("it answers")["key_warnings"], serde_json::json!([]));

    nodes[2].service.signal(Signal::SIGKILL);
    nodes[2].service.wait(30);
    nodes[1].service.signal(Signal::SIGSTOP);
    last_for(PAUSE_SECONDS);
    nodes[1].service.signal(Signal::SIGCONT);
    let doubt = "node \"node-b\" has not heard all other nodes";
    wait_for(&nodes[..2], 0, "cluster ok-to-stop", 1, doubt);
    wait_for(&nodes[..2], 0, "status", 0, doubt);

    // The operator does not ask.
    restart(&lab, &mut nodes[0]);
    wait_for(&nodes[..2], 0, "status", 0, "cluster approve");
    wait_for(&nodes[..2], 1, "cluster ok-to-stop", 1, "this node has the last open key");
    wait_for(&nodes[..2], 1, "status", 0, "this node has the last open key");
    let (code, said) = run(&nodes[0], "status --ready");
    assert!(code == Some(1) && said.contains("not ready"), "{said}");

    let status = run(&nodes[0], "status").1;
    let code = status.split("cluster approve ").nth(1).and_then(|rest| rest.split('`').next());
    nodes[1].order(&["approve", code.expect("the node prints its code")]);
    wait_for(&nodes[..2], 0, "status --ready", 0, "ready");
    wait_for(&nodes[..2], 1, "cluster ok-to-stop", 1, "only 1 of 3 nodes would remain");
    agreed(&nodes[..2], "the dead node is evicted", || {
        (run(&nodes[0], "cluster evict node-c").0 == Some(0)).then_some(())
    });
    wait_for(&nodes[..2], 0, "cluster ok-to-stop", 0, "this node may stop now");
}
