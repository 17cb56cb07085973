//! The tutorial `docs/tutorials/cluster.md`, word for word, as root on three machines with systemd.

pub(crate) mod container;

use std::collections::BTreeMap;
use std::process::Command;

use container::Container;
use nix::sched::{CloneFlags, unshare};
use rustbalance_lab::open_loop::{OpenLoop, fetch_page};
use rustbalance_lab::{Lab, LabOptions, Size, skipped, wait_until};
use serde_json::Value;
use support::manual::recipe;

const CONFIG: &str = "etc/rustbalance/rustbalance.toml";
const KEY: &str = "var/lib/rustbalance/main.key";

/// Proves that at most ten commands and no edit lead from a running service to three nodes with
/// Hydra and Roulette, whose master key is open on all and plain on no disk; that no visitor is
/// lost meanwhile; that one unlock brings all that back after a power cut; and that the manual's
/// recipes replace a lost node, and restore the backup.
#[test]
fn ten_commands_make_a_cluster_and_lose_no_visitor() {
    let prepare = || -> std::io::Result<Vec<Container>> {
        unshare(CloneFlags::CLONE_NEWNET)?;
        ["a", "b", "c"].into_iter().map(Container::new).collect()
    };
    let mut machines = match prepare() {
        Ok(machines) => machines,
        Err(refused) => return skipped(format!("no namespaces or no cgroup: {refused}")),
    };
    let script = "ip link set lo up; for n in 1 2 3; do ip address add 10.0.0.$n/32 dev lo; done";
    assert!(Command::new("sh").args(["-ec", script]).status().expect("sh runs").success());
    let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() };
    let lab = Lab::start(options).expect("loopback is up");
    let client = lab.client("visitors").expect("a client starts");
    (1..).zip(&mut machines).for_each(|(number, machine)| install(&lab, machine, number));
    let onion = start_service(&lab, &machines[0]);
    let plain_key = std::fs::read(machines[0].path(KEY)).expect("the service has made its key");
    fetch_page(&client, &onion).expect("the service runs");

    let page = include_str!("../../../docs/tutorials/cluster.md");
    let (setup, recovery) = page.split_once("## After all nodes were down").expect("a heading");
    let load = OpenLoop::start(std::slice::from_ref(&client), &onion, 1);
    let typed = type_commands(setup, &machines);
    assert!(typed.len() <= 10, "{typed:?}");
    wait_for_cluster(&machines);
    let enough = load.offered() + 45;
    wait_until("more visitors come", 120, || (load.offered() >= enough).then_some(()))
        .expect("one comes each second");
    let requests = load.finish();
    let lost: Vec<_> = requests.iter().filter(|request| request.result.is_err()).collect();
    println!("{} commands; {} of {} visitors lost", typed.len(), lost.len(), requests.len());
    assert!(lost.is_empty(), "{lost:?}");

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
    let newcomer = lab.client("newcomer").expect("a client starts");
    fetch_page(&newcomer, &onion).expect("the cluster serves again");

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
    install(lab, &mut machines[0], 1);
    std::fs::write(machines[0].path("backup.tar"), backup).expect("there is room");
    type_commands(&recipe("docs/runbooks/lost-node.md", "When all nodes are lost", &[]), &machines);
    wait_for_all(&machines, "serve", |status| status["services"][0]["state"] == "ready");
    let client = lab.client("restored").expect("a client starts");
    fetch_page(&client, onion).expect("the address is back");
}

/// Boots a fresh machine, and gives it the lab's tables.
fn install(lab: &Lab, machine: &mut Container, number: u8) {
    machine.boot(lab);
    let mut text = std::fs::read_to_string(machine.path(CONFIG)).expect("the package has it");
    text += &format!("[turbo]\ninstances = 1\nsource_addresses = ['127.0.1.{number}']\n");
    std::fs::write(machine.path(CONFIG), text + &lab.arti_toml()).expect("there is room");
}

/// Starts the service with which the tutorial begins, and returns its onion address.
fn start_service(lab: &Lab, machine: &Container) -> String {
    let backend = lab.pattern_backend().expect("the lab has room for its socket");
    let mut forward = lab.command("socat");
    forward.args(["TCP-LISTEN:8080,bind=127.0.0.1,fork", &backend]);
    lab.spawn_logged(&mut forward).expect("socat is installed");
    machine.does(&format!("sed -i '/^hello/d; s/^# backends/backends/' {CONFIG}"));
    machine.does("systemctl enable --now rustbalance");
    status(machine)["services"][0]["onion"].as_str().expect("it runs").to_owned()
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

fn status(machine: &Container) -> Value {
    let socket = machine.path("var/lib/rustbalance/admin.sock");
    rustbalance_admin::client::status_of_any_version(&socket).unwrap_or_default()
}

fn wait_for_all(machines: &[Container], what: &str, condition: impl Fn(&Value) -> bool) {
    for machine in machines {
        wait_until(&format!("all nodes {what}"), 180, || condition(&status(machine)).then_some(()))
            .unwrap_or_else(|error| panic!("{error}\n{}", status(machine)));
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
    let text = std::fs::read_to_string(machine.path(CONFIG)).expect("it was written");
    assert!(text.starts_with("# The onion service"), "{text}");
    let config: toml::Table = text.parse().expect("it is TOML");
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
