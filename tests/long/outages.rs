//! The end of an outage: the time until the next client is served, and the guards that serve it.

use kit::{Client, Config, Lab, Process, pause};
use rustbalance_lab::{Far, Latency};
use support::recovery::{outage, served_again};

use crate::common::{full, new_client, own_lab, secs};

/// Starts a service with the default vanguards, 75 ms from the relays, and a client beside those.
fn start() -> (Lab, Lab, Far, Process, Client) {
    let near = own_lab(full());
    let (lab, far) = near.far(Latency::ms(75, 0)).expect("root can make a namespace");
    let service = Config::new().start(&lab);
    let client = new_client(&near, "outages");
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
            assert!(served < secs(10), "{served:?}\n{}", service.log());
        }
    }
    assert_eq!(service.status()["network"]["guards_last_day"], 2, "{}", service.log());
}

/// Lets `fail` block and unblock relays, and demands that the service keeps its two guards. `fail`
/// gets one guard and all other relays. A connection to a blocked relay hangs.
fn demand_same_guards(fail: impl FnOnce(&Far, &Process, &str, &[&str])) {
    let (_near, lab, far, service, client) = start();
    // Of all relays that have lost their links, the service dials a guard first.
    let links = far.reached().len();
    lab.relays().iter().for_each(|relay| far.reset(&relay.nickname));
    let guard = service.wait_until("a new link", 60, || far.reached().get(links).cloned());
    served_again(&client, &service, 120);

    let relays = lab.relays().iter().map(|relay| relay.nickname.as_str());
    far.hang_when_blocked();
    fail(&far, &service, &guard, &Vec::from_iter(relays.filter(|name| *name != guard)));
    far.unblock_all();
    for _ in 0..3 {
        served_again(&client, &service, 120);
        pause(secs(5));
    }
    assert_eq!(service.status()["network"]["guards_last_day"], 2, "{}", service.log());
}

/// A round of the probe fails. One guard's path returns after the others', so a connection to it
/// can begin in the outage and fail after it.
#[test]
fn a_connection_that_fails_after_a_long_outage_adds_no_guard() {
    demand_same_guards(|far, service, guard, others| {
        far.block(guard);
        others.iter().for_each(|relay| far.block(relay));
        service.wait_for_log("no guard is reachable", 60);
        others.iter().for_each(|relay| far.unblock(relay));
        service.wait_for_log("a guard is reachable again", 60);
        pause(secs(2));
    });
}

/// The outage lasts from the third to the sixth second, too short to fail a round of the probe. One
/// guard's path fails earlier and returns later, so arti gives it up after the probe has ended.
#[test]
fn a_connection_that_fails_after_a_short_outage_adds_no_guard() {
    demand_same_guards(|far, _, guard, others| {
        far.block(guard);
        pause(secs(3));
        others.iter().for_each(|relay| far.block(relay));
        pause(secs(3));
        others.iter().for_each(|relay| far.unblock(relay));
        pause(secs(5));
    });
}
