//! An instance leaves the descriptors, at an order or in a flood, and a standby takes its place.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::Duration;

use kit::{Config, Json as _, Place, Process, Value, assert_has};
use support::descriptors::held;
use support::introducer::Introducer;

use crate::scene::{Steps as _, client, lab, loses_no_request, rest, says, start, timed};

/// Returns the numbers of the instances that meet a condition.
fn instances(service: &Process, is: impl Fn(&Value) -> bool) -> BTreeSet<u64> {
    let all = service.main()["instances"].take();
    all.list().iter().filter(|one| is(one)).map(|one| one["id"].number()).collect()
}

fn with_role(service: &Process, role: &str) -> BTreeSet<u64> {
    instances(service, |one| one["role"] == role)
}

/// Waits until an instance stands by with its points up, and returns all that stand by.
#[track_caller]
fn wait_for_standby(service: &Process) -> BTreeSet<u64> {
    let is_ready = |one: &Value| one["role"] == "standby" && one["intro_points"] == 3;
    service.wait_until("an instance stands by", 60, || !instances(service, is_ready).is_empty());
    with_role(service, "standby")
}

#[test]
fn a_standby_takes_the_place_of_an_instance_at_an_order_and_in_a_flood() {
    let leak = Place::new();
    let config = Config::new().instances(3).fault(format!("leak:{}", leak.name("points")));
    let service = start(&config.with("[hydra]\nstandby = 1\nmode = 'auto'\nrate_floor = 1"));
    wait_for_standby(&service);
    tells_who_knows_what_was_not_published(&service, &leak);
    assert!(says(&service.main()["summary"], "Aggregating 2/2 Instances"), "{}", service.report());
    loses_no_request(&service, || {
        swap_at_an_order(&service);
        swap_in_a_flood(&service);
    });
    let standby = with_role(&service, "standby").pop_first().expect("one stands by");
    service.run(format!("hydra swap {standby}")).fails(1, &[]);
    service.run("hydra swap 9").fails(64, &[]);
}

/// Waits until five of eight instances are published beside so many standbys, and returns the five.
#[track_caller]
fn settled(service: &Process, standbys: usize) -> BTreeSet<u64> {
    service.wait_until("five instances are published, and all but the standbys count", 120, || {
        service.total("intro_points") == 15 + 3 * standbys as u64
            && service.aggregates(8 - standbys)
    });
    assert_eq!(service.main()["descriptors"][0]["variants"], 1);
    assert_eq!(with_role(service, "standby").len(), standbys);
    with_role(service, "named")
}

#[test]
fn eight_instances_publish_one_descriptor_whatever_becomes_of_the_standbys() {
    let config = |count| Config::new().instances(8).with(format!("hydra.standby = {count}"));
    let service = start(&Config::new().instances(8));
    let first = settled(&service, 0);
    service.reload(&config(1));
    assert_eq!((settled(&service, 1), first.len()), (first.clone(), 5));
    let taken = &first | &with_role(&service, "standby");
    let without_points = (0..8).find(|id| !taken.contains(id)).expect("two have no points");
    assert_has(&service.run(format!("hydra swap {without_points}")).err, &["is not published"]);
    service.ask(format!("hydra swap {}", first.first().expect("five are published")));
    service.reload(&config(0));
    let last = settled(&service, 0);
    assert_eq!((last.len(), (&last & &first).len()), (5, 4));
    service.visit(1);
}

/// An attacker reads the standby's introduction points in the process's memory, and comes to one.
fn tells_who_knows_what_was_not_published(service: &Process, leak: &Place) {
    let read = || std::fs::read_to_string(leak.path("points")).ok().filter(|text| !text.is_empty());
    let points = service.wait_until("the standby's points are known", 30, read);
    // Far too few for a flood.
    let spy = Introducer::at(lab(), client(), &service.onion, &points, Duration::from_secs(5));
    spy.wait_until_sent(1, 60);
    service.wait_for_log("an introduction point that was never published", 60);
    let known = instances(service, |one| one["unnamed_introductions_total"] != 0);
    assert_eq!(known, with_role(service, "standby"));
}

/// The operator replaces an instance, which stands by from then on.
fn swap_at_an_order(service: &Process) {
    let (named, standby) = (with_role(service, "named"), with_role(service, "standby"));
    assert_eq!((held(service), standby.len()), (named.clone(), 1));
    let mut half_requests = Vec::new();
    let gone = service.wait_until("a published instance has a stream", 30, || {
        let stream = half_requests.push_mut(service.open());
        stream.write_all(b"GET / HTTP/1.0\r\n").expect("the stream is open");
        (&instances(service, |one| one["streams_open"] != 0) & &named).pop_first()
    });
    timed("the swap", || service.ask(format!("hydra swap {gone}")));
    let now = with_role(service, "named");
    assert!(!now.contains(&gone) && now.is_superset(&standby), "{now:?}");
    assert_eq!(held(service), now, "HSDirs hold no other descriptors");
    assert_eq!(service.main()["hydra"]["swaps_total"], 1);
    // It was not flooded, so it has fresh points at once.
    assert_eq!(timed("until it stands by", || wait_for_standby(service)), BTreeSet::from([gone]));
    for mut stream in half_requests {
        stream.write_all(b"\r\n").expect("the stream is open");
        assert_has(&rest(stream), &["It works"]);
    }
}

/// One of its introduction points is flooded, and its instance is replaced.
fn swap_in_a_flood(service: &Process) {
    let before = with_role(service, "named");
    let _flood = Introducer::stocked(lab(), client(), &service.onion);
    timed("from the flood to the swap", || {
        service.wait_for_main("a flooded instance has left the descriptors", 60, |main| {
            main["hydra"]["swaps_total"] == 2 && main["hydra"]["state"] != "swapping"
        })
    });
    // The flood goes on, but cannot reach the fresh points.
    let out = wait_for_standby(service);
    assert!(out.len() == 1 && out.is_subset(&before), "{:#}", service.status());
    let held = held(service);
    assert!(!held.is_empty() && held.is_disjoint(&out), "{:#}", service.status());
}
