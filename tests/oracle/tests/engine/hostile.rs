//! A client or relay that breaks the protocol closes its own circuit, and takes bounded memory.

use rustbalance_circuit::cell::{self, BODY_AT, COMMAND_AT};
use rustbalance_circuit::handshake::HandshakeKind;
use rustbalance_circuit::message::command::{
    BEGIN, CONNECTED, DATA, END, EXTEND2, SENDME, XOFF, XON,
};
use rustbalance_circuit::message::reason;
use rustbalance_circuit::{CloseCause, EngineEvent, StreamError, VegasParameters, limits};

use crate::client::{FULL, sendme, xon};
use crate::network::{FLOWS, HANDSHAKES, Network, VEGAS};
use crate::relay::compose;
use crate::visit::{FIRST, USUAL_BYTES, Visit};

pub(crate) const DROP: u8 = 10;
const RESOLVED: u8 = 12;
const BEGIN_DIR: u8 = 13;

/// After a download of so many bytes, all messages but the last are harmless.
#[track_caller]
fn assert_last_closes(
    (vegas, download): (Option<VegasParameters>, usize),
    messages: &[(u8, u16, &[u8])],
    cause: CloseCause,
) {
    let mut visit = Visit::new(vegas);
    assert_eq!(visit.download(download), download);
    for (command, stream, data) in messages {
        visit.assert_open();
        visit.client().say(*command, *stream, data);
    }
    visit.finish_with(cause, USUAL_BYTES);
}

#[test]
fn a_wrong_bit_closes_the_circuit_and_no_byte_of_it_is_read() {
    for handshake in [HandshakeKind::Ntor, HandshakeKind::NtorV3Cgo] {
        for at in [BODY_AT, BODY_AT + 1, BODY_AT + 5, BODY_AT + 20, 513] {
            let mut visit = Visit::through(Network::new(1), &[handshake], VEGAS);
            (0..3).for_each(|_| visit.client().say(DATA, 1, b"bytes"));
            visit.path().flush();
            visit.path().outbox[1][at] ^= 1;
            visit.network.settle();
            let closed = Err(StreamError::Closed(CloseCause::Digest));
            assert_eq!(visit.network.read(visit.stream), (Vec::new(), closed));
            visit.finish_with(CloseCause::Digest, USUAL_BYTES);
        }
    }
}

#[test]
fn a_message_for_no_stream_closes_the_circuit() {
    for command in [DATA, END, SENDME, XON, XOFF] {
        let unknown = (command, 2, &[0; 5][..]);
        assert_last_closes((VEGAS, 0), &[unknown], CloseCause::NoStream);
        let ended = [(BEGIN, 2, &b":80\0"[..]), (END, 2, &[6]), unknown];
        assert_last_closes((None, 0), &ended, CloseCause::NoStream);
    }
}

#[test]
fn drop_and_other_messages_without_a_place_close_the_circuit() {
    for message in [
        (DROP, 0, &b""[..]),
        (DROP, 1, b""),
        (DATA, 0, b"bytes"),
        (DATA, 1, b""),
        (BEGIN, 0, b":80\0"),
        (BEGIN, 1, b":80\0"),
        (BEGIN, 2, b":http\0"),
        (BEGIN_DIR, 2, b""),
        (CONNECTED, 1, b""),
        (RESOLVED, 1, b"\0\x01x\0\0\0\0"),
        (END, 0, &[6]),
        (EXTEND2, 0, b""),
        (255, 1, b""),
    ] {
        assert_last_closes((VEGAS, 0), &[message], CloseCause::Unexpected);
    }
}

#[test]
fn a_length_beyond_the_cell_closes_the_circuit() {
    let (mut visit, mut cell) = (Visit::new(VEGAS), compose(DATA, 1, &[1; FULL], false));
    cell[BODY_AT + 10] += 1;
    visit.client().seal(cell);
    visit.finish_with(CloseCause::Unexpected, USUAL_BYTES);
}

#[test]
fn relay_early_inward_and_a_drop_of_any_relay_close_the_circuit() {
    let mut visit = Visit::new(VEGAS);
    visit.client().say(DATA, 1, b"bytes");
    visit.client().outbox[0][COMMAND_AT] = cell::command::RELAY_EARLY;
    visit.finish_with(CloseCause::Unexpected, USUAL_BYTES);
    for relay in 0..HANDSHAKES.len() {
        let mut visit = Visit::through(Network::new(1), &HANDSHAKES, VEGAS);
        visit.client().say(DATA, 1, b"before");
        visit.path().relay_says(relay, DROP, &[]);
        visit.client().say(DATA, 1, b"after");
        visit.finish_with(CloseCause::Unexpected, USUAL_BYTES);
    }
}

#[test]
fn a_sendme_too_early_twice_for_another_cell_or_without_a_tag_closes_the_circuit() {
    /// The data of SENDMEs, from the tags of an increment's last cell and of the one before it.
    type Sendmes = fn(&[u8], &[u8]) -> Vec<Vec<u8>>;
    let cases: [(usize, Sendmes); 6] = [
        (1, |last, _| vec![sendme(last)]),
        (0, |last, _| vec![sendme(last); 2]),
        (0, |_, before| vec![sendme(before)]),
        (0, |last, _| vec![[&[1, 0, 19], &last[..19]].concat()]),
        (0, |_, _| vec![vec![1, 0, 0]]),
        (0, |_, _| vec![Vec::new()]),
    ];
    for (vegas, (missing, sendmes)) in FLOWS.iter().flat_map(|flow| cases.map(|one| (*flow, one))) {
        let mut visit = Visit::new(vegas);
        visit.client().acknowledges = false;
        while visit.client().data_cells.len() + missing < visit.client().increment() {
            visit.download(1);
        }
        let [(before, _), (last, _)] = *visit.client().data_cells.last_chunk().expect("two cells");
        for data in sendmes(&last, &before) {
            visit.assert_open();
            visit.client().say(SENDME, 0, &data);
        }
        visit.finish_with(CloseCause::Sendme, USUAL_BYTES);
    }
}

#[test]
fn a_sendme_of_a_stream_is_wrong_too_early_and_with_congestion_control() {
    assert_last_closes((None, 48 * FULL), &[(SENDME, 1, &[])], CloseCause::Sendme);
    assert_last_closes((VEGAS, 60 * FULL), &[(SENDME, 1, &[])], CloseCause::Sendme);
}

#[test]
fn xon_and_xoff_that_the_sent_bytes_cannot_have_caused_close_the_circuit() {
    let (off, on) = ((XOFF, 1, &[0][..]), (XON, 1, &[0; 5][..]));
    for (start, messages) in [
        ((VEGAS, 0), &[off][..]),
        ((VEGAS, 0), &[on]),
        ((VEGAS, 121_999), &[off]),
        ((VEGAS, 124_499), &[on]),
        ((VEGAS, 244_000), &[off, off]),
        ((VEGAS, 122_000), &[off, on, off]),
        ((VEGAS, 124_500), &[on, on]),
        ((VEGAS, 124_500), &[(XOFF, 1, &[1])]),
        ((VEGAS, 124_500), &[(XON, 1, &xon(1)[..4])]),
        ((None, 124_500), &[off]),
        ((None, 124_500), &[on]),
    ] {
        assert_last_closes(start, messages, CloseCause::XonXoff);
    }
}

#[test]
fn data_beyond_the_window_closes_the_circuit() {
    // Above 244,000 bytes the service sends XOFF, or would once it has accepted the stream.
    let overfull = (244_000 + limits::AFTER_XOFF_BYTES_MAX) / FULL + 1;
    let after_xoff = overfull - overfull % 31 + usize::from(limits::IN_FLIGHT_CELLS_MAX);
    for (vegas, id, cells) in [(None, 1, 500), (None, 2, 500), (VEGAS, 1, 0), (VEGAS, 2, 0)] {
        let (mut visit, cells) = (Visit::new(vegas), if cells == 0 { after_xoff } else { cells });
        visit.client().begin(2);
        (0..cells).for_each(|_| visit.client().say(DATA, id, &[1; FULL]));
        visit.assert_open();
        visit.client().say(DATA, id, &[1; FULL]);
        visit.finish_with(CloseCause::Window, 2 * cells * FULL + USUAL_BYTES);
    }
}

#[test]
fn a_client_that_never_acknowledges_gets_one_window() {
    for (vegas, window) in [(VEGAS, 124), (None, 1000)] {
        let mut visit = Visit::new(vegas);
        visit.client().acknowledges = false;
        assert!(visit.download(1_000_000) <= window * FULL);
        assert_eq!(visit.client().data_cells.len(), window);
        assert!(visit.network.engine.memory_bytes() < 1000);
        visit.finish(USUAL_BYTES);
    }
}

#[test]
fn a_client_may_use_all_65535_stream_ids_and_gets_as_many_streams_as_are_allowed() {
    let mut network = Network::new(1);
    network.streams_max = 1000;
    let mut visit = Visit::through(network, &[HandshakeKind::Ntor], VEGAS);
    (2..=u16::MAX).for_each(|id| visit.client().begin(id));
    visit.assert_open();
    let refused = EngineEvent::StreamRefused(visit.path().key);
    let refused = visit.network.events.iter().filter(|event| **event == refused).count();
    assert_eq!((refused, visit.network.events.len()), (64_535, 65_534));
    let ends = visit.client().streams.values().filter_map(|stream| stream.end);
    assert_eq!(ends.collect::<Vec<u8>>(), vec![reason::RESOURCELIMIT; 64_535]);
    visit.network.events.clear();
    // A stream that ends makes room for another, and an ID that was refused can be used again.
    visit.client().end(2, reason::DONE);
    visit.assert_open();
    let key = visit.path().key;
    assert_eq!(visit.network.engine.delivery(key).open_streams, 999);
    visit.network.open(FIRST, u16::MAX);
    visit.client().begin(2);
    visit.assert_open();
    assert_eq!(visit.client().stream(2).end, Some(reason::RESOURCELIMIT));
    visit.finish(65_536 * 64 + USUAL_BYTES);
}

#[test]
fn a_client_that_asks_for_answers_while_the_link_takes_none_loses_its_circuit() {
    let mut network = Network::new(1);
    network.streams_max = 1;
    let mut visit = Visit::through(network, &[HandshakeKind::Ntor], VEGAS);
    visit.network.links[0].is_blocked = true;
    (0..limits::QUEUED_CELLS_MAX).for_each(|_| visit.client().say(BEGIN, 2, b":80\0"));
    visit.assert_open();
    visit.client().say(BEGIN, 2, b":80\0");
    visit.network.settle();
    visit.network.links[0].is_blocked = false;
    visit.finish_with(CloseCause::Queue, 2 * limits::QUEUED_CELLS_MAX * 514 + USUAL_BYTES);
}
