//! `rustbalance upgrade` where no upgrade can succeed: its reasons, and the processes that it
//! leaves alone.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixListener;
use std::process::{Command, Stdio};

use kit::{Place, Process, Program, Signal, send_signal};

use super::refusals::used_place;
use crate::common::{RUN, configured, hello, under};

const UPGRADE: &str = "upgrade --socket state/admin.sock";

#[test]
fn a_failed_upgrade_ends_with_the_reason_and_the_old_process_continues() {
    let place = Place::new();
    place.rustbalance(UPGRADE).fails(1, &["is it running"]);
    place.link(kit::binary(), "program");
    let process = hello().binary(place.path("program")).start_offline_in(&place);
    let by_pid = format!("upgrade --pid {}", process.pid());

    place.configure(hello().port("misspelt = 1"));
    place.rustbalance(UPGRADE).fails(1, &["misspelt"]);
    place.rustbalance(&by_pid).fails(1, &["misspelt"]);
    place.configure(hello());
    place.remove("program");
    place.rustbalance(UPGRADE).fails(1, &["No such file"]);
    place.write("program", "#!/bin/sh\nexit 3\n");
    place.set_mode("program", 0o700);
    place.rustbalance(&by_pid).fails(1, &["exit status: 3"]);
    assert_eq!(process.serving(), Some(process.pid()));
}

fn kill_successor(old: &Process) {
    let children = format!("task/{}/children", old.pid());
    let new = old.wait_until("a successor runs", 90, || old.proc(&children).trim().parse().ok());
    send_signal(new, Signal::SIGKILL);
}

#[test]
fn an_upgrade_shows_what_it_waits_for_and_the_signal_that_ends_it() {
    let process = hello().start_offline();
    let upgrade = Program::start(&mut process.command("upgrade"));
    process.wait_until("progress is shown", 90, || upgrade.out().contains("new process: "));
    let second = process.place.run("upgrade");
    kill_successor(&process);
    second.fails(1, &["under way"]);
    upgrade.finish(90).fails(1, &["SIGKILL"]);

    let impatient = process.place.run("upgrade --timeout 1");
    kill_successor(&process);
    impatient.fails(1, &["has not finished"]);
}

/// The old process is played by this test, which answers only a request for its status.
#[test]
fn a_process_before_0_6_0_is_refused_by_its_version() {
    let place = used_place();
    let listener = UnixListener::bind(place.path("state/admin.sock")).expect("the socket is gone");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let request = BufReader::new(&stream).lines().next().and_then(Result::ok);
            if request.as_deref() == Some(r#"{"command":"status"}"#) {
                writeln!(&stream, r#"{{"version":"0.5.0"}}"#).expect("the new process reads");
            }
        }
    });
    let said = place.run("run --take-over");
    assert!(said.code != 0 && said.err.contains("has version 0.5.0, and goes on"), "{said:?}");
}

#[test]
fn a_program_with_our_command_line_and_no_handler_gets_no_signal() {
    let place = configured(hello());
    place.write("run", "read line");
    let mut shell = Command::new("sh");
    let other = Program::start(place.enter(&mut shell).args(RUN.split(' ')).stdin(Stdio::piped()));
    place.rustbalance(format!("upgrade --pid {}", other.pid())).fails(1, &["left alone"]);
}

#[test]
fn the_main_process_of_a_container_gets_no_signal() {
    let place = configured(hello());
    let mut command = under(&place, "unshare --pid --kill-child --mount-proc", RUN);
    Process::spawn(&place, &mut command).run("upgrade").fails(1, &["container"]);
}
