//! `vault seal` on one machine.

use std::io::Read as _;

use kit::{Process, Signal, assert_has, assert_lacks, echo, echoes, free_address};

use super::{DiskFault, PASSPHRASE, Server, fails};
use crate::common::{RUN, configured, connect, hello, service, under, with_input};
use crate::process::number_of;

#[test]
fn a_running_service_is_sealed_once_its_disk_allows_and_starts_locked() {
    let mut server = Server::start(hello());
    let (onion, plain) = (server.main()["onion"].take(), server.stored("main.key"));
    for fault in [DiskFault::Full, DiskFault::ReadOnly] {
        server.with_fault(fault, || fails(server.vault("seal", PASSPHRASE), "NOT SEALED: cannot"));
        assert!(server.stored("main.key") == plain && server.stored("main.key.sealing").is_none());
        fails(server.run("vault lock"), "no key is sealed");
    }
    fails(server.vault("seal", "two\nlines"), "several lines");
    fails(server.vault("seal", "1234567"), "fewer than 8 characters");
    assert_eq!(server.keys()["key_on_disk"], "plain");

    // A link under the temporary name is replaced, and not followed.
    server.place.link(server.place.write("other", "kept"), "state/main.key.sealing");
    let mut old_file = std::fs::File::open(server.state("main.key")).expect("the key is plain");
    let first = server.vault("seal", PASSPHRASE).warns(&["backups"]);
    assert!(server.place.bytes("state/main.key").starts_with(b"age-encryption.org"));
    assert_eq!(server.place.read("other"), "kept");
    let mut old_bytes = Vec::new();
    old_file.read_to_end(&mut old_bytes).expect("the file is open");
    assert_eq!(old_bytes, [0; 96]);
    server.signal(Signal::SIGHUP);
    fails(server.vault("seal", "another"), "no passphrase was changed");
    // The process knows only its own files, so it promises nothing about the machine.
    for said in [first, server.vault("seal", PASSPHRASE).warns(&[])] {
        assert_lacks(&said, &["this machine"]);
        assert_has(&said, &["still plain: in tor's HiddenServiceDir"]);
    }
    assert_eq!(server.keys()["state"], "open");

    server.restart();
    assert_eq!(server.main()["onion"], onion);
    assert_eq!(server.keys()["state"], "locked");
    assert_eq!(server.vault("unlock", PASSPHRASE).ok(), "main: open\n");
}

#[test]
fn a_file_of_tor_and_a_link_are_not_sealed() {
    let script = "cd state; \"$0\" key new hs_ed25519_secret_key; ln -s hs_ed25519_secret_key link
        cp link ~/plain";
    for (name, reason) in [("hs_ed25519_secret_key", "tor's own file"), ("link", "is a link")] {
        let server =
            Server::start_after(hello().set("service.key", format!("state/{name}")), script);
        fails(server.run("vault seal"), reason);
        assert_eq!(server.stored(name), Some(server.place.bytes("plain")));
    }
}

#[test]
fn a_plain_copy_beside_the_sealed_key_is_named() {
    let script = "\"$0\" key new state/other.key; cp -p state/other.key state/main.key";
    let server = Server::start_after(hello().set("service.key", "state/other.key"), script);
    fails(server.vault("seal", PASSPHRASE), "main.key still has plain keys");
    assert_eq!(server.keys()["key_on_disk"], "plain");
    server.place.remove("state/main.key");
    assert_has(&server.ask("vault status"), &[" sealed "]);
}

#[test]
fn a_passphrase_with_which_the_next_start_would_fail_is_refused() {
    let script = format!("umask 077; printf '{PASSPHRASE}' > secret");
    let server = Server::start_after(hello().set("vault.unlock", "file:secret"), &script);
    let plain = server.stored("main.key");
    fails(server.vault("seal", "another horse"), "[vault] unlock");
    assert_eq!(server.stored("main.key"), plain);
    server.vault("seal", PASSPHRASE).ok();
}

#[test]
fn sealing_holds_the_memory_of_one_scrypt_and_returns_it() {
    let server = Server::start(hello());
    let mib = |name| number_of(&server.proc("status"), name) >> 10;
    let (peak, held) = (mib("VmHWM:"), mib("RssAnon:"));
    server.vault("seal", PASSPHRASE).ok();
    assert!(mib("VmHWM:") < peak + 384, "from {peak} MiB to {}", mib("VmHWM:"));
    assert!(mib("RssAnon:") < held + 128, "from {held} MiB to {}", mib("RssAnon:"));
}

#[test]
fn without_memory_for_scrypt_sealing_is_refused_and_the_stream_goes_on() {
    let front = free_address();
    let place = configured(hello().backends([echo()]).listen(front));
    let limited = format!("prlimit --data={}", 280 << 20);
    let process = Process::spawn(&place, &mut under(&place, limited, RUN));
    let mut client = process.wait_until("the process listens", 90, || connect(front));
    assert!(echoes(&mut client, 1));

    let plain = place.bytes("state/main.key");
    let sealed = with_input(process.command("vault seal --passphrase-fd 0"), PASSPHRASE);
    fails(sealed, "needs 288 MiB of free memory");
    assert_eq!(place.bytes("state/main.key"), plain);
    assert!(echoes(&mut client, 1), "the stream goes on");
}

#[test]
fn a_new_key_beside_a_sealed_one_is_named_or_sealed() {
    let server = Server::start(hello());
    server.vault("seal", PASSPHRASE).ok();
    let config = || hello().with(service("shop", ""));
    server.place.configure(config());
    assert_eq!(server.run("reload").code, 0);
    assert_has(&server.ask("vault status"), &["shop: its key is NOT SEALED"]);
    fails(server.vault("seal", "another horse"), "nothing was sealed");

    server.place.write_private("secret", PASSPHRASE);
    server.place.configure(config().set("vault.unlock", "file:secret").with(service("blog", "")));
    assert_eq!(server.run("reload").code, 0);
    assert!(server.place.bytes("state/blog.key").starts_with(b"age-encryption.org"));
    assert!(server.stored("blog.key.address").is_some());

    fails(server.run("vault wipe --yes"), "shop.key is NOT SEALED");
    let is_left = ["main.key", "blog.key", "shop.key"].map(|name| server.stored(name).is_some());
    assert_eq!(is_left, [false, false, true]);
}
