//! The layers of `rustbalance-circuit` against those of tor-proto, on every back end.
//!
//! Circuits of one to six relays, tor1 and CGO mixed, send and receive batches of random cells.
//! tor-proto plays the client beside ours, the relays, and the other end of the virtual hop.
//! `RUSTBALANCE_TEST_CELLS` is the number of cells for each back end and test;
//! `RUSTBALANCE_TEST_SEED` repeats a run.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use rustbalance_circuit::cell::{BODY_AT, BODY_BYTES, CELL_BYTES, COMMAND_AT, Cell, command};
use rustbalance_circuit::crypto::{CipherBackend, RelayLayer, Run, VirtualHop, open, seal};
use tor_cell::chancell::ChanCmd;
use tor_llcrypto::cipher::aes::{Aes128Ctr, Aes256Ctr};
use tor_llcrypto::d::{Sha1, Sha3_256};
use tor_proto::bench_utils::{
    self as arti, ClientLayer, CryptInit, InboundClientLayer, InboundRelayLayer,
    OutboundClientLayer, OutboundRelayLayer, RelayCellBody,
};

type Tor1 = arti::tor1::CryptStatePair<Aes128Ctr, Sha1>;
type HsV3 = arti::tor1::CryptStatePair<Aes256Ctr, Sha3_256>;
type Cgo = arti::cgo::CryptStatePair<aes::Aes128, aes::Aes128Enc>;

/// Bytes after a layer's keys that tor-proto takes as well: KH.
const BINDING_BYTES: usize = 20;

/// One layer of tor-proto, at both of its ends.
struct Oracle {
    client_out: Box<dyn OutboundClientLayer>,
    client_in: Box<dyn InboundClientLayer>,
    relay_in: Box<dyn InboundRelayLayer>,
}

impl Oracle {
    fn new<P, A, B, C, D>(keys: &[u8]) -> Self
    where
        P: CryptInit + ClientLayer<A, B> + arti::RelayLayer<C, D>,
        A: OutboundClientLayer + 'static,
        B: InboundClientLayer + 'static,
        C: OutboundRelayLayer,
        D: InboundRelayLayer + 'static,
    {
        let seed = [keys, &[0; BINDING_BYTES]].concat();
        let pair = || P::initialize(&seed).expect("a seed of the right length");
        let (client_out, client_in, _) = pair().split_client_layer();
        Self {
            client_out: Box::new(client_out),
            client_in: Box::new(client_in),
            relay_in: Box::new(pair().split_relay_layer().1),
        }
    }
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect("a number"))
}

/// Repeats `trial`, which returns the number of its cells, on each back end.
fn on_each_backend(trial: fn(CipherBackend, &mut StdRng) -> usize) {
    let seed = variable("RUSTBALANCE_TEST_SEED").unwrap_or_else(rand::random);
    println!("RUSTBALANCE_TEST_SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    for backend in CipherBackend::available() {
        let mut cells = 0;
        while cells < variable("RUSTBALANCE_TEST_CELLS").unwrap_or(3000) {
            cells += trial(backend, &mut rng) as u64;
        }
        println!("{}: {cells} cells", backend.name());
    }
}

fn batch_length(rng: &mut StdRng) -> usize {
    let length_max = [1, 4, 40, 130][rng.random_range(0..4)];
    rng.random_range(1..=length_max)
}

/// Random but for the command and the field `recognized`, whose zeros try each layer's digest.
fn random_cells(rng: &mut StdRng, count: usize) -> Vec<Cell> {
    let mut cells = vec![[0; CELL_BYTES]; count];
    for cell in &mut cells {
        rng.fill_bytes(cell);
        cell[COMMAND_AT] = if rng.random() { command::RELAY } else { command::RELAY_EARLY };
        cell[BODY_AT + 1..BODY_AT + 3].fill(0);
    }
    cells
}

/// Lets tor-proto work on a cell's body.
fn with_body<T>(cell: &mut Cell, work: impl FnOnce(ChanCmd, &mut RelayCellBody) -> T) -> T {
    let bytes: [u8; BODY_BYTES] = *cell.last_chunk().expect("a cell has a body");
    let mut body = RelayCellBody::from(Box::new(bytes));
    let result = work(cell[COMMAND_AT].into(), &mut body);
    cell[BODY_AT..].copy_from_slice(body.as_ref());
    result
}

fn random_circuit(backend: CipherBackend, rng: &mut StdRng) -> Vec<(RelayLayer, Oracle)> {
    let hop = |rng: &mut StdRng| {
        if rng.random() {
            let keys = rng.random();
            (RelayLayer::cgo(backend, &keys), Oracle::new::<Cgo, _, _, _, _>(&keys))
        } else {
            let keys = rng.random();
            (RelayLayer::tor1(backend, &keys), Oracle::new::<Tor1, _, _, _, _>(&keys))
        }
    };
    (0..rng.random_range(1..=6)).map(|_| hop(rng)).collect()
}

#[test]
fn outbound_cells_are_those_of_tor_proto() {
    on_each_backend(|backend, rng| {
        let (mut circuit, mut total) = (random_circuit(backend, rng), 0);
        for _ in 0..12 {
            // The batch is for one of the relays, or for the virtual hop behind them.
            let target = rng.random_range(0..=circuit.len());
            let count = batch_length(rng);
            let mut cells = random_cells(rng, count);
            let mut expected = cells.clone();
            for (hop, (ours, oracle)) in circuit.iter_mut().enumerate().take(target + 1).rev() {
                for cell in &mut expected {
                    with_body(cell, |command, body| {
                        if hop == target {
                            _ = oracle.client_out.originate_for(command, body)
                        } else {
                            oracle.client_out.encrypt_outbound(command, body)
                        }
                    });
                }
                if hop == target {
                    cells.iter_mut().for_each(|cell| ours.originate(cell))
                } else {
                    ours.encrypt(&mut cells)
                }
                assert!(cells == expected, "{backend:?}, hop {hop}, {count} cells");
            }
            total += count;
        }
        total
    });
}

#[test]
fn inbound_cells_are_decrypted_and_recognized_as_by_tor_proto() {
    on_each_backend(|backend, rng| {
        let (mut circuit, mut total) = (random_circuit(backend, rng), 0);
        for _ in 0..12 {
            // The last cell is from one of the relays or, as all others, from behind them.
            let source = rng.random_range(0..=circuit.len());
            let count = batch_length(rng);
            let mut cells = random_cells(rng, count);
            for (hop, (_, oracle)) in circuit.iter_mut().enumerate().rev() {
                for (index, cell) in cells.iter_mut().enumerate() {
                    if index < count - 1 || hop < source {
                        with_body(cell, |cmd, body| oracle.relay_in.encrypt_inbound(cmd, body));
                    } else if hop == source {
                        with_body(cell, |cmd, body| oracle.relay_in.originate(cmd, body));
                    }
                }
            }
            for (hop, (ours, oracle)) in circuit.iter_mut().enumerate() {
                let mut expected = cells.clone();
                let recognized = expected.iter_mut().position(|cell| {
                    with_body(cell, |cmd, body| oracle.client_in.decrypt_inbound(cmd, body))
                        .is_some()
                });
                assert_eq!(recognized, (hop == source).then_some(count - 1));
                assert_eq!(ours.decrypt(&mut cells), recognized, "{backend:?}, hop {hop}");
                assert!(cells == expected, "{backend:?}, hop {hop}, {count} cells");
                cells.truncate(recognized.unwrap_or(count));
            }
            total += count;
        }
        total
    });
}

/// Gives each run a new range, and returns all of them.
fn place(runs: &mut [Run], rng: &mut StdRng) -> Vec<Range<usize>> {
    let mut end = 0;
    let next = |run: &mut Run| {
        run.cells = end..end + batch_length(rng) - 1;
        end = run.cells.end;
        run.cells.clone()
    };
    runs.iter_mut().map(next).collect()
}

#[test]
fn the_virtual_hop_gives_the_cells_and_tags_of_tor_proto() {
    on_each_backend(|backend, rng| {
        let (mut runs, mut oracles, mut total) = (Vec::new(), Vec::new(), 0);
        for _ in 0..rng.random_range(1..=6) {
            let keys = rng.random();
            let hop = Box::new(VirtualHop::new(backend, &keys));
            runs.push(Run { hop, cells: 0..0, recognized: 0 });
            oracles.push(Oracle::new::<HsV3, _, _, _, _>(&keys));
        }
        for _ in 0..6 {
            let ranges = place(&mut runs, rng);
            let count = ranges.iter().map(Range::len).sum();
            let (plain, mut tags) = (random_cells(rng, count), vec![[0; 20]; count]);

            let (mut cells, mut expected) = (plain.clone(), plain.clone());
            seal(&mut runs, &mut cells, &mut tags);
            for (oracle, range) in oracles.iter_mut().zip(&ranges) {
                for index in range.clone() {
                    let cell = &mut expected[index];
                    let tag = with_body(cell, |cmd, body| oracle.relay_in.originate(cmd, body));
                    assert_eq!(tags[index], tag.as_ref(), "{backend:?}, {ranges:?}");
                }
            }
            assert!(cells == expected, "{backend:?}, {ranges:?}");

            let (mut cells, mut expected, mut expected_tags) = (plain.clone(), plain, Vec::new());
            for (oracle, range) in oracles.iter_mut().zip(&ranges) {
                for index in range.clone() {
                    let cell = &mut cells[index];
                    let tag =
                        with_body(cell, |cmd, body| oracle.client_out.originate_for(cmd, body));
                    expected[index][BODY_AT + 5..BODY_AT + 9].copy_from_slice(&tag.as_ref()[..4]);
                    expected_tags.extend_from_slice(tag.as_ref());
                }
            }
            open(&mut runs, &mut cells, &mut tags);
            assert!(cells == expected && tags.concat() == expected_tags, "{backend:?}, {ranges:?}");
            assert!(runs.iter().all(|run| run.recognized == run.cells.len()));
            total += count;
        }
        total
    });
}
