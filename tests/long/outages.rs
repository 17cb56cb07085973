//! The end of an outage: the time until the next client is served, and the guards that serve it.

use std::time::Duration;

use rustbalance_lab::{Client, Far, Lab, LabOptions, Latency, Size, wait_until};
use support::recovery::{outage, served_again};
use support::rough::last_for;
use support::service::{Service, Spec};

/// Starts a service with the default vanguards, 75 ms from the relays, and a client beside those.
fn start() -> (Lab, Lab, Far, Service, Client) {
    let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() };
    let near = Lab::start(options).expect("a lab starts");
    let (lab, far) = near.far(Latency::ms(75, 0)).expect("root can make a namespace");
    let service = Service::start(&lab, &Spec::default());
    let client = near.client("outages").expect("a client starts");
    (near, lab, far, service, client)
}

/// The outages end at different moments of a probe's round, and introduction points wait 16 s or
/// more between two attempts by then.
#[test]
fn a_client_is_served_within_ten_seconds_after_an_outage() {
    let (_near, lab, far, service, client) = start();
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

/// The outage lasts from the third to the sixth second, too short to fail a round of the probe. One
/// guard's path fails earlier and returns later, so arti gives it up after the probe has ended.
#[test]
fn a_connection_that_fails_after_an_outage_adds_no_guard() {
    let (_near, lab, far, service, client) = start();
    // Of all relays that have lost their links, the service dials a guard first.
    let links = far.reached().len();
    lab.relays().iter().for_each(|relay| far.reset(&relay.nickname));
    let guard = wait_until("a new link", 60, || far.reached().get(links).cloned());
    let guard = guard.expect("the service connects again");
    served_again(&client, &service, 120);

    let others = || lab.relays().iter().map(|relay| &relay.nickname).filter(|name| **name != guard);
    far.hang_when_blocked();
    far.block(&guard);
    last_for(3);
    others().for_each(|relay| far.block(relay));
    last_for(3);
    others().for_each(|relay| far.unblock(relay));
    last_for(5);
    far.unblock(&guard);
    for _ in 0..3 {
        served_again(&client, &service, 120);
        last_for(5);
    }
    assert_eq!(service.status()["network"]["guards_last_day"], 2, "{}", service.log());
}
