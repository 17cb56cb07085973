//! The bounds of `[defence]` and of the service on a client's circuit.

use std::io::{Read as _, Write as _};

use rustbalance_lab::client::fresh_user;
use rustbalance_lab::wait_until;

use crate::clients;
use crate::service::{Service, Spec, echo, echoes};

#[test]
fn a_circuit_closes_at_its_bytes_and_at_its_age() {
    let (lab, client) = crate::lab();
    let service_lines = "[defence]\ncircuit_bytes_max = 100000\ncircuit_age_max_s = 20".to_owned();
    let service =
        Service::start(lab, &Spec { backends: vec![echo()], service_lines, ..Spec::default() });
    let found = |check: &str| service.status()["defence_total"][check].as_u64();
    let open = || {
        let stream = || client.stream(&service.onion, 80, &fresh_user()).ok();
        wait_until("a client is served", 120, stream).expect("it is")
    };
    let (mut stream, mut chunk) = (open(), [7; 20_000]);
    let mut echoes = || stream.write_all(&chunk).is_ok() && stream.read_exact(&mut chunk).is_ok();
    assert_eq!((0..10).take_while(|_| echoes()).count(), 2, "both directions count");
    assert_eq!(found("circuit_bytes"), Some(1));

    let mut stream = open();
    let mut echoes = || stream.write_all(b"x").is_ok() && stream.read_exact(&mut [0]).is_ok();
    assert!(echoes());
    wait_until("it closes", 90, || (!echoes()).then_some(())).expect("it is too old");
    assert!(found("circuit_age") >= Some(1) && found("circuit_bytes") == Some(1));
    assert!(service.log().contains("circuit_age_max_s"), "{}", service.log());
}

/// The fault shortens the default limit.
#[test]
fn the_default_age_limit_cuts_a_stream_only_on_a_circuit_that_a_removal_has_spared() {
    let (lab, _) = crate::lab();
    let spec = Spec {
        instances: 1,
        backends: vec![echo()],
        service_lines: clients::PRIVATE.to_owned(),
        fault: Some("age:8".to_owned()),
        ..Spec::default()
    };
    let service = Service::start(lab, &spec);
    let line = clients::run(&service, &["client", "add", "bob"]);
    let (bob, _keys) = clients::client(lab, "of-old-circuits", &line);
    let open = || {
        // The client may hold a descriptor from before it was added.
        bob.control().ok()?.new_identity().ok()?;
        bob.stream(&service.onion, 80, &fresh_user()).ok()
    };
    let [ending, mut lasting] =
        [(); 2].map(|()| wait_until("bob is served", 120, open).expect("bob has a key"));
    let closed = || service.status()["defence_total"]["circuit_age"].as_u64();
    let wait_for_a_closure = |before| {
        wait_until("an old circuit closes", 90, || (closed() > before).then_some(()))
            .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    };
    // A younger circuit without a stream closes, so the other two have passed the limit.
    let before = closed();
    drop(wait_until("bob is served", 120, open).expect("bob has a key"));
    wait_for_a_closure(before);
    let before = closed();
    drop(ending);
    wait_for_a_closure(before);
    assert!(echoes(&mut lasting, 5), "a stream keeps its circuit");

    clients::run(&service, &["client", "remove", "bob", "--keep-circuits"]);
    clients::wait_until_cut(&service, &bob, &mut lasting);
    assert!(!service.log().contains("closed the circuits"), "{}", service.log());
}

#[test]
fn a_stream_beyond_the_limit_closes_the_circuit_only_with_over_limit_close() {
    let (lab, client) = crate::lab();
    for (over_limit, goes_on) in [("end", true), ("close", false)] {
        let service_lines = format!("streams_per_circuit_max = 5\nover_limit = \"{over_limit}\"");
        let service =
            Service::start(lab, &Spec { backends: vec![echo()], service_lines, ..Spec::default() });
        let user = fresh_user();
        let stream = || client.stream(&service.onion, 80, &user).ok();
        let open = |_| wait_until("a client is served", 120, stream).expect("it is");
        let mut streams: Vec<_> = (0..5).map(open).collect();
        assert!(streams.iter_mut().all(|stream| echoes(stream, 5)), "{over_limit}");
        // After a close, the client may try the sixth stream again on a new circuit.
        assert!(stream().is_none() || !goes_on, "the sixth stream is refused");
        assert!(streams.iter_mut().all(|stream| echoes(stream, 5) == goes_on), "{over_limit}");
        let status = service.service_status();
        assert_eq!(status["circuits"]["refused_streams_total"], 1, "{over_limit}");
        assert_eq!(crate::service::sum_of_instances(&status, "streams_refused_total"), 1);
    }
}
