//! A stream that the service has ended gives a hostile client neither memory nor a way to send
//! cells that an open stream would refuse. `closing` has the bounds on DATA and on flow control.

use std::time::Duration;

use rustbalance_circuit::handshake::HandshakeKind;
use rustbalance_circuit::message::command::{CONNECTED, DATA, END};
use rustbalance_circuit::message::reason;
use rustbalance_circuit::{CloseCause, limits};

use crate::hostile::DROP;
use crate::network::{FLOWS, Network, VEGAS};
use crate::visit::{FIRST, SECOND, USUAL_BYTES, Visit};

/// The first circuit may have one stream, so each further BEGIN leaves a half-closed stream.
fn visit_with_one_stream() -> Visit {
    let mut network = Network::new(1);
    network.streams_max = 1;
    Visit::through(network, &[HandshakeKind::Ntor], VEGAS)
}

#[test]
fn a_half_closed_stream_refuses_what_an_open_stream_refuses() {
    for vegas in FLOWS {
        for (command, data) in [(DATA, &b""[..]), (CONNECTED, b""), (DROP, b"")] {
            let mut visit = Visit::new(vegas);
            visit.network.engine.end(visit.stream, reason::MISC, visit.network.now);
            visit.assert_open();
            visit.client().say(command, 1, data);
            visit.assert_closes(FIRST, CloseCause::Unexpected);
            visit.finish(USUAL_BYTES);
        }
    }
}

#[test]
fn nothing_may_follow_the_end_of_a_half_closed_stream() {
    for (command, data) in [(END, &[reason::DONE][..]), (DATA, b"late")] {
        let mut visit = Visit::new(VEGAS);
        visit.network.engine.end(visit.stream, reason::MISC, visit.network.now);
        visit.client().say(END, 1, &[reason::DONE]);
        visit.assert_open();
        visit.client().say(command, 1, data);
        visit.assert_closes(FIRST, CloseCause::NoStream);
        visit.finish(USUAL_BYTES);
    }
}

#[test]
fn cells_do_not_prolong_the_life_of_a_half_closed_stream() {
    let mut visit = Visit::new(VEGAS);
    visit.network.engine.end(visit.stream, reason::MISC, visit.network.now);
    for _ in 0..3 {
        visit.assert_open();
        visit.network.now += Duration::from_secs(limits::HALF_CLOSED_SECONDS / 3 + 1);
        visit.client().say(DATA, 1, b"still here");
    }
    visit.assert_closes(FIRST, CloseCause::NoStream);
    visit.finish(USUAL_BYTES);
}

#[test]
fn half_closed_streams_count_as_memory_of_their_circuit() {
    let mut visit = visit_with_one_stream();
    // The other circuit is the larger one but for the half-closed streams.
    visit.network.client(SECOND).stream(1).upload = vec![1; 40_000];
    (2..5000).for_each(|id| visit.client().begin(id));
    visit.assert_open();
    visit.network.engine.set_memory_bytes_max(USUAL_BYTES / 2);
    visit.assert_closes(FIRST, CloseCause::Memory);
    visit.assert_open();
    assert_eq!(visit.network.read(visit.other).0.len(), 40_000);
}

#[test]
fn half_closed_streams_that_have_expired_do_not_pile_up() {
    let mut visit = visit_with_one_stream();
    let mut memory_bytes = Vec::new();
    for first_id in (2..5000).step_by(500) {
        (first_id..first_id + 500).for_each(|id| visit.client().begin(id));
        visit.assert_open();
        memory_bytes.push(visit.network.engine.memory_bytes());
        visit.network.now += Duration::from_secs(limits::HALF_CLOSED_SECONDS + 1);
    }
    assert!(memory_bytes.iter().all(|bytes| *bytes <= 3 * memory_bytes[0]), "{memory_bytes:?}");
    visit.finish(2 * USUAL_BYTES);
}
