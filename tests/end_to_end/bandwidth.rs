//! `[turbo] bandwidth_mbit`: the stacks that it takes, the guards that they keep, and the status.
//! `tests/long/rough/bandwidth.rs` counts the circuits that each relay gets.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;
use rustbalance_lab::measure::connections_to_relays;
use rustbalance_lab::{skipped, wait_until};
use serde_json::Value;

use crate::instances::{serves_with, turbo};
use crate::service::{Service, Spec, state_dir};

fn spec(instances: u16, mbit: u32) -> Spec {
    let turbo_lines = format!("bandwidth_mbit = {mbit}");
    Spec { instances, turbo_lines, ..Spec::default() }
}

fn stacks(service: &Service) -> usize {
    service.status()["stacks"].as_array().expect("stacks are a list").len()
}

/// Ends a service in order, and starts it again with `spec`.
fn restart(mut service: Service, spec: &Spec) -> Service {
    service.signal(Signal::SIGTERM);
    service.wait(60);
    Service::start_in(&crate::lab().0, spec, service.take_dir())
}

/// Serves some clients, and returns the relays to which the process then has links.
fn dialled(service: &Service) -> BTreeSet<String> {
    let (lab, client) = crate::lab();
    for _ in 0..6 {
        let fetched = client.fetch_fresh(&service.onion, 80, "/");
        fetched.unwrap_or_else(|error| panic!("{error:#}\n{}", service.log()));
    }
    connections_to_relays(service.pid(), lab.relays()).into_keys().collect()
}

/// Returns the guards through which a stack has built circuits, by arti's own record.
fn confirmed(service: &Service, state: &str) -> BTreeSet<String> {
    let file = state_dir(service).join("arti").join(state).join("state/guards.json");
    let guards: Value =
        serde_json::from_slice(&std::fs::read(file).unwrap_or_default()).unwrap_or_default();
    let ids = ["default", "restricted"].map(|sample| guards[sample]["confirmed"].as_array());
    let nickname = |id: &Value| {
        let mut relays = crate::lab().0.relays().iter();
        let relay = relays.find(|relay| id["ed25519"] == relay.ed25519);
        relay.expect("a guard is a relay of the lab").nickname.clone()
    };
    ids.into_iter().flatten().flatten().map(nickname).collect()
}

#[test]
fn more_stacks_keep_the_guards_and_fewer_add_none() {
    let one = Service::start(&crate::lab().0, &spec(2, 400));
    assert_eq!(stacks(&one), 1);
    dialled(&one);
    let two = restart(one, &spec(2, 700));
    assert_eq!(stacks(&two), 2);
    let links_of_two = dialled(&two);
    let one_again = restart(two, &spec(2, 400));
    let links_of_one = dialled(&one_again);
    // The first stack has had only these two guards in all three processes.
    let [first, second] = ["state", "state-1"].map(|state| confirmed(&one_again, state));
    assert!(first.len() == 2 && first.is_disjoint(&second), "{first:?}, {second:?}");
    assert!(first.is_subset(&links_of_two) && !second.is_empty(), "{links_of_two:?}");
    assert!(first.is_subset(&links_of_one), "{links_of_one:?}");
}

#[test]
fn further_instances_add_no_stack_also_after_a_restart_and_the_command_says_so() {
    let spec = spec(1, 1000);
    let service = Service::start(&crate::lab().0, &spec);
    assert!(service.log().contains("Mbit/s with these settings, not 1000"), "{}", service.log());
    let said = turbo(&service, &["set", "3"]);
    let note = String::from_utf8_lossy(&said.stderr);
    assert!(note.contains("3 instances share 1 Tor stack and its guards"), "{said:?}");
    let service = restart(service, &spec);
    serves_with(&service, 3);
    assert_eq!(stacks(&service), 1);
}

#[test]
fn the_status_estimates_the_relays_from_classes_that_outlive_the_process() {
    let spec = Spec::default();
    let mut service = Service::start(&crate::lab().0, &spec);
    if service.status()["circuits"] == "arti" {
        return skipped("arti's circuits have no estimate");
    }
    let estimate = |service: &Service| {
        wait_until("an estimate", 30, || service.status()["capacity"]["relays_mbit"].as_u64())
            .unwrap_or_else(|error| panic!("{error}: {:#}", service.status()))
    };
    // Each relay of the lab has 80 Mbit/s, and may be in several layers.
    let before = estimate(&service);
    assert!([64, 128].contains(&before), "{before}");
    service.signal(Signal::SIGTERM);
    service.wait(60);
    // As if the network had been four times as fast when the relays got their classes.
    let file = state_dir(&service).join("arti/state/state/classes.json");
    let classes = std::fs::read_to_string(&file).expect("the classes are stored");
    std::fs::write(&file, classes.replace("10000", "40000")).expect("the file is ours");
    let service = Service::start_in(&crate::lab().0, &spec, service.take_dir());
    assert_eq!(estimate(&service), 4 * before);
    let mut status = crate::lab().0.command(support::binary());
    let said =
        status.arg("status").arg("--socket").arg(state_dir(&service).join("admin.sock")).output();
    let said = String::from_utf8(said.expect("the binary was built").stdout).expect("it is text");
    let line = format!("capacity: relays about {} Mbit/s", 4 * before);
    assert!(support::unfolded(&said).contains(&line), "{said}");
}
