//! The manual's steps for changing the configuration of all nodes, and what the status says
//! meanwhile.

use kit::cluster::{Cluster, Keys, agreed, all};
use kit::manual::recipe;
use kit::{Json as _, Process};

use crate::common::{full_lab, new_client, website};

/// Waits until every node names the difference, or until none has any.
fn wait_for_difference(nodes: &[Process], words: Option<&str>) {
    all(nodes, &format!("all say {words:?}"), |node| {
        let cluster = node.cluster();
        let members = cluster["members"].as_array().into_iter().flatten();
        let mut reasons = members.filter_map(|one| one["reason"].as_str());
        match words {
            Some(words) => reasons.any(|reason| reason.contains(words)),
            None => reasons.next().is_none() && node.main()["state"] == "ready",
        }
    });
}

#[test]
fn a_port_a_backend_and_a_service_are_added_node_by_node() {
    let lab = full_lab();
    let nodes = Cluster::start(&lab, 3, Keys::Granted);
    let backend = website(&lab, &[("page", b"Hello")]).address.to_string();
    let port = "[[service.port]]\nvirtual = 81\nhello = true";
    let changed = |node: &Process| node.config.clone().backends([&backend]).service(port);

    for (at, node) in nodes.iter().enumerate() {
        node.reload(&changed(node));
        wait_for_difference(&nodes, (at < 2).then_some("it lacks port 81"));
        let main = nodes[0].main();
        assert_eq!(main["state"], if at < 2 { "degraded" } else { "ready" }, "{main}");
    }
    let client = new_client(&lab, "second-day");
    let page_of = |onion: &str| nodes[0].expect(client.fetch_fresh(onion, 80, "/page")).body;
    assert_eq!(page_of(&nodes[0].onion), b"Hello");

    let page = "docs/tasks/cluster.md";
    let table = recipe(page, "Adding a service", &[("127.0.0.1:8081", &backend)]);
    nodes[0].place.rustbalance("key new state/shop.key").ok();
    nodes[0].reload(&changed(&nodes[0]).with(&table));
    wait_for_difference(&nodes, Some("it lacks service"));
    for node in &nodes[1..] {
        node.reload(&changed(node).with(&table));
        agreed(&nodes, "the node waits for the key", || {
            !node.cluster()["services_without_keys"][0].is_null()
        });
        node.expect(nodes[0].try_admit(node, "--grant master"));
    }
    wait_for_difference(&nodes, None);
    let added = |node: &Process| node.status()["services"][1].take();
    let onion = added(&nodes[0])["onion"].take();
    all(&nodes, "all serve one address", |node| {
        added(node)["onion"] == onion && added(node)["state"] == "ready"
    });
    // A node can be ready before the publisher has uploaded the added service's descriptors.
    agreed(&nodes, "every HSDir has the descriptors", || {
        nodes.iter().map(added).any(|service| {
            let taken = service["descriptors"].each("hsdirs_ok");
            let is_whole = taken == service["descriptors"].each("hsdirs_total");
            is_whole && taken.iter().min().is_some_and(|least| *least > 0)
        })
    });
    assert_eq!(page_of(onion.text()), b"Hello");
}
