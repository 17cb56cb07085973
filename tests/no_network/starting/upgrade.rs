//! `rustbalance upgrade` where no upgrade can succeed: its reasons, and the processes that it
//! leaves alone.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::net::UnixListener;
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use rustbalance::{FullConfig, Launch};

use super::{Place, Process, RUN, configure};

fn place() -> Place {
    super::place("hello = true", "[turbo]\ninstances = 1")
}

/// Runs the command, which has to fail with these words.
fn fails(place: &Place, arguments: &[&str], words: &str) {
    let answer = place.rustbalance(&[&["upgrade"], arguments].concat());
    assert!(answer.code == 1 && answer.err.contains(words), "{words}: {answer:?}");
}

const SOCKET: [&str; 2] = ["--socket", "state/admin.sock"];

#[test]
fn a_failed_upgrade_ends_with_the_reason_and_the_old_process_continues() {
    let place = place();
    fails(&place, &SOCKET, "is it running");
    let program = place.path("program");
    symlink(support::binary(), &program).expect("the name is free");
    let mut command = Command::new(&program);
    command.args(RUN).current_dir(place.path(""));
    let process = Process::spawn(&place, command);
    let pid = process.child.id().to_string();

    configure(&place, "hello = true\nmisspelt = 1", "");
    fails(&place, &SOCKET, "misspelt");
    fails(&place, &["--pid", &pid], "misspelt");
    configure(&place, "hello = true", "");
    std::fs::remove_file(&program).expect("the link was made");
    fails(&place, &SOCKET, "No such file");
    std::fs::write(&program, "#!/bin/sh\nexit 3\n").expect("the directory is writable");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o700)).expect("ours");
    fails(&place, &["--pid", &pid], "exit status: 3");
    assert_eq!(process.status().expect("the old process answers")["pid"], process.child.id());
}

#[test]
fn an_upgrade_shows_what_it_waits_for_and_the_signal_that_ends_it() {
    let place = place();
    let mut process = Process::start(&place);
    let elsewhere = Place::new();
    let mut upgrade = Process::begin(&elsewhere, place.command(&["upgrade"]).args(SOCKET));
    upgrade.wait_for("progress is shown", |upgrade| upgrade.read("out").find("new process: "));
    let second = place.rustbalance(&["upgrade", "--config", "rustbalance.toml"]);
    let kill_successor = |process: &mut Process<'_>| {
        let children = format!("task/{}/children", process.child.id());
        let new =
            process.wait_for("a successor runs", |old| old.proc(&children).trim().parse().ok());
        kill(support::upgrading::process(new), Signal::SIGKILL).expect("the successor runs");
    };
    kill_successor(&mut process);
    assert!(second.code == 1 && second.err.contains("under way"), "{second:?}");
    assert_eq!(upgrade.end().code(), Some(1));
    assert!(upgrade.read("err").contains("SIGKILL"), "{}", upgrade.read("err"));

    fails(&place, &["--config", "rustbalance.toml", "--timeout", "1"], "has not finished");
    kill_successor(&mut process);
}

/// The old process is played by this test, which answers only a request for its status.
#[test]
fn a_process_before_0_5_0_is_refused_by_its_version() {
    let place = place();
    let mut ended = Process::start(&place);
    ended.signal(Signal::SIGTERM);
    ended.end();
    let listener = UnixListener::bind(place.path(SOCKET[1])).expect("the socket is gone");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let request = BufReader::new(&stream).lines().next().and_then(Result::ok);
            if request.as_deref() == Some(r#"{"command":"status"}"#) {
                writeln!(&stream, r#"{{"version":"0.4.0"}}"#).expect("the new process reads");
            }
        }
    });
    let said = place.rustbalance(&[&RUN[..], &["--take-over"]].concat());
    assert!(said.code != 0 && said.err.contains("has version 0.4.0, and goes on"), "{said:?}");
}

/// The embedding program is this test, which SIGUSR2 would end.
#[test]
fn an_embedding_program_gets_no_signal() {
    let place = place();
    let config = FullConfig::load(&place.path("rustbalance.toml")).expect("the file is right");
    let _running = Launch::new_full(config).spawn(drop).expect("no network is needed");
    let status = || rustbalance_admin::client::status(&place.path(SOCKET[1])).ok();
    super::wait_until("the program answers", 30, status).expect("the program has a socket");
    fails(&place, &SOCKET, "Launch::take_over");

    // Nor does a program with our command line and no handler.
    std::fs::write(place.path("run"), "read line").expect("the directory is writable");
    let mut command = Command::new("sh");
    command.args(RUN).current_dir(place.path("")).stdin(std::process::Stdio::piped());
    let other = Process::begin(&place, &mut command);
    fails(&place, &["--pid", &other.child.id().to_string()], "left alone");
}

#[test]
fn the_main_process_of_a_container_gets_no_signal() {
    let place = place();
    let mut command = Command::new("unshare");
    command.args(["--pid", "--kill-child", "--mount-proc", support::binary()]).args(RUN);
    command.current_dir(place.path(""));
    let _container = Process::spawn(&place, command);
    fails(&place, &SOCKET, "container");
}
