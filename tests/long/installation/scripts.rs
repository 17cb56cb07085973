//! `scripts/install` and `scripts/uninstall` on a copy of this machine.

use super::{AS_USER, machine, released};
use support::machine::Machine;

/// What the scripts write.
const CONFIG: &str = "/etc/rustbalance/rustbalance.toml";

/// Run one of the scripts, with `input` in its user's place.
fn script(machine: &Machine, command: &str, input: &str) -> (Option<i32>, String) {
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts");
    let answer = machine.run(&format!("printf '%s' '{input}' | {scripts}/{command}"));
    (answer.code, answer.text)
}

/// Have `nproc` count so many cores.
fn cores(machine: &Machine, number: u16) {
    machine.does(&format!("printf '#!/bin/sh\necho {number}\n' >/usr/bin/nproc"));
}

#[test]
fn the_installation_proposes_turbo_above_8_cores_and_keeps_what_was_changed() {
    let Some(machine) = machine(false) else { return };
    let install = format!("install --package {}", released(".deb").display());
    let config = || machine.does(&format!("cat {CONFIG}"));

    cores(&machine, 8);
    let (code, said) = script(&machine, &format!("{install} --yes"), "");
    assert_eq!((code, said.contains("Turbo")), (Some(0), false), "{said}");
    assert!(said.contains("Nothing is started yet"), "{said}");
    let shipped = config();
    assert!(!shipped.contains("[turbo]") && shipped.contains("hello = true"), "{shipped}");
    assert!(!machine.does("cat /run/systemctl.calls").contains("enable"));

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

#[test]
fn the_service_starts_when_told_and_only_a_purge_takes_its_key() {
    let Some(machine) = machine(false) else { return };
    let install = format!("install --package {} --yes --start", released(".deb").display());
    let (code, said) = script(&machine, &install, "");
    assert_eq!(code, Some(0), "{said}");
    let key = "/var/lib/rustbalance/main.key";
    let address = machine.does(&format!("{AS_USER} rustbalance key show {key} | sed -n 1p"));
    assert!(said.contains(address.trim()) && said.contains(key), "{said}");
    let (code, again) = script(&machine, &install, "");
    assert_eq!((code, again.contains(address.trim())), (Some(0), true), "{again}");

    let (code, said) = script(&machine, "uninstall", "");
    assert_eq!(code, Some(0), "{said}");
    machine.does(&format!("test ! -e /usr/bin/rustbalance && test -s {key} && test -e {CONFIG}"));
    assert_eq!(machine.run("pgrep --uid rustbalance").code, Some(1), "it has ended");

    script(&machine, &install, "");
    let (code, said) = script(&machine, "uninstall --purge", "yes\n");
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains(address.trim()) && said.contains("nothing was removed"), "{said}");
    machine.does(&format!("test -e /usr/bin/rustbalance && test -s {key}"));
    machine.does("cp --archive /var/lib/rustbalance /var/lib/rustbalance-backup");
    let (code, said) = script(&machine, "uninstall --purge", "purge\n");
    assert_eq!(code, Some(0), "{said}");
    machine.does("test ! -e /var/lib/rustbalance && test ! -e /etc/rustbalance");
    machine.does("test -s /var/lib/rustbalance-backup/main.key");
    let (code, said) = script(&machine, "uninstall --purge --yes", "");
    assert_eq!(code, Some(0), "nothing is left to remove: {said}");
}
