//! Nodes that differ in proof of work, authorization or single onion mode, as C tor sees them.

use std::cell::Cell;

use nix::sys::signal::Signal;
use rustbalance_lab::{Client, Lab};
use rustbalance_types::clock;
use support::nodes::{Keys, Node, aggregated, agreed, cluster_by, fetch, publisher_of};
use support::service::Spec;
use tor_checkable::Timebound as _;
use tor_hscrypto::pk::{HsId, HsIdKey};
use tor_hscrypto::time::TimePeriod;
use tor_netdoc::doc::hsdesc::HsDesc;

use crate::clients::{self, PRIVATE};
use crate::vaults::{self, kill};

const POW: &str = "[service.pow]\nenabled = true\n";

/// The descriptor that C tor fetches, if it is the last one that `publisher` has uploaded.
fn fetch_text(publisher: &Node, client: &Client) -> Option<String> {
    let uploaded = publisher.uploaded()?;
    let onion = &publisher.service.onion;
    let mut control = client.control().ok()?;
    // C tor asks each HSDir once for each identity.
    control.new_identity().ok()?;
    let text = control.fetch_descriptor(onion).ok()? + "\n";
    let is_last = |round: &serde_json::Value| {
        text.lines().any(|line| line == format!("revision-counter {}", round["revision"]))
    };
    uploaded.iter().any(is_last).then_some(text)
}

/// The contents of that descriptor, for a client without a key.
fn fetch_from(publisher: &Node, client: &Client) -> Option<HsDesc> {
    read_publicly(&fetch_text(publisher, client)?, &publisher.service.onion)
}

/// Decrypt a descriptor as a client without a key.
fn read_publicly(text: &str, onion: &str) -> Option<HsDesc> {
    let key = HsIdKey::try_from(onion.parse::<HsId>().ok()?).ok()?;
    let length = crate::lab().0.period();
    let now = TimePeriod::new(length, clock::wall(), length / 2).ok()?;
    [now.prev(), Some(now), now.next()].into_iter().flatten().find_map(|period| {
        let (blinded, subcredential) = key.compute_blinded_key(period).ok()?;
        let read = HsDesc::parse_decrypt_validate(text, &blinded.id(), &subcredential, None);
        Some(read.ok()?.dangerously_assume_timely())
    })
}

/// Wait until every node is degraded for exactly these differences, in any order.
fn all_name(nodes: &[Node], differences: &[&str]) {
    let names = |node: &Node| {
        let status = node.service.try_status().unwrap_or_default()["services"][0].clone();
        let reason = status["reason"].as_str().unwrap_or_default();
        status["state"] == if differences.is_empty() { "ready" } else { "degraded" }
            && differences.iter().all(|difference| reason.contains(difference))
            && reason.matches("its introduction points are left out").count() == differences.len()
    };
    agreed(nodes, &format!("all name {differences:?}"), || nodes.iter().all(names).then_some(()));
}

/// Give a node proof of work by a reload.
fn enable_pow(lab: &Lab, node: &mut Node) {
    node.spec.turbo_lines.push_str(POW);
    node.service.configure(lab, &node.spec);
    node.service.signal(Signal::SIGHUP);
}

/// Start a node again, and keep its address for the test.
fn start(lab: &Lab, node: &mut Node) {
    let onion = node.service.onion.clone();
    vaults::start(lab, node);
    node.service.onion = onion;
}

#[test]
fn descriptors_have_the_protections_of_any_node_and_only_points_that_enforce_them() {
    let (lab, _) = crate::lab();
    // Only the first node has proof of work. It leads, so another one publishes.
    let table = Cell::new(POW);
    let more = |_| Spec {
        turbo_lines: format!("rotation_s = 60\n{}", table.replace("")),
        ..Spec::default()
    };
    let (mut nodes, _key) = cluster_by(lab, &vec![Vec::new(); 3], Keys::Copied, &more);
    let lacking = ["b", "c"].map(|node| format!("node-{node} lacks [service.pow] while node-"));
    all_name(&nodes, &[&lacking[0], &lacking[1]]);
    aggregated(&nodes, 1);
    let said = support::unfolded(&nodes[0].order(&["status"]));
    assert!(said.contains("node-c: for service \"main\" it lacks [service.pow]"), "{said}");
    let client = lab.client("protections").expect("a client starts");
    agreed(&nodes, "a node without proof of work publishes the puzzle, and not its points", || {
        let read = fetch_from(nodes[1..].iter().find(|node| node.publishes())?, &client)?;
        (read.pow_params().len() == 1 && read.intro_points().len() <= 3).then_some(())
    });
    (0..3).for_each(|_| fetch(&client, &nodes));
    let introductions = |node: &Node| {
        node.service.service_status()["instances"][0]["introductions_total"].as_u64() > Some(0)
    };
    assert_eq!(nodes.iter().map(introductions).collect::<Vec<_>>(), [true, false, false]);

    enable_pow(lab, &mut nodes[1]);
    all_name(&nodes, &[&lacking[1]]);
    enable_pow(lab, &mut nodes[2]);
    all_name(&nodes, &[]);
    publisher_of(&nodes, 9);

    let onion = nodes[0].service.onion.clone();
    kill(&mut nodes[2]);
    nodes[2].spec.vanguards = None;
    nodes[2].spec.turbo_lines.push_str(&format!(
        "[single_onion]\nenabled = true\nlocation_is_public = true\nconfirmed = [{onion:?}]\n"
    ));
    start(lab, &mut nodes[2]);
    let single = "node-c is in single onion mode while node-";
    all_name(&nodes, &[single]);
    agreed(&nodes, "the node in single onion mode has points", || {
        nodes[0].cluster().filter(|cluster| cluster["members"][2]["points"] == 3)
    });
    agreed(&nodes, "its points and its mode are not published", || {
        let read = fetch_from(nodes.iter().find(|node| node.publishes())?, &client)?;
        (!read.is_single_onion_service() && read.intro_points().len() <= 6).then_some(())
    });

    // A node that restarts alone still knows what the others require.
    nodes.iter_mut().for_each(kill);
    start(lab, &mut nodes[2]);
    let is_logged = || nodes[2].service.log().contains(single).then_some(());
    agreed(&nodes[2..], "the node remembers the difference", is_logged);
}

#[test]
fn one_private_node_makes_the_service_private_also_after_its_end() {
    let (lab, _) = crate::lab();
    let (mut nodes, _key) =
        cluster_by(lab, &vec![Vec::new(); 3], Keys::Copied, &|_| Spec::default());
    let onion = nodes[0].service.onion.clone();
    // The first node leads, so another one publishes.
    nodes[0].spec.service_lines.extend(["\n", PRIVATE]);
    nodes[0].service.configure(lab, &nodes[0].spec);
    nodes[0].service.signal(Signal::SIGHUP);
    let lacking =
        ["b", "c"].map(|node| format!("node-{node} lacks [service.clients] while node-a"));
    all_name(&nodes, &[&lacking[0], &lacking[1]]);
    let line = clients::run(&nodes[0].service, &["client", "add", "alice"]);
    let admits_only_alice = |nodes: &[Node], round: u8| {
        let (alice, _keys) = clients::client(lab, &format!("one-private-{round}"), &line);
        let other = lab.client(&format!("one-public-{round}")).expect("a client starts");
        agreed(nodes, "the descriptor is encrypted", || {
            let publisher = nodes.iter().find(|node| node.publishes())?;
            read_publicly(&fetch_text(publisher, &other)?, &onion).is_none().then_some(())
        });
        agreed(nodes, "alice is served", || {
            alice.control().ok()?.new_identity().ok()?;
            alice.fetch_fresh(&onion, 80, "/").ok()
        });
    };
    admits_only_alice(&nodes, 1);
    kill(&mut nodes[0]);
    admits_only_alice(&nodes[1..], 2);
}
