//! The number of instances changes again and again under load: no request fails for it, nothing is
//! cut, and nothing of what has gone is left.

use std::collections::BTreeSet;
use std::time::Duration;

use kit::{Config, Json as _, Process, Visitors, clock, pause};
use rustbalance_lab::measure;
use support::descriptors::serves_with;
use support::spread::{data_threads, user_of_each_instance};
use support::upgrading::{GIVEN_UP, LoggedClient, unexcused};

use crate::common::{at_once, full_lab, new_client, random_bytes, secs, start_again, website};

/// Changes under load.
const CHANGES: usize = 20;
/// Bytes of each download that a change must not cut.
const BODY_BYTES: usize = 100_000_000;
/// The client keeps a circuit for a minute, not for ten: the circuits that are open follow the
/// machine's speed, and those of ten minutes may take more memory than [`GROWTH_BYTES_MAX`].
const SHORT_CIRCUITS: &str = "MaxCircuitDirtiness 60\n";
/// After this time as many circuits end as come.
const QUIET: Duration = Duration::from_secs(180);
/// How much more memory the process may hold after all changes than before them.
const GROWTH_BYTES_MAX: u64 = 16 << 20;

/// The process's resident memory in bytes, and the circuits of clients that are open.
fn memory_and_circuits(service: &Process) -> (u64, u64) {
    (measure::rss_bytes(service.pid()), service.main()["instances"].sum("rendezvous_open"))
}

#[test]
fn twenty_changes_under_load_lose_no_request_and_leave_nothing_behind() {
    let lab = full_lab();
    let tor = LoggedClient::start(&lab, "turbo", SHORT_CIRCUITS);
    let client = tor.client.clone().with_timeout(secs(60));
    let service = Config::new().instances(1).start(&lab);
    let visitors = Visitors::with_backoff(&client, &service.onion, 1);
    pause(QUIET);
    let quiet = visitors.finish();
    let mut held = vec![memory_and_circuits(&service)];
    eprintln!("without changes: {quiet}");

    let (given_up_before, begun) = (tor.count(GIVEN_UP), clock::now());
    let visitors = Visitors::with_backoff(&client, &service.onion, 1);
    for instances in [4, 1].into_iter().cycle().take(CHANGES) {
        service.ask(format!("turbo set {instances}"));
        serves_with(&service, instances);
        held.push(memory_and_circuits(&service));
    }
    eprintln!("{CHANGES} changes in {:.0?}; bytes and circuits: {held:?}", clock::since(begun));
    let visits = visitors.finish();
    // The changes last almost as long as one of the lab's time periods. At the start of a period,
    // C tor's client may give up a request: see `upgrading`.
    let given_up = tor.count(GIVEN_UP) - given_up_before;
    eprintln!("{given_up} given up by the client; {visits}");
    // As many failures as without a change are not caused by the changes.
    assert!(unexcused(&visits, given_up) <= quiet.lost(), "{}", service.log());
    // Threads stay only for links that other cores use.
    service.wait_for("threads without a link have ended", 300, |status| {
        let users = status["links"].list().iter().chain([&status["services"][0]["instances"][0]]);
        let needed = BTreeSet::from_iter(users.filter_map(|user| user["core"].as_u64()));
        data_threads(&service).len() <= needed.len()
    });
    let (first, last) = (held[0].0, held[held.len() - 1].0);
    assert!(last <= first + GROWTH_BYTES_MAX, "memory grows: {held:?}");
}

#[test]
fn a_process_that_is_killed_in_the_middle_of_a_change_comes_back_with_the_last_choice() {
    let lab = full_lab();
    let mut service = Config::new().instances(1).start(&lab);
    for instances in [4, 2, 3, 1] {
        service.ask(format!("turbo set {instances} --no-wait"));
        service.kill();
        start_again(&lab, &mut service);
        serves_with(&service, instances);
        assert_eq!(data_threads(&service).len(), instances);
        // Another one each time: a client asks an HSDir no second time within seconds.
        service.serves(&new_client(&lab, "after-the-kill"));
    }
    service.ask("turbo status");
}

#[test]
fn downloads_on_every_instance_go_on_while_all_but_one_leave() {
    let lab = full_lab();
    let client = new_client(&lab, "downloads");
    let body = random_bytes(BODY_BYTES);
    let nginx = website(&lab, &[("body", &body)]);
    let service = Config::new().instances(4).backends([nginx.address]).start(&lab);
    let users = user_of_each_instance(&lab, &client, &service);
    let patient = client.with_timeout(secs(900));
    let download = |user: String| {
        let response = service.expect(patient.fetch(&service.onion, 80, "/body", &user));
        assert!(response.body == body, "another body has arrived");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| at_once(users, download));
        let have_streams = || !service.counts("streams_open").contains(&0);
        service.wait_until("every instance has a stream", 120, have_streams);
        service.ask("turbo set 1");
        serves_with(&service, 1);
    });
}
