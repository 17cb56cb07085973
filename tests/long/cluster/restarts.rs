//! The manual's rolling restart of a cluster with a sealed key: while all is well, and after a node
//! has died and another one has stood still.

use kit::cluster::agreed;
use kit::{Config, Lab, Place, Process, Signal, json, pause};

use super::liveness::TUTORIAL;
use crate::common::{full_lab, launch_again, secs};

/// Longer than a node may stand still without doubting that it knows all evictions.
const PAUSE_SECONDS: u64 = 35;

/// Runs a command on a node. Returns its exit code, and its output on one line.
fn run(node: &Process, line: &str) -> (i32, String) {
    let answer = node.run(line);
    (answer.code, support::unfolded(&(answer.out + &answer.err)))
}

/// Waits until a command on one node exits with `code`, and prints `words`.
fn wait_for(nodes: &[Process], at: usize, line: &str, code: i32, words: &str) {
    agreed(nodes, &format!("node {at}, {line}: {code}, {words}"), || {
        let (exit, said) = run(&nodes[at], line);
        exit == code && said.contains(words)
    });
}

fn restart(lab: &Lab, node: &mut Process) {
    node.stop(60);
    launch_again(lab, node);
}

/// Returns the tutorial's three nodes. The first one's key is in `operator`.
fn sealed_cluster(lab: &Lab, operator: &Place) -> [Process; 3] {
    operator.new_key("main.key");
    operator.write("passphrase", "correct horse battery staple\n");
    let keys = [&operator.name("main.key"), "cluster", "cluster"];
    let mut nodes = [0, 1, 2].map(|at| {
        let config = Config::new().with("drain_s = 3").node(at, keys[at], kit::free_address());
        config.with(TUTORIAL).launch(lab, &Place::new())
    });
    (0..3).for_each(|at| wait_for(&nodes, at, "status", 0, ""));
    let seal = format!("vault seal --socket {:?} --passphrase-fd 3", nodes[0].socket());
    operator.shell(&format!("\"$0\" {seal} 3<passphrase"));
    nodes[0].ask("cluster init");
    wait_for(&nodes, 0, "cluster ok-to-stop", 1, "this node has the last open key");
    for node in &nodes[1..] {
        node.expect(nodes[0].try_admit(node, "--grant master"));
    }
    for node in &mut nodes {
        // A test has no terminal to ask at, like a unit of systemd.
        node.config = node.config.clone().set("vault.unlock", "wait");
        node.wait_until_ready();
    }
    nodes[0].ask("cluster roulette calm");
    nodes
}

#[test]
fn the_operator_is_told_before_a_rolling_restart_locks_the_last_key() {
    let (lab, operator) = (full_lab(), Place::new());
    let mut nodes = sealed_cluster(&lab, &operator);
    for at in 0..3 {
        wait_for(&nodes, at, "cluster ok-to-stop", 0, "this node may stop now");
        restart(&lab, &mut nodes[at]);
        wait_for(&nodes, at, "status --ready", 0, "ready");
    }
    wait_for(&nodes, 0, "cluster ok-to-stop", 0, "this node may stop now");
    assert_eq!(nodes[0].cluster()["key_warnings"], json!([]));

    nodes[2].kill();
    nodes[1].signal(Signal::SIGSTOP);
    pause(secs(PAUSE_SECONDS));
    nodes[1].signal(Signal::SIGCONT);
    let doubt = "node \"node-b\" has not heard all other nodes";
    wait_for(&nodes[..2], 0, "cluster ok-to-stop", 1, doubt);
    wait_for(&nodes[..2], 0, "status", 0, doubt);

    // The operator does not ask.
    restart(&lab, &mut nodes[0]);
    wait_for(&nodes[..2], 0, "status", 0, "cluster approve");
    wait_for(&nodes[..2], 1, "cluster ok-to-stop", 1, "this node has the last open key");
    wait_for(&nodes[..2], 1, "status", 0, "this node has the last open key");
    let (code, said) = run(&nodes[0], "status --ready");
    assert!(code == 1 && said.contains("not ready"), "{said}");

    let status = run(&nodes[0], "status").1;
    let code = status.split("cluster approve ").nth(1).and_then(|rest| rest.split('`').next());
    nodes[1].ask(["cluster", "approve", code.expect("the node prints its code")]);
    wait_for(&nodes[..2], 0, "status --ready", 0, "ready");
    wait_for(&nodes[..2], 1, "cluster ok-to-stop", 1, "only 1 of 3 nodes would remain");
    wait_for(&nodes[..2], 0, "cluster evict node-c", 0, "");
    wait_for(&nodes[..2], 0, "cluster ok-to-stop", 0, "this node may stop now");
}
