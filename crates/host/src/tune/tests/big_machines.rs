//! Interrupts on a machine of 2 sockets x 32 cores x 2 threads, whose card is on node 1.

use std::collections::BTreeSet;

use rustbalance_config::{FullConfig, workload};

use super::Tree;
use crate::topology::parse_list;
use crate::tune::machine::Machine;
use crate::tune::plan::plan;
use crate::tune::profile::Profile;
use crate::tune::value::list_text;

/// The number of a CPU, by its socket, core and thread.
type Numbering = fn(u16, u16, u16) -> u16;

/// Siblings 64 apart; siblings next to each other.
const NUMBERINGS: [Numbering; 2] = [
    |socket, core, thread| thread * 64 + socket * 32 + core,
    |socket, core, thread| socket * 64 + core * 2 + thread,
];

/// Where the administrator restricts the service.
const DROP_IN: &str = "etc/systemd/system/rustbalance.service.d/override.conf";

/// The machine; its card has 32 interrupts.
fn tree(number: Numbering) -> Tree {
    let tree = Tree::new();
    tree.write("sys/devices/system/cpu/online", "0-127");
    tree.write("sys/class/net/eth0/device/numa_node", "1");
    for socket in 0..2 {
        let cpus = list_text(&node(number, socket));
        tree.write(&format!("sys/devices/system/node/node{socket}/cpulist"), &cpus);
        for core in 0..32 {
            let siblings = [number(socket, core, 0), number(socket, core, 1)];
            for cpu in siblings {
                let path = format!("sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
                tree.write(&path, &list_text(&siblings.into()));
            }
        }
    }
    for interrupt in 30..62 {
        tree.write(&format!("sys/class/net/eth0/device/msi_irqs/{interrupt}"), "msix");
        tree.write(&format!("proc/irq/{interrupt}/smp_affinity_list"), "0-127");
    }
    tree
}

/// The CPUs of a node.
fn node(number: Numbering, socket: u16) -> BTreeSet<u16> {
    (0..64).map(|cpu| number(socket, cpu / 2, cpu % 2)).collect()
}

/// The machine, for the configuration `/etc/rustbalance/NAME.toml` with this `[turbo]`.
fn machine(tree: &Tree, name: &str, turbo: &str) -> Machine {
    let file = format!("etc/rustbalance/{name}.toml");
    let service = "[[service]]\n[[service.port]]\nvirtual = 80\nhello = true";
    tree.write(&file, &format!("state_dir = \"state\"\n{service}\n[turbo]\n{turbo}"));
    let config = FullConfig::load(&tree.root.path().join(file)).expect("it is right");
    Machine::at(tree.root.path(), Some(&workload(&config)))
}

/// All CPUs that the lines of a setting want.
fn wanted(machine: &Machine, name: &str) -> BTreeSet<u16> {
    let lines = plan(&Profile::built_in(), machine, false).into_iter();
    let lines = lines.filter(|line| line.name == name);
    lines.flat_map(|line| parse_list(&line.wanted).expect("a list of CPUs")).collect()
}

#[test]
fn interrupts_go_to_free_cpus_of_the_cards_node() {
    for number in NUMBERINGS {
        let tree = tree(number);
        let threads = |thread| (0..32).map(|core| number(1, core, thread)).collect::<BTreeSet<_>>();
        let auto = machine(&tree, "rustbalance", "");
        assert_eq!(wanted(&auto, "interrupts"), threads(1));
        assert_eq!(wanted(&auto, "receive packet steering"), threads(1));
        let few = machine(&tree, "rustbalance", "instances = 16");
        assert_eq!(wanted(&few, "interrupts"), threads(0), "idle physical cores first");
    }
}

#[test]
fn one_free_cpu_does_not_get_all_interrupts() {
    for number in NUMBERINGS {
        let tree = tree(number);
        let cpus = wanted(&machine(&tree, "rustbalance", "instances = 126"), "interrupts");
        assert!(cpus.len() == 32 && cpus.is_subset(&node(number, 1)), "{cpus:?}");
        tree.write("proc/77/comm", "irqbalance");
        let banned = wanted(&machine(&tree, "rustbalance", "instances = 126"), "irqbalance");
        assert_eq!(banned, node(number, 0));
    }
}

#[test]
fn the_units_affinity_decides_which_cpus_are_ours() {
    let tree = tree(NUMBERINGS[0]);
    tree.write("usr/lib/systemd/system/rustbalance.service", "[Service]\nCPUAffinity=0-7");
    let lines = "[Service]\nCPUAffinity=\nCPUAffinity=32-33 34,35\n#CPUAffinity=1\n\
                 CPUAffinity = 36 \\\n 37\n[Socket]\nCPUAffinity=2";
    tree.write(DROP_IN, lines);
    let restricted = machine(&tree, "rustbalance", "instances = 5");
    assert_eq!(list_text(&restricted.own_cpus), "32-37");
    assert_eq!(list_text(&wanted(&restricted, "interrupts")), "38-63,96-101");
    assert_eq!(list_text(&Machine::at(tree.root.path(), None).own_cpus), "32-37");

    let ours = |name: &str, turbo: &str| list_text(&machine(&tree, name, turbo).own_cpus);
    assert_eq!(ours("shop", "instances = 2"), "0-2", "another unit runs this file");
    tree.write("etc/systemd/system.conf", "[Manager]\nCPUAffinity=8-63");
    assert_eq!(ours("shop", "instances = 2"), "8-10");
    tree.write(
        "etc/systemd/system/rustbalance@shop.service.d/a.conf",
        "[Service]\nAllowedCPUs=40-47",
    );
    assert_eq!(ours("shop", "instances = 2"), "40-42");
    assert_eq!(ours("shop", "instances = 2\npin = false"), "40-47", "threads may be on any");
    tree.write("etc/systemd/system/rustbalance@.service.d/b.conf", "[Service]\nCPUQuota=200%");
    assert_eq!(ours("shop", "instances = 2"), "40-47", "a quota ends pinning");
}
