//! `scripts/install` on a copy of this machine.

use kit::{assert_has, assert_lacks};
use support::machine::Machine;

use super::PACKAGE;

/// Runs `scripts/install` with `input` in its user's place, and asserts its exit code. Returns what
/// it said, and the configuration after it.
#[track_caller]
fn install(machine: &Machine, arguments: &str, input: &str, code: i32) -> (String, String) {
    let script = kit::repository().join("scripts/install");
    let line = format!("printf '%s' '{input}' | {script:?} --package {:?} {arguments}", *PACKAGE);
    let answer = machine.run(&line);
    assert_eq!(answer.code, code, "{}", answer.out);
    (answer.out, machine.run("cat /etc/rustbalance/rustbalance.toml").ok())
}

/// Has `nproc` and `lscpu` count so many cores, each with two threads.
fn cores(machine: &Machine, number: u16) {
    let cpus = 2 * number;
    machine.run(&format!("printf '#!/bin/sh\necho {cpus}\n' >/usr/bin/nproc")).ok();
    machine.run(&format!("printf '#!/bin/sh\nseq {number}; seq {number}\n' >/usr/bin/lscpu")).ok();
}

#[test]
fn the_installation_proposes_turbo_above_8_cores_and_keeps_what_was_changed() {
    let machine = match Machine::new(&kit::scratch()) {
        Ok(machine) => machine,
        Err(error) => return kit::skipped(format!("no copy of this machine: {error}")),
    };

    cores(&machine, 8);
    let (said, shipped) = install(&machine, "--yes", "", 0);
    assert_lacks(&said, &["Turbo"]);
    assert_has(&said, &["Nothing is started yet"]);
    assert!(!shipped.contains("[turbo]") && shipped.contains("hello = true"), "{shipped}");
    let enabled = machine.run("find /etc/systemd -name 'rustbalance*'").ok();
    assert_eq!(enabled, "", "nothing is enabled");

    // There is no terminal: nothing is written, and it says what to do.
    cores(&machine, 16);
    let (said, config) = install(&machine, "", "", 64);
    assert_eq!(config, shipped);
    assert_has(&said, &["16 cores", "--yes"]);
    assert_eq!(install(&machine, "--backend nonsense --yes", "", 78).1, shipped);

    let (said, written) = install(&machine, "--backend 127.0.0.1:8080", "\n", 0);
    assert_has(&said, &["14 Tor instances"]);
    for line in ["instances = 14", "backends = [\"127.0.0.1:8080\"]"] {
        assert!(written.lines().any(|one| one == line), "{line}: {written}");
    }
    assert!(!written.contains("hello"), "{written}");

    // Once more, with another answer: what is there stays.
    let (said, config) = install(&machine, "--backend 127.0.0.1:9090 --yes", "", 0);
    assert_eq!(config, written);
    assert_has(&said, &["stays as it is", "--backend was not used"]);

    machine.run("dpkg --purge rustbalance").ok();
    assert_has(&install(&machine, "", "n\n", 0).1, &["enabled = false"]);
}
