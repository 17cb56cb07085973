//! The guards' DoS defence under the conditions of the public network: relays and services in two
//! network namespaces, with the public network's parameters (`DoSCircuitCreationMinConnections=2`,
//! `Rate=2`). Over one link, more than two rendezvous a second for three minutes: no CREATE is
//! refused and no client fails. The control shows that the test can fail: with a second link from
//! the same address, the guard refuses CREATEs. So would an upgrade whose links cannot pass.

use std::collections::BTreeSet;
use std::time::Duration;

use kit::{
    Client, Config, Json as _, Lab, LabOptions, Place, Process, Request, Signal, Tally, Visitors,
    assert_has, assert_lacks, has_ended, send_signal,
};
use rustbalance_lab::measure;
use support::upgrading::OTHER_LINKS;

use crate::common::{full, new_client, offer, own_lab, secs, start_again, stop};

/// Fetches on fresh circuits at `rate` a second for `seconds`.
fn load(clients: &[Client], onions: &[&String], rate: u32, seconds: u64) -> Tally {
    let clients = clients.to_vec();
    let onions = Vec::from_iter(onions.iter().copied().cloned());
    let visitors = Visitors::every(secs(1) / rate, move |number, due| {
        let (client, onion) = (&clients[number % clients.len()], &onions[number % onions.len()]);
        Request::timed(due, || client.fetch_fresh(onion, 80, "/").map(drop))
    });
    offer(&visitors, rate as usize * seconds as usize, 2 * seconds);
    visitors.finish()
}

/// Starts a lab with namespaces and these changes to the consensus, and clients in it.
fn lab(params: &[(&str, i64)]) -> (Lab, [Client; 3]) {
    let extra_params = params.iter().map(|(name, value)| (name.to_string(), *value)).collect();
    let lab = own_lab(LabOptions { netns: true, extra_params, ..full() });
    let clients = ["a", "b", "c"].map(|name| new_client(&lab, name));
    (lab, clients)
}

/// Returns the circuits that the DoS defence of any relay has refused, by the relays' own reports.
fn circuits_refused(lab: &Lab) -> u64 {
    lab.relays().iter().map(|relay| relay.circuits_refused().expect("the relay reports")).sum()
}

/// Returns the CREATEs that were refused on the links of the process that answers.
fn creates_refused(service: &Process) -> u64 {
    let links = service.status()["links"].take();
    links.list().iter().filter_map(|link| link["creates_refused_total"].as_u64()).sum()
}

#[track_caller]
fn assert_none_refused(lab: &Lab, service: &Process, visits: &Tally) {
    assert_eq!(visits.lost(), 0, "{visits}\n{}", service.report());
    assert_eq!(circuits_refused(lab), 0, "a relay has refused CREATEs\n{}", service.log());
}

fn stop_successor(service: &Process, pid: u32) {
    send_signal(pid, Signal::SIGTERM);
    service.wait_until("the new process ends", 60, || has_ended(pid));
}

#[test]
fn one_link_carries_more_than_two_rendezvous_a_second() {
    let (lab, clients) = lab(&[]);
    let service = Config::new().start(&lab);
    let visits = load(&clients, &[&service.onion], 4, 180);
    assert!(visits.len() >= 700, "{visits}");
    assert_eq!(service.counts("rendezvous_failed_total"), [0, 0], "{}", service.report());
    let connections = measure::connections_to_relays(service.pid(), lab.relays());
    assert!(connections.values().all(|count| *count == 1), "{connections:?}");
    assert_none_refused(&lab, &service, &visits);
}

#[test]
fn a_second_link_to_the_same_guard_is_refused_circuits() {
    let (lab, clients) = lab(&[]);
    // A second process with the first one's guards, at the same address. Guards are on disk for
    // certain once a process has ended.
    let mut first = Config::new().start(&lab);
    stop(&first, 60);
    let place = Place::new();
    place.directory("state/arti");
    place.shell(&format!("cp -a {:?} state/arti", first.state("arti/state")));
    start_again(&lab, &mut first);
    let second = Config::new().start_in(&lab, &place);
    let guards = [&first, &second].map(|service| {
        BTreeSet::from_iter(measure::connections_to_relays(service.pid(), lab.relays()).into_keys())
    });
    assert!(!guards[0].is_disjoint(&guards[1]), "{guards:?}");
    // The guards are kept, so most clients fail once both refuse, as with C tor.
    let hasty = clients.map(|client| client.with_timeout(Duration::from_millis(1500)));
    let visits = load(&hasty, &[&first.onion, &second.onion], 8, 90);
    let refused = circuits_refused(&lab);
    assert!(refused > 0, "no CREATE was refused; {visits}");
    // The services know it as well: the refused CREATEs are counted, by link.
    let known = creates_refused(&first) + creates_refused(&second);
    // A process slows down once both of its guards refuse: tests/end_to_end/guards.rs shows that.
    let slowed = [&first, &second].map(|one| one.logged("a guard refuses circuits") > 0);
    println!("{refused} refused, of which {known} were needed; slowed down: {slowed:?}; {visits}");
    assert!((1..=refused).contains(&known), "{known} of {refused}\n{:#}", first.status());
}

/// `steady` relies on this for its clients.
#[test]
fn processes_of_many_users_are_not_refused_circuits_at_a_shared_guard() {
    let (lab, _) = lab(&[]);
    let service = Config::new().start(&lab);
    let (users, _links) = lab.for_many_users().expect("a namespace can be made");
    let [.., one, other] = lab.relays() else { panic!("the lab has relays") };
    let torrc = format!("EntryNodes {},{}", one.fingerprint, other.fingerprint);
    let start = |name| users.client_with(name, &torrc).expect("a client starts");
    let visits = load(&["a", "b", "c"].map(start), &[&service.onion], 8, 45);
    assert_none_refused(&lab, &service, &visits);
}

#[test]
fn a_second_link_from_another_address_is_not_refused_circuits() {
    let (lab, clients) = lab(&[]);
    let sources = [(); 2].map(|()| lab.add_address().expect("a namespace has addresses"));
    let stacks = format!("[turbo]\nstacks = 2\nsource_addresses = {sources:?}");
    let service = Config::new().with(stacks).start(&lab);
    let links = measure::links(service.pid(), lab.relays());
    let [one, other] = sources.map(|source| {
        BTreeSet::from_iter(links.iter().filter(|link| link.0 == source).map(|link| &link.1))
    });
    assert!(!one.is_disjoint(&other), "two links to one guard: {links:?}");
    assert_none_refused(&lab, &service, &load(&clients, &[&service.onion], 8, 90));
}

#[test]
fn a_rationed_upgrade_under_load_is_refused_no_circuit() {
    let (lab, clients) = lab(&[]);
    // Two services: each instance has a point of each, and each has descriptors to upload.
    let second = "[[service]]\nname = 'second'\nport = [{ virtual = 80, hello = true }]";
    let service = Config::new().instances(4).with("drain_s = 10").with(second).start(&lab);
    service.configure(&service.config.clone().with(OTHER_LINKS));
    let (new, refused_by_old, visits) = std::thread::scope(|scope| {
        // The load goes on after the old process's end, when the new one builds ahead again.
        let fetching = scope.spawn(|| load(&clients, &[&service.onion], 1, 180));
        // At this rate only the cores that own a guard's link serve clients.
        let asked = || service.counts("rendezvous_total").into_iter().max();
        // The guard has forgotten the start, as it has on the public network.
        service.wait_until("clients come", 90, || asked() >= Some(10));
        let refused_by_old = creates_refused(&service);
        (service.upgrade(), refused_by_old, fetching.join().expect("no panic"))
    });
    assert_eq!(service.serving(), Some(new));
    assert!(visits.len() >= 180, "{visits}");
    assert_none_refused(&lab, &service, &visits);
    let refused = [refused_by_old, creates_refused(&service)];
    assert_eq!(refused, [0, 0], "circuits that were needed were refused");
    assert_lacks(&service.log(), &["a guard refuses circuits"]);
    assert_has(&service.log(), &["the old process has ended"]);
    stop_successor(&service, new);
}

#[test]
fn a_rationed_upgrade_keeps_to_a_stricter_limit_of_the_consensus() {
    let (lab, clients) = lab(&[("DoSCircuitCreationRate", 1), ("DoSCircuitCreationBurst", 20)]);
    let service = Config::new().instances(4).with("drain_s = 10").start(&lab);
    service.configure(&service.config.clone().with(OTHER_LINKS));
    let hasty = [clients[0].clone().with_timeout(secs(2))];
    let new = std::thread::scope(|scope| {
        // More clients come than the guards allow, so both processes use their whole shares.
        scope.spawn(|| load(&hasty, &[&service.onion], 4, 60));
        service.upgrade()
    });
    assert_eq!(circuits_refused(&lab), 0, "a relay has refused CREATEs\n{}", service.log());
    stop_successor(&service, new);
}
