//! Three nodes with the master key. The disk of `b` fails while a command is given.

use kit::{Json as _, Value, assert_has, free_address};

use super::{DiskFault, PASSPHRASE, PRIVATE, Server, fails};
use crate::common::hello;

/// Starts the nodes, seals the first one's key, and admits the others.
fn start() -> [Server; 3] {
    let servers = ["a", "b", "c"].map(|name| {
        let config =
            hello().service(PRIVATE).service(if name == "a" { "" } else { "key = 'cluster'" });
        let config = config.with("cluster.enabled = true").set("cluster.name", name);
        Server::start(config.set("cluster.listen", free_address()))
    });
    servers[0].vault("seal", PASSPHRASE).ok();
    servers[0].ask("cluster init");
    servers[1..].iter().for_each(|new| new.expect(servers[0].try_admit(new, "--grant master")));
    servers.iter().for_each(|server| wait_for_members(server, "key_on_disk", ["sealed"; 3]));
    servers
}

/// Waits until a field of the members has these values, in the order of the members' names.
#[track_caller]
fn wait_for_members<const N: usize>(server: &Server, field: &str, values: [impl Into<Value>; N]) {
    let values = values.map(Into::into);
    server.wait_for(&format!("{field} is {values:?}"), 90, |status| {
        let mut members = status["cluster"]["members"].list().to_vec();
        members.sort_by_key(|member| member["node"].to_string());
        members.iter().map(|member| &member[field]).eq(&values)
    });
}

fn has_stored_member(server: &Server, identity: &str) -> bool {
    let mut stored = server.expect(server.place.read("state/cluster.json").parse::<Value>());
    stored["evictions"].take();
    stored.to_string().contains(identity)
}

fn members_and_clients(fault: DiskFault) {
    let [a, b, mut c] = start();
    a.ask("client add alice");
    b.wait_until("the client arrives", 90, || b.has_alice());
    let evicted = c.ask("cluster identity");
    b.with_fault(fault, || {
        fails(a.run("client remove alice"), "NOT STORED on b;");
        assert!(!b.has_alice());
        c.kill();
        fails(a.run("cluster evict c"), "NOT STORED on b;");
        assert!(has_stored_member(&b, &evicted) && !has_stored_member(&a, &evicted));
        assert_has(&a.run("cluster status").out, &["sealed, NOT STORED"]);
        // The vault of `b` no longer counts the evicted node, although its file does.
        let locked = b.run("vault lock --cluster");
        assert_eq!(Vec::from_iter(locked.out.lines().map(|line| &line[..2])), ["a:", "b:"]);
    });
    wait_for_members(&a, "unstored", [false; 2]);
    assert!(!has_stored_member(&b, &evicted) && b.stored("clients/alice.auth").is_none());

    a.vault("unlock", PASSPHRASE).ok();
    c.restart();
    c.wait_until("it hears of its eviction", 90, || c.stored("cluster.json").is_none());
    assert_eq!(c.keys()["state"], "locked");
    c.expect(a.try_admit(&c, "--grant master"));
    wait_for_members(&c, "key_on_disk", ["sealed"; 3]);
    b.with_fault(fault, || {
        fails(c.run("cluster leave"), "NOT STORED on b;");
        assert_eq!(c.stored("cluster.json"), None);
        fails(b.run("cluster leave"), "NOT STORED on b;");
        assert_has(&b.run("cluster status").out, &["in no cluster"]);
    });
    b.wait_until("its leave is stored", 90, || b.stored("cluster.json").is_none());
    assert_has(&a.ask("cluster leave"), &["its keys are locked", "cluster init"]);
    assert!([&a, &b, &c].iter().all(|node| node.keys()["state"] == "locked"));
    assert_eq!(a.keys()["key_on_disk"], "sealed");
    assert_eq!(a.stored("cluster.json"), None);
}

fn locks_and_wipes(fault: DiskFault) {
    let [a, mut b, _c] = start();
    b.with_fault(fault, || {
        fails(b.run("vault lock"), "NOT STORED on this machine");
        assert_eq!(b.keys()["state"], "locked");
    });
    wait_for_members(&b, "unstored", [false; 3]);
    b.restart();
    let is_locked = || b.keys()["reason"].to_string().contains("a command has locked");
    b.wait_until("the lock holds", 90, is_locked);
    fails(a.vault("unlock", "wrong horse"), "passphrase");
    a.ask("vault unlock");
    b.wait_until("the lock is lifted", 90, || b.keys()["state"] == "open");

    b.with_fault(fault, || {
        fails(a.run("vault lock --cluster"), "c: locked b: locked, but NOT STORED");
        assert_eq!(b.keys()["state"], "locked");
        fails(a.run("vault wipe --yes --cluster"), "c: wiped b: locked, but NOT STORED");
        assert_eq!(b.stored("main.key").is_some(), fault == DiskFault::ReadOnly);
    });
    wait_for_members(&a, "key_on_disk", ["none"; 3]);
    a.ask("vault wipe --yes --cluster");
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
