//! Packages and scripts that install them, on a copy of this machine: installed, upgraded, removed
//! and purged, with a stand-in for `systemctl` that runs the real binary. What else is in
//! `packaging/` is tested here as well.

mod container;
mod lifecycle;
mod scripts;
mod units;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use rustbalance_lab::wait_until;
use support::machine::Machine;

/// Before a command that the service's user is to run.
const AS_USER: &str = "runuser -u rustbalance --";
/// Longest wait for what a process does at its start.
const SECONDS_MAX: u64 = 30;

/// A file of this repository.
fn file(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// A directory with what `scripts/release` makes of the binary that is tested.
fn release() -> &'static Path {
    static RELEASE: OnceLock<PathBuf> = OnceLock::new();
    RELEASE.get_or_init(|| {
        let out = Path::new(env!("CARGO_TARGET_TMPDIR")).join("release");
        let _ = std::fs::remove_dir_all(&out);
        let made = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/release"))
            .arg(&out)
            .args(["--binary", env!("CARGO_BIN_EXE_rustbalance")])
            .env("RUSTBALANCE_PACK_LEVEL", "1")
            .output()
            .expect("the script can be run");
        let said = [made.stdout, made.stderr].concat();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&said));
        out
    })
}

/// The one file in the release with this ending.
fn released(ending: &str) -> PathBuf {
    let entries = std::fs::read_dir(release()).expect("it was made").flatten();
    let mut found = entries.map(|entry| entry.path()).filter(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().ends_with(ending))
    });
    found.next().unwrap_or_else(|| panic!("no {ending} in {}", release().display()))
}

/// A copy of this machine; or the test is skipped.
fn machine(on_loopback: bool) -> Option<Machine> {
    Machine::with_systemctl(Path::new(env!("CARGO_TARGET_TMPDIR")), on_loopback)
}

/// What `systemctl` was asked for since the last time.
fn calls(machine: &Machine) -> Vec<String> {
    let calls = machine.does("cat /run/systemctl.calls; : >/run/systemctl.calls");
    calls.lines().map(str::to_owned).collect()
}

/// Wait until a command succeeds there.
fn wait_for(machine: &Machine, what: &str, command: &str) -> String {
    wait_until(what, SECONDS_MAX, || {
        let answer = machine.run(command);
        (answer.code == Some(0)).then_some(answer.text)
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", machine.run("cat /run/rustbalance.log").text))
}

#[test]
fn the_package_is_installed_upgraded_removed_and_purged() {
    let Some(machine) = machine(false) else { return };
    let files = "find /etc /usr /var -xdev -name '*rustbalance*'";
    let before = machine.does(files);
    let package = released(".deb").display().to_string();
    machine.does(&format!("dpkg --install {package}"));
    assert_eq!(calls(&machine)[0], "daemon-reload", "nothing is started or enabled");
    machine
        .does("rustbalance --version && man --where rustbalance-run && ! pgrep --uid rustbalance");
    assert_eq!(machine.does("stat -c '%U %a' /var/lib/rustbalance").trim(), "rustbalance 700");
    machine
        .does(&format!("{AS_USER} rustbalance check --config /etc/rustbalance/rustbalance.toml"));

    machine.does("systemctl start --no-block rustbalance");
    let key = "/var/lib/rustbalance/main.key";
    wait_for(&machine, "it answers", "rustbalance status");
    let address = machine.does(&format!("{AS_USER} rustbalance key show {key} | sed -n 1p"));
    let pid = machine.does("cat /run/rustbalance.pid").trim().to_owned();
    calls(&machine);

    // The same program again: its process stays alone.
    machine.does(&format!("dpkg --install {package}"));
    assert!(calls(&machine).iter().any(|call| call.starts_with("show --property=MainPID")));
    let successor = "pgrep --uid rustbalance --full -- --take-over";
    assert_eq!(machine.run(successor).code, Some(1), "the same program needs no successor");

    // The next version: what runs starts it, and serves until it has published.
    machine.does("echo '# A line of the operator.' >>/etc/rustbalance/rustbalance.toml");
    machine.does(&format!("dpkg --install {}", machine.next_version(&released(".deb"))));
    let next = wait_for(&machine, "the new program takes over", successor);
    machine.does(&format!("cmp /proc/{}/exe /usr/bin/rustbalance && kill -0 {pid}", next.trim()));
    let asked = calls(&machine);
    assert!(
        !asked.iter().any(|call| call.contains("stop") || call.contains("restart")),
        "{asked:?}"
    );
    machine.does("grep 'A line of the operator' /etc/rustbalance/rustbalance.toml");

    machine.does("dpkg --remove rustbalance");
    let asked = calls(&machine);
    assert_eq!(asked[0], "stop rustbalance.service rustbalance@*.service");
    assert_eq!(asked.last().map(String::as_str), Some("daemon-reload"));
    machine.does(&format!("test ! -e /usr/bin/rustbalance && test -s {key} && ! kill -0 {pid}"));

    // It comes back with the address that it had.
    machine.does(&format!("dpkg --install {package}"));
    assert_eq!(machine.does(&format!("{AS_USER} rustbalance key show {key} | sed -n 1p")), address);
    let said = machine.does("dpkg --purge rustbalance && test ! -e /etc/rustbalance");
    assert!(said.contains("/var/lib/rustbalance stays"), "{said}");
    machine.does(&format!("test -s {key} && rm --recursive /var/lib/rustbalance"));
    assert_eq!(machine.does(files), before, "nothing else is left");
}

#[test]
fn lintian_finds_no_error_in_the_package() {
    let said = Command::new("lintian")
        .args(["--fail-on", "error,warning", "--allow-root", "--no-cfg"])
        .arg(released(".deb"))
        .output()
        .expect("there is lintian: scripts/setup installs it");
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stdout));
}
