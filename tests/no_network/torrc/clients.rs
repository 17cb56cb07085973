//! Files `NAME.auth`: `import torrc`, `key import` and `check` read them alike, and the installed
//! tor says which of them it loads.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

use kit::{Answer, Place, Process, Program, assert_has, assert_lacks};

use super::{CLIENT, SERVICE, follow, import, place};
use crate::common::hello;

/// The key in [`CLIENT`].
const KEY: &str = "QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA";

/// Returns how many files of `site/authorized_clients` tor loads. This tor opens no socket.
fn loaded_by_tor(place: &Place) -> usize {
    let options = "DataDirectory data\nDisableNetwork 1\nSocksPort 0\nLog info stdout\n\
                   GeoIPFile none\nGeoIPv6File none\n";
    place.write("defaults", options);
    place.write("torrc", SERVICE);
    let mut tor = Command::new("tor");
    place.enter(&mut tor).args(["--defaults-torrc", "defaults", "-f", "torrc"]);
    tor.args(["--__OwningControllerProcess", &std::process::id().to_string()]);
    let tor = Process::of(Program::start(&mut tor), place);
    tor.wait_for_log("Bootstrapped 0%", 90);
    tor.logged("Loaded a client authorization key file")
}

/// Checks a service that reads tor's own directory.
fn check_in_place(place: &Place) -> Answer {
    place.configure(hello().service("clients.directory = 'site/authorized_clients'"));
    place.run("check")
}

/// Imports `site` and its key. Returns the warnings, and the contents of the clients' copies.
fn migrate(place: &Place) -> (String, Vec<String>) {
    check_in_place(place).ok();
    let said = import(place, SERVICE);
    follow(place, &said.out).ok();
    let copies = place.path("etc/site/authorized_clients").read_dir().expect("the import made it");
    let copies = copies.map(|entry| std::fs::read_to_string(entry?.path()));
    (said.warns(&[]), copies.collect::<Result<_, _>>().expect("the copies are readable"))
}

#[test]
fn every_file_that_tor_loads_is_read_with_its_key() {
    let place = place();
    let (front, back) = KEY.split_at(20);
    let texts = [
        format!("descriptor:x25519:{KEY}"),
        format!("descriptor:x25519: {KEY}\n"),
        format!("\n\t descriptor : x25519\t:\n{KEY} \x0b\x0c\n\n"),
        format!("descriptor:x25519:{}{back}\r\n", front.to_lowercase()),
        format!("descriptor:x25519:{front}\r{back}\r"),
        format!("descriptor:x25519:{}P\n", &KEY[..51]),
        format!("descriptor:x25519:{KEY}\n\0the rest: unread"),
        format!("descriptor:x25519:{KEY}{}", "\n".repeat(2000)),
    ];
    for (number, text) in texts.iter().enumerate() {
        place.write(&format!("site/authorized_clients/{number}.auth"), text);
    }
    let names = [&b"Jos\xe9.auth"[..], "Jos\u{e9} M.auth".as_bytes(), b"a\tb.auth", b".a.auth"];
    for name in names {
        let path = place.path("site/authorized_clients").join(OsStr::from_bytes(name));
        kit::write(path, CLIENT);
    }
    place.write("site/authorized_clients/notes.txt", "no key");
    let count = texts.len() + names.len();
    assert_eq!(loaded_by_tor(&place), count);
    assert_eq!(migrate(&place), (String::new(), vec![CLIENT.to_owned(); count]));
}

#[test]
fn a_client_that_tor_does_not_load_and_we_admit_is_named() {
    let place = place();
    let files = [("marked", &format!("\u{feff}{CLIENT}")[..]), ("bare", KEY), ("", CLIENT)];
    for (name, text) in files {
        place.write(&format!("site/authorized_clients/{name}.auth"), text);
    }
    assert_eq!(loaded_by_tor(&place), 0);
    let (warnings, copies) = migrate(&place);
    assert_eq!(copies, [CLIENT; 3]);
    for (name, _) in files {
        assert_has(&warnings, &[&format!("/{name}.auth: tor ignores this file")]);
    }
}

#[test]
fn every_command_names_the_same_cause_for_a_file_that_tor_skips() {
    let for_tor = place();
    let place = place();
    let line = CLIENT.trim_end();
    let files = [
        (" \n".to_owned(), "there is no key"),
        (CLIENT.chars().flat_map(|character| [character, '\0']).collect(), "UTF-16"),
        (CLIENT.repeat(2), "several keys"),
        (format!("# Alice\n{CLIENT}"), "the text before the key"),
        (CLIENT.replace("descriptor", "Descriptor"), "in lower case"),
        (format!("{line} # Alice\n"), "text follows the key"),
        (format!("{line}====\n"), "padding"),
        (CLIENT.replace("QUQ", "QU0"), "character 3 of the key"),
        (line[..line.len() - 1].to_owned(), "the key has 51 characters"),
        (format!("{}:{CLIENT}", "a".repeat(56)), "private key"),
    ];
    for (number, (text, cause)) in files.iter().enumerate() {
        for_tor.write(&format!("site/authorized_clients/{number}.auth"), text);
        place.write("site/authorized_clients/alice.auth", text);
        let copied = place.rustbalance("key import site copy/master.key");
        for (said, code) in
            [(import(&place, SERVICE), 78), (copied, 1), (check_in_place(&place), 78)]
        {
            assert_lacks(&said.fails(code, &["alice.auth", cause]), &[&KEY[4..40]]);
        }
    }
    assert_eq!(loaded_by_tor(&for_tor), 0);
}
