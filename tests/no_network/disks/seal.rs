//! `vault seal` on one machine.

use std::io::Read as _;

use nix::sys::signal::Signal;

use super::{DiskFault, PASSPHRASE, Server, fails, succeeds};

#[test]
fn a_running_service_is_sealed_once_its_disk_allows_and_starts_locked() {
    let server = Server::new("");
    let process = server.start();
    let onion = process.status().expect("it answers")["services"][0]["onion"].clone();
    let plain = server.read("main.key");
    for fault in [DiskFault::Full, DiskFault::ReadOnly] {
        server.with_fault(fault, || fails(server.vault("seal", PASSPHRASE), "NOT SEALED: cannot"));
        assert!(server.read("main.key") == plain && server.read("main.key.sealing").is_none());
        fails(server.run("vault lock"), "no key is sealed");
    }
    fails(server.vault("seal", "two\nlines"), "several lines");

    // A link under the temporary name is replaced, and not followed.
    let other = server.place.path("other");
    std::fs::write(&other, "kept").expect("there is room");
    std::os::unix::fs::symlink(&other, server.place.path("state/main.key.sealing")).expect("room");
    let mut old_file = std::fs::File::open(server.place.path("state/main.key")).expect("it exists");
    let answer = server.vault("seal", PASSPHRASE);
    assert!(answer.code == 0 && answer.err.contains("backups"), "{answer:?}");
    assert!(server.read("main.key").expect("it exists").starts_with(b"age-encryption.org"));
    assert_eq!(std::fs::read(other).expect("it exists"), b"kept");
    let mut old_bytes = Vec::new();
    old_file.read_to_end(&mut old_bytes).expect("it is open");
    assert_eq!(old_bytes, [0; 96]);
    process.signal(Signal::SIGHUP);
    fails(server.vault("seal", "another"), "no passphrase was changed");
    assert_eq!(server.keys()["state"], "open");

    drop(process);
    let process = server.start();
    assert_eq!(process.status().expect("it answers")["services"][0]["onion"], onion);
    assert_eq!(server.keys()["state"], "locked");
    assert_eq!(succeeds(server.vault("unlock", PASSPHRASE)), "main: open\n");
}

#[test]
fn a_file_of_tor_and_a_link_are_not_sealed() {
    for (name, reason) in [("hs_ed25519_secret_key", "tor's own file"), ("link", "is a link")] {
        let server = Server::new(&format!("key = \"state/{name}\""));
        succeeds(server.place.rustbalance(&["key", "new", "state/hs_ed25519_secret_key"]));
        let link = server.place.path("state/link");
        std::os::unix::fs::symlink("hs_ed25519_secret_key", link).expect("there is room");
        let plain = server.read(name);
        let _process = server.start();
        fails(server.run("vault seal"), reason);
        assert_eq!(server.read(name), plain);
    }
}

#[test]
fn a_passphrase_with_which_the_next_start_would_fail_is_refused() {
    let server = Server::new("[vault]\nunlock = \"file:secret\"");
    rustbalance_vault::file::create_new(&server.place.path("secret"), PASSPHRASE.as_bytes())
        .expect("the file is new");
    let _process = server.start();
    let plain = server.read("main.key");
    fails(server.vault("seal", "another"), "[vault] unlock");
    assert_eq!(server.read("main.key"), plain);
    succeeds(server.vault("seal", PASSPHRASE));
}
