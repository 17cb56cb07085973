//! `vault seal` on one machine.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use nix::sys::signal::Signal;
use support::running::Process;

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
    fails(server.vault("seal", "1234567"), "fewer than 8 characters");
    assert_eq!(server.keys()["key_on_disk"], "plain");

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
    // The process knows only its own files, so it promises nothing about the machine.
    for said in [answer, server.vault("seal", PASSPHRASE)] {
        assert!(said.code == 0 && !said.err.contains("this machine"), "{said:?}");
        assert!(said.err.contains("still plain: in tor's HiddenServiceDir"), "{said:?}");
    }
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
fn a_plain_copy_beside_the_sealed_key_is_named() {
    let server = Server::new("key = \"state/other.key\"");
    succeeds(server.place.rustbalance(&["key", "new", "state/other.key"]));
    let copy = server.place.path("state/main.key");
    std::fs::copy(server.place.path("state/other.key"), &copy).expect("there is room");
    let _process = server.start();
    fails(server.vault("seal", PASSPHRASE), "main.key still has plain keys");
    assert_eq!(server.keys()["key_on_disk"], "plain");
    std::fs::remove_file(copy).expect("it is there");
    assert!(succeeds(server.run("vault status")).contains(" sealed "));
}

#[test]
fn a_passphrase_with_which_the_next_start_would_fail_is_refused() {
    let server = Server::new("[vault]\nunlock = \"file:secret\"");
    rustbalance_vault::file::create_new(&server.place.path("secret"), PASSPHRASE.as_bytes())
        .expect("the file is new");
    let _process = server.start();
    let plain = server.read("main.key");
    fails(server.vault("seal", "another horse"), "[vault] unlock");
    assert_eq!(server.read("main.key"), plain);
    succeeds(server.vault("seal", PASSPHRASE));
}

#[test]
fn sealing_holds_the_memory_of_one_scrypt_and_returns_it() {
    let server = Server::new("");
    let process = server.start();
    let mib = |name: &str| -> u64 {
        let status = process.proc("status");
        let kib = status.lines().find_map(|line| line.strip_prefix(name)?.strip_suffix("kB"));
        kib.expect("the kernel reports it").trim().parse::<u64>().expect("a number") >> 10
    };
    let (peak, held) = (mib("VmHWM:"), mib("RssAnon:"));
    succeeds(server.vault("seal", PASSPHRASE));
    assert!(mib("VmHWM:") < peak + 384, "from {peak} MiB to {}", mib("VmHWM:"));
    assert!(mib("RssAnon:") < held + 128, "from {held} MiB to {}", mib("RssAnon:"));
}

#[test]
fn without_memory_for_scrypt_sealing_is_refused_and_the_stream_goes_on() {
    let backend = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let front = support::free_address();
    let server = Server::new(&format!("[[listen]]\naddress = \"{front}\"\nvirtual = 80"));
    let config = std::fs::read_to_string(server.place.path("rustbalance.toml"));
    let backends = format!("backends = [\"{}\"]", backend.local_addr().expect("it is bound"));
    server.place.configure(&config.expect("it was written").replace("hello = true", &backends));
    let mut command = Command::new("prlimit");
    command.args([&format!("--data={}", 280 << 20), support::binary()]);
    command.args(["run", "--config", "rustbalance.toml"]).current_dir(server.place.path(""));
    let mut process = Process::spawn(&server.place, command);
    let mut client = process.wait_for("it listens", |_| TcpStream::connect(front).ok());
    client.write_all(b"x").expect("the stream is open");
    // A connection that only tries the backend has no byte.
    let mut connections = backend.incoming().map(|connection| connection.expect("it listens"));
    let served =
        connections.find(|connection| connection.peek(&mut [0]).is_ok_and(|bytes| bytes == 1));
    let mut served = served.expect("the stream arrives");

    let plain = server.read("main.key");
    fails(server.vault("seal", PASSPHRASE), "needs 288 MiB of free memory");
    assert_eq!(server.read("main.key"), plain);
    client.write_all(b"x").expect("the stream is open");
    served.read_exact(&mut [0; 2]).expect("the stream goes on");
}
