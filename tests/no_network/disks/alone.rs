//! A wipe and a client's removal on a machine that is in no cluster.

use super::{DiskFault, PASSPHRASE, PRIVATE, Server, fails};
use crate::common::hello;

#[test]
fn a_removal_fails_until_it_is_stored_and_then_outlives_a_kill() {
    let mut server = Server::start(hello().service(PRIVATE));
    for fault in [DiskFault::Full, DiskFault::ReadOnly] {
        server.ask("client add alice");
        let before = server.stored("clients-main.json");
        server.with_fault(fault, || {
            fails(server.run("client remove alice"), "NOT STORED");
            assert!(!server.has_alice());
        });
        server.wait_until("it is stored", 90, || server.stored("clients-main.json") != before);
        server.restart();
        assert!(!server.has_alice());
    }
}

#[test]
fn a_wipe_is_repeated_unless_an_unlock_has_superseded_it() {
    let server = Server::start(hello());
    server.vault("seal", PASSPHRASE).ok();
    let wipe = || fails(server.run("vault wipe --yes"), "NOT STORED");
    server.with_fault(DiskFault::ReadOnly, || {
        wipe();
        assert_eq!(server.keys()["state"], "locked");
        server.vault("unlock", PASSPHRASE).ok();
    });
    // This command also removes whatever an earlier one has left.
    server.ask("vault lock --all");
    assert_eq!(server.keys()["key_on_disk"], "sealed");
    server.with_fault(DiskFault::ReadOnly, wipe);
    server.wait_until("the key is gone", 90, || server.stored("main.key").is_none());
    assert_eq!(server.keys()["key_on_disk"], "none");
}
