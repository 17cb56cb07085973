//! The binary opens the files that releases have written, and refuses those of later versions.
//! `released/stored/README.md` says how the files were made. What a process does not show of them
//! (counters, digests, nonces, members, grants) is asserted by the unit tests that it names.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;

use kit::{Answer, Config, Json as _, NO_NETWORK, Place, Process, Value, assert_has, assert_lacks};
use nix::sched::CloneFlags;

use crate::common::{
    RUN, assert_line, configured, hello, isolate, listener_at, service, stop, with_input,
};

/// The address of `17311ff/keys/master.key`.
const MASTER: &str = "o43w5jdfm42ejejkaos7fqxuuvkpeba33xermthujrptdstjo7sj4wyd.onion";

/// The proxy through which `0.6.0/private` was served.
const PROXY: &str = "arti.channel.outbound_proxy = 'socks5://127.0.0.1:2'";

/// When the last fixture of a release was written, in seconds from 1970.
const WRITTEN_BY_FIRST_FOUR: i64 = 1_798_328_360;
const WRITTEN_BY_1D08E5AC: i64 = 1_798_769_020;
const WRITTEN_BY_0_4_0: i64 = 1_798_855_121;
const WRITTEN_BY_A7D1C0D3: i64 = 1_799_129_912;

/// Where arti keeps its guards.
const GUARDS: &str = "state/arti/state/state/guards.json";

/// A JSON file of version 2.
const LATER: &[u8] = b"{\"version\":2,\"more\":[]}\n";

fn fixture(name: &str) -> PathBuf {
    kit::repository().join("tests/no_network/released/stored").join(name)
}

/// Copies a fixture, with the modes that the release gave it; git does not keep them.
fn copy(place: &Place, from: &str, to: &str) {
    place.shell(&format!("cp -rT '{}' {to}; chmod -R u=rwX,go= {to}", fixture(from).display()));
}

/// Returns a place with the state directory of these fixtures, and the keys of 17311ff.
fn place(fixtures: &str, config: impl std::fmt::Display) -> Place {
    let place = configured(config);
    copy(&place, &format!("{fixtures}/state"), "state");
    copy(&place, "17311ff/keys", "keys");
    place
}

/// Returns the process of 17311ff with a dashboard and a second service, whose key is sealed.
fn single() -> Place {
    let tables =
        "vault = { unlock = 'wait', stored_periods = 2 }\nadmin.listen = '127.0.0.1:47811'";
    place(
        "17311ff/single",
        hello().with(tables).with(service("shop", "key = 'keys/recipient.key'")),
    )
}

/// Returns a node that gets its key from its cluster.
fn member(name: &str, port: u16) -> Config {
    let cluster =
        format!("[cluster]\nenabled = true\nname = '{name}'\nlisten = '127.0.0.1:{port}'");
    hello().with(cluster).service("key = 'cluster'")
}

/// Returns the node of 17311ff, which got credentials from its cluster.
fn node() -> Place {
    place("17311ff/node", member("node-b", 47822))
}

/// Gives the test an empty network: the files name loopback addresses of guards and nodes, at which
/// other programs of this machine may listen. Returns whether the test has to be skipped instead.
fn lacks_own_network() -> bool {
    !isolate(CloneFlags::CLONE_NEWNET)
}

/// Returns a command whose clock begins at this time, since arti forgets guards after some months.
fn command_at(place: &Place, seconds: i64, arguments: &str) -> Command {
    let now = kit::clock::wall().duration_since(std::time::UNIX_EPOCH).expect("it is after 1970");
    let mut command = place.command(arguments);
    command
        .env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketime.so.1")
        .env("FAKETIME", format!("{:+}", seconds - now.as_secs().cast_signed()))
        .envs([("FAKETIME_DISABLE_SHM", "1"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")]);
    command
}

/// Asserts that `check` finds nothing wrong with the files, and starts the process at this time.
fn start_at(place: &Place, seconds: i64) -> Process {
    assert_lacks(&place.run("check").warns(&[]), &["state/"]);
    Process::spawn(place, &mut command_at(place, seconds, RUN))
}

fn json(path: PathBuf) -> Value {
    kit::read(path).parse().expect("the file is JSON")
}

/// Returns the identities of the guards in arti's file.
fn guards(path: PathBuf) -> Vec<Value> {
    json(path)["default"]["guards"].list().iter().map(|guard| guard["id"].clone()).collect()
}

/// Asserts that `run` writes arti's `file` anew, with the guards that it had.
fn assert_guards_are_kept(place: &Place, file: &str, run: impl FnOnce()) {
    let theirs = guards(place.path(file));
    let their_file = std::fs::File::open(place.path(file)).expect("the fixture has the file");
    run();
    let links = their_file.metadata().expect("the file is open").nlink();
    assert_eq!(links, 0, "{file} is written anew");
    let ours = guards(place.path(file));
    assert!(!ours.is_empty() && ours == theirs, "{file}: {ours:?}");
}

#[test]
fn a_state_directory_of_each_release_has_its_address_and_its_guards() {
    if lacks_own_network() {
        return;
    }
    for (release, written_at) in [
        ("23b8155", WRITTEN_BY_FIRST_FOUR),
        ("17311ff", WRITTEN_BY_FIRST_FOUR),
        ("1d08e5ac", WRITTEN_BY_1D08E5AC),
    ] {
        let place = place(&format!("{release}/single"), hello());
        let told = json(fixture(release).join("single/told.json"));
        assert_guards_are_kept(&place, GUARDS, || {
            let process = start_at(&place, written_at);
            assert_eq!(process.main()["onion"], told["main"]["onion"], "{release}");
            stop(&process);
        });
    }
}

#[test]
fn a_probe_keeps_the_guards_of_a_release() {
    if lacks_own_network() {
        return;
    }
    let place = place("1d08e5ac/monitor", Config::bare());
    assert_guards_are_kept(&place, "state/probe/arti/state/state/guards.json", || {
        let line =
            format!("probe {MASTER} --standalone --json --timeout 1 --config rustbalance.toml");
        let probed = Answer::of(&mut command_at(&place, WRITTEN_BY_1D08E5AC, &line));
        let report: Value = probed.out.parse().unwrap_or_default();
        assert_eq!(report["failed_step"], "directory", "{probed:?}");
    });
}

/// The release was killed with open links. `connections` is what the kernel had listed of them.
#[test]
fn a_guard_is_dialled_from_the_port_that_a_release_has_stored() {
    if lacks_own_network() {
        return;
    }
    let (guard, address) = listener_at("127.32.127.1:5000");
    // Without a directory, a process dials only the fallback caches.
    let network = NO_NETWORK.replace("127.0.0.1:1", &address);
    let process =
        start_at(&place("1d08e5ac/single", Config::new().text(&network)), WRITTEN_BY_1D08E5AC);
    let (_, source) = process.wait_until("it dials the guard", 90, || guard.accept().ok());
    let ends = format!("{source} {address}");
    let theirs = kit::read(fixture("1d08e5ac/single/connections"));
    assert!(theirs.lines().any(|line| line == ends), "{ends}");
}

#[test]
fn stored_credentials_tokens_and_the_number_of_instances_of_a_release_hold() {
    if lacks_own_network() {
        return;
    }
    let place = single();
    // The address of the sealed key has to come from the state directory.
    place.remove("keys/recipient.key.address");
    let process = start_at(&place, WRITTEN_BY_FIRST_FOUR);
    let status = process.status();
    let shop = &status["services"][1];
    assert_eq!(shop["onion"], MASTER);
    assert_eq!(shop["vault"]["state"], "locked");
    assert_eq!(shop["vault"]["until"], "2026-12-26T23:40:00Z");
    assert_eq!(status["turbo_status"]["instances"], 2);
    assert_eq!(status["turbo_status"]["chosen_by"], "operator");
    assert_eq!(place.run("admin token").ok().trim(), "ReIx51L5Cs8mCc4G-fhF-y0gk0Wk7QyVJjopi5XRRc8");
}

#[test]
fn a_node_of_a_release_has_its_identity_and_credentials_and_looks_for_its_peer() {
    if lacks_own_network() {
        return;
    }
    let (peer, _) = listener_at("127.0.0.1:47821");
    let process = start_at(&node(), WRITTEN_BY_FIRST_FOUR);
    let main = process.main();
    assert_eq!(main["onion"], MASTER);
    assert_eq!(main["vault"]["kind"], "credentials");
    assert_eq!(main["vault"]["until"], "2026-12-27T03:24:00Z");
    let expected = "68beabc6af5b88ff89f1e5f635a4339d33fb1763a1b8d1a1da139fa34b424146";
    assert_eq!(process.ask("cluster identity"), expected);
    process.wait_until("it dials the other node", 90, || peer.accept().ok());
}

#[test]
fn a_node_whose_keys_a_release_kept_in_memory_has_its_address_and_waits_for_them() {
    if lacks_own_network() {
        return;
    }
    for (name, port) in [("founder", 47831), ("joiner", 47832)] {
        let process =
            start_at(&place(&format!("0.4.0/{name}"), member(name, port)), WRITTEN_BY_0_4_0);
        let main = process.main();
        assert_eq!(main["onion"], json(fixture("0.4.0/told.json"))["onion"], "{name}");
        assert_eq!(main["vault"]["state"], "locked", "{name}");
        assert_eq!(process.run("vault status --json").json()["main"]["key_on_disk"], "none");
    }
}

#[test]
fn keys_sealed_keys_and_credentials_of_a_release_open() {
    let place = single();
    for (arguments, said) in [
        ("keys/master.key", "format: tor"),
        ("keys/recipient.key --identity keys/identity", "format: tor"),
        ("keys/passphrase.key --passphrase-fd 0", "format: tor"),
        ("keys/master.periods", "periods: 20812 to 20814\nuntil: 2026-12-28T12:00:00Z"),
    ] {
        let show = place.command(format!("key show {arguments}"));
        let out = with_input(show, "public test passphrase\n").ok();
        assert!(out.starts_with(MASTER) && out.contains(said), "{arguments}: {out}");
    }
}

#[test]
fn the_clients_of_a_release_and_their_removals_hold() {
    if lacks_own_network() {
        return;
    }
    let with_proxy = hello().service("key = 'keys/master.key'").with(PROXY);
    for (fixtures, config) in [("9a7d4dd/private", hello()), ("0.6.0/private", with_proxy)] {
        let place = place(fixtures, config.service("clients.directory = 'clients'"));
        copy(&place, &format!("{fixtures}/clients"), "clients");
        let process = start_at(&place, WRITTEN_BY_FIRST_FOUR);
        process.ask("client add carol");
        let listed = process.ask("client list");
        assert_has(&listed, &["alice", "carol"]);
        assert_lacks(&listed, &["bob"]);
        let theirs = json(fixture(fixtures).join("state/clients-main.json"));
        let ours = json(process.state("clients-main.json"));
        for name in ["alice", "bob"] {
            assert_eq!(ours["entries"][name], theirs["entries"][name], "{fixtures}: {name}");
        }
    }
}

#[test]
fn the_modes_in_which_a_release_has_served_its_addresses_hold() {
    for (name, code, words) in [("main", 78, "was served anonymously"), ("direct", 0, "")] {
        let config = hello().single_onion().set("service.name", name);
        let place = place("9a7d4dd/private", config.service("clients.public = true"));
        // With counters, an address that the record lacks is refused.
        let counters = format!("state/revisions-{name}.json");
        copy(&place, "17311ff/single/state/revisions-main.json", &counters);
        place.run("check").fails(code, &[words]);
    }
}

#[test]
fn a_key_that_a_release_has_sealed_in_place_opens_and_its_address_stays_revealed() {
    if lacks_own_network() {
        return;
    }
    let place = place("a7d1c0d3/single", hello().set("vault.unlock", "wait"));
    let process = start_at(&place, WRITTEN_BY_A7D1C0D3);
    let main = process.main();
    assert_eq!(main["onion"], "dk2dlr5pwbfi54a2l4ychvxxnneuirmpn667b236irth2fu3dr7hdhqd.onion");
    assert_eq!(main["vault"]["state"], "locked");
    process.wait_for_log("this address was served in single onion mode", 90);
    with_input(process.command("vault unlock --passphrase-fd 0"), "a\n").ok();
    assert_eq!(process.main()["vault"]["state"], "open");
}

#[test]
fn an_address_that_a_release_has_served_privately_and_through_a_proxy_stays_so() {
    if lacks_own_network() {
        return;
    }
    let clients = "clients.directory = 'clients'";
    for (proxy, clients, code, said) in [
        (PROXY, clients, 0, ""),
        (PROXY, "", 78, "it had authorized clients"),
        ("", clients, 78, "it was served through a proxy"),
    ] {
        let config = hello().service("key = 'keys/master.key'").service(clients).with(proxy);
        let place = place("0.6.0/private", config);
        copy(&place, "0.6.0/private/clients", "clients");
        place.run("check").fails(code, &[said]);
    }
}

/// The kernel's settings after `tune apply` of 17311ff, and their originals.
const TUNED: [(&str, &str, &str); 2] = [
    ("root/proc/sys/net/core/somaxconn", "16384", "128"),
    ("root/proc/sys/net/ipv4/tcp_slow_start_after_idle", "0", "1"),
];

/// Returns a place with a machine's files in `root`, and the record of 17311ff in this directory.
fn tuned(directory: &str) -> Place {
    let place = Place::new();
    for (path, now, _) in TUNED {
        place.write(path, now);
    }
    place.write("root/proc/sys/kernel/random/boot_id", "one");
    place.directory(directory);
    copy(&place, "17311ff/tuning", directory);
    place
}

/// Runs `tune` on the machine in `root`.
fn tune(place: &Place, command: &str) -> Answer {
    Answer::of(place.command(["tune", command, "--root", "root"]).env_remove("STATE_DIRECTORY"))
}

#[test]
fn the_tuning_of_a_release_is_rolled_back() {
    let place = tuned("root/var/lib/rustbalance");
    assert_eq!(tune(&place, "rollback").warns(&[]), "");
    for (path, _, original) in TUNED {
        assert_eq!(place.read(path).trim(), original, "{path}");
    }
}

#[test]
fn a_tuning_record_of_a_later_version_is_refused_and_left() {
    for directory in ["root/var/lib/rustbalance", "root/var/lib/rustbalance.tune"] {
        let (place, file) = (tuned(directory), format!("{directory}/tuning.json"));
        place.write(&file, LATER);
        for command in ["plan", "verify", "apply", "rollback"] {
            let words = format!("{file}: it has version 2");
            changes_no_file(&place, || tune(&place, command).fails(1, &[&words]));
        }
    }
}

/// Asserts that the same files have the same bytes after `work`, and returns its result.
fn changes_no_file<T>(place: &Place, work: impl FnOnce() -> T) -> T {
    let files = || place.shell("find . -type f -exec sha256sum {} + | sort");
    let (before, result) = (files(), work());
    assert_eq!(files(), before);
    result
}

/// Gives a file this content. Asserts that `check` and `run` refuse it with a line that has all of
/// `words`, and change no file.
fn assert_refused(place: &Place, file: &str, content: &[u8], words: &[&str]) {
    place.write(file, content);
    for command in ["check", "run"] {
        assert_line(&changes_no_file(place, || place.run(command).fails(78, &[])), words);
    }
}

#[test]
fn each_file_of_a_later_version_is_refused_by_name_and_left() {
    if lacks_own_network() {
        return;
    }
    let credentials = b"rustbalance credentials\n\0\0\0\x02 and more";
    // In Base64: `age-encryption.org/v2`, a line feed, and the beginning of a stanza.
    let armored = b"-----BEGIN AGE ENCRYPTED FILE-----\n\
            YWdlLWVuY3J5cHRpb24ub3JnL3YyCi0+IFgyNTUxOSBBQUFBQUFBQUFBQUFBQUFB\n";
    for (place, file, content) in [
        (single(), "state/revisions-main.json", LATER),
        (single(), "state/published-shop.json", LATER),
        (single(), "state/turbo.json", LATER),
        (single(), "state/credentials-shop", credentials),
        (single(), "keys/recipient.key", b"age-encryption.org/v2\n-> more\n"),
        (single(), "keys/recipient.key", armored),
        (node(), "state/cluster.json", LATER),
        (node(), "state/published.json", LATER),
        (node(), "state/main.periods", credentials),
    ] {
        assert_refused(&place, file, content, &[file, "version 2"]);
    }
    assert_refused(&single(), "state/format", b"2\n", &["state has format 2"]);
}

#[test]
fn check_refuses_the_damaged_files_that_run_refuses() {
    if lacks_own_network() {
        return;
    }
    for (place, file) in [
        (single(), "state/main.key"),
        (single(), "state/revisions-shop.json"),
        (single(), GUARDS),
        (single(), "state/arti/state/state/vanguards.json"),
        (node(), "state/node.key"),
        (node(), "state/main.periods"),
    ] {
        assert_refused(&place, file, b"{", &[file]);
    }
}

#[test]
fn check_warns_of_the_damaged_files_that_run_starts_without() {
    if lacks_own_network() {
        return;
    }
    let of_single =
        "published-main.json turbo.json address-shop credentials-shop admin.token metrics.token";
    for (place, names) in [(single(), of_single), (node(), "cluster.json published.json")] {
        for name in names.split(' ') {
            place.write(&format!("state/{name}"), "{");
        }
        let warnings = changes_no_file(&place, || place.run("check").warns(&[]));
        names.split(' ').for_each(|name| assert_line(&warnings, &[": warning: ", name]));
        Process::start(&place);
    }
}
