//! The end of an outage: the time until the next client is served, and the guards that serve it.

use std::time::Duration;

use rustbalance_lab::{Lab, LabOptions, Latency, Size, wait_until};
use support::recovery::{outage, served_again};
use support::rough::last_for;
use support::service::{Service, Spec};

/// With the default vanguards, 75 ms from the relays. The outages end at different moments of a
/// probe's round, and introduction points wait 16 s or more between two attempts by then.
#[test]
fn a_client_is_served_within_ten_seconds_after_an_outage() {
    let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() };
    let near = Lab::start(options).expect("a lab starts");
    let (lab, far) = near.far(Latency::ms(75, 0)).expect("root can make a namespace");
    let service = Service::start(&lab, &Spec::default());
    let client = near.client("outages").expect("a client starts");
    for hangs in [false, true] {
        if hangs {
            far.hang_when_blocked();
        }
        for seconds in [24, 33, 40] {
            served_again(&client, &service, 120);
            let served = outage(&lab, &far, &service, &client, seconds);
            println!("connections hang: {hangs}; served {served:?} after {seconds} s of outage");
            assert!(served < Duration::from_secs(10), "{served:?}\n{}", service.log());
        }
    }
    assert_eq!(service.status()["network"]["guards_last_day"], 2, "{}", service.log());
}

/// One guard stays blocked for a moment longer than the others, so a connection to it can begin in
/// the outage and fail after it. Without the probe's grace, about one run in three adds a guard.
#[test]
fn a_connection_that_fails_after_an_outage_adds_no_guard() {
    let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() };
    let near = Lab::start(options).expect("a lab starts");
    let (lab, far) = near.far(Latency::ms(75, 0)).expect("root can make a namespace");
    let service = Service::start(&lab, &Spec::default());
    let client = near.client("outages").expect("a client starts");
    let wait_for = |line: &str| {
        wait_until(line, 60, || service.log().contains(line).then_some(()))
            .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    };
    // Of all relays that have lost their links, the service dials a guard first.
    let links = far.reached().len();
    lab.relays().iter().for_each(|relay| far.reset(&relay.nickname));
    let guard = wait_until("a new link", 60, || far.reached().get(links).cloned());
    let guard = guard.expect("the service connects again");
    served_again(&client, &service, 120);

    far.hang_when_blocked();
    lab.relays().iter().for_each(|relay| far.block(&relay.nickname));
    wait_for("no guard is reachable");
    far.unblock_all();
    far.block(&guard);
    wait_for("a guard is reachable again");
    last_for(2);
    far.unblock_all();
    for _ in 0..3 {
        last_for(5);
        served_again(&client, &service, 120);
    }
    assert_eq!(service.status()["network"]["guards_last_day"], 2, "{}", service.log());
}
