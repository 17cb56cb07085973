//! Circuits of introduction points, and what their relays may say.

use rustbalance_circuit::message::command::{DATA, EXTENDED2, INTRO_ESTABLISHED, INTRODUCE2};
use rustbalance_circuit::{BuildError, CloseCause, EngineEvent};

use crate::network::{HANDSHAKES, VEGAS};
use crate::relay::hop;
use crate::visit::{USUAL_BYTES, Visit};

#[test]
fn a_flood_of_introductions_arrives_in_order_and_stops_no_download() {
    for last in HANDSHAKES {
        let mut visit = Visit::new(VEGAS);
        let network = &mut visit.network;
        let path = network.build(0, &[HANDSHAKES[0], HANDSHAKES[1], last]);
        let key = network.paths[path].key;
        let binding = network.engine.binding(key).expect("the circuit is open");
        assert_eq!(binding[..], network.paths[path].relays[2].binding);
        network.engine.establish(key, &establish_intro()).expect("the circuit is unused");
        network.settle();
        assert!(network.paths[path].is_point);
        assert_eq!(network.engine.extend(key, &hop(last)), Err(BuildError::Busy));
        network.paths[path].relay_says(2, INTRO_ESTABLISHED, &[0]);
        let sent: Vec<_> = (0..2000).map(|n| (key, network.random_bytes(n % 491))).collect();
        sent.iter().for_each(|(_, data)| network.paths[path].relay_says(2, INTRODUCE2, data));
        assert_eq!(visit.download(300_000), 300_000);
        assert!(visit.network.take(EngineEvent::Established(key)));
        assert!(std::iter::from_fn(|| visit.network.engine.poll_relay_message()).eq(sent));
        visit.finish(USUAL_BYTES);
    }
}

#[test]
fn only_the_last_relay_introduces_and_only_after_its_one_consent() {
    let consent = (1, INTRO_ESTABLISHED);
    for (is_asked, messages) in [
        (false, &[consent][..]),
        (false, &[(1, INTRODUCE2)]),
        (true, &[(1, INTRODUCE2)]),
        (true, &[(0, INTRO_ESTABLISHED)]),
        (true, &[consent, consent]),
        (true, &[consent, (0, INTRODUCE2)]),
        (true, &[consent, (1, EXTENDED2)]),
        (true, &[consent, (1, DATA)]),
    ] {
        let mut visit = Visit::new(VEGAS);
        let network = &mut visit.network;
        let path = network.build(0, &HANDSHAKES[..2]);
        if is_asked {
            let key = network.paths[path].key;
            network.engine.establish(key, &establish_intro()).expect("the circuit is unused");
        }
        for (relay, command) in messages {
            network.paths[path].relay_says(*relay, *command, &[0; 66]);
        }
        visit.assert_closes(path, CloseCause::Unexpected);
        assert_eq!(visit.network.engine.poll_relay_message(), None);
        visit.finish(USUAL_BYTES);
    }
}

/// A key, no extension, a MAC and a signature: the form that tor-cell reads.
fn establish_intro() -> Vec<u8> {
    [&[2, 0, 32][..], &[1; 32], &[0], &[2; 32], &[0, 64], &[3; 64]].concat()
}
