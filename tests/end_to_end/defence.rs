//! The bounds of `[defence]` and of the service on a client's circuit.

use kit::{Process, assert_has, assert_lacks, echoes, fresh_user};

use crate::clients::{authorized, open_with_newest};
use crate::scene::{PRIVATE, Steps as _, client, echoing, lab, side_by_side, start};

/// Returns the number of circuits that a check has closed.
fn closed(service: &Process, check: &str) -> Option<u64> {
    service.status()["defence_total"][check].as_u64()
}

#[test]
fn a_circuit_closes_at_its_bytes_and_at_its_age() {
    let service =
        start(&echoing().with("[defence]\ncircuit_bytes_max = 100000\ncircuit_age_max_s = 20"));
    let open = || service.wait_for_stream(client(), &service.onion, &fresh_user());
    let mut stream = open();
    let rounds = (0..10).take_while(|_| echoes(&mut stream, 20_000)).count();
    assert_eq!(rounds, 2, "both directions count");
    assert_eq!(closed(&service, "circuit_bytes"), Some(1));

    let mut stream = open();
    assert!(echoes(&mut stream, 1));
    service.wait_until("the circuit is too old", 90, || !echoes(&mut stream, 1));
    assert!(closed(&service, "circuit_age") >= Some(1));
    assert_eq!(closed(&service, "circuit_bytes"), Some(1));
    assert_has(&service.log(), &["circuit_age_max_s"]);
}

/// The fault shortens the default limit.
#[test]
fn the_default_age_limit_cuts_a_stream_only_on_a_circuit_that_a_removal_has_spared() {
    let service = echoing().instances(1).with(PRIVATE).fault("age:8").start(lab());
    let bob = authorized(&service.ask("client add bob"));
    let open = || open_with_newest(&service, &bob, &service.onion);
    let [ending, mut lasting] = [open(), open()];
    let too_old = || closed(&service, "circuit_age");
    // A younger circuit without a stream closes, so the other two have passed the limit.
    let before = too_old();
    drop(open());
    service.wait_until("the younger circuit closes", 90, || too_old() > before);
    let before = too_old();
    drop(ending);
    service.wait_until("an old circuit closes", 90, || too_old() > before);
    assert!(echoes(&mut lasting, 5), "a stream keeps its circuit");

    service.ask("client remove bob --keep-circuits");
    service.wait_until_cut(&bob, &mut lasting);
    assert_lacks(&service.log(), &["closed the circuits"]);
}

#[test]
fn a_stream_beyond_the_limit_closes_the_circuit_only_with_over_limit_close() {
    side_by_side([("end", true), ("close", false)], |(over_limit, goes_on)| {
        let config = echoing().service("streams_per_circuit_max = 5");
        let service = start(&config.set("service.over_limit", over_limit));
        let user = fresh_user();
        let mut streams =
            [(); 5].map(|()| service.wait_for_stream(client(), &service.onion, &user));
        assert!(streams.iter_mut().all(|stream| echoes(stream, 5)), "{over_limit}");
        // After a close, the client may try the sixth stream again on a new circuit.
        assert!(service.open_as(&user, 80).is_err() || !goes_on, "the sixth stream is refused");
        assert!(streams.iter_mut().all(|stream| echoes(stream, 5) == goes_on), "{over_limit}");
        assert_eq!(service.main()["circuits"]["refused_streams_total"], 1, "{over_limit}");
        assert_eq!(service.total("streams_refused_total"), 1, "{over_limit}");
    });
}
