//! `[turbo] bandwidth_mbit`: the stacks that it takes, the guards that they keep, and the status.
//! `tests/long/rough/bandwidth.rs` counts the circuits that each relay gets.

use std::collections::BTreeSet;

use kit::Signal::SIGTERM;
use kit::{Config, Json as _, Process, Value, assert_has, skipped};
use rustbalance_lab::measure::connections_to_relays;
use support::descriptors::serves_with;

use crate::scene::{Steps as _, lab, start};

fn config(instances: usize, mbit: u32) -> Config {
    Config::new().instances(instances).with(format!("turbo.bandwidth_mbit = {mbit}"))
}

fn stacks(service: &Process) -> usize {
    service.status()["stacks"].list().len()
}

/// Serves some clients, and returns the relays to which the process then has links.
fn dialled(service: &Process) -> BTreeSet<String> {
    service.visit(6);
    connections_to_relays(service.pid(), lab().relays()).into_keys().collect()
}

/// Returns the guards through which a stack has built circuits, by arti's own record.
fn confirmed(service: &Process, state: &str) -> BTreeSet<String> {
    let file = std::fs::read(service.state(&format!("arti/{state}/state/guards.json")));
    let guards: Value = serde_json::from_slice(&file.unwrap_or_default()).unwrap_or_default();
    let ids = ["default", "restricted"].map(|sample| guards[sample]["confirmed"].as_array());
    let nickname = |id: &Value| {
        let relay = lab().relays().iter().find(|relay| id["ed25519"] == relay.ed25519);
        relay.expect("a guard is a relay of the lab").nickname.clone()
    };
    ids.into_iter().flatten().flatten().map(nickname).collect()
}

#[test]
fn more_stacks_keep_the_guards_and_fewer_add_none() {
    let mut service = start(&config(2, 400));
    assert_eq!(stacks(&service), 1);
    dialled(&service);
    service.restart(SIGTERM, &config(2, 700));
    assert_eq!(stacks(&service), 2);
    let links_of_two = dialled(&service);
    service.restart(SIGTERM, &config(2, 400));
    let links_of_one = dialled(&service);
    // The first stack has had only these two guards in all three processes.
    let [first, second] = ["state", "state-1"].map(|state| confirmed(&service, state));
    assert!(first.len() == 2 && first.is_disjoint(&second), "{first:?}, {second:?}");
    assert!(first.is_subset(&links_of_two) && !second.is_empty(), "{links_of_two:?}");
    assert!(first.is_subset(&links_of_one), "{links_of_one:?}");
}

#[test]
fn further_instances_add_no_stack_also_after_a_restart_and_the_command_says_so() {
    let config = config(1, 1000);
    let mut service = config.start(lab());
    assert_has(&service.log(), &["Mbit/s with these settings, not 1000"]);
    assert_has(&service.run("turbo set 3").err, &["3 instances share 1 Tor stack and its guards"]);
    service.restart(SIGTERM, &config);
    serves_with(&service, 3);
    assert_eq!(stacks(&service), 1);
}

#[test]
fn the_status_estimates_the_relays_from_classes_that_outlive_the_process() {
    let service = Config::new().start(lab());
    if service.status()["circuits"] == "arti" {
        return skipped("arti's circuits have no estimate");
    }
    let estimate = |service: &Process| {
        service
            .wait_until("an estimate", 30, || service.status()["capacity"]["relays_mbit"].as_u64())
    };
    // Each relay of the lab has 80 Mbit/s, and may be in several layers.
    let before = estimate(&service);
    assert!([64, 128].contains(&before), "{before}");
    service.stop(60);
    // As if the network had been four times as fast when the relays got their classes.
    let file = service.state("arti/state/state/classes.json");
    kit::write(&file, kit::read(&file).replace("10000", "40000"));
    let service = Config::new().start_in(lab(), &service.place);
    assert_eq!(estimate(&service), 4 * before);
    let line = format!("capacity: relays about {} Mbit/s", 4 * before);
    assert_has(&support::unfolded(&service.ask("status")), &[&line]);
}
