//! Commands that ask a running service: the event log, the log's level, the live view. Also how
//! commands end when their output cannot be written.
//!
//! The real binary, without a network.

use std::fs::File;

use nix::sys::signal::Signal;
use rustbalance_lab::wait_until;
use serde_json::Value;
use support::program::{NO_NETWORK, Place};
use support::running::Process;

/// Longest wait for a line.
const SECONDS_MAX: u64 = 30;

/// A place with a service with the built-in page.
fn place() -> Place {
    let place = Place::new();
    place.configure(&format!(
        "state_dir = \"state\"\n[[service]]\nname = \"main\"\n[[service.port]]\nvirtual = 80\n\
         hello = true\n[turbo]\ninstances = 1\n{NO_NETWORK}"
    ));
    place
}

/// The events that a text has, one a line.
fn events(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a whole line")).collect()
}

#[test]
fn events_are_those_of_the_log_and_are_followed_into_the_next_process() {
    let place = place();
    let process = Process::start(&place);
    let said = place.rustbalance(&["events", "--json", "--config", "rustbalance.toml"]);
    assert_eq!(said.code, 0, "{}", said.err);
    let found = events(&said.out);
    assert_eq!(found[0]["number"], 1);
    assert!(said.out.contains("made a new key"), "{}", said.out);
    let log = process.read("err");
    for event in &found {
        let text = event["text"].as_str().expect("the contract");
        // What follows may be fields, which stand elsewhere in the log's line.
        let words = text.split(' ').take(2).collect::<Vec<_>>().join(" ");
        assert!(log.contains(&words), "{words:?} is not in the log:\n{log}");
    }

    let file = |name: &str| File::create(place.path(name)).expect("the directory is writable");
    let mut command =
        place.command(&["events", "--follow", "--json", "--socket", "state/admin.sock"]);
    let follower = command.stdout(file("followed")).stderr(file("notes")).spawn();
    let mut follower = follower.expect("the binary was built");
    let read = |name: &str| std::fs::read_to_string(place.path(name)).expect("it was just made");
    let wait = |what: &str, condition: &dyn Fn() -> bool| {
        let found = wait_until(what, SECONDS_MAX, || condition().then_some(()));
        found.unwrap_or_else(|error| panic!("{error}\n{}\n{}", read("followed"), read("notes")));
    };
    let firsts = || read("followed").matches("{\"number\":1,").count();
    wait("the first event", &|| firsts() == 1);
    drop(process);
    wait("it says that it waits", &|| read("notes").contains("waiting for it"));
    let _next = Process::start(&place);
    wait("the first event of the next process", &|| firsts() == 2);
    assert!(read("notes").contains("the service has restarted"), "{}", read("notes"));
    assert!(follower.try_wait().expect("it is our child").is_none(), "it goes on");
    follower.kill().expect("it runs");
    follower.wait().expect("it is our child");
}

#[test]
fn the_log_level_changes_at_once_and_a_slip_changes_nothing() {
    let place = place();
    let mut process = Process::start(&place);
    let level = |wanted: &[&str]| {
        place.rustbalance(&[&["log", "--socket", "state/admin.sock"][..], wanted].concat())
    };
    let before = level(&[]);
    assert_eq!(before.code, 0, "{}", before.err);
    let slip = level(&["debugg"]);
    assert_eq!(slip.code, 1);
    assert!(slip.err.contains("\"debugg\" is no level"), "{}", slip.err);
    assert_eq!(level(&[]).out, before.out);
    assert!(!process.read("err").contains("\"level\":\"DEBUG\""), "{}", process.read("err"));
    assert_eq!(level(&["debug"]).out, "debug\n");
    process.wait_for("it says more", |process| {
        process.read("err").contains("\"level\":\"DEBUG\"").then_some(())
    });
    process.signal(Signal::SIGHUP);
    process.wait_for("the configuration holds again", |_| {
        (level(&[]).out == before.out).then_some(())
    });
}

#[test]
fn one_picture_of_the_live_view_needs_no_terminal_and_nobody_is_an_error() {
    let place = place();
    let mut process = Process::start(&place);
    let once = place.rustbalance(&["top", "--once", "--config", "rustbalance.toml"]);
    assert_eq!(once.code, 0, "{}", once.err);
    assert!(once.out.starts_with("starting  Aggregating 0/1 Instances."), "{}", once.out);
    assert!(!once.out.contains('\u{1b}'), "{}", once.out);
    let live = place.rustbalance(&["top", "--config", "rustbalance.toml"]);
    assert_eq!(live.code, 1);
    assert!(live.err.contains("--once"), "{}", live.err);
    process.signal(Signal::SIGTERM);
    process.end();
    for command in [&["top", "--once"][..], &["events"], &["log"], &["turbo", "off"]] {
        let asked = [command, &["--config", "rustbalance.toml"]].concat();
        let nobody = place.rustbalance(&asked);
        assert_eq!(nobody.code, 1, "{command:?}");
        assert!(nobody.err.contains("no RustBalance answers on"), "{}", nobody.err);
    }
}

#[test]
fn a_reader_that_has_left_is_no_failure_and_a_full_disk_is_one() {
    let place = place();
    assert_eq!(place.rustbalance(&["key", "new", "main.key"]).code, 0);
    let _process = Process::start(&place);
    let torrc = "HiddenServiceDir site\nHiddenServicePort 80 127.0.0.1:2\n";
    std::fs::write(place.path("torrc"), torrc).expect("there is room");
    for arguments in [
        &["key", "show", "main.key"][..],
        &["check", "--config", "rustbalance.toml"],
        &["import", "torrc", "torrc"],
        &["completions", "bash"],
        &["status", "--json", "--config", "rustbalance.toml"],
        &["events", "--config", "rustbalance.toml"],
    ] {
        let (reader, writer) = std::io::pipe().expect("there are pipes");
        drop(reader);
        let left = place.command(arguments).stdout(writer).output().expect("the binary was built");
        let said = String::from_utf8_lossy(&left.stderr);
        assert!(left.status.success() && !said.contains("pipe"), "{arguments:?}: {left:?}");
        let full = File::options().write(true).open("/dev/full").expect("Linux has it");
        let failed = place.command(arguments).stdout(full).output().expect("the binary was built");
        assert_eq!(failed.status.code(), Some(1), "{arguments:?}: {failed:?}");
    }
}
