//! A wipe and a client's removal on a machine that is in no cluster.

use super::{DiskFault, PASSPHRASE, PRIVATE, Server, fails, succeeds, wait};

#[test]
fn a_removal_fails_until_it_is_stored_and_then_outlives_a_kill() {
    let server = Server::new(PRIVATE);
    let has_alice = || succeeds(server.run("client list")).contains("alice");
    for fault in [DiskFault::Full, DiskFault::ReadOnly] {
        let process = server.start();
        succeeds(server.run("client add alice"));
        let before = server.read("clients-main.json");
        server.with_fault(fault, || {
            fails(server.run("client remove alice"), "NOT STORED");
            assert!(!has_alice());
        });
        wait(&server, || server.read("clients-main.json") != before);
        drop(process);
        let _process = server.start();
        assert!(!has_alice());
    }
}

#[test]
fn a_wipe_is_repeated_unless_an_unlock_has_superseded_it() {
    let server = Server::new("");
    let _process = server.start();
    succeeds(server.vault("seal", PASSPHRASE));
    let wipe = || fails(server.run("vault wipe --yes"), "NOT STORED");
    server.with_fault(DiskFault::ReadOnly, || {
        wipe();
        assert_eq!(server.keys()["state"], "locked");
        succeeds(server.vault("unlock", PASSPHRASE));
    });
    // This command also removes whatever an earlier one has left.
    succeeds(server.run("vault lock --all"));
    assert_eq!(server.keys()["key_on_disk"], "sealed");
    server.with_fault(DiskFault::ReadOnly, wipe);
    wait(&server, || server.read("main.key").is_none());
    assert_eq!(server.keys()["key_on_disk"], "none");
}
