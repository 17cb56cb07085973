//! The multiplexer with its framing and its padding.

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use rustbalance_circuit::cell::command::{
    CREATE_FAST, CREATE2, DESTROY, NETINFO, PADDING, RELAY, VARIABLE, VERSIONS,
};
use rustbalance_circuit::cell::{BODY_AT, CELL_BYTES, empty};
use rustbalance_types::clock;

use super::{ARTI_VERSIONS, CellSink, LinkCell, LinkParty, Multiplexer};
use crate::limits::ID_HELD_SECONDS;

const ONE: LinkParty = LinkParty::Engine(1);
const TWO: LinkParty = LinkParty::Engine(2);
/// `nf_ito_low` and `nf_ito_high`.
const RANGE: (Duration, Duration) = (Duration::from_millis(1500), Duration::from_millis(9500));

/// What became of a party's cell.
#[derive(Debug, PartialEq)]
enum Fate {
    Left,
    Dropped,
    Refused,
}

/// The cells that the multiplexer has routed.
#[derive(Default)]
struct Routed {
    received: Vec<(LinkParty, Vec<u8>)>,
    refused: Vec<Vec<u8>>,
    sent: Vec<u8>,
}

impl CellSink for Routed {
    fn received(&mut self, party: LinkParty, cell: LinkCell<'_>) {
        self.received.push((party, cell.bytes.to_vec()));
    }

    fn refused(&mut self, _: LinkParty, destroy: LinkCell<'_>) {
        self.refused.push(destroy.bytes.to_vec());
    }

    fn sent(&mut self, cell: LinkCell<'_>) {
        self.sent.extend(cell.bytes);
    }
}

/// A link after its handshake, with a clock.
struct Link {
    multiplexer: Multiplexer,
    now: Instant,
    rng: StdRng,
    /// When `pad` has asked to be called again.
    timer: Option<Instant>,
}

impl Link {
    fn new() -> Link {
        let (mut multiplexer, now) = (Multiplexer::default(), clock::now());
        multiplexer.send_for_arti(&ARTI_VERSIONS, &mut Vec::new(), now, &mut Routed::default());
        multiplexer.receive(&ARTI_VERSIONS, now, &mut Routed::default());
        Link { multiplexer, now, rng: StdRng::seed_from_u64(1), timer: None }
    }

    /// One whose padding arti has asked for.
    fn padded() -> Link {
        let mut link = Link::new();
        link.multiplexer.take_over_padding(RANGE);
        assert_eq!(link.send(LinkParty::Arti, 0, PADDING), Fate::Dropped);
        link
    }

    fn send(&mut self, party: LinkParty, id: u32, command: u8) -> Fate {
        let cell = empty(id, command);
        let mut wire = Vec::new();
        let routed = &mut Routed::default();
        match party {
            LinkParty::Arti => self.multiplexer.send_for_arti(&cell, &mut wire, self.now, routed),
            LinkParty::Engine(engine) => {
                wire = cell.to_vec();
                self.multiplexer.send_for_engine(engine, &mut wire, self.now, routed);
            }
        }
        assert_eq!(wire, routed.sent);
        if party == LinkParty::Arti && command == DESTROY {
            assert_eq!(routed.refused.pop(), Some(cell.to_vec()), "arti may forget the circuit");
        }
        match (&wire[..], &routed.refused[..]) {
            ([], []) => Fate::Dropped,
            ([], [refusal]) if *refusal == empty(id, DESTROY) => Fate::Refused,
            (wire, []) if wire == cell => Fate::Left,
            other => panic!("{other:?}"),
        }
    }

    /// The parties that get these cells of one ID, which come at once.
    fn receive(&mut self, id: u32, commands: &[u8]) -> Vec<LinkParty> {
        let bytes: Vec<u8> = commands.iter().flat_map(|command| empty(id, *command)).collect();
        let mut routed = Routed::default();
        self.multiplexer.receive(&bytes, self.now, &mut routed);
        routed.received.into_iter().map(|(party, _)| party).collect()
    }

    /// Lets time pass, with a timer that is left alone while it runs; returns when PADDING left.
    fn wait(&mut self, time: Duration) -> Vec<Duration> {
        let (start, mut padded) = (self.now, Vec::new());
        while self.timer.is_none_or(|at| at <= start + time) {
            let mut wire = Vec::new();
            self.now = self.timer.unwrap_or(self.now);
            self.timer = self.multiplexer.pad(&mut wire, self.now, &mut self.rng);
            assert!(wire.is_empty() || wire == empty(0, PADDING));
            padded.extend((!wire.is_empty()).then(|| self.now - start));
            if self.timer.is_none() {
                break;
            }
        }
        self.now = start + time;
        padded
    }

    /// Whether and when PADDING first left, in each of 2000 silences after an engine's cell.
    fn silences(&mut self, length: Duration) -> Vec<Option<Duration>> {
        let mut silence = || {
            self.send(LinkParty::Arti, 0, PADDING);
            self.send(ONE, 1, RELAY);
            self.wait(length).first().copied()
        };
        (0..2000).map(|_| silence()).collect()
    }
}

/// A link's bytes: VERSIONS, and random cells, each with its ID. Variable cells count as ID 0.
fn random_cells(rng: &mut StdRng) -> Vec<(u32, Vec<u8>)> {
    let mut cells = vec![(0, ARTI_VERSIONS.to_vec())];
    for _ in 0..40 {
        let id = rng.random_range(0..4);
        let command = [RELAY, RELAY, NETINFO, 127, VERSIONS, VARIABLE, 255][rng.random_range(0..7)];
        let mut cell = empty(id, command).to_vec();
        let is_variable = command == VERSIONS || command >= VARIABLE;
        let length: u16 = [0, 1, 507, 509, 2000][rng.random_range(0..5)];
        cell.resize(if is_variable { BODY_AT + 2 + usize::from(length) } else { CELL_BYTES }, 0);
        rng.fill_bytes(&mut cell[BODY_AT..]);
        if is_variable {
            cell[BODY_AT..BODY_AT + 2].copy_from_slice(&length.to_be_bytes());
        }
        cells.push((if is_variable { 0 } else { id }, cell));
    }
    cells
}

#[test]
fn each_party_gets_its_cells_however_the_bytes_are_cut() {
    let (mut rng, now) = (StdRng::seed_from_u64(1), clock::now());
    for piece_bytes in (1..=530).chain([1028, 16_384, 100_000]) {
        let (mut multiplexer, cells) = (Multiplexer::default(), random_cells(&mut rng));
        for id in [1, 2] {
            multiplexer.send_for_engine(
                id,
                &mut empty(id, CREATE2).to_vec(),
                now,
                &mut Routed::default(),
            );
        }
        let bytes: Vec<u8> = cells.iter().flat_map(|(_, cell)| cell).copied().collect();
        let mut routed = Routed::default();
        bytes.chunks(piece_bytes).for_each(|piece| multiplexer.receive(piece, now, &mut routed));
        let party = |id| [LinkParty::Arti, ONE, TWO][id as usize % 3];
        let expected = cells.into_iter().map(|(id, cell)| (party(id), cell));
        assert!(expected.eq(routed.received), "pieces of {piece_bytes} bytes");
    }
}

#[test]
fn the_bytes_of_arti_leave_as_whole_cells_and_only_versions_changes() {
    let (mut rng, now) = (StdRng::seed_from_u64(2), clock::now());
    for piece_bytes in (1..=530).chain([1028, 16_384, 100_000]) {
        let (mut multiplexer, mut wire) = (Multiplexer::default(), Vec::new());
        let (mut bytes, mut ends) = (Vec::new(), vec![0]);
        for (_, cell) in random_cells(&mut rng) {
            bytes.extend(cell);
            ends.push(bytes.len() + 2);
        }
        for piece in bytes.chunks(piece_bytes) {
            multiplexer.send_for_arti(piece, &mut wire, now, &mut Routed::default());
            assert!(ends.contains(&wire.len()));
        }
        let expected = [&[0, 0, VERSIONS, 0, 6, 0, 3], &bytes[5..]].concat();
        assert!(wire == expected, "pieces of {piece_bytes} bytes");
    }
}

#[test]
fn a_create_for_an_id_in_use_is_refused_and_the_owner_keeps_the_id() {
    for (owner, other) in [(LinkParty::Arti, ONE), (ONE, LinkParty::Arti), (ONE, TWO)] {
        for create in [CREATE2, CREATE_FAST] {
            let mut link = Link::new();
            assert_eq!(link.send(owner, 7, create), Fate::Left);
            assert_eq!(link.send(other, 7, create), Fate::Refused);
            assert_eq!(link.send(other, 7, DESTROY), Fate::Dropped);
            assert_eq!(link.receive(7, &[RELAY]), [owner]);
            assert_eq!(link.send(owner, 7, DESTROY), Fate::Left);
        }
    }
}

#[test]
fn an_id_is_held_after_a_destroy_either_way_and_its_cells_are_dropped() {
    for (owner, is_remote) in
        [(ONE, true), (ONE, false), (LinkParty::Arti, true), (LinkParty::Arti, false)]
    {
        let mut link = Link::new();
        link.send(owner, 7, CREATE2);
        if is_remote {
            assert_eq!(link.receive(7, &[RELAY, DESTROY, RELAY, DESTROY]), [owner; 2])
        } else {
            assert_eq!(link.send(owner, 7, DESTROY), Fate::Left)
        }
        link.now += Duration::from_secs(ID_HELD_SECONDS - 1);
        assert_eq!(link.send(owner, 7, DESTROY), Fate::Dropped);
        assert_eq!(link.send(TWO, 7, CREATE2), Fate::Refused);
        assert_eq!(link.receive(7, &[RELAY, DESTROY]), []);
        link.now += Duration::from_secs(1);
        assert_eq!(link.send(TWO, 7, CREATE2), Fate::Left);
        assert_eq!(link.receive(7, &[RELAY]), [TWO]);
        assert_eq!((link.multiplexer.ids.owners.len(), link.multiplexer.ids.held.len()), (1, 0));
    }
}

#[test]
fn a_destroy_for_an_id_that_was_never_created_does_not_leave_and_holds_nothing() {
    let mut link = Link::new();
    assert_eq!(link.send(LinkParty::Arti, 7, DESTROY), Fate::Dropped);
    assert_eq!(link.receive(7, &[DESTROY, RELAY]), [LinkParty::Arti; 2]);
    assert_eq!(link.send(ONE, 7, CREATE2), Fate::Left);
}

#[test]
fn an_engine_that_goes_has_its_open_circuits_destroyed_and_no_others() {
    let (mut link, mut wire) = (Link::new(), Vec::new());
    for (party, id) in [(ONE, 1), (ONE, 2), (ONE, 3), (TWO, 4), (LinkParty::Arti, 5)] {
        link.send(party, id, CREATE2);
    }
    link.receive(2, &[DESTROY]);
    link.multiplexer.remove_engine(1, &mut wire, link.now, &mut Routed::default());
    let (cells, _) = wire.as_chunks_mut::<CELL_BYTES>();
    cells.sort_unstable();
    assert_eq!(cells, [empty(1, DESTROY), empty(3, DESTROY)]);
    let parties: Vec<LinkParty> = (1..=5).flat_map(|id| link.receive(id, &[RELAY])).collect();
    assert_eq!(parties, [TWO, LinkParty::Arti]);
}

#[test]
fn a_busy_link_has_no_padding() {
    let silences = Link::padded().silences(Duration::from_millis(1499));
    assert!(silences.iter().all(Option::is_none));
}

#[test]
fn the_relays_cells_put_padding_off_as_ours_do() {
    let mut link = Link::padded();
    for _ in 0..12 {
        link.receive(0, &[PADDING]);
        assert_eq!(link.wait(Duration::from_millis(1499)), []);
    }
    link.send(LinkParty::Arti, 0, PADDING);
    assert!(!link.wait(RANGE.1).is_empty());
}

#[test]
fn padding_follows_the_greater_of_two_uniform_times_of_silence() {
    let silences = Link::padded().silences(RANGE.1);
    let times: Vec<Duration> = silences.into_iter().flatten().collect();
    assert!(times.len() == 2000 && times.iter().all(|time| *time >= RANGE.0));
    // Two thirds of the range; the deviation of this mean is 42 ms.
    let mean = times.iter().sum::<Duration>() / 2000;
    assert!((6700..6970).contains(&mean.as_millis()), "{mean:?}");
}

#[test]
fn each_silence_has_a_timeout_of_its_own() {
    // A quarter of the timeouts lie in the first half of the range; the deviation is 19.
    let padded = Link::padded().silences((RANGE.0 + RANGE.1) / 2).into_iter().flatten().count();
    assert!((440..560).contains(&padded), "{padded}");
}

#[test]
fn a_link_is_padded_only_while_arti_would_pad_it() {
    let (mut link, minute) = (Link::new(), Duration::from_secs(60));
    assert_eq!(
        link.send(LinkParty::Arti, 0, PADDING),
        Fate::Left,
        "before the timer is taken over"
    );
    let mut link = Link::new();
    link.multiplexer.take_over_padding(RANGE);
    link.send(LinkParty::Arti, 1, CREATE2);
    assert_eq!(link.wait(minute), []);
    link.send(LinkParty::Arti, 0, PADDING);
    let padded = link.wait(minute);
    assert!(padded.len() >= 2 && padded.iter().all(|at| *at <= 2 * RANGE.1), "{padded:?}");
}

#[test]
fn a_link_without_padding_sends_a_keepalive_five_minutes_after_its_last_cell() {
    let mut link = Link::new();
    let start = link.now;
    let check_at = |link: &mut Link, seconds| {
        let mut wire = Vec::new();
        link.now = start + Duration::from_secs(seconds);
        let next = link.multiplexer.keep_alive(&mut wire, link.now);
        (wire, (next - start).as_secs())
    };
    assert_eq!(check_at(&mut link, 100), (Vec::new(), 300));
    link.send(ONE, 1, CREATE2);
    assert_eq!(check_at(&mut link, 300), (Vec::new(), 400));
    assert_eq!(check_at(&mut link, 400), (empty(0, PADDING).to_vec(), 700));
    assert_eq!(check_at(&mut link, 700), (empty(0, PADDING).to_vec(), 1000));
}

#[test]
fn a_cell_that_may_not_leave_is_cut_out_of_its_batch() {
    let mut link = Link::new();
    let cells = [empty(1, CREATE2), empty(2, DESTROY), empty(1, RELAY), empty(3, CREATE2)];
    let mut wire = cells.concat();
    link.multiplexer.send_for_engine(1, &mut wire, link.now, &mut Routed::default());
    assert!(wire == [cells[0], cells[2], cells[3]].concat());
}
