//! `rustbalance tune` on the real kernel, in a network namespace of its own: every key that such a
//! namespace has is changed, checked and put back, also after a kill at any write.
//!
//! Everything that a namespace shares with its host is mounted read-only, so that a mistake here
//! cannot change the machine.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Output};

use nix::sched::{CloneFlags, unshare};
use serde_json::Value;
use support::program::Place;

/// Keys of a network namespace, each with a value that `apply` changes.
const KEYS: &[(&str, &str)] = &[
    ("net/core/somaxconn", "128"),
    ("net/ipv4/tcp_max_syn_backlog", "256"),
    ("net/ipv4/tcp_rmem", "4096 65536 1048576"),
    ("net/ipv4/tcp_wmem", "4096 16384 1048576"),
    ("net/ipv4/tcp_notsent_lowat", "4294967295"),
    ("net/ipv4/tcp_slow_start_after_idle", "1"),
    ("net/ipv4/tcp_mtu_probing", "0"),
    ("net/ipv4/ip_local_port_range", "32768 60999"),
    ("net/ipv4/ip_local_reserved_ports", "9000-9002"),
    ("net/ipv4/tcp_migrate_req", "0"),
    ("net/ipv4/tcp_tw_reuse", "2"),
];

/// Directories that namespaces share with the host.
const SHARED: &[&str] = &["/proc/sys/fs", "/proc/sys/vm", "/proc/sys/kernel", "/proc/irq", "/sys"];

/// Run a test in a thread with a network and mounts of its own, which end with it. The children of
/// the thread have them too.
fn in_a_namespace(test: impl FnOnce(&Place) + Send) {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            if let Err(refused) = unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS) {
                return rustbalance_lab::skipped(format!("no namespaces: {refused}"));
            }
            mount(&["--make-rprivate", "/"]);
            for path in SHARED {
                mount(&["--bind", path, path]);
                mount(&["-o", "remount,bind,ro", path]);
            }
            let place = Place::new();
            // Its listener's port is to be reserved.
            place.configure(
                "state_dir = \"state\"\n[[service]]\n[[service.port]]\nvirtual = 80\nhello = true\n\
                 [[listen]]\naddress = \"127.0.0.1:20000\"\nvirtual = 80\n",
            );
            for (key, value) in KEYS {
                let text = format!("{value}\n");
                std::fs::write(format!("/proc/sys/{key}"), text).expect("this namespace has it");
            }
            test(&place);
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

/// mount(8).
fn mount(arguments: &[&str]) {
    let status = Command::new("mount").args(arguments).status().expect("mount runs");
    assert!(status.success(), "mount {arguments:?}: {status}");
}

/// What the kernel says now.
fn values() -> Vec<String> {
    let read = |(key, _): &(&str, &str)| {
        std::fs::read_to_string(format!("/proc/sys/{key}")).expect("this namespace has it")
    };
    KEYS.iter().map(read).collect()
}

/// `tune`, with its originals in the place.
fn command(place: &Place, arguments: &[&str]) -> Command {
    let mut command = place.command(&["tune", "--json"]);
    command.args(arguments).env("STATE_DIRECTORY", place.path("originals"));
    if arguments[0] != "rollback" {
        command.args(["--config", "rustbalance.toml"]);
    }
    command
}

/// Run `tune`; its exit code and its lines.
fn tune(place: &Place, arguments: &[&str]) -> (Option<i32>, Vec<Value>) {
    let output: Output = command(place, arguments).output().expect("the binary was built");
    let lines = serde_json::from_slice(&output.stdout);
    let said = String::from_utf8_lossy(&output.stderr);
    (output.status.code(), lines.unwrap_or_else(|error| panic!("{arguments:?}: {error}: {said}")))
}

/// The lines of a step, by their names.
fn names<'a>(lines: &'a [Value], step: &str) -> Vec<&'a str> {
    let of_step = lines.iter().filter(|line| line["step"] == step);
    of_step.filter_map(|line| line["name"].as_str()).collect()
}

/// Proves that each key gets its value from the kernel's point of view, and its original back.
#[test]
fn every_key_of_a_namespace_is_applied_verified_and_put_back() {
    in_a_namespace(|place| {
        let before = values();
        let (code, planned) = tune(place, &["plan"]);
        assert_eq!((code, values()), (Some(0), before.clone()), "a plan changes nothing");
        assert_eq!(tune(place, &["verify"]).0, Some(1), "nothing is as wanted");
        let (code, applied) = tune(place, &["apply"]);
        assert_eq!(code, Some(0));
        assert_eq!(names(&applied, "changed"), names(&planned, "change"));
        assert_eq!(names(&applied, "refused"), Vec::<&str>::new());
        let after = values();
        for ((key, _), (before, after)) in KEYS.iter().zip(before.iter().zip(&after)) {
            assert_ne!(before, after, "{key}");
            assert!(names(&applied, "changed").contains(&&*key.replace('/', ".")), "{key}");
        }
        assert_eq!(after[8].trim(), "9000-9002,20000", "reserved ports are added to");
        let (code, lines) = tune(place, &["verify"]);
        assert_eq!((code, names(&lines, "change")), (Some(0), vec![]));
        std::fs::write("/proc/sys/net/core/somaxconn", "99\n").expect("this namespace has it");
        let (code, lines) = tune(place, &["verify"]);
        assert_eq!((code, names(&lines, "change")), (Some(1), vec!["net.core.somaxconn"]));
        assert_eq!(tune(place, &["apply"]).0, Some(0));
        assert_eq!(tune(place, &["rollback"]).0, Some(0));
        assert_eq!(values(), before);
        assert_eq!(tune(place, &["rollback"]), (Some(0), vec![]));
    });
}

/// Proves that a kill before any write, to disk or to the kernel, in `apply` or in `rollback`,
/// leaves what the next `rollback` restores completely.
#[test]
fn a_kill_at_any_write_leaves_what_rollback_restores() {
    in_a_namespace(|place| {
        let before = values();
        for killed in ["apply", "rollback"] {
            let mut number = 0;
            loop {
                number += 1;
                if killed == "rollback" {
                    assert_eq!(tune(place, &["apply"]).0, Some(0));
                }
                let mut command = command(place, &[killed]);
                command.env("RUSTBALANCE_FAULT", format!("tune-killed:{number}"));
                let status = command.output().expect("the binary was built").status;
                let (code, _) = tune(place, &["rollback"]);
                assert_eq!((code, values()), (Some(0), before.clone()), "{killed}, write {number}");
                if status.success() {
                    break;
                }
                assert_eq!(status.signal(), Some(9), "{killed}, write {number}: {status}");
            }
            assert!(number > KEYS.len(), "{killed}: it was killed {number} times only");
        }
    });
}

/// Proves that nothing is written that a namespace shares with its host, by our own decision: the
/// read-only mount of this test would say something else.
#[test]
fn what_is_the_hosts_is_refused_in_a_namespace() {
    in_a_namespace(|place| {
        std::fs::create_dir(place.path("profile")).expect("the directory is writable");
        let setting = |name: &str, value: &str| {
            format!(
                "[[setting]]\nname = \"{name}\"\nvalue = {value}\nunit = \"{}\"\n\
                 direction = \"set\"\nwhy = \"\"\ndanger = \"\"\nsource = \"\"\nsince = \"2.6\"\n",
                if value.starts_with('"') { "word" } else { "files" }
            )
        };
        let shared = ["fs.nr_open", "vm.swappiness", "kernel.pid_max"];
        let mut text: String = shared.iter().map(|name| setting(name, "1048577")).collect();
        text.push_str(&setting("net.ipv4.tcp_congestion_control", "\"nosuch\""));
        std::fs::write(place.path("profile/mine.toml"), text).expect("the directory is writable");
        let (code, lines) = tune(place, &["apply", "--profile", "profile"]);
        assert_eq!((code, names(&lines, "skipped")), (Some(0), shared.to_vec()));
        for line in lines.iter().filter(|line| line["step"] == "skipped") {
            let note = line["note"].as_str().unwrap_or_default();
            assert!(note.contains("the whole machine's"), "{line}");
        }
        // And what the kernel refuses is told, and is no drift.
        assert_eq!(names(&lines, "refused"), ["net.ipv4.tcp_congestion_control"]);
        assert_eq!(tune(place, &["verify", "--profile", "profile"]).0, Some(0));
    });
}

/// Proves that a wrong profile is refused before anything is written, as a wrong configuration is.
#[test]
fn a_wrong_profile_ends_with_78_and_names_the_line() {
    let place = Place::new();
    std::fs::write(place.path("mine.toml"), "[[setting]]\nnmae = \"a.b\"\n")
        .expect("it is writable");
    let answer = place.rustbalance(&["tune", "apply", "--profile", ".", "--root", "."]);
    assert_eq!((answer.code, &*answer.out), (78, ""));
    assert!(answer.err.starts_with("./mine.toml:2: unknown field `nmae`"), "{}", answer.err);
}
