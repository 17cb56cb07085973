//! `scripts/install` on a copy of this machine.

use super::released;
use support::machine::Machine;

/// What the scripts write.
const CONFIG: &str = "/etc/rustbalance/rustbalance.toml";

/// Run one of the scripts, with `input` in its user's place.
fn script(machine: &Machine, command: &str, input: &str) -> (Option<i32>, String) {
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts");
    let answer = machine.run(&format!("printf '%s' '{input}' | {scripts}/{command}"));
    (answer.code, answer.text)
}

/// Have `nproc` and `lscpu` count so many cores, each with two threads.
fn cores(machine: &Machine, number: u16) {
    let cpus = 2 * number;
    machine.does(&format!("printf '#!/bin/sh\necho {cpus}\n' >/usr/bin/nproc"));
    machine.does(&format!("printf '#!/bin/sh\nseq {number}; seq {number}\n' >/usr/bin/lscpu"));
}

#[test]
fn the_installation_proposes_turbo_above_8_cores_and_keeps_what_was_changed() {
    let machine = match Machine::new(env!("CARGO_TARGET_TMPDIR").as_ref()) {
        Ok(machine) => machine,
        Err(error) => return rustbalance_lab::skipped(format!("no copy of this machine: {error}")),
    };
    let install = format!("install --package {}", released(".deb").display());
    let config = || machine.does(&format!("cat {CONFIG}"));

    cores(&machine, 8);
    let (code, said) = script(&machine, &format!("{install} --yes"), "");
    assert_eq!((code, said.contains("Turbo")), (Some(0), false), "{said}");
    assert!(said.contains("Nothing is started yet"), "{said}");
    let shipped = config();
    assert!(!shipped.contains("[turbo]") && shipped.contains("hello = true"), "{shipped}");
    assert_eq!(machine.does("find /etc/systemd -name 'rustbalance*'"), "", "nothing is enabled");

    // There is no terminal: nothing is written, and it says what to do.
    cores(&machine, 16);
    let (code, said) = script(&machine, &install, "");
    assert_eq!((code, config()), (Some(64), shipped.clone()), "{said}");
    assert!(said.contains("16 cores") && said.contains("--yes"), "{said}");
    let (code, said) = script(&machine, &format!("{install} --backend nonsense --yes"), "");
    assert_eq!((code, config()), (Some(78), shipped), "{said}");

    let (code, said) = script(&machine, &format!("{install} --backend 127.0.0.1:8080"), "\n");
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("14 Tor instances"), "{said}");
    let written = config();
    for line in ["instances = 14", "backends = [\"127.0.0.1:8080\"]"] {
        assert!(written.lines().any(|one| one == line), "{line}: {written}");
    }
    assert!(!written.contains("hello"), "{written}");

    // Once more, with another answer: what is there stays.
    let (code, said) = script(&machine, &format!("{install} --backend 127.0.0.1:9090 --yes"), "");
    assert_eq!((code, config()), (Some(0), written), "{said}");
    assert!(said.contains("stays as it is") && said.contains("--backend was not used"), "{said}");

    machine.does("dpkg --purge rustbalance");
    let (code, said) = script(&machine, &install, "n\n");
    assert_eq!((code, config().contains("enabled = false")), (Some(0), true), "{said}");
}
