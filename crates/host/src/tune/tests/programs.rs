//! What no file changes: ethtool and irqbalance, by programs that stand in for them and remember
//! what they were told.

use super::{Tree, line, take};
use crate::tune::change::{apply, rollback};
use crate::tune::machine::{Machine, Programs};
use crate::tune::plan::{PlanLine, TuneStep, plan};
use crate::tune::profile::Profile;

/// Shows what `ethtool -g` and `-l` of ethtool 6.1 do, and sets what is shown.
const ETHTOOL: &str = r#"
echo "$*" >>"$0.calls"
[ -e "$0.rx" ] || { echo 256 >"$0.rx"; echo 512 >"$0.tx"; echo 8 >"$0.combined"; }
case $1 in
-g) printf 'Ring parameters for %s:\nPre-set maximums:\n' "$2"
    printf 'RX:\t\t2048\nRX Mini:\tn/a\nTX:\t\t8192\n'
    printf 'Current hardware settings:\nRX:\t\t%s\nRX Mini:\tn/a\nTX:\t\t%s\n' \
        "$(cat "$0.rx")" "$(cat "$0.tx")" ;;
-l) printf 'Channel parameters for %s:\nPre-set maximums:\nCombined:\t8\n' "$2"
    printf 'Current hardware settings:\nCombined:\t%s\n' "$(cat "$0.combined")" ;;
*) echo "$4" >"$0.$3" ;;
esac
"#;

/// A machine with these programs.
fn machine(tree: &Tree) -> Machine {
    let program = |name: &str, text: &str| {
        let path = tree.root.path().join(name);
        if !path.exists() {
            // By another process: a child of another test would have the file open for writing, and
            // nothing could run it meanwhile.
            let write = "printf '#!/bin/sh\\n%s' \"$1\" >\"$2\" && chmod 755 \"$2\"";
            let mut shell = std::process::Command::new("sh");
            let written = shell.args(["-c", write, "sh", text]).arg(&path).status();
            assert!(written.expect("there is a shell").success());
        }
        path
    };
    let ethtool = program("ethtool", ETHTOOL);
    let systemctl = program("systemctl", "echo \"$*\" >>\"$0.calls\"\n");
    let mut machine = tree.machine();
    machine.programs = Some(Programs { ethtool, systemctl });
    machine
}

/// `tune apply`, with `--nic` or without.
fn applied(tree: &Tree, with_links: bool) -> Vec<PlanLine> {
    let machine = machine(tree);
    let mut originals = take(&machine, tree.root.path());
    let mut lines = plan(&Profile::built_in(), &machine, with_links);
    apply(&mut lines, &machine, &mut originals).expect("it is ours");
    lines
}

/// `tune rollback`.
fn rolled_back(tree: &Tree) -> Vec<PlanLine> {
    let machine = machine(tree);
    let mut originals = take(&machine, tree.root.path());
    let lines = rollback(&Profile::built_in(), &machine, &mut originals, false);
    lines.expect("it is ours")
}

/// Proves that what may drop the link is only shown, until it is asked for; then it is bounded by
/// what the card can do, and put back.
#[test]
fn rings_of_a_card_change_only_when_asked_for() {
    let tree = Tree::new();
    let lines = applied(&tree, false);
    assert_eq!(line(&lines, "rx").step, TuneStep::Advice);
    let calls = || tree.read("ethtool.calls");
    assert!(!calls().contains("-G"), "{}", calls());
    let lines = applied(&tree, true);
    assert_eq!((line(&lines, "rx").step, &*line(&lines, "rx").wanted), (TuneStep::Changed, "2048"));
    assert_eq!(line(&lines, "combined").step, TuneStep::Ok, "never fewer");
    assert_eq!([tree.read("ethtool.rx"), tree.read("ethtool.tx")], ["2048", "4096"]);
    assert!(calls().contains("-G eth0 rx 2048"), "{}", calls());
    rolled_back(&tree);
    assert_eq!([tree.read("ethtool.rx"), tree.read("ethtool.tx")], ["256", "512"]);
}

#[test]
fn a_rollback_with_another_profile_keeps_the_originals_of_a_card() {
    let tree = Tree::new();
    applied(&tree, true);
    let machine = machine(&tree);
    let mut originals = take(&machine, tree.root.path());
    let empty = Profile { settings: Vec::new() };
    rollback(&empty, &machine, &mut originals, false).expect("the originals can be saved");
    drop(originals);
    assert_eq!(tree.read("ethtool.rx"), "2048");
    rolled_back(&tree);
    assert_eq!([tree.read("ethtool.rx"), tree.read("ethtool.tx")], ["256", "512"]);
}

/// Proves that irqbalance, where it runs, is told to leave our CPUs out, and that we do not place
/// interrupts beside it.
#[test]
fn irqbalance_is_told_of_our_cpus_and_told_back() {
    let tree = Tree::new();
    tree.write("proc/77/comm", "irqbalance");
    let lines = applied(&tree, false);
    assert_eq!(line(&lines, "irqbalance").step, TuneStep::Changed);
    assert_eq!(tree.read("proc/irq/30/smp_affinity_list"), "0-7");
    let file = "run/systemd/system/irqbalance.service.d/60-rustbalance.conf";
    let told = "[Service]\nEnvironment=IRQBALANCE_BANNED_CPULIST=0,4-7";
    assert_eq!(tree.read(file), told);
    let calls = "daemon-reload\ntry-restart irqbalance.service";
    assert_eq!(tree.read("systemctl.calls"), calls);
    let again = applied(&tree, false);
    assert_eq!(line(&again, "irqbalance").step, TuneStep::Ok);
    rolled_back(&tree);
    assert!(!tree.root.path().join(file).exists());
    assert_eq!(tree.read("systemctl.calls"), format!("{calls}\n{calls}"));
}
