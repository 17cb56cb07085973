//! Sealed keys before and without Tor: a first start that cannot open them, commands that refuse
//! them, a disk that is full while they are written.

use std::process::Stdio;

use super::{NO_NETWORK, Place, Process, RUN, answer, with_mounts};

/// Run the binary here, with a passphrase on its standard input.
fn with_passphrase(place: &Place, arguments: &[&str]) {
    use std::io::Write as _;
    let mut command = place.command(&[arguments, &["--passphrase-fd", "0"]].concat());
    let mut child = command.stdin(Stdio::piped()).spawn().expect("the binary was built");
    let mut input = child.stdin.take().expect("it is piped");
    input.write_all(b"correct horse\n").expect("it reads");
    drop(input);
    assert!(child.wait().expect("it is our child").success(), "{arguments:?}");
}

/// A place with a sealed key, which waits for the operator. Returns its address.
fn place() -> (Place, String) {
    let place = Place::new();
    let made = place.rustbalance(&["key", "new", "plain.key"]);
    assert_eq!(made.code, 0, "{}", made.err);
    with_passphrase(&place, &["key", "seal", "plain.key", "sealed.key"]);
    std::fs::remove_file(place.path("plain.key")).expect("it is there");
    place.configure(&format!(
        "state_dir = \"state\"\n[vault]\nunlock = \"wait\"\n[[service]]\nname = \"main\"\n\
         key = \"sealed.key\"\n[[service.port]]\nvirtual = 80\nhello = true\n{NO_NETWORK}"
    ));
    (place, made.out.trim().to_owned())
}

#[test]
fn key_seal_refuses_a_short_passphrase_and_writes_nothing() {
    let place = Place::new();
    assert_eq!(place.rustbalance(&["key", "new", "plain.key"]).code, 0);
    std::fs::write(place.path("passphrase"), "1234567\n").expect("there is room");
    let passphrase = std::fs::File::open(place.path("passphrase")).expect("it is there");
    let seal = ["key", "seal", "plain.key", "sealed.key", "--passphrase-fd", "0"];
    let refused = answer(place.command(&seal).stdin(passphrase));
    assert!(refused.code == 1 && refused.err.contains("fewer than 8 characters"), "{refused:?}");
    assert!(!place.path("sealed.key").exists() && !place.path("sealed.key.address").exists());
}

#[test]
fn a_first_start_that_cannot_open_the_key_waits_if_the_address_is_beside_it() {
    let (place, onion) = place();
    {
        let process = Process::start(&place);
        let service = process.status().expect("it answers")["services"][0].clone();
        assert_eq!(service["onion"], onion.as_str());
        assert_eq!(service["vault"]["state"], "locked");
    }
    std::fs::remove_dir_all(place.path("state")).expect("it was made");
    std::fs::remove_file(place.path("sealed.key.address")).expect("`key seal` has made it");
    let refused = place.rustbalance(&RUN);
    assert_eq!(refused.code, 78, "{}", refused.err);
    assert!(refused.err.contains("sealed.key.address"), "{}", refused.err);
    assert!(!place.path("state/main.key").exists(), "no other key is made");
}

#[test]
fn a_locked_key_does_not_keep_systemd_waiting() {
    let (place, _) = place();
    let manager = super::UnixDatagram::bind(place.path("notify")).expect("the name is free");
    manager.set_nonblocking(true).expect("the socket is open");
    let mut command = place.command(&RUN);
    command.env("NOTIFY_SOCKET", place.path("notify"));
    Process::spawn(&place, command).wait_for("the start is over", |_| {
        let mut message = [0; 4096];
        let length = manager.recv(&mut message).ok()?;
        String::from_utf8_lossy(&message[..length]).find("READY=1")
    });
}

/// Proves that a stack of other programs is not made with a new address where the key is closed.
#[test]
fn no_new_address_is_made_where_a_key_is_sealed() {
    let (place, _) = place();
    let refused = place.rustbalance(&["ctor", "generate", "--config", "rustbalance.toml", "out"]);
    assert_eq!(refused.code, 78, "{}", refused.err);
    assert!(refused.err.contains("is sealed"), "{}", refused.err);
    assert!(!place.path("out").exists());
}

#[test]
fn a_full_disk_leaves_no_part_of_a_file() {
    let place = Place::new();
    assert_eq!(place.rustbalance(&["key", "new", "main.key"]).code, 0);
    std::fs::create_dir(place.path("mount")).expect("the directory is ours");
    let script = "mount -t tmpfs -o size=64k,mode=700 none mount
        if \"$0\" \"$@\"; then exit 99; fi
        ls -A mount; exit 0";
    let derive = ["key", "derive", "main.key", "mount/main.periods", "--periods", "100"];
    let said = answer(&mut with_mounts(&place, script, &derive));
    assert_eq!((said.code, said.out.as_str()), (0, ""), "{said:?}");
    assert!(said.err.contains("No space left on device"), "{said:?}");
}
