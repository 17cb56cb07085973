//! Controllers of another user, and in another network: `group` and `listen_beyond_loopback`.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use kit::{Answer, Place, Process, assert_has, lacks_root};
use nix::sched::CloneFlags;

use super::{COOKIE, address, config, with_cookie};
use crate::common::{CHECK, RUN, configured, isolate, under};

const GROUP: u32 = 4711;

const TO_SOCKET: &str = "ADD_ONION NEW:BEST Port=80,unix:/nonexistent/app";

const REFUSAL: &str = "512 Invalid VIRTPORT/TARGET: a unix socket needs a controller of";

/// Logs in with the cookie, sends its argument, and prints all replies.
const CONTROLLER: &str = "
import socket, sys
port = socket.socket(socket.AF_UNIX)
port.connect('control')
cookie = open('cookie', 'rb').read().hex()
port.sendall(f'AUTHENTICATE {cookie}\\n{sys.argv[1]}\\nQUIT\\n'.encode())
print(port.makefile().read())
";

/// Returns all output of a command that another user with this group sends.
fn ask_as_other_user(place: &Place, group: u32, command: &str) -> String {
    let mut python = Command::new("/usr/bin/python3");
    place.enter(&mut python).args(["-I", "-c", CONTROLLER, command]);
    let said = Answer::of(python.uid(4712).gid(group));
    said.out + &said.err
}

#[test]
fn a_member_of_the_group_adds_services_and_only_our_own_user_names_a_socket() {
    if lacks_root("another user") {
        return;
    }
    let place = configured(config(&format!("{COOKIE}group = {GROUP}")));
    place.set_mode("", 0o711);
    let _process = Process::start(&place);
    let mut ours = with_cookie(&address(&place), &place);
    assert!(ours.ask(TO_SOCKET).starts_with("250-ServiceID="));
    assert_eq!(ours.ask("SIGNAL RELOAD"), "250 OK\r\n");
    for (name, mode) in [("control", 0o660), ("cookie", 0o640)] {
        assert_eq!((place.metadata(name).gid(), place.mode(name)), (GROUP, mode), "{name}");
    }
    for (group, command, words) in [
        (GROUP, "ADD_ONION NEW:BEST Port=80", "250-ServiceID="),
        (GROUP, TO_SOCKET, REFUSAL),
        (GROUP + 2, "GETINFO version", "PermissionError"),
    ] {
        assert_has(&ask_as_other_user(&place, group, command), &[words]);
    }
}

#[test]
fn check_and_run_refuse_a_group_that_the_process_cannot_give_a_file_to() {
    if lacks_root("choosing a process's groups") {
        return;
    }
    let place = configured(config(&format!("{COOKIE}group = {GROUP}")));
    // Without this capability root has only its own groups, as any user.
    let setpriv = "setpriv --bounding-set=-chown --inh-caps=-chown";
    // A unit may give the group to the service alone, so `check` only warns.
    for (command, code) in [(CHECK, 0), (RUN, 78)] {
        let said = Answer::of(&mut under(&place, format!("{setpriv} --clear-groups"), command));
        said.fails(code, &["add RustBalance's user to the group"]);
    }
    let process =
        Process::spawn(&place, &mut under(&place, format!("{setpriv} --groups={GROUP}"), RUN));
    process.wait_until("a cookie", 90, || place.has("cookie"));
    assert_eq!(place.metadata("cookie").gid(), GROUP);
}

#[test]
fn a_listener_beyond_loopback_is_warned_of_and_takes_no_socket_as_a_target() {
    if !isolate(CloneFlags::CLONE_NEWNET) {
        return;
    }
    let config = config(&format!("{COOKIE}listen_beyond_loopback = true"));
    let place = configured(config.set("control.listen", "0.0.0.0:9051"));
    place.shell("ip address add 192.0.2.1/32 dev lo");
    place.run("check").warns(&["keys unencrypted"]);
    let _process = Process::start(&place);
    let mut controller = with_cookie("192.0.2.1:9051", &place);
    controller.add("NEW:BEST Port=80");
    assert!(controller.ask(TO_SOCKET).starts_with(REFUSAL));
}
