//! An upgrade and a crash while new clients come at a fixed rate. Only counts decide: clients wait
//! for minutes. `bench/run steady` measures the times, far from guards that have their DoS defence.

use std::time::Duration;

use kit::{Client, Config, Process, Signal, Visitors, fetch_page};
use rustbalance_lab::pattern::WrongByte;
use support::upgrading::LoggedClient;

use crate::scene::{Steps as _, assert_all_served, client, lab, let_come};

/// New clients a second: twice the circuits that a guard allows an address with two links.
const RATE: u32 = 4;
/// New clients before and after an event.
const CLIENTS: usize = 20;

/// Starts a service, and a client that holds a descriptor with all its points.
fn start() -> (Process, LoggedClient) {
    let backend = lab().pattern_backend().expect("the lab's directory is writable");
    let service = Config::new().backends([backend]).with("drain_s = 10").start(lab());
    let holder = LoggedClient::start(lab(), "holder", "");
    wait_for_points(&service);
    service.wait_until("a first page", 120, || fetch_page(&holder.client, &service.onion).ok());
    (service, holder)
}

fn wait_for_points(service: &Process) {
    service.wait_until("all points are established", 120, || service.total("intro_points") >= 6);
}

/// Starts a load, and returns when [`CLIENTS`] have begun.
fn offer(client: &Client, service: &Process) -> Visitors {
    let patient = client.clone().with_timeout(Duration::from_secs(120));
    let visitors = Visitors::pages(&[patient], &service.onion, RATE);
    let_come(&visitors, CLIENTS);
    visitors
}

/// Asserts that every client was served, and that no relay has refused a point of its descriptor.
#[track_caller]
fn assert_served(visitors: Visitors, holder: &LoggedClient, service: &Process) {
    assert_all_served(visitors, service);
    assert_eq!(holder.count("INTRODUCE_ACK nack"), 0, "{}", service.log());
}

#[test]
fn an_upgrade_under_load_loses_no_client_and_rations_no_circuit() {
    let (service, holder) = start();
    let visitors = offer(&holder.client, &service);
    service.expect(service.try_replace());
    let_come(&visitors, CLIENTS);
    assert_served(visitors, &holder, &service);
    assert_eq!(service.total("rendezvous_braked_total"), 0, "{}", service.log());
}

/// The clients that come while no process runs may be lost. They have a tor of their own, since C
/// tor avoids a point for two minutes after a refusal.
#[test]
fn after_a_crash_under_load_clients_are_served_with_the_descriptor_that_they_hold() {
    let (mut service, holder) = start();
    let over_the_gap = offer(client(), &service);
    service.restart(Signal::SIGKILL, &service.config.clone());
    wait_for_points(&service);
    assert_served(offer(&holder.client, &service), &holder, &service);

    let tally = over_the_gap.finish();
    println!("over the crash: {tally}");
    let mut errors = tally.iter().filter_map(|visit| visit.result.as_ref().err());
    assert!(!errors.any(|error| error.is::<WrongByte>()));
    let fetch = || fetch_page(client(), &service.onion).ok();
    service.wait_until("the tor that met the gap is served", 90, fetch);
}
