//! Circuits are built through all kinds of relays, and a relay that fails closes its circuit alone.

use rustbalance_circuit::cell::command::{CREATED2, RELAY};
use rustbalance_circuit::handshake::HandshakeKind;
use rustbalance_circuit::message::command::{EXTENDED2, TRUNCATED};
use rustbalance_circuit::message::reason;
use rustbalance_circuit::{BuildError, CloseCause, EngineEvent};

use crate::network::{FLOWS, HANDSHAKES, Network, Path, VEGAS};
use crate::relay::hop;
use crate::visit::{FIRST, SECOND, USUAL_BYTES, Visit, assert_carries};

#[test]
fn a_visit_carries_more_than_a_window_both_ways_through_all_kinds_of_relays() {
    for (turn, vegas) in FLOWS.into_iter().enumerate() {
        let mut handshakes = HANDSHAKES;
        handshakes.rotate_left(turn);
        let mut visit = Visit::through(Network::new(1), &handshakes, vegas);
        assert_carries(&mut visit.network, (FIRST, 1), visit.stream, 600_000);
        visit.network.engine.end(visit.stream, reason::DONE, visit.network.now);
        visit.assert_open();
        assert_eq!(visit.client().stream(1).end, Some(reason::DONE));
        let key = visit.path().key;
        visit.network.engine.close(key);
        visit.finish_with(CloseCause::Local, USUAL_BYTES);
    }
}

#[test]
fn a_rendezvous1_is_filled_with_random_bytes_to_the_length_of_c_tor() {
    let visit = Visit::new(VEGAS);
    let [first, second] = [FIRST, SECOND].map(|path| {
        visit.network.paths[path].rendezvous.clone().expect("the last relay has RENDEZVOUS1")
    });
    assert_eq!([first.len(), second.len()], [168; 2]);
    assert_ne!(first[84..], second[84..]);
    visit.finish(USUAL_BYTES);
}

/// A client can make the service give a circuit up. If that cost the link, the client could have
/// the service dial its guard again at chosen times.
#[test]
fn a_circuit_that_is_given_up_before_its_first_hop_leaves_the_link_in_use() {
    let mut visit = Visit::new(VEGAS);
    let cancelled = visit.network.create(0, HandshakeKind::NtorV3Cgo);
    visit.network.step();
    visit.network.engine.close(visit.network.paths[cancelled].key);
    visit.assert_closes(cancelled, CloseCause::Local);
    let path = visit.network.build(0, &HANDSHAKES);
    visit.network.meet(path, VEGAS);
    visit.finish(USUAL_BYTES);
}

#[test]
fn a_circuit_that_is_given_up_before_its_create2_has_left_sends_nothing() {
    let mut network = Network::new(1);
    let link = network.links[0].key;
    let key = network.engine.create(link, &hop(HANDSHAKES[0])).expect("an open link");
    network.engine.close(key);
    let mut wire = Vec::new();
    network.engine.transmit(link, &mut wire, 64, network.now);
    assert!(wire.is_empty() && !network.engine.has_cells(link));
}

/// Nineteen fill the widest vectors twice, and leave some over.
#[test]
fn handshakes_that_are_computed_together_each_have_their_own_outcome() {
    let mut network = Network::new(1);
    let kinds = || HANDSHAKES.into_iter().cycle().take(19);
    let paths = Vec::from_iter(kinds().map(|kind| network.create(0, kind)));
    network.settle();
    let keys = Vec::from_iter(paths.iter().map(|path| network.paths[*path].key));
    for (number, (key, kind)) in keys.iter().zip(kinds()).enumerate() {
        assert!(network.take(EngineEvent::Extended(*key)));
        let mut next = hop(kind);
        if number == 3 {
            next.keys.ntor_key = [0; 32];
        }
        network.paths[number].has_wrong_reply = number == 9;
        network.engine.extend(*key, &next).expect("a stem");
    }
    network.settle();
    for (number, key) in keys.into_iter().enumerate() {
        if matches!(number, 3 | 9) {
            assert!(network.take(EngineEvent::Closed(key, CloseCause::Handshake)), "{number}");
            continue;
        }
        assert!(network.take(EngineEvent::Extended(key)), "{number}");
        network.meet(number, VEGAS);
        let stream = network.open(number, 1);
        assert_carries(&mut network, (number, 1), stream, 1000);
    }
    network.finish();
}

/// A third circuit has so many relays, and `fault` happens as it is about to get another.
fn assert_build_fails(relays: usize, fault: fn(&mut Path), cause: CloseCause) {
    for handshake in HANDSHAKES {
        let mut visit = Visit::new(VEGAS);
        let network = &mut visit.network;
        let path = match relays {
            0 => network.create(0, handshake),
            _ => network.build(0, &vec![handshake; relays]),
        };
        if relays > 0 {
            network.engine.extend(network.paths[path].key, &hop(handshake)).expect("a stem");
        }
        fault(&mut network.paths[path]);
        visit.assert_closes(path, cause);
        let key = visit.network.paths[path].key;
        assert_eq!(visit.network.engine.extend(key, &hop(handshake)), Err(BuildError::Closed));
        visit.finish(USUAL_BYTES);
    }
}

#[test]
fn a_destroy_is_a_refusal_only_in_answer_to_create2() {
    assert_build_fails(0, |path| path.refuses = true, CloseCause::Refused);
    assert_build_fails(1, |path| path.refuses = true, CloseCause::Destroyed);
}

#[test]
fn a_wrong_handshake_closes_the_circuit() {
    assert_build_fails(0, |path| path.has_wrong_reply = true, CloseCause::Handshake);
    assert_build_fails(2, |path| path.has_wrong_reply = true, CloseCause::Handshake);
    assert_build_fails(1, |path| path.relay_says(0, EXTENDED2, &[9]), CloseCause::Handshake);
}

#[test]
fn only_the_last_relay_may_answer_an_extend2() {
    assert_build_fails(2, |path| path.relay_says(0, EXTENDED2, &[0; 66]), CloseCause::Unexpected);
    assert_build_fails(2, |path| path.relay_says(1, TRUNCATED, &[1]), CloseCause::Truncated);
    assert_build_fails(1, |path| path.guard_sends(CREATED2), CloseCause::Unexpected);
    assert_build_fails(1, |path| path.guard_sends(RELAY), CloseCause::Digest);
}

#[test]
fn an_answer_that_nothing_waits_for_closes_a_stem() {
    let mut visit = Visit::new(VEGAS);
    let path = visit.network.build(0, &HANDSHAKES[..2]);
    visit.network.paths[path].relay_says(1, EXTENDED2, &[0; 66]);
    visit.assert_closes(path, CloseCause::Unexpected);
    visit.finish(USUAL_BYTES);
}

#[test]
fn a_circuit_that_cannot_be_extended_stays_as_it_was() {
    let (mut network, next) = (Network::new(1), hop(HandshakeKind::NtorV3Cgo));
    let path = network.build(0, &HANDSHAKES[..1]);
    let (key, mut long) = (network.paths[path].key, next.clone());
    long.link_specifiers.resize(400, 0);
    assert_eq!(network.engine.extend(key, &long), Err(BuildError::TooLong));
    assert_eq!(network.engine.extend(key, &next), Ok(()));
    assert_eq!(network.engine.extend(key, &next), Err(BuildError::Busy));
    network.settle();
    network.meet(path, VEGAS);
    assert_eq!(network.engine.extend(key, &next), Err(BuildError::Busy));
    let stream = network.open(path, 1);
    assert_carries(&mut network, (path, 1), stream, 1000);
    network.finish();
}
