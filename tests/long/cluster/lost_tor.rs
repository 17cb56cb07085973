//! A node whose packets from the relays vanish, while the other nodes still reach it.

use kit::cluster::{agreed, publisher_of};
use kit::{Process, clock, pause};

use super::start_with_pages;
use crate::common::{full, new_client, outcomes, own_lab, own_network, secs, shell, visitors};

#[test]
fn a_publisher_that_loses_tor_is_not_ready_and_is_replaced_and_new_clients_are_served() {
    let Some(()) = own_network() else { return };
    // The rule for local addresses would precede every other rule.
    shell("ip rule add pref 100 lookup local; ip rule del pref 0");
    let lab = own_lab(full());
    let nodes = start_with_pages(&lab, 3, |config| config);
    let lost = publisher_of(&nodes, 9);
    let client = new_client(&lab, "after-the-loss");
    let is_ready = |node: usize| nodes[node].status()["ready"] == true;
    assert!((0..3).all(is_ready));

    // Only links to relays have the node's source address.
    shell(&format!("ip rule add pref 10 to 127.0.1.{} blackhole", lost + 1));
    let begun = clock::now();
    agreed(&nodes, "the node is not ready", || !is_ready(lost));
    let not_ready_after = clock::since(begun);
    agreed(&nodes, "another node publishes without its points", || {
        let publisher = nodes.iter().position(Process::publishes).filter(|at| *at != lost)?;
        let descriptors = nodes[publisher].uploaded()?;
        descriptors.iter().all(|listed| listed["intro_points"].as_u64() <= Some(6)).then_some(())
    });
    let published_after = clock::since(begun);
    let load = visitors(&client, &nodes[0].onion, 2);
    pause(secs(20));
    let visits = outcomes(&load.finish(), ..);
    println!("not ready after {not_ready_after:.1?}; published after {published_after:.1?}");
    assert_eq!(visits.lost(), 0, "{visits}");
    assert!((0..3).all(|node| is_ready(node) == (node != lost)));

    shell("ip rule del pref 10");
    let restored = clock::now();
    agreed(&nodes, "the node is ready again", || is_ready(lost));
    println!("ready again after {:.1?}", clock::since(restored));
    publisher_of(&nodes, 9);
}
