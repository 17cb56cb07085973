//! The number of instances changes again and again under load: no request fails for it, nothing is
//! cut, and nothing of what has gone is left.

use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::client::{random_file, sha256};
use rustbalance_lab::{Lab, Size, measure, wait_until};
use rustbalance_types::clock;
use support::instances::{data_threads, order, serves_with, turbo};
use support::recovery::Fetched;
use support::service::{Service, Spec, sum_of_instances};
use support::upgrading::{GIVEN_UP, LoggedClient};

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
fn memory_and_circuits(service: &Service) -> (u64, u64) {
    let circuits = sum_of_instances(&service.service_status(), "rendezvous_open");
    (measure::rss_bytes(service.pid()), circuits)
}

#[test]
fn twenty_changes_under_load_lose_no_request_and_leave_nothing_behind() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let tor = LoggedClient::start(&lab, "turbo", SHORT_CIRCUITS);
    let service = Service::start(&lab, &Spec { instances: 1, ..Spec::default() });
    let ((), quiet) = Fetched::during(&tor.client, &service.onion, || {
        let over = clock::now() + QUIET;
        let passed = || (clock::now() >= over).then_some(());
        wait_until("a while without a change", QUIET.as_secs() + 60, passed).expect("time passes");
    });
    let mut held = vec![memory_and_circuits(&service)];
    eprintln!("without changes: {} requests, {:#?}", quiet.count, quiet.failed);
    let given_up_before = tor.count(GIVEN_UP);
    let (took, fetched) = Fetched::during(&tor.client, &service.onion, || {
        let begun = clock::now();
        for change in 0..CHANGES {
            let instances = if change % 2 == 0 { 4 } else { 1 };
            order(&service, &["set", &instances.to_string()]);
            serves_with(&service, instances);
            held.push(memory_and_circuits(&service));
        }
        clock::since(begun)
    });
    let count = fetched.count;
    eprintln!("{CHANGES} changes in {took:.0?}, {count} requests; bytes and circuits: {held:?}");
    // The changes last almost as long as one of the lab's time periods. At the start of a period,
    // C tor's client may give up a request: see `upgrading`.
    let given_up = tor.count(GIVEN_UP) - given_up_before;
    eprintln!("{} failed, {given_up} given up by the client", fetched.failed.len());
    // As many failures as without a change are not caused by the changes.
    assert!(fetched.unexcused(given_up) <= quiet.failed.len(), "{fetched:#?}\n{}", service.log());
    // Threads stay only for links that other cores use.
    wait_until("threads without a link have ended", 300, || {
        let status = service.status();
        let links = status["links"].as_array()?.clone();
        let mut needed: Vec<_> = links.iter().filter_map(|link| link["core"].as_u64()).collect();
        needed.extend(status["services"][0]["instances"][0]["core"].as_u64());
        needed.sort_unstable();
        needed.dedup();
        (data_threads(&service).len() <= needed.len()).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}", service.status()));
    let (first, last) = (held[0].0, held[held.len() - 1].0);
    assert!(last <= first + GROWTH_BYTES_MAX, "memory grows: {held:?}");
}

#[test]
fn a_process_that_is_killed_in_the_middle_of_a_change_comes_back_with_the_last_choice() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let spec = Spec { instances: 1, ..Spec::default() };
    let mut service = Service::start(&lab, &spec);
    for instances in [4, 2, 3, 1] {
        order(&service, &["set", &instances.to_string(), "--no-wait"]);
        service.signal(Signal::SIGKILL);
        service.wait(10);
        let dir = service.take_dir();
        service = Service::start_in(&lab, &spec, dir);
        serves_with(&service, instances);
        assert_eq!(data_threads(&service).len(), instances);
        // Another one each time: a client asks an HSDir no second time within seconds.
        let client = lab.client(&format!("killed-{instances}")).expect("a client starts");
        client.fetch_fresh(&service.onion, 80, "/").expect("it is served");
    }
    assert!(turbo(&service, &["status"]).status.success());
}

#[test]
fn downloads_on_every_instance_go_on_while_all_but_one_leave() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let client = lab.client("downloads").expect("a client starts");
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let expected = random_file(root.path(), "body", BODY_BYTES).expect("it can be written");
    let nginx = lab.nginx(root.path()).expect("nginx starts");
    let backends = vec![nginx.address.to_string()];
    let service = Service::start(&lab, &Spec { instances: 4, backends, ..Spec::default() });
    let users = support::spread::user_of_each_instance(&lab, &client, &service);
    std::thread::scope(|scope| {
        let fetch = |user| {
            let patient = client.clone().with_timeout(Duration::from_secs(900));
            patient.fetch(&service.onion, 80, "/body", user)
        };
        let downloads: Vec<_> = users.iter().map(|user| scope.spawn(move || fetch(user))).collect();
        wait_until("every instance has a stream", 120, || {
            let main = service.service_status();
            let instances = main["instances"].as_array()?.clone();
            instances.iter().all(|one| one["streams_open"].as_u64() > Some(0)).then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}: {:#}", service.status()));
        order(&service, &["set", "1"]);
        serves_with(&service, 1);
        for download in downloads {
            let response = download.join().expect("no panic").expect("it ends well");
            assert_eq!(sha256(&response.body), expected);
        }
    });
}
