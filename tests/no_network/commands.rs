//! Commands that ask a running service: the event log, the log's level, the live view. Also how
//! commands end when their output cannot be written.

use std::process::Stdio;

use kit::{Answer, Json as _, Place, Process, Program, Signal, Value, assert_has, assert_lacks};

use crate::common::{CHECK, hello, stop};

#[test]
fn events_are_those_of_the_log_and_are_followed_into_the_next_process() {
    let process = hello().start_offline();
    let said = process.place.run("events --json").ok();
    let events = Vec::from_iter(said.lines().map(|line| process.expect(line.parse::<Value>())));
    assert_eq!(events[0]["number"], 1);
    assert_has(&said, &["made a new key"]);
    for event in &events {
        // What follows may be fields, which stand elsewhere in the log's line.
        let words = Vec::from_iter(event["text"].text().split(' ').take(2)).join(" ");
        process.wait_for_log(&words, 90);
    }

    let follower = Program::start(&mut process.command("events --follow --json"));
    let follower = Process::of(follower, &process.place);
    follower.wait_for_log("{\"number\":1,", 90);
    process.kill();
    follower.wait_for_log("waiting for it", 90);
    assert_eq!(follower.logged("{\"number\":1,"), 1);
    let _next = Process::start(&process.place);
    follower.wait_until("the next process's first event", 90, || {
        follower.logged("{\"number\":1,") == 2
    });
    assert_has(&follower.err(), &["waiting for it", "the service has restarted"]);
    assert_eq!(follower.out().matches("{\"number\":1,").count(), 2);
    assert_eq!(follower.ended(), None);
}

#[test]
fn the_log_level_changes_at_once_and_a_slip_changes_nothing() {
    const DEBUG: &str = "\"level\":\"DEBUG\"";
    let process = hello().start_offline();
    let before = process.ask("log");
    process.run("log debugg").fails(1, &["\"debugg\" is no level"]);
    assert_eq!(process.ask("log"), before);
    assert_lacks(&process.log(), &[DEBUG]);
    assert_eq!(process.run("log debug").ok(), "debug\n");
    process.wait_for_log(DEBUG, 90);
    process.signal(Signal::SIGHUP);
    process.wait_until("the configuration holds again", 90, || process.ask("log") == before);
}

#[test]
fn one_picture_of_the_live_view_needs_no_terminal_and_nobody_is_an_error() {
    let process = hello().start_offline();
    let once = process.place.run("top --once").ok();
    assert!(once.starts_with("starting  Aggregating 0/1 Instances."), "{once}");
    assert_lacks(&once, &["\u{1b}"]);
    process.place.run("top").fails(1, &["--once"]);
    stop(&process);
    for command in ["top --once", "events", "log", "turbo off"] {
        process.place.run(command).fails(1, &["no RustBalance answers on"]);
    }
}

/// Runs a command with this standard output.
fn print_to(place: &Place, line: &str, out: impl Into<Stdio>) -> Answer {
    let program = Program::start_with(&mut place.command(line), |command| {
        command.stdout(out);
    });
    program.finish(90)
}

#[test]
fn a_reader_that_has_left_is_no_failure_and_a_full_disk_is_one() {
    let process = hello().start_offline();
    let place = &process.place;
    place.new_key("main.key");
    place.write("torrc", "HiddenServiceDir site\nHiddenServicePort 80 127.0.0.1:2\n");
    for line in [
        "key show main.key",
        CHECK,
        "import torrc torrc",
        "completions bash",
        "status --json --config rustbalance.toml",
        "events --config rustbalance.toml",
    ] {
        let (_, writer) = std::io::pipe().expect("descriptors are left");
        assert_lacks(&print_to(place, line, writer).warns(&[]), &["pipe"]);
        let full = std::fs::File::create("/dev/full").expect("Linux has this device");
        print_to(place, line, full).fails(1, &[]);
    }
}
