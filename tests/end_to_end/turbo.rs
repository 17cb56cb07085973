//! Turbo while the process runs: the number of instances changes, and clients do not notice.

use std::io::{Read as _, Write as _};

use rustbalance_lab::Client;
use rustbalance_lab::client::fresh_user;
use serde_json::Value;
use support::spread::counts;

use crate::daemon::{directory, process};
use crate::instances::{data_threads, order, serves_with, turbo};
use crate::losses::loses_no_request;
use crate::service::{Service, Spec, ctor_table, echo, held};

#[test]
fn instances_come_and_go_while_clients_are_served_and_open_streams_go_on() {
    let (lab, client) = crate::lab();
    let port = format!("[[service.port]]\nvirtual = 7\nbackends = [\"{}\"]", echo());
    let service = Service::start(lab, &Spec { instances: 1, port_lines: port, ..Spec::default() });
    assert_eq!(data_threads(&service).len(), 1);
    loses_no_request(&service, || come_and_go(&service, client));
}

/// Both links were opened on the only core. Clients come one by one, so that core has time for all.
#[test]
fn a_second_instance_gets_the_clients_of_one_guard_although_both_links_stay_on_the_first_core() {
    let (lab, client) = crate::lab();
    let service = Service::start(lab, &Spec { instances: 1, ..Spec::default() });
    // After these clients, one of the two guards lacks a link once in 32,768 times.
    let visit = || drop(client.fetch_fresh(&service.onion, 80, "/").expect("it is served"));
    (0..16).for_each(|_| visit());
    order(&service, &["set", "2"]);
    serves_with(&service, 2);
    // Without a guard of its own, the second core gets only the clients that find the first busy.
    let is_shared = (0..60).any(|_| {
        visit();
        counts(&service, "rendezvous_total")[1] >= 10
    });
    assert!(is_shared, "{:#}", service.status());
}

/// Instances come, go, and come again, and streams that were opened meanwhile go on.
fn come_and_go(service: &Service, client: &Client) {
    order(service, &["set", "3"]);
    serves_with(service, 3);
    assert_eq!(held(service).len(), 3, "{:#}", service.status());
    assert_eq!(data_threads(service).len(), 3);
    // On each instance some stream, most likely; none may end.
    let mut streams: Vec<_> = (0..6)
        .map(|_| client.stream(&service.onion, 7, &fresh_user()).expect("it is served"))
        .collect();
    order(service, &["off"]);
    serves_with(service, 1);
    assert_eq!(held(service).len(), 1, "{:#}", service.status());
    assert_eq!(service.status()["turbo"], false);
    for stream in &mut streams {
        stream.write_all(b"still there?").expect("the stream is open");
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).expect("it comes back");
    }
    order(service, &["on"]);
    serves_with(service, 3);
}

#[test]
fn the_operators_choice_outlives_the_process_and_ends_with_a_change_of_the_file() {
    let (lab, _) = crate::lab();
    let spec = Spec { instances: 1, ..Spec::default() };
    let mut service = Service::start(lab, &spec);
    let refused = turbo(&service, &["set", "257"]);
    assert!(!refused.status.success(), "{refused:?}");
    order(&service, &["set", "2", "--no-wait"]);
    // A later order is the new target at once.
    order(&service, &["set", "3", "--no-wait"]);
    order(&service, &["set", "2"]);
    serves_with(&service, 2);
    let chosen_by = |status: &Value| status["turbo_status"]["chosen_by"].clone();
    assert_eq!(chosen_by(&service.status()), "operator");
    service.signal(nix::sys::signal::Signal::SIGKILL);
    service.wait(10);
    let dir = service.take_dir();
    let service = Service::start_in(lab, &spec, dir);
    serves_with(&service, 2);
    assert_eq!(chosen_by(&service.status()), "operator");
    crate::lab().1.fetch_fresh(&service.onion, 80, "/").expect("its points are back");

    // SIGHUP with the same [turbo] changes nothing; with another one, that holds.
    service.signal(nix::sys::signal::Signal::SIGHUP);
    service.configure(lab, &Spec { instances: 3, ..spec });
    service.signal(nix::sys::signal::Signal::SIGHUP);
    serves_with(&service, 3);
    assert_eq!(chosen_by(&service.status()), "configuration");
    order(&service, &["set", "1"]);
    order(&service, &["reset"]);
    serves_with(&service, 3);
}

#[test]
fn the_number_of_daemons_changes_in_the_same_way_where_there_is_no_other_instance() {
    let (lab, _) = crate::lab();
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let port_lines = ctor_table(lab, root.path(), 1);
    let service = Service::start(lab, &Spec { instances: 0, port_lines, ..Spec::default() });
    let runs = |number| process(&directory(&service, number)).is_some();
    let refused = turbo(&service, &["set", "65"]);
    assert!(!refused.status.success(), "{refused:?}");
    loses_no_request(&service, || {
        order(&service, &["set", "2"]);
        serves_with(&service, 2);
        assert_eq!(held(&service).len(), 2, "{:#}", service.status());
        assert!(runs(1) && runs(2));
        order(&service, &["off"]);
        serves_with(&service, 1);
        assert_eq!(held(&service).len(), 1, "{:#}", service.status());
        rustbalance_lab::wait_until("its process ends", 60, || (!runs(2)).then_some(()))
            .unwrap_or_else(|error| panic!("{error}: {}", service.log()));
        assert!(runs(1));
    });
}
