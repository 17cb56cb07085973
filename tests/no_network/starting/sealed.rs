//! Sealed keys before and without Tor: a first start that cannot open them, commands that refuse
//! them, a disk that is full while they are written.

use std::os::unix::net::UnixDatagram;

use kit::{Answer, Place, Process};

use crate::common::{RECIPIENT, RUN, assert_only_says, configured, hello, unshared, with_input};
use crate::process::notification;

const WITH_PASSPHRASE: &str = "key seal plain.key sealed.key --passphrase-fd 0";

/// Returns a place with `plain.key` and its address. The service waits for `sealed.key`.
fn place() -> (Place, String) {
    let place = configured(hello().set("vault.unlock", "wait").set("service.key", "sealed.key"));
    let onion = place.new_key("plain.key");
    (place, onion)
}

/// Returns a place whose only key is sealed.
fn sealed_place() -> Place {
    let (place, _) = place();
    place.rustbalance(format!("key seal plain.key sealed.key --recipient {RECIPIENT}")).ok();
    place.remove("plain.key");
    place
}

#[test]
fn key_seal_refuses_a_short_passphrase_and_writes_nothing() {
    let (place, _) = place();
    with_input(place.command(WITH_PASSPHRASE), "1234567\n").fails(1, &["fewer than 8 characters"]);
    assert!(!place.has("sealed.key") && !place.has("sealed.key.address"));
}

#[test]
fn a_first_start_that_cannot_open_the_key_waits_if_the_address_is_beside_it() {
    let (place, onion) = place();
    with_input(place.command(WITH_PASSPHRASE), "correct horse\n").ok();
    place.remove("plain.key");
    let main = Process::start(&place).main();
    assert!(main["onion"] == onion && main["vault"]["state"] == "locked", "{main:#}");
    place.shell("rm -r state sealed.key.address");
    place.run("run").fails(78, &["sealed.key.address"]);
    assert!(!place.has("state/main.key"), "no other key is made");
}

#[test]
fn a_locked_key_does_not_keep_systemd_waiting() {
    let place = sealed_place();
    let manager = UnixDatagram::bind(place.path("notify")).expect("the name is free");
    let process =
        Process::spawn(&place, place.command(RUN).env("NOTIFY_SOCKET", place.path("notify")));
    process.wait_until("the start is over", 30, || notification(&manager).contains("READY=1"));
}

/// Proves that a stack of other programs is not made with a new address where the key is closed.
#[test]
fn no_new_address_is_made_where_a_key_is_sealed() {
    let place = sealed_place();
    place.run("ctor generate out").fails(78, &["is sealed"]);
    assert!(!place.has("out"));
}

#[test]
fn a_full_disk_leaves_no_part_of_a_file() {
    let (place, _) = place();
    let script = "mkdir mount; mount -t tmpfs -o size=64k,mode=700 none mount
        if \"$0\" \"$@\"; then exit 99; fi
        ls -A mount; exit 0";
    let derive = "key derive plain.key mount/main.periods --periods 100";
    let said = Answer::of(&mut unshared(&place, "--mount", script, derive));
    assert_only_says(said, 0, &["No space left on device"]);
}
