//! Client authorization with C tor's client: keys that are added and removed while a service runs.

use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{Client, Lab, wait_until};
use support::nodes::{Node, agreed};

use crate::service::{Service, Spec, echo, reaches, state_dir};

/// The table that makes a service private.
const PRIVATE: &str = "[service.clients]\ndirectory = \"clients\"";

/// Run a command on a service, which has to succeed; what it prints.
fn run(service: &Service, arguments: &[&str]) -> String {
    let socket = state_dir(service).join("admin.sock");
    let done = Command::new(support::binary()).args(arguments).arg("--socket").arg(socket).output();
    let done = done.expect("the binary was built");
    assert!(done.status.success(), "{arguments:?}: {done:?}\n{}", service.log());
    String::from_utf8(done.stdout).expect("it prints text")
}

/// A C tor client with this private line.
fn client(lab: &Lab, name: &str, line: &str) -> (Client, tempfile::TempDir) {
    let keys = tempfile::tempdir().expect("a temporary directory");
    std::fs::set_permissions(keys.path(), std::fs::Permissions::from_mode(0o700))
        .expect("it is ours");
    std::fs::write(keys.path().join("one.auth_private"), line).expect("there is room");
    let torrc = format!("ClientOnionAuthDir {}", keys.path().display());
    (lab.client_with(name, &torrc).expect("it starts").with_timeout(Duration::from_secs(15)), keys)
}

#[test]
fn a_removed_client_is_shut_out_with_the_descriptor_that_it_holds() {
    let (lab, stranger) = crate::lab();
    let service_lines = PRIVATE.to_owned();
    let service =
        Service::start(lab, &Spec { backends: vec![echo()], service_lines, ..Spec::default() });
    let (onion, status) = (&service.onion, || service.service_status());
    assert_eq!(status()["clients"], serde_json::json!({"count": 0, "lines": 16}));
    let revision = || status()["descriptors"][0]["revision"].as_u64();
    let before = revision();
    let lines = ["alice", "bob"].map(|name| run(&service, &["client", "add", name]));
    let [(alice, _keys), (bob, _others)] =
        [0, 1].map(|at| client(lab, &format!("auth{at}"), &lines[at]));
    wait_until("a new descriptor", 60, || (revision() > before).then_some(())).expect("it comes");
    let is_served = |client: &Client| {
        wait_until("a client is served", 120, || reaches(client, onion).then_some(()))
            .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    };
    [&alice, &bob].into_iter().for_each(is_served);
    assert!(!reaches(&stranger.clone().with_timeout(Duration::from_secs(10)), onion));
    let verified = || {
        let socket = state_dir(&service).join("admin.sock");
        let all = rustbalance_admin::client::verify(&socket, None).ok()?;
        let held = all.first()?.verification.clone().filter(|it| it.is_good())?;
        Some(held.hsdirs.iter().all(|one| one.intro_points > 0))
    };
    assert!(
        wait_until("it verifies", 120, verified).expect("all HSDirs have it"),
        "it reads the points"
    );

    let mut open = bob.stream(onion, 80, &fresh_user()).expect("it is served");
    run(&service, &["client", "remove", "bob", "--disconnect"]);
    let removed = Instant::now();
    let is_cut =
        || (open.write_all(b"x").is_err() || open.read_exact(&mut [0]).is_err()).then_some(());
    wait_until("its circuit closes", 60, is_cut).expect("it was to");
    println!("its circuit has closed after {:?}", removed.elapsed());
    assert!(!reaches(&bob, onion), "its descriptor still works");
    is_served(&alice);
    assert!(!run(&service, &["client", "list", "--json"]).contains("bob"));

    let wrong = state_dir(&service).with_file_name("clients").join("wrong.auth");
    std::fs::write(wrong, "no key").expect("there is room");
    service.signal(Signal::SIGHUP);
    wait_until("it is named", 30, || service.log().contains("wrong.auth").then_some(()))
        .expect("it is");
    assert_eq!(status()["clients"]["count"], 1);
}

#[test]
fn a_client_that_is_added_on_one_node_is_known_on_all() {
    let (lab, _) = crate::lab();
    let kept = tempfile::tempdir().expect("a temporary directory");
    let key = kept.path().join("main.key").display().to_string();
    let made = Command::new(support::binary()).args(["key", "new", &key]).output();
    assert!(made.expect("the binary was built").status.success());
    let more = |_| Spec { service_lines: PRIVATE.to_owned(), ..Spec::default() };
    let mut nodes = [0, 1].map(|number| Node::start(lab, number, &key, &[], &more));
    agreed(&nodes, "they answer", || nodes.iter().all(|one| one.cluster().is_some()).then_some(()));
    nodes[0].order(&["init"]);
    nodes[1].order(&["join", nodes[0].order(&["ticket"]).trim()]);
    nodes.iter_mut().for_each(|node| node.service.wait_until_ready());
    let follower = &nodes[usize::from(nodes[0].publishes())].service;
    let line = run(follower, &["client", "add", "alice"]);
    let all_have = |count: u64| {
        let has = |node: &Node| node.service.service_status()["clients"]["count"] == count;
        agreed(&nodes, "all have the same clients", || nodes.iter().all(has).then_some(()));
    };
    all_have(1);
    let (alice, _keys) = client(lab, "auth-nodes", &line);
    agreed(&nodes, "it is served", || alice.fetch_fresh(&follower.onion, 80, "/").ok());
    run(&nodes[0].service, &["client", "remove", "alice"]);
    all_have(0);
}
