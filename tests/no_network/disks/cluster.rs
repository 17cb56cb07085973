//! Three nodes with the master key. The disk of `b` fails while a command is given.

use serde_json::Value;
use support::running::Process;

use super::{DiskFault, PASSPHRASE, PRIVATE, Server, fails, succeeds, wait};

fn servers() -> [Server; 3] {
    ["a", "b", "c"].map(|name| {
        let key = if name == "a" { "" } else { "key = \"cluster\"" };
        Server::new(&format!(
            "{key}\n{PRIVATE}\n[cluster]\nenabled = true\nname = \"{name}\"\nlisten = \"{}\"",
            support::free_address()
        ))
    })
}

/// Seals the first node's key, and admits the other nodes.
fn start(servers: &[Server; 3]) -> [Process<'_>; 3] {
    let processes = servers.each_ref().map(Server::start);
    succeeds(servers[0].vault("seal", PASSPHRASE));
    succeeds(servers[0].run("cluster init"));
    servers[1..].iter().for_each(|server| admit(&servers[0], server));
    servers.iter().for_each(|server| wait_for_members(server, "key_on_disk", ["sealed"; 3]));
    processes
}

fn identity(server: &Server) -> String {
    succeeds(server.run("cluster identity")).trim().to_owned()
}

fn admit(member: &Server, new: &Server) {
    let ticket = member.run(&format!("cluster ticket --grant master --for {}", identity(new)));
    succeeds(new.run(&format!("cluster join {}", succeeds(ticket))));
}

/// Waits until a field of the members has these values, in the order of the members' names.
#[track_caller]
fn wait_for_members<const N: usize>(server: &Server, field: &str, values: [impl Into<Value>; N]) {
    let values = values.map(Into::into);
    wait(server, || {
        let status: Value =
            serde_json::from_str(&server.run("cluster status --json").out).expect("it is JSON");
        let mut members = status["members"].as_array().expect("it is a node").clone();
        members.sort_by_key(|member| member["node"].to_string());
        members.iter().map(|member| &member[field]).eq(&values)
    });
}

fn has_stored_member(server: &Server, identity: &str) -> bool {
    let stored = server.read("cluster.json").expect("it is a node");
    let mut stored: Value = serde_json::from_slice(&stored).expect("the file is JSON");
    stored["evictions"].take();
    stored.to_string().contains(identity)
}

fn members_and_clients(fault: DiskFault) {
    let servers = servers();
    let [a, b, c] = &servers;
    let [_process_a, _process_b, process_c] = start(&servers);
    let clients = |server: &Server| succeeds(server.run("client list"));
    succeeds(a.run("client add alice"));
    wait(b, || clients(b).contains("alice"));
    let evicted = identity(c);
    b.with_fault(fault, || {
        fails(a.run("client remove alice"), "NOT STORED on b;");
        assert!(!clients(b).contains("alice"));
        drop(process_c);
        fails(a.run("cluster evict c"), "NOT STORED on b;");
        assert!(has_stored_member(b, &evicted) && !has_stored_member(a, &evicted));
        assert!(a.run("cluster status").out.contains("sealed, NOT STORED"));
        // The vault of `b` no longer counts the evicted node, although its file does.
        let locked = b.run("vault lock --cluster");
        assert_eq!(locked.out.lines().map(|line| &line[..2]).collect::<Vec<_>>(), ["a:", "b:"]);
    });
    wait_for_members(a, "unstored", [false; 2]);
    assert!(!has_stored_member(b, &evicted) && b.read("clients/alice.auth").is_none());

    succeeds(a.vault("unlock", PASSPHRASE));
    let _process_c = c.start();
    wait(c, || c.read("cluster.json").is_none());
    assert_eq!(c.keys()["state"], "locked");
    admit(a, c);
    wait_for_members(c, "key_on_disk", ["sealed"; 3]);
    b.with_fault(fault, || {
        fails(c.run("cluster leave"), "NOT STORED on b;");
        assert_eq!(c.read("cluster.json"), None);
        fails(b.run("cluster leave"), "NOT STORED on b;");
        assert!(b.run("cluster status").out.contains("in no cluster"));
    });
    wait(b, || b.read("cluster.json").is_none());
    succeeds(a.run("cluster leave"));
    assert_eq!(a.read("cluster.json"), None);
}

fn locks_and_wipes(fault: DiskFault) {
    let servers = servers();
    let [a, b, _] = &servers;
    let [_process_a, process_b, _process_c] = start(&servers);
    b.with_fault(fault, || {
        fails(b.run("vault lock"), "NOT STORED on this machine");
        assert_eq!(b.keys()["state"], "locked");
    });
    wait_for_members(b, "unstored", [false; 3]);
    drop(process_b);
    let _process_b = b.start();
    wait(b, || b.keys()["reason"].to_string().contains("a command has locked"));
    fails(a.vault("unlock", "wrong horse"), "passphrase");
    succeeds(a.run("vault unlock"));
    wait(b, || b.keys()["state"] == "open");

    b.with_fault(fault, || {
        fails(a.run("vault lock --cluster"), "c: locked b: locked, but NOT STORED");
        assert_eq!(b.keys()["state"], "locked");
        fails(a.run("vault wipe --yes --cluster"), "c: wiped b: locked, but NOT STORED");
        assert_eq!(b.read("main.key").is_some(), fault == DiskFault::ReadOnly);
    });
    wait_for_members(a, "key_on_disk", ["none"; 3]);
    succeeds(a.run("vault wipe --yes --cluster"));
}

#[test]
fn a_full_disk_is_named_and_later_gets_evictions_and_removals() {
    members_and_clients(DiskFault::Full);
}

#[test]
fn a_read_only_disk_is_named_and_later_gets_evictions_and_removals() {
    members_and_clients(DiskFault::ReadOnly);
}

#[test]
fn a_full_disk_is_named_and_later_gets_locks_and_wipes() {
    locks_and_wipes(DiskFault::Full);
}

#[test]
fn a_read_only_disk_is_named_and_later_gets_locks_and_wipes() {
    locks_and_wipes(DiskFault::ReadOnly);
}
