//! What clients see of a fault: a backend that dies, refuses or is not there, a port that is not
//! served, a service that ends.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use kit::{
    Config, Json as _, Place, Process, Signal, assert_has, backend, clock, echoes, fresh_user,
};

use crate::scene::{Steps as _, client, echoing, lab, read_json, says, side_by_side, start};

/// Returns a service whose backend sends the head for a body of `length` bytes, and `first` of
/// them. The rest is left to `then`.
fn answering_in_part(
    length: usize,
    first: usize,
    then: impl Fn(TcpStream) + Clone + Send + 'static,
) -> Config {
    Config::new().backends([backend(move |mut stream| {
        let _ = stream.read(&mut [0; 1024]);
        let _ = write!(stream, "HTTP/1.0 200 OK\r\nContent-Length: {length}\r\n\r\n");
        let _ = stream.write_all(&vec![7; first]);
        then(stream);
    })])
}

#[test]
fn a_backend_that_dies_in_mid_stream_ends_the_stream_and_nothing_else() {
    let service = start(&answering_in_part(1_000_000, 100_000, drop));
    for _ in 0..3 {
        let fetched = client().fetch_fresh(&service.onion, 80, "/");
        let text = format!("{:#}", fetched.expect_err("a tenth of a body is no answer"));
        assert!(text.contains("body has") || text.contains("broke off"), "{text}");
    }
    service.wait_until("no stream is open", 10, || service.total("streams_open") == 0);
    assert_eq!(service.main()["state"], "ready");
}

#[test]
fn a_refused_backend_ends_the_stream_at_once() {
    let service = start(&Config::new().backends([kit::free_address()]));
    let started = clock::now();
    let error = service.open_as(&fresh_user(), 80).expect_err("nothing listens there");
    assert!(clock::since(started) < Duration::from_secs(30), "{error:#}");
    let backend = service.main()["backends"][0].take();
    assert!(backend["state"] == "down" && backend["failed_total"].number() >= 1, "{backend:#}");
}

#[test]
fn a_port_that_is_not_served_costs_the_circuit_unless_that_is_allowed() {
    side_by_side([("", false, 2), ("allow_unknown_ports = true", true, 1)], |case| {
        let (lines, is_allowed, circuits) = case;
        let service = start(&echoing().service(lines));
        let unknown_ports = || service.main()["circuits"]["unknown_ports_total"].number();
        let counts = || (service.total("rendezvous_total"), unknown_ports());
        let user = fresh_user();
        let mut open = service.expect(service.open_as(&user, 80));
        assert!(echoes(&mut open, 5));
        assert_eq!(counts(), (1, 0));
        service.open_as(&user, 81).expect_err("the port is not served");
        assert_eq!(echoes(&mut open, 5), is_allowed, "the other stream of this circuit");
        service.expect(service.open_as(&user, 80));
        assert_eq!(counts(), (circuits, 1), "allowed: {is_allowed}\n{}", service.log());
    });
}

#[test]
fn sigterm_lets_an_open_download_end() {
    // The second half comes when the test has seen that the service drains.
    let gate = Arc::new(Barrier::new(2));
    let backends_gate = Arc::clone(&gate);
    let service = start(&answering_in_part(400_000, 200_000, move |mut stream| {
        backends_gate.wait();
        let _ = stream.write_all(&[2; 200_000]);
    }));
    let onion = service.onion.clone();
    let download = std::thread::spawn(move || client().fetch_fresh(&onion, 80, "/"));
    service.wait_until("the download runs", 60, || service.total("streams_open") == 1);
    service.signal(Signal::SIGTERM);
    service.wait_for_state("draining", 30);
    gate.wait();
    let answer = service.expect(download.join().expect("the client does not panic"));
    assert_eq!(answer.body.len(), 400_000);
    assert!(service.wait(30).success(), "{}", service.log());
}

/// By a clock that is four hours fast, the consensus, which is valid for three, has expired; by
/// the guard's clock it has not.
#[test]
fn a_clock_that_guard_and_consensus_prove_to_be_fast_stops_publishing_and_says_so() {
    let service = Config::new().clock("+4h").launch(lab(), &Place::new());
    let main = service.wait_for_main("the clock is the reason", 60, |main| {
        says(&main["reason"], "s fast") && says(&main["reason"], "nothing is published")
    });
    assert!(main["state"] == "starting" && main["descriptors"].list().is_empty(), "{main:#}");
    let skew = service.status()["clock_skew_ms"].as_i64();
    assert!(skew.is_some_and(|skew| skew < -14_390_000), "{skew:?}");
}

#[test]
fn a_slow_clock_is_warned_of_and_the_service_is_published() {
    let service = start(&Config::new().clock("-10m"));
    service.wait_for_state("ready", 90);
    service.visit(1);
    let skew = service.status()["clock_skew_ms"].as_i64();
    assert!(skew > Some(590_000), "{skew:?}");
    assert_has(&service.log(), &["s slow; set it"]);
}

#[test]
fn a_second_sigterm_ends_at_once() {
    // The open stream would keep the process far longer than the test waits.
    let service = start(&echoing().with("drain_s = 600"));
    let mut stream = service.open();
    assert!(echoes(&mut stream, 1000));
    service.signal(Signal::SIGTERM);
    service.wait_for_state("draining", 30);
    assert!(service.stop(5).success(), "{}", service.log());
}

/// As after a move to another machine without the file, from one whose clock was ahead.
#[test]
fn a_higher_counter_on_the_hsdirs_is_learnt_and_exceeded() {
    const AHEAD: u64 = 1_000_000_000_000;
    const FILE: &str = "state/revisions-main.json";
    let (config, place) = (Config::new(), Place::new());
    // A time period that begins during the test has no high counter on the HSDirs.
    let periods = config.start_in(lab(), &place).revisions();
    let lowest = |service: &Process| {
        let known = service.revisions().into_iter().filter(|(at, _)| periods.contains_key(at));
        known.map(|(_, revision)| revision).min()
    };
    let mut counters = read_json(place.path(FILE));
    for one in counters.as_object_mut().expect("counters are stored by key").values_mut() {
        one["counter"] = AHEAD.into();
    }
    place.write(FILE, counters.to_string());
    assert!(lowest(&config.start_in(lab(), &place)) > Some(AHEAD));
    place.remove(FILE);
    let third = config.start_in(lab(), &place);
    let are_newer = || lowest(&third) > Some(AHEAD + 1);
    third.wait_until("every descriptor is newer than what the HSDirs held", 60, are_newer);
    third.visit(1);
}

#[test]
fn a_restart_keeps_the_address_and_the_guard_and_counts_on() {
    let mut service = start(&Config::new());
    let (onion, before) = (service.onion.clone(), service.revision());
    service.restart(Signal::SIGKILL, &Config::new());
    assert_eq!(service.onion, onion);
    assert!(service.revision() > before, "a counter never goes back");
    service.visit(1);
}
