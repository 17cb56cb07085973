//! Any bytes of a relay and of arti, and any cells of engines, into a link's multiplexer. A twin
//! gets the same bytes cut in another way, and has to do the same.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustbalance_circuit::cell::{self, CELL_BYTES, COMMAND_AT, command};
use rustbalance_link::multiplexer::{CellSink, LinkCell, LinkParty, Multiplexer};
use rustbalance_types::clock;

/// All that has come out of a multiplexer.
#[derive(Default)]
struct LinkOutput {
    /// For arti, and for engines 1 and 2.
    delivered: [Vec<u8>; 3],
    wire: Vec<u8>,
    /// Each engine with each ID whose CREATE has left.
    created: BTreeSet<(u32, u32)>,
}

/// Returns whether an engine has received a cell. The first byte of `input` selects the size of the
/// twin's pieces, and each further three are a step: an operation, a circuit ID and a value.
///
/// # Panics
/// When an invariant in `fuzz/README.md` is broken.
pub fn link(input: &[u8]) -> bool {
    let start = clock::now();
    let piece_bytes = input.first().map_or(1, |byte| 3 * usize::from(*byte) + 1);
    let [whole, cut] = [usize::MAX, piece_bytes].map(|bytes| run(input, bytes, start));
    assert!(whole.delivered == cut.delivered && whole.wire == cut.wire);
    assert!(ends_with_a_cell(&whole.wire));
    whole.delivered[1..].iter().any(|cells| !cells.is_empty())
}

fn run(input: &[u8], piece_bytes: usize, mut now: Instant) -> LinkOutput {
    let (mut link, mut rng) = (LinkOutput::default(), StdRng::seed_from_u64(0));
    let mut multiplexer = Multiplexer::default();
    let mut rest = input.get(1..).unwrap_or_default();
    while let [operation, id, value, after @ ..] = rest {
        rest = after;
        let (cell, engine) = (cell::empty((id % 4).into(), *value), u32::from(id >> 7) + 1);
        let mut bytes = &cell[..];
        if operation & 8 != 0 {
            (bytes, rest) = rest.split_at(rest.len().min((*value).into()));
        }
        // As in the driver, engines begin after the link's handshake.
        let may_send = !link.wire.is_empty();
        let mut wire = Vec::new();
        match operation % 8 {
            0 | 1 => bytes
                .chunks(piece_bytes)
                .for_each(|piece| multiplexer.receive(piece, now, &mut link)),
            2 | 3 => bytes
                .chunks(piece_bytes)
                .for_each(|piece| multiplexer.send_for_arti(piece, &mut wire, now, &mut link)),
            4 if may_send && *value != command::VERSIONS && *value < command::VARIABLE => {
                wire.extend(cell);
                multiplexer.send_for_engine(engine, &mut wire, now, &mut link);
                if !wire.is_empty() && matches!(*value, command::CREATE2 | command::CREATE_FAST) {
                    link.created.insert((engine, cell::circuit_id(&cell)));
                }
            }
            5 if may_send => {
                multiplexer.remove_engine(engine, &mut wire, now, &mut link);
                // The order of the DESTROYs is that of a hash table.
                wire.as_chunks_mut::<CELL_BYTES>().0.sort_unstable();
            }
            6 => {
                let [least, most] = [id, value].map(|time| Duration::from_secs((*time).into()));
                multiplexer.take_over_padding((least, most));
            }
            _ => {
                now += Duration::from_secs((*value).into());
                let next = multiplexer.pad(&mut wire, now, &mut rng);
                assert!(next.is_none_or(|next| next > now));
            }
        }
        link.wire.extend(wire);
    }
    link
}

impl CellSink for LinkOutput {
    fn received(&mut self, party: LinkParty, cell: LinkCell<'_>) {
        if let LinkParty::Engine(engine) = party {
            assert_eq!(cell.bytes.len(), CELL_BYTES);
            assert!(self.created.contains(&(engine, cell::circuit_id(cell.bytes))));
        }
        self.refused(party, cell);
    }

    fn refused(&mut self, party: LinkParty, cell: LinkCell<'_>) {
        let number = if let LinkParty::Engine(engine) = party { engine } else { 0 };
        self.delivered[number as usize].extend(cell.bytes);
    }

    fn sent(&mut self, _: LinkCell<'_>) {}
}

/// Whether a relay that reads these bytes is between two cells.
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

#[cfg(test)]
mod tests {
    #[test]
    fn the_corpus_of_links_breaks_no_invariant() {
        rustbalance_types::testing::replay_corpus("link", super::link);
    }
}
