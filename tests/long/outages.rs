//! The time from the end of an outage to the next client that is served.

use std::time::Duration;

use rustbalance_lab::{Lab, LabOptions, Latency, Size};
use support::recovery::{outage, served_again};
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
