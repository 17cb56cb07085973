//! What the engine allocates: nothing for a cell, and little for an idle circuit.

use rustbalance_circuit::handshake::HandshakeKind;
use rustbalance_circuit::message::reason;

use crate::allocator::{count, counted};
use crate::client::FULL;
use crate::network::{FLOWS, Network, VEGAS};
use crate::visit::{FIRST, Visit, assert_carries};

/// The bound on an idle circuit's heap.
const IDLE_BYTES_MAX: isize = 4000;

/// The allocations of a transfer of 1000 cells, after five that have left a buffer of each size.
fn steady_allocations(transfer: fn(&mut Visit)) {
    for vegas in FLOWS {
        let handshakes = [HandshakeKind::NtorV3Cgo, HandshakeKind::Ntor];
        // The list of the SENDMEs to come grows with the window.
        let vegas =
            vegas.map(|vegas| rustbalance_circuit::VegasParameters { ss_max: 600, ..vegas });
        let mut visit = Visit::through(Network::new(1), &handshakes, vegas);
        let [first, .., last] = [(); 6].map(|()| {
            let before = count().allocations;
            transfer(&mut visit);
            count().allocations - before
        });
        println!("allocations: {first} for the first 1000 cells, {last} for the last");
        assert!(first > 0 && last == 0);
    }
}

#[test]
fn a_steady_download_allocates_nothing() {
    steady_allocations(|visit| assert_eq!(visit.download(1000 * FULL), 1000 * FULL));
}

#[test]
fn a_steady_upload_allocates_nothing() {
    steady_allocations(|visit| {
        visit.network.client(FIRST).stream(1).upload.extend(vec![1; 1000 * FULL]);
        assert_eq!(visit.network.read(visit.stream).0.len(), 1000 * FULL);
    });
}

/// A vector that grew between the turns of two circuits would leave plaintext in freed memory.
#[test]
fn a_batch_grows_once_and_before_it_has_plaintext() {
    let Visit { mut network, stream, other } = Visit::new(VEGAS);
    let mut allocations = || {
        let written = [stream, other].map(|stream| network.fill(stream, &[1; 5000]));
        let (mut cells, link, before) = (Vec::new(), network.links[0].key, count().allocations);
        counted(|| network.engine.transmit(link, &mut cells, 64, network.now));
        assert_eq!((written, cells.len()), ([5000; 2], 22 * 514));
        count().allocations - before
    };
    allocations();
    assert_eq!(allocations(), 1);
}

/// The engine's heap for each of so many circuits with four relays, after `visit` and `trim`.
fn idle_bytes(handshake: HandshakeKind, circuits: isize, visit: fn(&mut Network, usize)) -> isize {
    let (mut network, before) = (Network::new(1), count().bytes);
    for _ in 0..circuits {
        let path = network.build(0, &[handshake; 4]);
        network.meet(path, VEGAS);
        visit(&mut network, path);
    }
    counted(|| network.engine.trim());
    (count().bytes - before) / circuits
}

/// One stream, which stays open.
fn short_visit(network: &mut Network, path: usize) {
    let stream = network.open(path, 1000);
    assert_carries(network, (path, 1000), stream, 2000);
}

#[test]
fn an_idle_circuit_with_four_relays_takes_less_than_4_kb() {
    for handshake in [HandshakeKind::NtorV3Congestion, HandshakeKind::NtorV3Cgo] {
        let bytes = idle_bytes(handshake, 17, short_visit);
        println!("{handshake:?}: {bytes} bytes for an idle circuit with one stream");
        assert!((1000..=IDLE_BYTES_MAX).contains(&bytes));
    }
}

#[test]
fn a_circuit_that_was_busy_is_as_small_once_it_is_idle() {
    let bytes = idle_bytes(HandshakeKind::NtorV3Congestion, 1, |network, path| {
        let streams: Vec<_> = (1..300).map(|id| network.open(path, id)).collect();
        streams.iter().for_each(|stream| _ = network.fill(*stream, &[1; 2000]));
        assert_eq!(network.write(streams[0], &vec![1; 600_000]), 600_000);
        for stream in streams {
            counted(|| network.engine.end(stream, reason::DONE, network.now));
        }
        network.settle();
        counted(|| network.engine.trim());
        network.now += std::time::Duration::from_secs(200);
        short_visit(network, path);
    });
    assert_eq!(bytes, idle_bytes(HandshakeKind::NtorV3Congestion, 1, short_visit));
}
