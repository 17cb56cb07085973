//! Controllers of another user, and in another network: `group` and `listen_beyond_loopback`.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use rustbalance_lab::skipped;
use support::controller::{Controller, cookie_login};
use support::program::Place;
use support::running::Process;

use super::{COOKIE, configure, configure_at};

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

/// What another user with this group gets for a command.
fn ask_as_other_user(place: &Place, group: u32, command: &str) -> String {
    let mut python = Command::new("/usr/bin/python3");
    python.args(["-I", "-c", CONTROLLER, command]).current_dir(place.path(""));
    let output = python.uid(4712).gid(group).output().expect("scripts/setup installs Python");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn a_member_of_the_group_adds_services_and_only_our_own_user_names_a_socket() {
    if !nix::unistd::geteuid().is_root() {
        return skipped("only root can be another user");
    }
    let place = Place::new();
    let open = std::fs::Permissions::from_mode(0o711);
    std::fs::set_permissions(place.path(""), open).expect("the place is ours");
    let address = configure(&place, &format!("{COOKIE}group = {GROUP}"));
    let _process = Process::start(&place);
    let mut ours = Controller::connect(&address);
    assert!(ours.ask("PROTOCOLINFO").contains("COOKIEFILE"));
    assert_eq!(ours.ask(&cookie_login(&place.path("cookie"))), "250 OK\r\n");
    assert!(ours.ask(TO_SOCKET).starts_with("250-ServiceID="));
    assert_eq!(ours.ask("SIGNAL RELOAD"), "250 OK\r\n");
    for (name, mode) in [("control", 0o660), ("cookie", 0o640)] {
        let file = place.path(name).metadata().expect("the file is made");
        assert_eq!((file.gid(), file.mode() & 0o777), (GROUP, mode), "{name}");
    }
    for (group, command, words) in [
        (GROUP, "ADD_ONION NEW:BEST Port=80", "250-ServiceID="),
        (GROUP, TO_SOCKET, REFUSAL),
        (GROUP + 2, "GETINFO version", "PermissionError"),
    ] {
        let said = ask_as_other_user(&place, group, command);
        assert!(said.contains(words), "{command}: {said}");
    }
}

#[test]
fn check_and_run_refuse_a_group_that_the_process_cannot_give_a_file_to() {
    if !nix::unistd::geteuid().is_root() {
        return skipped("only root can choose the groups of a process");
    }
    let place = Place::new();
    configure(&place, &format!("{COOKIE}group = {GROUP}"));
    // Without this capability root has only its own groups, as any user.
    let run = |groups: &str, name: &str| {
        let mut command = Command::new("setpriv");
        command.args([
            "--bounding-set=-chown",
            "--inh-caps=-chown",
            groups,
            support::binary(),
            name,
        ]);
        command.args(["--config", "rustbalance.toml"]).current_dir(place.path(""));
        command
    };
    // A unit may give the group to the service alone, so `check` only warns.
    for (name, expected) in [("check", 0), ("run", 78)] {
        let mut process = Process::begin(&place, &mut run("--clear-groups", name));
        let code = process.end().code();
        let said = process.read("err");
        assert!(
            code == Some(expected) && said.contains("add RustBalance's user to the group"),
            "{said}"
        );
    }
    let mut process = Process::spawn(&place, run(&format!("--groups={GROUP}"), "run"));
    let cookie = process.wait_for("a cookie", |_| place.path("cookie").metadata().ok());
    assert_eq!(cookie.gid(), GROUP);
}

#[test]
fn a_listener_beyond_loopback_is_warned_of_and_takes_no_socket_as_a_target() {
    // This thread and its children get a network of their own.
    if let Err(error) = unshare(CloneFlags::CLONE_NEWNET) {
        return skipped(format!("no namespaces: {error}"));
    }
    let script = "ip link set lo up; ip address add 192.0.2.1/32 dev lo";
    assert!(Command::new("sh").args(["-ec", script]).status().expect("a shell").success());
    let place = Place::new();
    configure_at(&place, "0.0.0.0:9051", &format!("{COOKIE}listen_beyond_loopback = true"));
    let checked = place.rustbalance(&["check", "--config", "rustbalance.toml"]);
    assert!(checked.code == 0 && checked.err.contains("keys unencrypted"), "{checked:?}");
    let _process = Process::start(&place);
    let mut controller = Controller::connect("192.0.2.1:9051");
    assert!(controller.ask("PROTOCOLINFO").contains("COOKIEFILE"));
    assert_eq!(controller.ask(&cookie_login(&place.path("cookie"))), "250 OK\r\n");
    controller.add("NEW:BEST Port=80");
    assert!(controller.ask(TO_SOCKET).starts_with(REFUSAL));
}
