//! `rustbalance tune` on the real kernel, in a network namespace of its own: every key that such a
//! namespace has is changed, checked and put back, also after a kill at any write.
//!
//! Everything that a namespace shares with its host is mounted read-only, so that a mistake here
//! cannot change the machine.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use kit::{Answer, Json as _, Place, Program, Value, assert_has};
use nix::sched::CloneFlags;

use crate::common::{configured, hello, isolate};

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

/// Gives the test a network and mounts of its own, with the values of [`KEYS`]. Skips it if it may
/// not have them.
fn namespace() -> Option<Place> {
    // The listener's port is to be reserved.
    let place = isolate(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)
        .then(|| configured(hello().listen("127.0.0.1:20000")))?;
    place.shell(
        "for shared in /proc/sys/fs /proc/sys/vm /proc/sys/kernel /proc/irq /sys
         do mount --bind $shared $shared; mount -o remount,bind,ro $shared; done",
    );
    for (key, value) in KEYS {
        kit::write(format!("/proc/sys/{key}"), format!("{value}\n"));
    }
    Some(place)
}

/// Returns the kernel's values of [`KEYS`].
fn values() -> Vec<String> {
    KEYS.iter().map(|(key, _)| kit::read(format!("/proc/sys/{key}"))).collect()
}

/// Returns `tune`, with its originals in the place.
fn command(place: &Place, arguments: &str) -> Command {
    let config = if arguments == "rollback" { "" } else { "--config rustbalance.toml" };
    let mut command = place.command(format!("tune --json {arguments} {config}"));
    command.env("STATE_DIRECTORY", place.path("originals"));
    command
}

/// Runs `tune`, asserts its exit code, and returns its lines.
#[track_caller]
fn tune(place: &Place, arguments: &str, code: i32) -> Vec<Value> {
    let said = Answer::of(&mut command(place, arguments));
    assert_eq!(said.code, code, "{arguments}: {said:?}");
    serde_json::from_str(&said.out).expect("the command prints a list")
}

/// Returns the names of the lines of a step.
fn names<'a>(lines: &'a [Value], step: &str) -> Vec<&'a str> {
    let of_step = lines.iter().filter(|line| line["step"] == step);
    of_step.filter_map(|line| line["name"].as_str()).collect()
}

/// Proves that each key gets its value from the kernel's point of view, and its original back.
#[test]
fn every_key_of_a_namespace_is_applied_verified_and_put_back() {
    let Some(place) = &namespace() else { return };
    let before = values();
    let planned = tune(place, "plan", 0);
    assert_eq!(values(), before, "a plan changes nothing");
    tune(place, "verify", 1);
    let applied = tune(place, "apply", 0);
    assert_eq!(names(&applied, "changed"), names(&planned, "change"));
    assert_eq!(names(&applied, "refused"), Vec::<&str>::new());
    let after = values();
    for ((key, _), (before, after)) in KEYS.iter().zip(before.iter().zip(&after)) {
        assert_ne!(before, after, "{key}");
        assert!(names(&applied, "changed").contains(&&*key.replace('/', ".")), "{key}");
    }
    assert_eq!(after[8].trim(), "9000-9002,20000", "reserved ports are added to");
    assert_eq!(names(&tune(place, "verify", 0), "change"), [""; 0]);
    kit::write("/proc/sys/net/core/somaxconn", "99\n");
    assert_eq!(names(&tune(place, "verify", 1), "change"), ["net.core.somaxconn"]);
    tune(place, "apply", 0);
    tune(place, "rollback", 0);
    assert_eq!(values(), before);
    assert!(tune(place, "rollback", 0).is_empty());
}

/// Proves that a kill before any write, to disk or to the kernel, in `apply` or in `rollback`,
/// leaves what the next `rollback` restores completely.
#[test]
fn a_kill_at_any_write_leaves_what_rollback_restores() {
    let Some(place) = &namespace() else { return };
    let before = values();
    for killed in ["apply", "rollback"] {
        let mut number = 0;
        loop {
            number += 1;
            if killed == "rollback" {
                tune(place, "apply", 0);
            }
            let mut command = command(place, killed);
            command.env("RUSTBALANCE_FAULT", format!("tune-killed:{number}"));
            let status = Program::start(&mut command).wait(90);
            tune(place, "rollback", 0);
            assert_eq!(values(), before, "{killed}, write {number}");
            if status.success() {
                break;
            }
            assert_eq!(status.signal(), Some(9), "{killed}, write {number}: {status}");
        }
        assert!(number > KEYS.len(), "{killed}: it was killed {number} times only");
    }
}

/// Returns the table of a profile for one setting.
fn setting(name: &str, value: &str, unit: &str) -> String {
    format!(
        "[[setting]]\nname = '{name}'\nvalue = {value}\nunit = '{unit}'\ndirection = 'set'\n\
         why = ''\ndanger = ''\nsource = ''\nsince = '2.6'\n"
    )
}

/// Proves that nothing is written that a namespace shares with its host, by our own decision: the
/// read-only mount of this test would say something else.
#[test]
fn what_is_the_hosts_is_refused_in_a_namespace() {
    let Some(place) = &namespace() else { return };
    let shared = ["fs.nr_open", "vm.swappiness", "kernel.pid_max"];
    let unknown = setting("net.ipv4.tcp_congestion_control", "'nosuch'", "word");
    place.write(
        "profile/mine.toml",
        shared.map(|name| setting(name, "1048577", "files")).concat() + &unknown,
    );
    let lines = tune(place, "apply --profile profile", 0);
    assert_eq!(names(&lines, "skipped"), shared);
    for line in lines.iter().filter(|line| line["step"] == "skipped") {
        assert_has(line["note"].text(), &["the whole machine's"]);
    }
    // And what the kernel refuses is told, and is no drift.
    assert_eq!(names(&lines, "refused"), ["net.ipv4.tcp_congestion_control"]);
    tune(place, "verify --profile profile", 0);
}

/// Proves that a wrong profile is refused before anything is written, as a wrong configuration is.
#[test]
fn a_wrong_profile_ends_with_78_and_names_the_line() {
    let place = Place::new();
    place.write("mine.toml", "[[setting]]\nnmae = 'a.b'\n");
    let answer = place.rustbalance("tune apply --profile . --root .");
    assert_eq!((answer.code, &*answer.out), (78, ""));
    assert!(answer.err.starts_with("./mine.toml:2: unknown field `nmae`"), "{}", answer.err);
}
