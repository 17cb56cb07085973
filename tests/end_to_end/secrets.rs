//! What must stay secret: the key, outside of its file; and in the log, which relays we use.

use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;
use rustbalance_lab::{Relay, skipped_in_part};

use crate::service::{Service, Spec, state_dir};
use crate::spellings::gives_away;

/// Every file below a directory.
pub(crate) fn files(below: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(below).expect("it is there").flatten() {
        let kind = entry.file_type().expect("it has a kind");
        match (kind.is_dir(), kind.is_file()) {
            (true, _) => found.extend(files(&entry.path())),
            (_, true) => found.push(entry.path()),
            _ => {}
        }
    }
    found
}

#[test]
fn the_key_is_in_its_file_and_nowhere_else() {
    let (lab, client) = crate::lab();
    let log = "[log]\nlevel = \"debug\"".to_owned();
    let mut service = Service::start(lab, &Spec { turbo_lines: log, ..Spec::default() });
    client.fetch_fresh(&service.onion, 80, "/").expect("it serves");
    service.signal(Signal::SIGHUP);
    service.wait_for_log("as the configuration says now", 30);
    let state = state_dir(&service);
    let key_file = state.join("main.key");
    let key = std::fs::read(&key_file).expect("it was made at the first start");
    // tor's form: a header, then both halves of the expanded key.
    let key = key.strip_prefix(b"== ed25519v1-secret: type0 ==\0\0\0").expect("tor's form");
    assert_eq!(key.len(), 64);
    let shown = Command::new(env!("CARGO_BIN_EXE_rustbalance"))
        .args(["key", "show"])
        .arg(&key_file)
        .output()
        .expect("the binary was built");
    let shown = String::from_utf8(shown.stdout).expect("it writes UTF-8");
    assert_eq!(shown.lines().next(), Some(&*service.onion), "it is this address's key");
    let process = Path::new("/proc").join(service.pid().to_string());
    let mut places: Vec<(String, Vec<u8>)> = ["cmdline", "environ"]
        .map(|name| (name.to_owned(), std::fs::read(process.join(name)).expect("it runs")))
        .into();
    let status = serde_json::to_vec(&service.status()).expect("it is JSON");
    places.push(("the status".to_owned(), status));
    places.push(("the log".to_owned(), service.log().into_bytes()));
    // With the configuration beside the state.
    for file in files(state.parent().expect("it is in the service's directory")) {
        let mode = std::fs::metadata(&file).expect("it is there").permissions().mode();
        let ours = !file.starts_with(&state) || mode & 0o077 == 0;
        assert!(ours, "{} is for others as well: {mode:o}", file.display());
        if file != key_file {
            let mut bytes = Vec::new();
            let opened =
                std::fs::File::open(&file).and_then(|mut file| file.read_to_end(&mut bytes));
            opened.expect("it can be read");
            places.push((file.display().to_string(), bytes));
        }
    }
    for (place, bytes) in &places {
        assert!(!gives_away(bytes, key), "the key is in {place}");
    }
    // No core dump either: not by the limit, and not where a user may have raised it by then.
    let limits = std::fs::read_to_string(process.join("limits")).expect("it runs");
    let limit = limits.lines().find(|line| line.starts_with("Max core file size"));
    let words: Vec<&str> = limit.expect("Linux tells").split_whitespace().collect();
    assert_eq!(words[4..6], ["0", "0"], "{limits}");
    let pid = format!("--pid={}", service.pid());
    match Command::new("prlimit").args([&pid, "--core=unlimited:unlimited"]).status() {
        Ok(status) if status.success() => {}
        _ => skipped_in_part("core dumps without a limit: raising it takes CAP_SYS_RESOURCE"),
    }
    service.signal(Signal::SIGABRT);
    let ended = service.wait(30);
    assert_eq!((ended.signal(), ended.core_dumped()), (Some(Signal::SIGABRT as i32), false));
}

/// What a service writes to its log at this level, that of every crate and not only of ours, from
/// its start over some clients to its end.
fn log_of_a_life(level: &str) -> String {
    let (lab, client) = crate::lab();
    let turbo_lines = format!("[log]\nlevel = \"{level}\"");
    let mut service = Service::start(lab, &Spec { turbo_lines, ..Spec::default() });
    for _ in 0..3 {
        client.fetch_fresh(&service.onion, 80, "/").expect("it serves");
    }
    service.signal(Signal::SIGTERM);
    assert!(service.wait(60).success(), "{}", service.log());
    service.log()
}

/// The first line of a log that names one of these relays: by its address, or by an identity, in
/// hexadecimal digits of whatever case.
fn names_a_relay<'a>(log: &'a str, relays: &[Relay]) -> Option<&'a str> {
    log.lines().find(|line| {
        let lower = line.to_lowercase();
        relays.iter().any(|relay| {
            lower.contains(&relay.fingerprint.to_lowercase())
                || [&relay.address, &relay.ed25519].iter().any(|name| line.contains(name.as_str()))
        })
    })
}

#[test]
fn the_log_at_info_names_no_relay() {
    let relays = crate::lab().0.relays();
    let log = log_of_a_life("info");
    assert!(log.contains("INFO"), "it says something: {log}");
    assert_eq!(names_a_relay(&log, relays), None);
    // At the next level arti's own lines name them, so the search finds them.
    assert_ne!(names_a_relay(&log_of_a_life("debug"), relays), None);
}
