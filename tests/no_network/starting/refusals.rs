//! What `check` passes, `run` starts. What only the operator can mend, both refuse with 78 and an
//! advice that works; what may pass makes `run` exit with 1.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sys::signal::Signal;

use super::{OTHER_USER, Place, Process, RUN, answer, as_another_user, configure, place};

const CHECK: [&str; 3] = ["check", "--config", "rustbalance.toml"];

/// A place in which the service has run.
pub(super) fn used_place() -> Place {
    let place = place("hello = true", "[turbo]\ninstances = 1");
    start_and_stop(&place, place.command(&RUN));
    place
}

pub(super) fn start_and_stop(place: &Place, command: Command) {
    let mut process = Process::spawn(place, command);
    process.signal(Signal::SIGTERM);
    assert_eq!(process.end().code(), Some(0), "{}", process.read("err"));
}

pub(super) fn shell(place: &Place, script: &str) {
    let done = answer(Command::new("sh").args(["-ec", script]).current_dir(place.path("")));
    assert_eq!(done.code, 0, "{script}: {done:?}");
}

/// Asserts that `check` and `run` refuse with one line that has `path` and `cause`. Follows the
/// advice of that line, and asserts that both then succeed.
fn follow_advice(place: &Place, command: impl Fn(&[&str]) -> Command, path: &str, cause: &str) {
    let check = answer(&mut command(&CHECK));
    assert_eq!(check.code, 78, "{path}: {check:?}");
    let run = answer(&mut command(&RUN));
    let line = run.err.lines().find(|line| line.contains(path) && line.contains(cause));
    let line = line.unwrap_or_else(|| panic!("{path}, {cause}: {run:?}"));
    let line = line.trim_start_matches("rustbalance: ");
    assert!(run.code == 78 && check.err.contains(line), "{run:?}\n{check:?}");
    match line.split_once("; run: ") {
        Some((_, advice)) => shell(place, advice),
        None if line.contains("or remove it") => shell(place, &format!("rm -r {path}")),
        None => panic!("no advice: {line}"),
    }
    let check = answer(&mut command(&CHECK));
    assert_eq!(check.code, 0, "{line}: {check:?}");
    start_and_stop(place, command(&RUN));
}

#[test]
fn a_proxys_password_in_a_file_that_all_can_read_is_refused() {
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback is up");
    let proxy = proxy.local_addr().expect("it is bound");
    let tables = |login: &str| {
        format!(
            "[turbo]\ninstances = 1\n[arti.channel]\noutbound_proxy = 'socks5://{login}{proxy}'"
        )
    };
    let place = place("hello = true", &tables("me:hunter2@"));
    let is_accepted = || place.rustbalance(&CHECK).code == 0;
    let assert_refused = |file: &str| {
        for command in [CHECK, RUN] {
            let refused = place.rustbalance(&command);
            let is_named = refused.err.contains(&format!("{file} has a proxy's password"));
            assert!(refused.code == 78 && is_named, "{refused:?}");
            assert!(refused.err.contains("chmod 640") && !refused.err.contains("hunter2"));
        }
    };
    shell(&place, "chmod 700 .; chmod 644 rustbalance.toml");
    assert!(is_accepted(), "no other user can enter the directory");
    shell(&place, "chmod 755 .");
    assert_refused("rustbalance.toml");
    shell(&place, "chmod 640 rustbalance.toml");
    start_and_stop(&place, place.command(&RUN));

    configure(&place, "hello = true", &format!("{}\n[ctor]\nextra_torrc = 'extra'", tables("")));
    shell(&place, "echo 'socks5proxypassword hunter2' > extra; chmod 644 extra rustbalance.toml");
    assert_refused("extra");
    shell(&place, "chmod 640 extra");
    assert!(is_accepted(), "a proxy without a login is no secret");
}

#[test]
fn a_spoiled_file_is_refused_by_check_and_run_with_an_advice_that_works() {
    let place = used_place();
    for (path, script, cause) in [
        ("state/arti", "chgrp 61234 $f; chmod g+w $f", "open to other users"),
        ("state/arti/state/state", "chmod o+rx $f", "open to other users"),
        ("state/arti/cache/dir.sqlite3", "chmod o+w $f", "open to other users"),
        ("state/arti/cache/dir_blobs/old", "touch $f; chown 61234 $f", "another user"),
        ("state/arti/cache/dir.lock", "rm $f; mkdir $f", "wrong type"),
        ("state/arti/state/state/guards.json", "echo {} > $f", "missing field"),
        ("state/arti/state/state/vanguards.json", "echo 7 > $f", "damaged"),
        ("state/format", "printf '\\377\\0' > $f", "has no version"),
    ] {
        shell(&place, &format!("umask 077; f={path}; {script}"));
        follow_advice(&place, |arguments| place.command(arguments), path, cause);
    }
}

#[test]
fn files_that_a_restore_has_left_to_root_are_refused_with_an_advice_that_works() {
    let place = used_place();
    let binary = as_another_user(&place);
    let command = |arguments: &[&str]| {
        let mut command = Command::new(&binary);
        command.args(arguments).current_dir(place.path("")).uid(OTHER_USER);
        command
    };
    shell(&place, &format!("chown -R {OTHER_USER} state; chown -R 0 state/arti/state"));
    follow_advice(&place, command, "state/arti/state", "Permission denied");
    shell(&place, "chown 0 state/lock");
    let check = answer(&mut command(&CHECK));
    assert!(check.code == 78 && check.err.contains("state/lock: Permission denied"), "{check:?}");
}

#[test]
fn an_empty_format_file_is_written_again() {
    let place = used_place();
    shell(&place, ": > state/format");
    assert_eq!(place.rustbalance(&CHECK).code, 0);
    start_and_stop(&place, place.command(&RUN));
    assert_eq!(std::fs::read(place.path("state/format")).expect("it is there"), b"1\n");
}

#[test]
fn a_lock_is_1_and_the_next_start_succeeds() {
    let place = used_place();
    for (name, words) in [
        ("state/lock", "state is in use by another RustBalance"),
        ("state/arti/state/state/state.lock", "another process uses the Tor state in"),
    ] {
        let file = std::fs::File::open(place.path(name)).expect("the start has made it");
        file.lock().expect("nobody has it");
        let run = place.rustbalance(&RUN);
        assert!(run.code == 1 && run.err.contains(words), "{run:?}");
        drop(file);
        start_and_stop(&place, place.command(&RUN));
    }
}

#[test]
fn an_address_that_only_the_operator_can_mend_is_78() {
    let place = place("hello = true", "[[listen]]\naddress = \"unix:front\"\nvirtual = 80");
    shell(&place, "touch front");
    for said in [place.rustbalance(&CHECK), place.rustbalance(&RUN)] {
        assert!(said.code == 78 && said.err.contains("front: the path is a file"), "{said:?}");
    }

    let binary = as_another_user(&place);
    let says = |arguments: &[&str]| {
        answer(Command::new(&binary).args(arguments).current_dir(place.path("")).uid(OTHER_USER))
    };
    shell(&place, "mkdir -m 755 closed");
    let admin = format!("[admin]\nsocket = {:?}", place.path("closed/admin.sock"));
    configure(&place, "hello = true", &admin);
    for said in [says(&CHECK), says(&RUN)] {
        assert!(said.code == 78 && said.err.contains("admin.sock: Permission denied"), "{said:?}");
    }
    // `check` cannot know whether systemd will pass this socket.
    configure(&place, "hello = true", "[[listen]]\naddress = \"unix:closed/front\"\nvirtual = 80");
    for (said, code) in [(says(&CHECK), 0), (says(&RUN), 78)] {
        assert!(said.code == code && said.err.contains("front: Permission denied"), "{said:?}");
    }
}
