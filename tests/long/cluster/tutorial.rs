//! The tutorial `docs/tutorials/cluster.md`, word for word, as root on three machines with systemd.

pub(crate) mod container;

use std::collections::BTreeMap;

use kit::manual::recipe;
use kit::{Json as _, Lab, Value, fetch_page};

use self::container::{CONFIG, Container};
use crate::common::{full, new_client, offer, own_lab, pattern_backend_at, shell, visitors};

const KEY: &str = "var/lib/rustbalance/main.key";

/// Proves that at most ten commands and no edit lead from a running service to three nodes with
/// Hydra and Roulette, whose master key is open on all and plain on no disk; that no visitor is
/// lost meanwhile; that one unlock brings all that back after a power cut; and that the manual's
/// recipes replace a lost node, and restore the backup.
#[test]
fn ten_commands_make_a_cluster_and_lose_no_visitor() {
    let Some(machines) = Container::in_own_network(["a", "b", "c"]) else { return };
    let mut machines = Vec::from(machines);
    shell("for n in 1 2 3; do ip address add 10.0.0.$n/32 dev lo; done");
    let lab = own_lab(full());
    let client = new_client(&lab, "visitors");
    (1..).zip(&mut machines).for_each(|(number, machine)| install(&lab, machine, number));
    // The service with which the tutorial begins.
    let _web_server = pattern_backend_at(&lab, 8080);
    machines[0].does(&format!("sed -i '/^hello/d; s/^# backends/backends/' {CONFIG}"));
    machines[0].does("systemctl enable --now rustbalance");
    let onion = machines[0].status()["services"][0]["onion"].text().to_owned();
    let plain_key = std::fs::read(machines[0].path(KEY)).expect("the service has made its key");
    fetch_page(&client, &onion).expect("the service runs");

    let page = include_str!("../../../docs/tutorials/cluster.md");
    let (setup, recovery) = page.split_once("## After all nodes were down").expect("a heading");
    let load = visitors(&client, &onion, 1);
    let typed = type_commands(setup, &machines);
    assert!(typed.len() <= 10, "{typed:?}");
    wait_for_cluster(&machines);
    offer(&load, 45, 120);
    let visits = load.finish();
    println!("{} commands; {visits}", typed.len());
    assert_eq!(visits.lost(), 0);

    let init = typed.iter().find(|line| line.contains(" init ")).expect("a has founded it");
    machines[0].does(init);
    assert!(machines[0].run(&format!("{init} --standby 2")).is_err(), "the arguments differ");
    machines[1].does(typed.iter().find(|line| line.contains(" join ")).expect("b has joined"));
    for machine in &machines {
        check_disk(machine, &plain_key[32..64]);
    }

    machines.iter_mut().for_each(Container::power_off);
    machines.iter_mut().for_each(|machine| machine.boot(&lab));
    wait_for_all(&machines, "are locked", |status| {
        status["services"][0]["vault"]["state"] == "locked"
    });
    type_commands(recovery, &machines);
    wait_for_cluster(&machines);
    fetch_page(&new_client(&lab, "newcomer"), &onion).expect("the cluster serves again");

    replace_lost_node(&lab, &mut machines);
    restore_backup(&lab, machines, &onion);
}

fn replace_lost_node(lab: &Lab, machines: &mut Vec<Container>) {
    machines.pop();
    machines.push(Container::new("c").expect("the name is free again"));
    install(lab, &mut machines[2], 3);
    type_commands(&recipe("docs/runbooks/lost-node.md", "Replacing a lost node", &[]), machines);
    wait_for_cluster(machines);
}

fn restore_backup(lab: &Lab, lost: Vec<Container>, onion: &str) {
    let backup = std::fs::read(lost[0].path("backup.tar")).expect("the tutorial has made it");
    drop(lost);
    let mut machines = [Container::new("a").expect("the name is free again")];
    // The backup has the lab's tables.
    machines[0].boot(lab);
    kit::write(machines[0].path("backup.tar"), backup);
    type_commands(&recipe("docs/runbooks/lost-node.md", "When all nodes are lost", &[]), &machines);
    wait_for_all(&machines, "serve", |status| status["services"][0]["state"] == "ready");
    fetch_page(&new_client(lab, "restored"), onion).expect("the address is back");
}

/// Boots a fresh machine, and gives it the lab's tables.
fn install(lab: &Lab, machine: &mut Container, number: u8) {
    machine.boot(lab);
    let turbo = format!("[turbo]\ninstances = 1\nsource_addresses = ['127.0.1.{number}']\n");
    machine.append(CONFIG, &(turbo + &lab.arti_toml()));
}

/// Types each command of `text` on the machine of its prompt, and returns the commands. Where the
/// page shortens an output with `...`, later commands get the real output in its place.
fn type_commands(text: &str, machines: &[Container]) -> Vec<String> {
    let mut outputs: BTreeMap<&str, String> = BTreeMap::new();
    let mut typed = Vec::new();
    let mut lines = text.lines().map(str::trim).peekable();
    while let Some(line) = lines.next() {
        let Some((prompt, command)) = line.split_once("# ") else { continue };
        let Some(machine) = machines.iter().find(|machine| machine.name == prompt) else {
            continue;
        };
        let words = command.split(' ').map(|word| outputs.get(word).map_or(word, String::as_str));
        let command = words.collect::<Vec<_>>().join(" ");
        let output = machine.does(&command);
        if let Some(shortened) = lines.next_if(|line| line.ends_with("...")) {
            outputs.insert(shortened, output.trim().to_owned());
        }
        typed.push(command);
    }
    typed
}

fn wait_for_all(machines: &[Container], what: &str, condition: impl Fn(&Value) -> bool) {
    for machine in machines {
        machine.wait_until(&format!("all nodes {what}"), 180, || condition(&machine.status()));
    }
}

fn wait_for_cluster(machines: &[Container]) {
    wait_for_all(machines, "serve with the master key, under Roulette", |status| {
        let service = &status["services"][0];
        let members = status["cluster"]["members"].as_array().map_or(&[][..], Vec::as_slice);
        members.len() == 3
            && members.iter().filter(|member| member["named"] == true).count() == 1
            && service["state"] == "ready"
            && service["vault"]["state"] == "open"
            && service["vault"]["kind"] == "master"
            && service["roulette"]["state"] == "running"
    });
    machines[0].does("rustbalance cluster status");
}

/// Checks the configuration, that root owns nothing of the state, and that no file has `secret`.
fn check_disk(machine: &Container, secret: &[u8]) {
    let text = kit::read(machine.path(CONFIG));
    assert!(text.starts_with("# The onion service"), "{text}");
    let config: toml::Table = text.parse().expect("the configuration is TOML");
    assert_eq!(config["cluster"]["hydra"]["mode"].as_str(), Some("auto"), "{text}");
    assert_eq!(config["cluster"]["roulette"]["draw"].as_str(), Some("auto"), "{text}");
    assert_eq!(machine.does("find /var/lib/rustbalance ! -user rustbalance"), "");
    let files = machine.run("find . -xdev -type f").expect("root reads all");
    assert!(files.contains(KEY), "{files}");
    for file in files.lines() {
        let bytes = std::fs::read(machine.path(file)).unwrap_or_default();
        assert!(!bytes.windows(secret.len()).any(|window| window == secret), "{file}");
    }
}
