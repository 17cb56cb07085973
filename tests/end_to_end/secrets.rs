//! What must stay secret: the key, outside of its file; and in the log, which relays we use.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use kit::{Answer, Config, Signal};
use support::spellings::gives_away;

use crate::scene::{Steps as _, files, lab, side_by_side, start};

#[test]
fn the_key_is_in_its_file_and_nowhere_else() {
    let service = start(&Config::new().set("log.level", "debug"));
    service.visit(1);
    service.signal(Signal::SIGHUP);
    service.wait_for_log("as the configuration says now", 30);
    let key = service.place.bytes("state/main.key");
    // tor's form: a header, then both halves of the expanded key.
    let key = key.strip_prefix(b"== ed25519v1-secret: type0 ==\0\0\0").expect("tor's form");
    assert_eq!(key.len(), 64);
    let shown = service.place.rustbalance("key show state/main.key").ok();
    assert_eq!(shown.lines().next(), Some(&*service.onion), "it is this address's key");
    for text in [
        service.proc("cmdline"),
        service.proc("environ"),
        service.status().to_string(),
        service.log(),
    ] {
        assert!(!gives_away(text.as_bytes(), key), "the key is in {text}");
    }
    // With the configuration beside the state.
    for file in files(&service.place.path("")) {
        let mode = file.metadata().expect("the file is there").permissions().mode();
        let is_ours = !file.starts_with(service.state("")) || mode & 0o077 == 0;
        assert!(is_ours, "{file:?} is for others as well: {mode:o}");
        let bytes = std::fs::read(&file).expect("the file is ours");
        assert!(file == service.state("main.key") || !gives_away(&bytes, key), "it is in {file:?}");
    }
    // No core dump either: not by the limit, and not where a user may have raised it by then.
    let limits = service.proc("limits");
    let limit = limits.lines().find(|line| line.starts_with("Max core file size"));
    let words = Vec::from_iter(limit.expect("Linux tells").split_whitespace());
    assert_eq!(words[4..6], ["0", "0"], "{limits}");
    let pid = format!("--pid={}", service.pid());
    if Answer::of(Command::new("prlimit").args([&pid, "--core=unlimited:unlimited"])).code != 0 {
        kit::skipped_in_part("core dumps without a limit: raising it takes CAP_SYS_RESOURCE");
    }
    service.signal(Signal::SIGABRT);
    let ended = service.wait(30);
    assert_eq!((ended.signal(), ended.core_dumped()), (Some(Signal::SIGABRT as i32), false));
}

/// Returns what a service logs at this level, that of every crate and not only of ours, from its
/// start over some clients to its end.
fn log_of_a_life(level: &str) -> String {
    let service = start(&Config::new().set("log.level", level));
    service.visit(3);
    assert!(service.stop(60).success(), "{}", service.log());
    service.log()
}

/// Returns the first line of a log that names a relay: by its address, or by an identity, in
/// hexadecimal digits of whatever case.
fn names_a_relay(log: &str) -> Option<&str> {
    log.lines().find(|line| {
        let lower = line.to_lowercase();
        lab().relays().iter().any(|relay| {
            lower.contains(&relay.fingerprint.to_lowercase())
                || [&relay.address, &relay.ed25519].iter().any(|name| line.contains(name.as_str()))
        })
    })
}

#[test]
fn the_log_at_info_names_no_relay() {
    let [info, debug] = side_by_side(["info", "debug"], log_of_a_life);
    kit::assert_has(&info, &["INFO"]);
    assert_eq!(names_a_relay(&info), None);
    // At the next level arti's own lines name them, so the search finds them.
    assert_ne!(names_a_relay(&debug), None);
}
