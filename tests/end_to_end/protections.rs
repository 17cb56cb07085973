//! Nodes that differ in proof of work, authorization or single onion mode, as C tor sees them.

use kit::cluster::{Cluster, Keys, aggregated, agreed, all, publisher_of};
use kit::{Client, Process, Value, assert_has, clock};
use tor_checkable::Timebound as _;
use tor_hscrypto::pk::{HsId, HsIdKey};
use tor_hscrypto::time::TimePeriod;
use tor_netdoc::doc::hsdesc::HsDesc;

use crate::clients::authorized;
use crate::nodes::{change, cluster, publisher, relaunch, reload, visit};
use crate::scene::{POW, PRIVATE, Steps as _, client, lab, newcomer, newest_descriptor};

/// Returns the descriptor that C tor fetches, if it is the publisher's last upload.
fn fetch_text(nodes: &[Process], client: &Client) -> Option<String> {
    let uploaded = publisher(nodes)?.uploaded()?;
    let text = newest_descriptor(client, &nodes[0].onion)?;
    let is_last = |one: &Value| text.contains(&format!("\nrevision-counter {}\n", one["revision"]));
    uploaded.iter().any(is_last).then_some(text)
}

/// Returns the contents of that descriptor, for a client without a key.
fn fetch_from(nodes: &[Process]) -> Option<HsDesc> {
    read_publicly(&fetch_text(nodes, client())?, &nodes[0].onion)
}

/// Decrypts a descriptor as a client without a key.
fn read_publicly(text: &str, onion: &str) -> Option<HsDesc> {
    let key = HsIdKey::try_from(onion.parse::<HsId>().ok()?).ok()?;
    let length = lab().period();
    let now = TimePeriod::new(length, clock::wall(), length / 2).ok()?;
    [now.prev(), Some(now), now.next()].into_iter().flatten().find_map(|period| {
        let (blinded, subcredential) = key.compute_blinded_key(period).ok()?;
        let read = HsDesc::parse_decrypt_validate(text, &blinded.id(), &subcredential, None);
        Some(read.ok()?.dangerously_assume_timely())
    })
}

/// Waits until every node is degraded for exactly these differences, in any order.
#[track_caller]
fn all_name(nodes: &[Process], differences: &[&str]) {
    all(nodes, &format!("all name {differences:?}"), |node| {
        let main = node.try_status().unwrap_or_default()["services"][0].clone();
        let reason = main["reason"].as_str().unwrap_or_default();
        main["state"] == if differences.is_empty() { "ready" } else { "degraded" }
            && differences.iter().all(|difference| reason.contains(difference))
            && reason.matches("its introduction points are left out").count() == differences.len()
    });
}

#[test]
fn descriptors_have_the_protections_of_any_node_and_only_points_that_enforce_them() {
    // Only the first node has proof of work. It leads, so another one publishes.
    let mut nodes = Cluster::start_with(lab(), 3, Keys::Copied, |number, _, config| {
        config.with("cluster.rotation_s = 60").with(if number == 0 { POW } else { "" })
    });
    let lacking = ["b", "c"].map(|node| format!("node-{node} lacks [service.pow] while node-"));
    all_name(&nodes, &[&lacking[0], &lacking[1]]);
    aggregated(&nodes, 1);
    let said = support::unfolded(&nodes[0].ask("cluster status"));
    assert_has(&said, &["node-c: for service \"main\" it lacks [service.pow]"]);
    agreed(&nodes, "a node without proof of work publishes the puzzle, and not its points", || {
        fetch_from(&nodes[1..])
            .filter(|it| it.pow_params().len() == 1 && it.intro_points().len() <= 3)
    });
    visit(client(), &nodes, 3);
    let were_found = nodes.iter().map(|node| node.total("introductions_total") > 0);
    assert_eq!(Vec::from_iter(were_found), [true, false, false]);

    reload(&mut nodes[1], POW);
    all_name(&nodes, &[&lacking[1]]);
    reload(&mut nodes[2], POW);
    all_name(&nodes, &[]);
    publisher_of(&nodes, 9);

    let confirmed = format!("single_onion.confirmed = ['{}']", nodes[0].onion);
    nodes[2].config = nodes[2].config.clone().single_onion();
    change(&mut nodes[2], confirmed);
    relaunch(&mut nodes[2]);
    let single = "node-c is in single onion mode while node-";
    all_name(&nodes, &[single]);
    agreed(&nodes, "the node in single onion mode has points", || {
        nodes[0].cluster()["members"][2]["points"] == 3
    });
    agreed(&nodes, "its points and its mode are not published", || {
        fetch_from(&nodes)
            .filter(|it| !it.is_single_onion_service() && it.intro_points().len() <= 6)
    });

    // A node that restarts alone still knows what the others require.
    nodes.iter().for_each(|node| node.kill());
    relaunch(&mut nodes[2]);
    nodes[2].wait_for_log(single, 90);
}

/// Proves that the descriptor is encrypted, and that a client with this private line is served.
#[track_caller]
fn admit_only(nodes: &[Process], line: &str) {
    let (alice, other, onion) = (authorized(line), newcomer("public"), &nodes[0].onion);
    agreed(nodes, "the descriptor is encrypted", || {
        fetch_text(nodes, &other).filter(|text| read_publicly(text, onion).is_none())
    });
    agreed(nodes, "alice is served", || {
        alice.control().ok()?.new_identity().ok()?;
        alice.fetch_fresh(onion, 80, "/").ok()
    });
}

#[test]
fn one_private_node_makes_the_service_private_also_after_its_end() {
    let mut nodes = cluster(3, "");
    // The first node leads, so another one publishes.
    reload(&mut nodes[0], PRIVATE);
    let lacking =
        ["b", "c"].map(|node| format!("node-{node} lacks [service.clients] while node-a"));
    all_name(&nodes, &[&lacking[0], &lacking[1]]);
    let line = nodes[0].ask("client add alice");
    admit_only(&nodes, &line);
    nodes[0].kill();
    admit_only(&nodes[1..], &line);
}
