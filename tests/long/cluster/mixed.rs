//! A cluster of this version and the last release, whose binary `RUSTBALANCE_TEST_OLD_BINARY`
//! names. Each version hands a sealed key to the other one, and outlives the other one's leader.
//! A single process of that release is upgraded too.

use std::path::Path;
use std::process::Command;

use kit::cluster::{NAMES, aggregated, agreed, all, right};
use kit::{Config, Lab, Place, Process, Visitors, assert_has, assert_lacks};

use super::{has_role, leads, logs, publisher};
use crate::common::{full_lab, new_client, run};

/// Returns the binary of the last release. Without one, notes that the test is skipped.
pub(super) fn old_binary() -> Option<String> {
    let binary = kit::path_in("RUSTBALANCE_TEST_OLD_BINARY").map(|path| path.display().to_string());
    if binary.is_none() {
        kit::skipped("RUSTBALANCE_TEST_OLD_BINARY names no binary");
    }
    binary
}

fn wait_for_open_keys(nodes: &[Process]) {
    all(nodes, "all keys are open", |node| {
        node.try_status().unwrap_or_default()["services"][0]["vault"]["state"] == "open"
    });
}

/// Kills the leader, and checks that the others elect one, commit and serve. Then starts the dead
/// node again, which has to get its key from them. Returns that node's index.
fn kill_the_leader(lab: &Lab, nodes: &mut Vec<Process>) -> usize {
    all(nodes, "all vote", |node| leads(node) || has_role(node, "voter"));
    aggregated(nodes, 3);
    let index = agreed(nodes, "one leads", || nodes.iter().position(leads));
    let dead = nodes.remove(index);
    dead.kill();

    agreed(nodes, "another one leads, and one publishes", || {
        let agree = right(&nodes[0])? == right(&nodes[1])?;
        (agree && nodes.iter().any(leads) && publisher(nodes).is_some()).then_some(())
    });
    nodes.iter().for_each(|node| drop(node.ask("cluster roulette off")));
    let client = new_client(lab, "visitor");
    agreed(nodes, "a page", || client.fetch_fresh(&dead.onion, 80, "/").ok());

    nodes.insert(index, dead.config.clone().set("vault.unlock", "wait").launch(lab, &dead.place));
    wait_for_open_keys(nodes);
    nodes[index].wait_until_ready();
    assert_has(&logs(nodes), &[&format!("master key over to node \\\"{}\\\"", NAMES[index])]);
    index
}

/// The founder runs one binary, and opens a key that the other binary has sealed. Two nodes with
/// that other binary join.
fn founder_and_two_others(founder: &str, others: &str) {
    let (lab, kept) = (full_lab(), Place::new());
    kept.write_private("passphrase", "correct horse battery staple\n");
    let seal = r#""$0" key new plain && "$0" key seal plain sealed --passphrase-fd 3 3<passphrase"#;
    run(kept.enter(Command::new("sh").args(["-c", seal, others])));
    let start = |number, binary: &str, key: &str, unlock: &str| {
        let config = Config::new().with("drain_s = 3").node(number, key, kit::free_address());
        config.binary(binary).set("vault.unlock", unlock).launch(&lab, &Place::new())
    };
    let mut nodes = vec![
        start(0, founder, &kept.name("sealed"), &format!("file:{}", kept.name("passphrase"))),
        start(1, others, "cluster", "wait"),
        start(2, others, "cluster", "wait"),
    ];
    all(&nodes, "they answer", |node| !node.cluster().is_null());
    nodes[0].ask("cluster init");
    for node in &nodes[1..] {
        let identity = node.ask("cluster identity");
        let ticket = nodes[0].ask(format!("cluster ticket --grant master --for {identity}"));
        assert_has(&node.ask(["cluster", "join", &ticket]), &["open in memory, and sealed in"]);
    }
    wait_for_open_keys(&nodes);
    nodes.iter_mut().for_each(Process::wait_until_ready);

    assert_eq!(kill_the_leader(&lab, &mut nodes), 0, "the founder has led");
    // This election needs the votes of both versions.
    assert_ne!(kill_the_leader(&lab, &mut nodes), 0, "another node has led");
    assert_lacks(&logs(&nodes), &["is refused"]);
}

#[test]
fn this_version_gets_a_sealed_key_from_the_last_release_and_outlives_its_leader() {
    let Some(old) = old_binary() else { return };
    founder_and_two_others(&old, kit::binary());
}

#[test]
fn the_last_release_gets_a_sealed_key_from_this_version_and_outlives_its_leader() {
    let Some(old) = old_binary() else { return };
    founder_and_two_others(kit::binary(), &old);
}

#[test]
fn a_process_of_the_last_release_upgrades_under_clients_and_loses_none() {
    let Some(old) = old_binary() else { return };
    let (lab, installed) = (full_lab(), Place::new());
    let client = new_client(&lab, "release");
    installed.link(old, "rustbalance");
    let service = Config::new().instances(8).binary(installed.path("rustbalance")).start(&lab);
    installed.remove("rustbalance");
    installed.link(kit::binary(), "rustbalance");
    let visitors = Visitors::fetching(&client, &service.onion);
    visitors.wait_for_more(10, 120);
    let new = service.upgrade();
    visitors.wait_for_more(10, 120);
    let visits = visitors.finish();
    let running = std::fs::read_link(format!("/proc/{new}/exe")).expect("the process runs");
    assert_eq!(running, Path::new(kit::binary()));
    println!("{visits}");
    assert_eq!(visits.lost(), 0, "{}", service.log());
}
