//! Two time periods and two shared random values come and go (8 minutes each in the lab) while
//! clients fetch: no request fails. A new network has no shared random value for its first minutes,
//! and the specified stand-in is used; a value that replaces it is one change more.
//!
//! A second service has one instance of this process, two C tor daemons and one remote instance.
//! The daemons close all their introduction points when the shared random value changes. So does
//! the remote instance, and RustBalance asks it for the new ones.

use std::collections::BTreeSet;

use kit::{Config, Json as _, Lab, Process, Request, Tally, clock};

use crate::common::{loses_at_most, new_client, remote_instance, small_lab, website, with_remote};

/// Longer than two periods of 8 minutes.
const SECONDS: u64 = 20 * 60;
/// A network's third value is there after three runs of the protocol, and what is left of one.
const SECONDS_MAX: u64 = 36 * 60;
/// Values that have to be seen, so that one follows another twice.
const SHARED_RANDOMS: usize = 3;

/// The percentage of requests that may fail where C tor serves, too: between tor's closing of an
/// instance's points and the next descriptor, a client may know only the closed ones.
const CTOR_LOSES_PERCENT: usize = 1;

/// Starts a service with two daemons and an instance elsewhere.
fn with_ctor(lab: &Lab) -> Process {
    let service = Config::new().instances(1).daemons(lab, 2).start(lab);
    let nginx = website(lab, &[("index.html", b"elsewhere")]);
    let elsewhere = remote_instance(lab, &service.onion, nginx.address);
    service.reload(&with_remote(&service.config, &elsewhere));
    support::daemon::all_serve(&service, 4);
    service
}

/// A shared random value of the consensus, if it has one.
fn shared_random(consensus: &str, which: &str) -> Option<String> {
    let line = consensus.lines().find(|line| line.starts_with(which))?;
    line.split(' ').nth(2).map(str::to_owned)
}

#[test]
fn two_rotations_of_period_and_shared_random_value_without_a_failed_request() {
    let lab = small_lab();
    let client = new_client(&lab, "rotation");
    let service = Config::new().start(&lab);
    let mixed = with_ctor(&lab);
    let started = clock::now();
    let seconds = || clock::since(started).as_secs();
    let visit = |service: &Process| {
        Request::timed(clock::now(), || client.fetch_fresh(&service.onion, 80, "/").map(drop))
    };
    let (mut periods, mut revisions) = (BTreeSet::new(), BTreeSet::new());
    let (mut visits, mut mixed_visits) = (Tally::default(), Tally::default());
    let mut randoms: Vec<String> = Vec::new();
    while seconds() < if randoms.len() < SHARED_RANDOMS { SECONDS_MAX } else { SECONDS } {
        visits.0.push(visit(&service));
        mixed_visits.0.push(visit(&mixed));
        let descriptors = &service.main()["descriptors"];
        periods.extend(descriptors.each("period"));
        revisions.extend(descriptors.each("revision"));
        let consensus = lab.consensus().expect("a directory answers");
        let current = shared_random(&consensus, "shared-rand-current-value ");
        if let Some(current) = current.filter(|current| randoms.last() != Some(current)) {
            println!("after {} s: a shared random value", seconds());
            if let Some(last) = randoms.last() {
                let previous = shared_random(&consensus, "shared-rand-previous-value ");
                assert_eq!(previous.as_ref(), Some(last), "one follows another");
            }
            randoms.push(current);
        }
    }
    assert!(periods.len() >= 4, "two rotations show four periods or more: {periods:?}");
    assert!(revisions.len() >= 4, "{revisions:?}");
    assert!(randoms.len() >= SHARED_RANDOMS, "{randoms:?}");
    assert!(visits.len() > 200, "{visits}");
    let instances = mixed.main()["instances"].take();
    let streams = instances.list().iter().filter_map(|one| one["streams_total"].as_u64());
    let streams = Vec::from_iter(streams);
    println!("with C tor: streams by instance {streams:?}; {mixed_visits}");
    println!("periods {periods:?}, {} shared random values; {visits}", randoms.len());
    assert_eq!(visits.lost(), 0, "{}", service.log());
    assert!(loses_at_most(&mixed_visits, CTOR_LOSES_PERCENT), "{}", mixed.log());
    assert!(streams[1..].iter().sum::<u64>() > 0, "no daemon was met: {streams:?}");
}
