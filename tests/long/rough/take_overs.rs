//! Upgrades whose old process dies or hangs, and upgrades into another network namespace.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use kit::{Config, Lab, Process, Signal, assert_has, assert_lacks, clock};
use rustbalance_lab::Latency;
use support::recovery::served_again;

use crate::common::{full_lab, new_client, offer, pattern_backend, secs, visitors};

/// Starts a process with `--take-over`, as a second container is started.
fn start_new(lab: &Lab, old: &Process, config: Config) -> Process {
    config.argument("--take-over").launch(lab, &old.place)
}

/// The files of a service's points.
fn stored_points(service: &Process) -> BTreeSet<PathBuf> {
    let list = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let files = list(&service.state("points")).flat_map(|address| list(&address.path()));
    files.map(|file| file.path()).collect()
}

/// The old process gets `signal` once the new one has logged `step`. The new one must then replace
/// a point, and serve a client that has the old descriptor. C tor's client avoids a failed point
/// for two minutes.
fn old_process_fails(signal: Signal, step: &str) -> String {
    let lab = full_lab();
    let service = Config::new().instances(1).start(&lab);
    let client = new_client(&lab, "returning").with_timeout(secs(15));
    served_again(&client, &service, 60);
    let has_all = || Some(stored_points(&service)).filter(|points| points.len() == 3);
    let before = service.wait_until("the points are stored", 60, has_all);
    // While this file exists, the new process does not finish the upgrade.
    let hold = service.place.write("hold", "");
    let held = service.config.clone().fault(format!("unready:{}", hold.display()));
    let new = start_new(&lab, &service, held);
    new.wait_until(step, 120, || format!("\n{}", new.log()).contains(step));
    // While the new process is stopped, the client tries every point in vain.
    new.signal(Signal::SIGSTOP);
    service.signal(signal);
    client.fetch_fresh(&service.onion, 80, "/").expect_err("no process serves");
    std::fs::remove_file(hold).expect("the file is ours");
    new.signal(Signal::SIGCONT);
    let resumed = clock::now();
    new.wait_until("the client is served", 75, || client.fetch_fresh(&service.onion, 80, "/").ok());
    println!("served {:?} after the new process went on", clock::since(resumed));
    new.wait_until("a point is replaced", 60, || !stored_points(&service).is_subset(&before));
    assert!(stored_points(&service).is_superset(&before), "{}", new.log());
    served_again(&client, &service, 60);
    new.log()
}

#[test]
fn an_old_process_that_dies_early_in_an_upgrade_costs_what_a_crash_costs() {
    let log = old_process_fails(Signal::SIGKILL, "using the links of the old process");
    assert!(log.contains("the old process has ended early"), "{log}");
}

#[test]
fn an_old_process_that_dies_late_in_an_upgrade_costs_what_a_crash_costs() {
    let log = old_process_fails(Signal::SIGKILL, "\nready\n");
    assert!(log.contains("the old process has ended early"), "{log}");
}

#[test]
fn the_links_of_an_old_process_that_hangs_are_replaced() {
    let log = old_process_fails(Signal::SIGSTOP, "\nready\n");
    assert!(log.contains("the old process does not hand a link over"), "{log}");
}

/// Two upgrades under one new client a second. The first stays in its network namespace, as in a
/// pod. The second goes into another one, and the first namespace then loses its network.
#[test]
fn links_pass_within_a_network_namespace_and_not_into_another() {
    if kit::lacks_root("a network namespace") {
        return;
    }
    let lab = full_lab();
    let config = Config::new().backends([pattern_backend(&lab)]).with("drain_s = 3");
    let namespace = || lab.far(Latency::ms(5, 0)).expect("root can make a namespace");
    let (first, first_network) = namespace();
    let (second, second_network) = namespace();
    let service = config.start(&first);
    let load = visitors(&new_client(&lab, "containers"), &service.onion, 1);
    offer(&load, 5, 60);

    let before = first_network.reached();
    let beside = start_new(&first, &service, config.clone());
    beside.wait_for_log("the old process has ended", 120);
    assert_lacks(&service.log(), &["circuits are rationed"]);
    let later = first_network.reached().split_off(before.len());
    assert!(!later.iter().any(|relay| before.contains(relay)), "{before:?}, then {later:?}");

    let elsewhere = start_new(&second, &service, config);
    elsewhere.wait_for_log("took over: ", 120);
    let log = elsewhere.log();
    assert_has(&log, &["another network namespace"]);
    assert_lacks(&log, &["using the links"]);
    assert!(!second_network.reached().is_empty(), "{log}");
    // The old process has rationed its circuits from the start, and not only at its end.
    beside.wait_for_log("the new process opens links in another way", 120);
    elsewhere.wait_for_log("the old process takes no new clients", 120);
    elsewhere.wait_for_log("the old process has ended", 120);
    drop(first_network);
    offer(&load, 10, 60);

    let mut visits = load.finish();
    assert_eq!(visits.lost(), 0, "{visits}\n{}", elsewhere.log());
    visits.0.sort_by_key(|visit| visit.ended);
    let gap = visits.windows(2).map(|pair| pair[1].ended - pair[0].ended).max();
    println!("{visits}; longest time between two pages: {gap:?}");
}
