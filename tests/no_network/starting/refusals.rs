//! What `check` passes, `run` starts. What only the operator can mend, both refuse with 78 and an
//! advice that works; what may pass makes `run` exit with 1.

use std::process::Command;

use kit::{Answer, Place, Process, assert_has, assert_lacks};

use super::OTHER_USER;
use crate::common::{CHECK, RUN, as_user, assert_no_start, configured, hello, listener, stop};

/// Returns a place in which the service has run.
pub(super) fn used_place() -> Place {
    let place = configured(hello());
    stop(&Process::start(&place));
    place
}

/// Asserts that `check` and `run` refuse with one line that has `path` and `cause`. Follows the
/// advice of that line, and asserts that both then succeed.
fn follow_advice(place: &Place, command: impl Fn(&str) -> Command, path: &str, cause: &str) {
    let check = Answer::of(&mut command(CHECK)).fails(78, &[]);
    let run = Answer::of(&mut command(RUN)).fails(78, &[]);
    let line = run.lines().find(|line| line.contains(path) && line.contains(cause)).expect(&run);
    let line = line.trim_start_matches("rustbalance: ");
    assert_has(&check, &[line]);
    match line.split_once("; run: ") {
        Some((_, advice)) => drop(place.shell(advice)),
        None if line.contains("or remove it") => place.remove(path),
        None => panic!("no advice: {line}"),
    }
    Answer::of(&mut command(CHECK)).ok();
    stop(&Process::spawn(place, &mut command(RUN)));
}

#[test]
fn a_proxys_password_in_a_file_that_all_can_read_is_refused() {
    let (_listener, proxy) = listener();
    let with =
        |login| hello().set("arti.channel.outbound_proxy", format!("socks5://{login}{proxy}"));
    let place = configured(with("me:hunter2@"));
    let assert_refused = |file: &str| {
        let words = [&*format!("{file} has a proxy's password"), "chmod 640"];
        assert_lacks(&assert_no_start(&place, &words), &["hunter2"]);
    };
    // No other user can enter the directory.
    place.shell("chmod 700 .; chmod 644 rustbalance.toml");
    place.run("check").ok();
    place.set_mode("", 0o755);
    assert_refused("rustbalance.toml");
    place.set_mode("rustbalance.toml", 0o640);
    stop(&Process::start(&place));

    // A proxy without a login is no secret.
    place.configure(with("").set("ctor.extra_torrc", "extra"));
    place.shell("echo 'socks5proxypassword hunter2' > extra; chmod 644 extra rustbalance.toml");
    assert_refused("extra");
    place.set_mode("extra", 0o640);
    place.run("check").ok();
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
        place.shell(&format!("umask 077; f={path}; {script}"));
        follow_advice(&place, |arguments| place.command(arguments), path, cause);
    }
}

#[test]
fn files_that_a_restore_has_left_to_root_are_refused_with_an_advice_that_works() {
    let place = used_place();
    let command = |arguments: &str| as_user(&place, OTHER_USER, arguments);
    place.shell(&format!("chown -R {OTHER_USER} state; chown -R 0 state/arti/state"));
    follow_advice(&place, command, "state/arti/state", "Permission denied");
    place.shell("chown 0 state/lock");
    Answer::of(&mut command(CHECK)).fails(78, &["state/lock: Permission denied"]);
}

#[test]
fn an_empty_format_file_is_written_again() {
    let place = used_place();
    place.write("state/format", "");
    place.run("check").ok();
    stop(&Process::start(&place));
    assert_eq!(place.read("state/format"), "1\n");
}

#[test]
fn a_lock_is_1_and_the_next_start_succeeds() {
    let place = used_place();
    for (name, words) in [
        ("state/lock", "state is in use by another RustBalance"),
        ("state/arti/state/state/state.lock", "another process uses the Tor state in"),
    ] {
        let file = std::fs::File::open(place.path(name)).expect("the start has made the file");
        file.lock().expect("the lock is free");
        place.run("run").fails(1, &[words]);
        drop(file);
        stop(&Process::start(&place));
    }
}

#[test]
fn an_address_that_only_the_operator_can_mend_is_78() {
    let place = configured(hello().listen("unix:front"));
    place.shell("touch front; mkdir -m 755 closed");
    assert_no_start(&place, &["front: the path is a file"]);

    let says = |command| Answer::of(&mut as_user(&place, OTHER_USER, command));
    place.configure(hello().set("admin.socket", place.name("closed/admin.sock")));
    says(CHECK).fails(78, &["admin.sock: Permission denied"]);
    says(RUN).fails(78, &["admin.sock: Permission denied"]);
    // `check` cannot know whether systemd will pass this socket.
    place.configure(hello().listen("unix:closed/front"));
    says(CHECK).warns(&["front: Permission denied"]);
    says(RUN).fails(78, &["front: Permission denied"]);
}
