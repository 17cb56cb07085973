//! `key import` of a `HiddenServiceDir`, and of a key as tor's control port prints it.

use std::os::unix::fs::MetadataExt as _;

use kit::{Answer, Place, assert_lacks};

use super::{CLIENT, place};
use crate::common::{hello, with_input};

/// tor's key.
const KEY: &str = "site/hs_ed25519_secret_key";

/// Asserts that the import of `site` fails, says this, and leaves nothing.
#[track_caller]
fn assert_refused(place: &Place, words: &str) {
    place.rustbalance("key import site copy/master.key").fails(1, &[words]);
    assert!(!place.has("copy"), "{words}");
}

#[test]
fn a_private_services_copy_has_its_clients_and_is_not_served_to_everybody() {
    let place = place();
    let import = |file| place.rustbalance(["key", "import", "site", file]);
    let hostname = place.read("site/hostname");
    let said = import("public/master.key");
    assert_eq!(place.read("site/hostname"), hostname, "scripts go on reading tor's file");
    assert_eq!((&said.out, &*said.err), (&hostname, ""));
    assert!(!place.has("public/authorized_clients"));

    place.write("site/authorized_clients/one.auth", CLIENT);
    import("copy/master.key").warns(&["[service.clients]"]);
    assert!(place.bytes("copy/master.key") == place.bytes(KEY), "the import changed the key");
    assert_eq!(place.read("copy/authorized_clients/one.auth"), CLIENT);
    place.configure(hello().set("service.key", "copy/master.key"));
    place.run("check").fails(78, &["one.auth"]);

    assert_eq!(import("copy/master.key").ok(), hostname);
    place.new_key("copy/other.key");
    import("copy/other.key").fails(1, &["not overwritten"]);
    import("copy/b.key").fails(1, &["of its own"]);
    // This copy was made while the service was public.
    import("public/master.key").fails(1, &["differ from tor's"]);
    assert!(place.has("copy/authorized_clients/one.auth") && !place.has("copy/b.key"));
}

#[test]
fn root_copies_the_directory_of_tors_user_and_no_key_of_another() {
    if kit::lacks_root("giving a file to another user") {
        return;
    }
    let place = place();
    place.shell("chown 54321 site");
    assert_refused(&place, "another owner");
    place.shell(&format!("chown 54321 {KEY}"));
    place.rustbalance(["key", "import", KEY, "master.key"]).fails(1, &["give its directory"]);
    let onion = place.rustbalance("key import site copy/master.key").ok();
    assert_eq!(onion, place.read("site/hostname"));
    assert_eq!(
        [place.metadata("copy/master.key").uid(), place.mode("copy/master.key")],
        [0, 0o600]
    );
}

#[test]
fn a_directory_that_is_not_as_tor_leaves_it_is_refused() {
    let place = place();
    for (script, words) in [
        ("chmod 770 .", "chmod 700"),
        ("chmod 750 .; chmod 640 $key", "chmod 600"),
        ("chmod 600 $key; ln -s ../$key $client", "one.auth\": this is no line"),
        ("rm $client; mkdir -m 700 $client", "not a regular file"),
        (&format!("echo {}.onion > hostname", "a".repeat(56)), "the address of the key"),
        ("mv $key private_key", "version 2"),
    ] {
        let names = "key=hs_ed25519_secret_key client=authorized_clients/one.auth";
        place.shell(&format!("cd site; {names}; {script}"));
        assert_refused(&place, words);
    }
}

/// Imports a file with `text` to `file`, and asserts that the key's `blob` is not printed.
fn import_reply(place: &Place, text: &str, file: &str, blob: &str) -> Answer {
    place.write_private("reply", text);
    let said = place.rustbalance(["key", "import", "reply", file]);
    assert_lacks(&format!("{said:?}"), &[&blob[..20]]);
    said
}

#[test]
fn a_key_of_the_control_port_is_read_from_a_file_or_standard_input_and_never_shown() {
    let place = place();
    let key = place.bytes(KEY);
    let blob = data_encoding::BASE64.encode(&key[32..]);
    for (text, file) in [
        (format!("ED25519-V3:{blob}"), "a.key"),
        (format!("\u{feff}ed25519-v3:{}\r\n", blob.trim_end_matches('=')), "b.key"),
        (format!("250-ServiceID=x\r\n250-PrivateKey=ED25519-V3:{blob}\r\n250 OK\r\n"), "c.key"),
    ] {
        import_reply(&place, &text, file, &blob).ok();
        assert!(place.bytes(file) == key, "{file}");
    }
    let piped = with_input(place.command("key import - d.key"), place.read("reply"));
    assert_eq!(piped.ok(), place.read("site/hostname"));

    for (text, words) in [
        (format!("ED25519-V3:{}", &blob[..80]), "64 bytes"),
        (format!("ED25519-V3:{blob}\n").repeat(2), "several"),
        (format!("ED25519-V3:{}==", "A".repeat(86)), "scalar"),
    ] {
        import_reply(&place, &text, "e.key", &blob).fails(1, &[words]);
    }
    let as_argument = place.rustbalance(format!("key import ED25519-V3:{blob} e.key"));
    assert_lacks(&as_argument.fails(1, &["standard input"]), &[&blob[..20]]);
    assert!(!place.has("e.key"));
}
