//! The manual's steps for changing the configuration of all nodes, and what the status says
//! meanwhile.

use std::process::Command;

use nix::sys::signal::Signal;
use rustbalance_lab::{Lab, Size};
use support::manual::recipe;
use support::nodes::{Keys, Node, agreed, cluster};
use support::service::state_dir;

const PAGE: &str = "docs/tasks/cluster.md";

fn reload(lab: &Lab, node: &Node) {
    node.service.configure(lab, &node.spec);
    node.service.signal(Signal::SIGHUP);
}

/// Waits until every node names the difference, or until none has any.
fn wait_for_difference(nodes: &[Node], words: Option<&str>) {
    let knows = |node: &Node| {
        let members = node.cluster().map(|cluster| cluster["members"].clone()).unwrap_or_default();
        let mut reasons =
            members.as_array().into_iter().flatten().filter_map(|one| one["reason"].as_str());
        match words {
            Some(words) => reasons.any(|reason| reason.contains(words)),
            None => reasons.next().is_none() && node.service.service_status()["state"] == "ready",
        }
    };
    agreed(nodes, &format!("all say {words:?}"), || nodes.iter().all(knows).then_some(()));
}

#[test]
fn a_port_a_backend_and_a_service_are_added_node_by_node() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let (mut nodes, _kept) = cluster(&lab, 3, Keys::Granted);
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    std::fs::write(root.path().join("page"), "Hello").expect("a file can be written");
    let nginx = lab.nginx(root.path()).expect("nginx starts");
    let backend = nginx.address.to_string();

    for at in 0..3 {
        nodes[at].spec.backends = vec![backend.clone()];
        nodes[at].spec.port_lines = "[[service.port]]\nvirtual = 81\nhello = true".to_owned();
        reload(&lab, &nodes[at]);
        wait_for_difference(&nodes, (at < 2).then_some("it lacks port 81"));
        let main = nodes[0].service.service_status();
        assert_eq!(main["state"], if at < 2 { "degraded" } else { "ready" }, "{main}");
    }
    let client = lab.client("second-day").expect("a client starts");
    let onion = &nodes[0].service.onion;
    assert_eq!(client.fetch_fresh(onion, 80, "/page").expect("it is served").body, b"Hello");

    let table = recipe(PAGE, "Adding a service", &[("127.0.0.1:8081", &backend)]);
    let mut key_new = Command::new(support::binary());
    key_new.args(["key", "new"]).arg(state_dir(&nodes[0].service).join("shop.key"));
    assert!(key_new.status().expect("the binary was built").success());
    nodes[0].spec.turbo_lines += &table;
    reload(&lab, &nodes[0]);
    wait_for_difference(&nodes, Some("it lacks service"));
    for at in 1..3 {
        nodes[at].spec.turbo_lines += &table;
        reload(&lab, &nodes[at]);
        agreed(&nodes, "it waits for the key", || {
            nodes[at].cluster()?["services_without_keys"].get(0).map(drop)
        });
        let identity = nodes[at].order(&["identity"]);
        let ticket = nodes[0].order(&["ticket", "--grant", "master", "--for", identity.trim()]);
        nodes[at].order(&["join", ticket.trim()]);
    }
    wait_for_difference(&nodes, None);
    let added = |node: &Node| node.service.status()["services"][1].clone();
    let onion = added(&nodes[0])["onion"].as_str().expect("it has an address").to_owned();
    agreed(&nodes, "all serve one address", || {
        let serves = |node: &Node| added(node)["onion"] == onion && added(node)["state"] == "ready";
        nodes.iter().all(serves).then_some(())
    });
    assert_eq!(client.fetch_fresh(&onion, 80, "/page").expect("it is served").body, b"Hello");
}
