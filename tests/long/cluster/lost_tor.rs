//! A node whose packets from the relays vanish, while the other nodes still reach it.

use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use rustbalance_lab::open_loop::OpenLoop;
use rustbalance_lab::{Lab, LabOptions, Size, skipped};
use rustbalance_types::clock;
use support::nodes::{Keys, agreed, cluster_of, publisher_of};
use support::rough::{Outcomes, last_for};

fn ip(line: &str) {
    let status = Command::new("ip").args(line.split_whitespace()).status();
    assert!(status.expect("iproute2 is installed").success(), "{line}");
}

#[test]
fn a_publisher_that_loses_tor_is_not_ready_and_is_replaced_and_new_clients_are_served() {
    // This thread and its children have a network of their own, which ends with them.
    if let Err(refused) = unshare(CloneFlags::CLONE_NEWNET) {
        return skipped(format!("no namespaces: {refused}"));
    }
    ip("link set lo up");
    // The rule for local addresses would precede every other rule.
    ip("rule add pref 100 lookup local");
    ip("rule del pref 0");
    let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() };
    let lab = Lab::start(options).expect("loopback is up");
    let backend = lab.pattern_backend().expect("the backend listens");
    let (nodes, _kept) = cluster_of(&lab, &vec![vec![backend]; 3], Keys::Copied);
    let lost = publisher_of(&nodes, 9);
    let client = lab.client("after-the-loss").expect("a client starts");
    let is_ready = |node: usize| nodes[node].service.status()["ready"] == true;
    assert!((0..3).all(is_ready));

    // Only links to relays have the node's source address.
    ip(&format!("rule add pref 10 to 127.0.1.{} blackhole", lost + 1));
    let begun = clock::now();
    agreed(&nodes, "the node is not ready", || (!is_ready(lost)).then_some(()));
    let not_ready_after = clock::since(begun);
    agreed(&nodes, "another node publishes without its points", || {
        let publisher = nodes.iter().position(|node| node.publishes()).filter(|at| *at != lost)?;
        let descriptors = nodes[publisher].uploaded()?;
        descriptors.iter().all(|listed| listed["intro_points"].as_u64() <= Some(6)).then_some(())
    });
    let published_after = clock::since(begun);
    let load = OpenLoop::start(&[client], &nodes[0].service.onion, 2);
    last_for(20);
    let outcomes = Outcomes::of(&load.finish(), ..);
    println!("not ready after {not_ready_after:.1?}; published after {published_after:.1?}");
    assert_eq!(outcomes.lost, 0, "{outcomes}");
    assert!((0..3).all(|node| is_ready(node) == (node != lost)));

    ip("rule del pref 10");
    let restored = clock::now();
    agreed(&nodes, "the node is ready again", || is_ready(lost).then_some(()));
    println!("ready again after {:.1?}", clock::since(restored));
    publisher_of(&nodes, 9);
}
