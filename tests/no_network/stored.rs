//! The binary opens the files that releases have written, and refuses those of later versions.
//! `stored/README.md` says how the files were made. What a process does not show of them (counters,
//! digests, nonces, members, grants) is asserted by the unit tests that the README names.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use rustbalance_types::clock;
use serde_json::Value;
use support::program::{Answer, NO_NETWORK, Place};
use support::running::Process;

/// The address of `17311ff/keys/master.key`.
const MASTER: &str = "o43w5jdfm42ejejkaos7fqxuuvkpeba33xermthujrptdstjo7sj4wyd.onion";

/// The port of every service.
const PORT: &str = "[[service.port]]\nvirtual = 80\nhello = true";

/// The proxy through which `0.6.0/private` was served.
const PROXY: &str = "[arti.channel]\noutbound_proxy = \"socks5://127.0.0.1:2\"";

/// When the last fixture of the first four releases was written, in seconds from 1970.
const WRITTEN_AT_SECONDS: i128 = 1_798_328_360;

/// The same for 1d08e5ac.
const WRITTEN_BY_1D08E5AC_AT_SECONDS: i128 = 1_798_769_020;

/// The same for 0.4.0.
const WRITTEN_BY_0_4_0_AT_SECONDS: i128 = 1_798_855_121;

/// The same for a7d1c0d3.
const WRITTEN_BY_A7D1C0D3_AT_SECONDS: i128 = 1_799_129_912;

/// Where arti keeps its guards.
const GUARDS: &str = "state/arti/state/state/guards.json";

/// A JSON file of version 2.
const LATER: &[u8] = b"{\"version\":2,\"more\":[]}\n";

/// A file or directory of the fixtures.
fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/no_network/released/stored").join(name)
}

/// Copy a file or a tree, with the modes that the release gave it; git does not keep them.
fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        std::fs::create_dir_all(to).expect("the place is ours");
        for entry in std::fs::read_dir(from).expect("it is there") {
            let name = entry.expect("it is there").file_name();
            copy(&from.join(&name), &to.join(&name));
        }
    } else {
        std::fs::copy(from, to).expect("it is there");
    }
    let mode = Permissions::from_mode(if from.is_dir() { 0o700 } else { 0o600 });
    std::fs::set_permissions(to, mode).expect("it is ours");
}

/// Every file below a directory, with its bytes.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(directory).expect("it is there") {
        let path = entry.expect("it is there").path();
        if path.is_dir() {
            all.extend(files(&path))
        } else {
            all.extend([(path.clone(), std::fs::read(path).expect("it is ours"))])
        }
    }
    all
}

/// A place with the state directory of these fixtures, the keys of 17311ff, and these tables.
fn place(fixtures: &str, tables: &str) -> Place {
    let place = Place::new();
    copy(&fixture(fixtures).join("state"), &place.path("state"));
    copy(&fixture("17311ff/keys"), &place.path("keys"));
    place.configure(&format!(
        "state_dir = \"state\"\n[turbo]\ninstances = 1\n{tables}\n{NO_NETWORK}"
    ));
    place
}

/// The process of 17311ff with a dashboard and a second service, whose key is sealed.
fn single() -> Place {
    let tables = format!(
        "[vault]\nunlock = \"wait\"\nstored_periods = 2\n[admin]\nlisten = \"127.0.0.1:47811\"\n\
         [[service]]\nname = \"main\"\n{PORT}\n\
         [[service]]\nname = \"shop\"\nkey = \"keys/recipient.key\"\n{PORT}"
    );
    place("17311ff/single", &tables)
}

/// The node of 17311ff, which got credentials from its cluster.
fn node() -> Place {
    let tables = format!(
        "[cluster]\nenabled = true\nname = \"node-b\"\nlisten = \"127.0.0.1:47822\"\n\
         [[service]]\nname = \"main\"\nkey = \"cluster\"\n{PORT}"
    );
    place("17311ff/node", &tables)
}

/// Run a test in a thread with an empty network, which its children have too: the files name
/// loopback addresses of guards and nodes, at which other programs of this machine may listen.
fn in_a_namespace(test: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            if let Err(refused) = unshare(CloneFlags::CLONE_NEWNET) {
                return rustbalance_lab::skipped(format!("no namespaces: {refused}"));
            }
            let up = Command::new("ip").args(["link", "set", "lo", "up"]).status();
            assert!(up.expect("there is ip").success());
            test();
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

/// `check` or `run`, to its end.
fn configured(place: &Place, command: &str) -> Answer {
    place.rustbalance(&[command, "--config", "rustbalance.toml"])
}

/// A command whose clock begins at this time, since arti forgets guards after some months.
fn command_at(place: &Place, seconds: i128, arguments: &[&str]) -> Command {
    let now = clock::wall().duration_since(SystemTime::UNIX_EPOCH).expect("it is after 1970");
    let mut command = place.command(arguments);
    command
        .args(["--config", "rustbalance.toml"])
        .env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketime.so.1")
        .env("FAKETIME", format!("{:+}", seconds - i128::from(now.as_secs())))
        .envs([("FAKETIME_DISABLE_SHM", "1"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")]);
    command
}

/// Assert that `check` finds nothing wrong with the files, and start the process at this time.
fn start_at(place: &Place, seconds: i128) -> (Process<'_>, Value) {
    let checked = configured(place, "check");
    assert!(checked.code == 0 && !checked.err.contains("state/"), "{checked:?}");
    let process = Process::spawn(place, command_at(place, seconds, &["run"]));
    let status = process.status().expect("it answers");
    (process, status)
}

/// As [`start_at`], for the files of the first four releases.
fn start(place: &Place) -> (Process<'_>, Value) {
    start_at(place, WRITTEN_AT_SECONDS)
}

/// A listener that does not block.
fn listener(address: &str) -> TcpListener {
    let listener = TcpListener::bind(address).expect("the network is ours");
    listener.set_nonblocking(true).expect("it is a socket");
    listener
}

/// What a JSON file says.
fn json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).expect("it is there")).expect("it is JSON")
}

/// The identities of the guards in arti's file.
fn guards(path: &Path) -> Vec<Value> {
    let all = json(path)["default"]["guards"].take();
    all.as_array().expect("it is a list").iter().map(|guard| guard["id"].clone()).collect()
}

/// Assert that `run` writes arti's `file` anew, with the guards that it had.
fn assert_guards_are_kept(place: &Place, file: &str, run: impl FnOnce()) {
    let theirs = guards(&place.path(file));
    let their_file = std::fs::File::open(place.path(file)).expect("the fixture has the file");
    run();
    let links = their_file.metadata().expect("the file is open").nlink();
    assert_eq!(links, 0, "{file} is written anew");
    let ours = guards(&place.path(file));
    assert!(!ours.is_empty() && ours == theirs, "{file}: {ours:?}");
}

#[test]
fn a_state_directory_of_each_release_has_its_address_and_its_guards() {
    for (release, written_at) in [
        ("23b8155", WRITTEN_AT_SECONDS),
        ("17311ff", WRITTEN_AT_SECONDS),
        ("1d08e5ac", WRITTEN_BY_1D08E5AC_AT_SECONDS),
    ] {
        in_a_namespace(|| {
            let fixtures = format!("{release}/single");
            let place = place(&fixtures, &format!("[[service]]\nname = \"main\"\n{PORT}"));
            assert_guards_are_kept(&place, GUARDS, || {
                let (mut process, status) = start_at(&place, written_at);
                let told = json(&fixture(&fixtures).join("told.json"));
                assert_eq!(status["services"][0]["onion"], told["main"]["onion"], "{release}");
                process.signal(Signal::SIGTERM);
                assert_eq!(process.end().code(), Some(0), "{}", process.read("err"));
            });
        });
    }
}

#[test]
fn a_probe_keeps_the_guards_of_a_release() {
    in_a_namespace(|| {
        let place = place("1d08e5ac/monitor", "");
        place.configure(&format!("state_dir = \"state\"\n{NO_NETWORK}"));
        assert_guards_are_kept(&place, "state/probe/arti/state/state/guards.json", || {
            let arguments = ["probe", MASTER, "--standalone", "--json", "--timeout", "1"];
            let probed = command_at(&place, WRITTEN_BY_1D08E5AC_AT_SECONDS, &arguments).output();
            let probed = probed.expect("the binary was built");
            let report: Value = serde_json::from_slice(&probed.stdout).unwrap_or_default();
            assert_eq!(report["failed_step"], "directory", "{probed:?}");
        });
    });
}

/// The release was killed with open links. `connections` is what the kernel had listed of them.
#[test]
fn a_guard_is_dialled_from_the_port_that_a_release_has_stored() {
    in_a_namespace(|| {
        let address = "127.32.127.1:5000";
        let guard = listener(address);
        let place = place("1d08e5ac/single", "");
        // Without a directory, a process dials only the fallback caches.
        let network = NO_NETWORK.replace("127.0.0.1:1", address);
        place.configure(&format!("state_dir = \"state\"\n[[service]]\n{PORT}\n{network}"));
        let (mut process, _) = start_at(&place, WRITTEN_BY_1D08E5AC_AT_SECONDS);
        let (_, source) = process.wait_for("it dials the guard", |_| guard.accept().ok());
        let ends = format!("{source} {address}");
        let theirs = std::fs::read_to_string(fixture("1d08e5ac/single/connections"));
        let theirs = theirs.expect("the fixture is committed");
        assert!(theirs.lines().any(|line| line == ends), "{ends}");
    });
}

#[test]
fn stored_credentials_tokens_and_the_number_of_instances_of_a_release_hold() {
    in_a_namespace(|| {
        let place = single();
        // The address of the sealed key has to come from the state directory.
        std::fs::remove_file(place.path("keys/recipient.key.address")).expect("it is there");
        let (_process, status) = start(&place);
        let shop = &status["services"][1];
        assert_eq!(shop["onion"], MASTER);
        assert_eq!(shop["vault"]["state"], "locked");
        assert_eq!(shop["vault"]["until"], "2026-12-26T23:40:00Z");
        assert_eq!(status["turbo_status"]["instances"], 2);
        assert_eq!(status["turbo_status"]["chosen_by"], "operator");
        let token = place.rustbalance(&["admin", "token", "--config", "rustbalance.toml"]);
        assert_eq!(token.out.trim(), "ReIx51L5Cs8mCc4G-fhF-y0gk0Wk7QyVJjopi5XRRc8");
    });
}

#[test]
fn a_node_of_a_release_has_its_identity_and_credentials_and_looks_for_its_peer() {
    in_a_namespace(|| {
        let place = node();
        let peer = listener("127.0.0.1:47821");
        let (mut process, status) = start(&place);
        let service = &status["services"][0];
        assert_eq!(service["onion"], MASTER);
        assert_eq!(service["vault"]["kind"], "credentials");
        assert_eq!(service["vault"]["until"], "2026-12-27T03:24:00Z");
        let identity = place.rustbalance(&["cluster", "identity", "--socket", "state/admin.sock"]);
        let expected = "68beabc6af5b88ff89f1e5f635a4339d33fb1763a1b8d1a1da139fa34b424146";
        assert_eq!(identity.out.trim(), expected);
        process.wait_for("it dials the other node", |_| peer.accept().ok());
    });
}

#[test]
fn a_node_whose_keys_a_release_kept_in_memory_has_its_address_and_waits_for_them() {
    in_a_namespace(|| {
        for (name, port) in [("founder", 47831), ("joiner", 47832)] {
            let tables = format!(
                "[cluster]\nenabled = true\nname = \"{name}\"\nlisten = \"127.0.0.1:{port}\"\n\
                 [[service]]\nname = \"main\"\nkey = \"cluster\"\n{PORT}"
            );
            let place = place(&format!("0.4.0/{name}"), &tables);
            let (_process, status) = start_at(&place, WRITTEN_BY_0_4_0_AT_SECONDS);
            let service = &status["services"][0];
            assert_eq!(service["onion"], json(&fixture("0.4.0/told.json"))["onion"], "{name}");
            assert_eq!(service["vault"]["state"], "locked", "{name}");
            let vault =
                place.rustbalance(&["vault", "status", "--json", "--socket", "state/admin.sock"]);
            let vault: Value = vault.out.parse().expect("the command prints JSON");
            assert_eq!(vault["main"]["key_on_disk"], "none", "{name}");
        }
    });
}

#[test]
fn keys_sealed_keys_and_credentials_of_a_release_open() {
    let place = single();
    std::fs::write(place.path("passphrase"), "public test passphrase\n").expect("there is room");
    for (arguments, said) in [
        (&["keys/master.key"][..], "format: tor"),
        (&["keys/recipient.key", "--identity", "keys/identity"], "format: tor"),
        (&["keys/passphrase.key", "--passphrase-fd", "0"], "format: tor"),
        (&["keys/master.periods"], "periods: 20812 to 20814\nuntil: 2026-12-28T12:00:00Z"),
    ] {
        let passphrase = std::fs::File::open(place.path("passphrase")).expect("it is there");
        let output = place.command(&["key", "show"]).args(arguments).stdin(passphrase).output();
        let output = output.expect("the binary was built");
        let out = String::from_utf8_lossy(&output.stdout);
        assert!(out.starts_with(MASTER) && out.contains(said), "{arguments:?}: {output:?}");
    }
}

#[test]
fn the_clients_of_a_release_and_their_removals_hold() {
    let with_proxy = format!("key = \"keys/master.key\"\n{PROXY}");
    for (release, more) in [("9a7d4dd", ""), ("0.6.0", &with_proxy)] {
        in_a_namespace(|| {
            let fixtures = format!("{release}/private");
            let service = format!("[[service]]\nclients.directory = \"clients\"\n{more}\n{PORT}");
            let place = place(&fixtures, &service);
            copy(&fixture(&fixtures).join("clients"), &place.path("clients"));
            let _process = start(&place);
            let client = |words: &[&str]| {
                place.rustbalance(&[&["client"], words, &["--config", "rustbalance.toml"]].concat())
            };
            assert_eq!(client(&["add", "carol"]).code, 0);
            let listed = client(&["list"]).out;
            let is_listed = ["alice", "bob", "carol"].map(|name| listed.contains(name));
            assert_eq!(is_listed, [true, false, true], "{release}: {listed}");
            let theirs = json(&fixture(&fixtures).join("state/clients-main.json"));
            let ours = json(&place.path("state/clients-main.json"));
            for name in ["alice", "bob"] {
                assert_eq!(ours["entries"][name], theirs["entries"][name], "{release}: {name}");
            }
        });
    }
}

#[test]
fn the_modes_in_which_a_release_has_served_its_addresses_hold() {
    let checked = |name: &str| {
        let mode = "[single_onion]\nenabled = true\nlocation_is_public = true";
        let tables =
            format!("{mode}\n[[service]]\nname = \"{name}\"\nclients.public = true\n{PORT}");
        let place = place("9a7d4dd/private", &tables);
        // With counters, an address that the record lacks is refused.
        let counters = place.path(&format!("state/revisions-{name}.json"));
        copy(&fixture("17311ff/single/state/revisions-main.json"), &counters);
        configured(&place, "check")
    };
    let refused = checked("main");
    assert!(refused.code == 78 && refused.err.contains("was served anonymously"), "{refused:?}");
    let accepted = checked("direct");
    assert_eq!(accepted.code, 0, "{accepted:?}");
}

#[test]
fn a_key_that_a_release_has_sealed_in_place_opens_and_its_address_stays_revealed() {
    in_a_namespace(|| {
        let onion = "dk2dlr5pwbfi54a2l4ychvxxnneuirmpn667b236irth2fu3dr7hdhqd.onion";
        let tables = format!("[vault]\nunlock = \"wait\"\n[[service]]\nname = \"main\"\n{PORT}");
        let place = place("a7d1c0d3/single", &tables);
        let (mut process, status) = start_at(&place, WRITTEN_BY_A7D1C0D3_AT_SECONDS);
        assert_eq!(status["services"][0]["onion"], onion);
        assert_eq!(status["services"][0]["vault"]["state"], "locked");
        process.wait_for("it warns", |process| {
            process.read("err").find("this address was served in single onion mode")
        });
        std::fs::write(place.path("passphrase"), "a\n").expect("there is room");
        let passphrase = std::fs::File::open(place.path("passphrase")).expect("it is there");
        let unlock = ["vault", "unlock", "--passphrase-fd", "0", "--socket", "state/admin.sock"];
        let unlocked = place.command(&unlock).stdin(passphrase).output().expect("it was built");
        assert!(unlocked.status.success(), "{unlocked:?}");
        assert_eq!(process.status().expect("it answers")["services"][0]["vault"]["state"], "open");
    });
}

#[test]
fn an_address_that_a_release_has_served_privately_and_through_a_proxy_stays_so() {
    in_a_namespace(|| {
        let clients = "clients.directory = \"clients\"";
        let service = "[[service]]\nkey = \"keys/master.key\"";
        for (proxy, clients, code, said) in [
            (PROXY, clients, 0, ""),
            (PROXY, "", 78, "it had authorized clients"),
            ("", clients, 78, "it was served through a proxy"),
        ] {
            let place = place("0.6.0/private", &format!("{proxy}\n{service}\n{clients}\n{PORT}"));
            copy(&fixture("0.6.0/private/clients"), &place.path("clients"));
            let checked = configured(&place, "check");
            assert!(checked.code == code && checked.err.contains(said), "{checked:?}");
        }
    });
}

/// The kernel's settings after `tune apply` of 17311ff, and their originals.
const TUNED: [(&str, &str, &str); 2] = [
    ("root/proc/sys/net/core/somaxconn", "16384", "128"),
    ("root/proc/sys/net/ipv4/tcp_slow_start_after_idle", "0", "1"),
];

/// A place with the files of a machine in `root`, and the record of 17311ff in this directory.
fn tuned(directory: &str) -> Place {
    let place = Place::new();
    let settings = TUNED.map(|(path, now, _)| (path, now));
    for (path, text) in settings.into_iter().chain([("root/proc/sys/kernel/random/boot_id", "one")])
    {
        let path = place.path(path);
        std::fs::create_dir_all(path.parent().expect("it has one")).expect("the place is ours");
        std::fs::write(path, text).expect("there is room");
    }
    copy(&fixture("17311ff/tuning"), &place.path(directory));
    place
}

/// `tune` on the machine in `root`: its exit code and its standard error.
fn tune(place: &Place, command: &str) -> (Option<i32>, String) {
    let mut tune = place.command(&["tune", command, "--root", "root"]);
    let output = tune.env_remove("STATE_DIRECTORY").output().expect("the binary was built");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn the_tuning_of_a_release_is_rolled_back() {
    let place = tuned("root/var/lib/rustbalance");
    assert_eq!(tune(&place, "rollback"), (Some(0), String::new()));
    for (path, _, original) in TUNED {
        let now = std::fs::read_to_string(place.path(path)).expect("it is there");
        assert_eq!(now.trim(), original, "{path}");
    }
}

#[test]
fn a_tuning_record_of_a_later_version_is_refused_and_left() {
    for directory in ["root/var/lib/rustbalance", "root/var/lib/rustbalance.tune"] {
        let place = tuned(directory);
        let file = format!("{directory}/tuning.json");
        std::fs::write(place.path(&file), LATER).expect("it is ours");
        let before = files(&place.path("root"));
        for command in ["plan", "verify", "apply", "rollback"] {
            let (code, err) = tune(&place, command);
            assert_eq!(code, Some(1), "{command}: {err}");
            assert!(err.contains(&format!("{file}: it has version 2")), "{command}: {err}");
            assert!(files(&place.path("root")) == before, "{command} has changed a file");
        }
    }
}

/// Give a file this content; assert that `check` and `run` refuse it with a line that has all of
/// `words`, and change no file.
fn assert_refused(place: &Place, file: &str, content: &[u8], words: &[&str]) {
    std::fs::write(place.path(file), content).expect("it is ours");
    let before = files(&place.path(""));
    for command in ["check", "run"] {
        let answer = configured(place, command);
        assert_eq!(answer.code, 78, "{command}, {file}: {answer:?}");
        let has_all = |line: &str| words.iter().all(|word| line.contains(word));
        assert!(answer.err.lines().any(has_all), "{command}, {file}: {answer:?}");
        assert!(files(&place.path("")) == before, "{command}, {file}: a file has changed");
    }
}

#[test]
fn each_file_of_a_later_version_is_refused_by_name_and_left() {
    in_a_namespace(|| {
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
    });
}

#[test]
fn check_refuses_the_damaged_files_that_run_refuses() {
    in_a_namespace(|| {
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
    });
}

#[test]
fn check_warns_of_the_damaged_files_that_run_starts_without() {
    in_a_namespace(|| {
        let of_single = [
            "published-main.json",
            "turbo.json",
            "address-shop",
            "credentials-shop",
            "admin.token",
            "metrics.token",
        ];
        let of_node = ["cluster.json", "published.json"];
        for (place, names) in [(single(), &of_single[..]), (node(), &of_node[..])] {
            for name in names {
                std::fs::write(place.path("state").join(name), "{").expect("it is ours");
            }
            let before = files(&place.path(""));
            let checked = configured(&place, "check");
            assert_eq!(checked.code, 0, "{checked:?}");
            for name in names {
                let warns = |line: &str| line.contains(": warning: ") && line.contains(name);
                assert!(checked.err.lines().any(warns), "{name}: {checked:?}");
            }
            assert!(files(&place.path("")) == before, "`check` has changed a file");
            Process::start(&place);
        }
    });
}
