//! Turbo while the process runs: the number of instances changes, and clients do not notice.

use kit::{Config, Process, Signal, echo, echoes, fresh_user};
use support::daemon::{directory, process};
use support::descriptors::{held, serves_with};
use support::spread::data_threads;

use crate::scene::{Steps as _, lab, loses_no_request, start};

/// Gives an order, after which the HSDirs have the points of so many instances.
#[track_caller]
fn order(service: &Process, command: &str, instances: usize) {
    service.ask(command);
    serves_with(service, instances);
    assert_eq!(held(service).len(), instances, "{:#}", service.status());
}

#[test]
fn instances_come_and_go_while_clients_are_served_and_open_streams_go_on() {
    let service = start(&Config::new().instances(1).add_port(7, echo()));
    assert_eq!(data_threads(&service).len(), 1);
    loses_no_request(&service, || {
        order(&service, "turbo set 3", 3);
        assert_eq!(data_threads(&service).len(), 3);
        // On each instance some stream, most likely; none may end.
        let mut streams = [(); 6].map(|()| service.expect(service.open_as(&fresh_user(), 7)));
        order(&service, "turbo off", 1);
        assert_eq!(service.status()["turbo"], false);
        assert!(streams.iter_mut().all(|stream| echoes(stream, 12)), "{}", service.log());
        service.ask("turbo on");
        serves_with(&service, 3);
    });
}

/// Both links were opened on the only core. Clients come one by one, so that core has time for all.
#[test]
fn a_second_instance_gets_the_clients_of_one_guard_although_both_links_stay_on_the_first_core() {
    let service = start(&Config::new().instances(1));
    // After these clients, one of the two guards lacks a link once in 32,768 times.
    service.visit(16);
    service.ask("turbo set 2");
    serves_with(&service, 2);
    // Without a guard of its own, the second core gets only the clients that find the first busy.
    let is_shared = (0..60).any(|_| {
        service.visit(1);
        service.counts("rendezvous_total")[1] >= 10
    });
    assert!(is_shared, "{:#}", service.status());
}

#[track_caller]
fn is_chosen_by(service: &Process, who: &str, instances: usize) {
    serves_with(service, instances);
    assert_eq!(service.status()["turbo_status"]["chosen_by"], who);
}

#[test]
fn the_operators_choice_outlives_the_process_and_ends_with_a_change_of_the_file() {
    let config = Config::new().instances(1);
    let mut service = start(&config);
    assert_ne!(service.run("turbo set 257").code, 0);
    service.ask("turbo set 2 --no-wait");
    // A later order is the new target at once.
    service.ask("turbo set 3 --no-wait");
    service.ask("turbo set 2");
    is_chosen_by(&service, "operator", 2);
    service.restart(Signal::SIGKILL, &config);
    is_chosen_by(&service, "operator", 2);
    service.visit(1);

    // SIGHUP with the same [turbo] changes nothing; with another one, that holds.
    service.signal(Signal::SIGHUP);
    service.reload(&config.instances(3));
    is_chosen_by(&service, "configuration", 3);
    service.ask("turbo set 1");
    service.ask("turbo reset");
    serves_with(&service, 3);
}

#[test]
fn the_number_of_daemons_changes_in_the_same_way_where_there_is_no_other_instance() {
    let service = start(&Config::new().instances(0).daemons(lab(), 1));
    let runs = |number| process(&directory(&service, number)).is_some();
    assert_ne!(service.run("turbo set 65").code, 0);
    loses_no_request(&service, || {
        order(&service, "turbo set 2", 2);
        assert!(runs(1) && runs(2));
        order(&service, "turbo off", 1);
        service.wait_until("the second daemon ends", 60, || !runs(2));
        assert!(runs(1));
    });
}
