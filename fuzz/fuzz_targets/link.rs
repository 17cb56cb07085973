//! Any bytes of a relay and of arti, and any cells of engines, into a link's multiplexer. A twin
//! gets the same bytes cut in another way, and has to do the same.

#![no_main]

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustbalance_circuit::cell::{self, CELL_BYTES, COMMAND_AT, command};
use rustbalance_circuit::link::{Multiplexer, Party};

/// A multiplexer, and all that has come out of it.
#[derive(Default)]
struct Link {
    multiplexer: Multiplexer,
    /// For arti, and for engines 1 and 2.
    delivered: [Vec<u8>; 3],
    wire: Vec<u8>,
    /// Each engine with each ID whose CREATE has left.
    created: BTreeSet<(u32, u32)>,
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let start = Instant::now();
    let piece_bytes = input.first().map_or(1, |byte| 3 * usize::from(*byte) + 1);
    let [whole, cut] = [usize::MAX, piece_bytes].map(|bytes| run(input, bytes, start));
    assert!(whole.delivered == cut.delivered && whole.wire == cut.wire);
    assert_eq!(whole.multiplexer.is_between_cells(), ends_with_a_cell(&whole.wire));
});

fn run(input: &[u8], piece_bytes: usize, mut now: Instant) -> Link {
    let (mut link, mut rng) = (Link::default(), StdRng::seed_from_u64(0));
    let mut rest = input.get(1..).unwrap_or_default();
    while let [operation, id, value, after @ ..] = rest {
        rest = after;
        let (cell, engine) = (cell::empty((id % 4).into(), *value), u32::from(id >> 7) + 1);
        let mut bytes = &cell[..];
        if operation & 8 != 0 {
            (bytes, rest) = rest.split_at(rest.len().min((*value).into()));
        }
        // As in the driver, engines begin after the link's handshake.
        let may_send = !link.wire.is_empty() && link.multiplexer.is_between_cells();
        match operation % 8 {
            0 | 1 => bytes.chunks(piece_bytes).for_each(|piece| link.receive(piece, now)),
            2 | 3 => bytes.chunks(piece_bytes).for_each(|piece| link.send_for_arti(piece, now)),
            4 if may_send && *value != command::VERSIONS && *value < command::VARIABLE => {
                let mut cells = vec![cell];
                link.multiplexer.send_for_engine(engine, &mut cells, now, |_| ());
                link.wire.extend(cells.as_flattened());
                if !cells.is_empty() && matches!(*value, command::CREATE2 | command::CREATE_FAST) {
                    link.created.insert((engine, cell::circuit_id(&cell)));
                }
            }
            5 if may_send => {
                let before = link.wire.len();
                link.multiplexer.remove_engine(engine, &mut link.wire, now);
                // The order of the DESTROYs is that of a hash table.
                link.wire[before..].as_chunks_mut::<CELL_BYTES>().0.sort_unstable();
            }
            6 => {
                let [least, most] = [id, value].map(|time| Duration::from_secs((*time).into()));
                link.multiplexer.take_over_padding((least, most));
            }
            _ => {
                now += Duration::from_secs((*value).into());
                let next = link.multiplexer.pad(&mut link.wire, now, &mut rng);
                assert!(next.is_none_or(|next| next > now));
            }
        }
    }
    link
}

impl Link {
    fn receive(&mut self, bytes: &[u8], now: Instant) {
        self.multiplexer.receive(bytes, now, |party, bytes| match party {
            Party::Arti => self.delivered[0].extend(bytes),
            Party::Engine(engine) => {
                assert!(bytes.len().is_multiple_of(CELL_BYTES));
                let mut ids = bytes.chunks(CELL_BYTES).map(cell::circuit_id);
                assert!(ids.all(|id| self.created.contains(&(engine, id))));
                self.delivered[engine as usize].extend(bytes);
            }
        });
    }

    fn send_for_arti(&mut self, bytes: &[u8], now: Instant) {
        let refuse = |cell: &cell::Cell| self.delivered[0].extend(cell);
        self.multiplexer.send_for_arti(bytes, &mut self.wire, now, refuse);
    }
}

/// Whether a relay that reads these bytes is between two cells. Only a variable cell may be
/// incomplete, after its header.
fn ends_with_a_cell(wire: &[u8]) -> bool {
    let length = |at: usize| usize::from(u16::from_be_bytes([wire[at], wire[at + 1]]));
    let mut at = if wire.is_empty() { 0 } else { 5 + length(3) };
    while at < wire.len() {
        at += match wire[at + COMMAND_AT] {
            command::VERSIONS | command::VARIABLE.. => 7 + length(at + 5),
            _ => wire[at..at + CELL_BYTES].len(),
        };
    }
    at == wire.len()
}
