//! How streams and circuits end, and what their readers and writers learn of it.

use std::time::Duration;

use rustbalance_circuit::cell::command::DESTROY;
use rustbalance_circuit::message::command::{DATA, END, SENDME, TRUNCATED, XOFF, XON};
use rustbalance_circuit::message::reason;
use rustbalance_circuit::{CloseCause, EngineEvent, StreamError, limits};

use crate::client::FULL;
use crate::network::{FLOWS, HANDSHAKES, Network, VEGAS};
use crate::visit::{FIRST, SECOND, USUAL_BYTES, Visit, assert_carries};

/// The reader and the writer of the first circuit wait, and `end` wakes both.
fn wake_both(visit: &mut Visit, end: impl FnOnce(&mut Visit)) {
    visit.client().acknowledges = false;
    assert!(visit.download(100_000) < 100_000);
    assert_eq!(visit.network.read(visit.stream).1, Err(StreamError::Blocked));
    end(visit);
    assert!(visit.network.wait_for(EngineEvent::Readable(visit.stream)));
    assert!(visit.network.wait_for(EngineEvent::Writable(visit.stream)));
}

#[test]
fn the_reason_of_an_end_reaches_reader_and_writer_after_all_bytes() {
    for (data, reason) in [(&[6][..], 6), (&[12], 12), (&[], 1), (&[4, 1, 2, 3, 4], 4)] {
        let (mut visit, ended) = (Visit::new(VEGAS), Err(StreamError::Ended(reason)));
        wake_both(&mut visit, |visit| {
            visit.client().say(DATA, 1, b"last");
            visit.client().say(END, 1, data);
        });
        let last = if reason == reason::DONE { Ok(0) } else { ended };
        assert_eq!(visit.network.read(visit.stream), (b"last".to_vec(), last));
        assert_eq!(visit.network.engine.write(visit.stream, b"late", visit.network.now), ended);
        visit.network.engine.end(visit.stream, reason::DONE, visit.network.now);
        visit.assert_open();
        assert_eq!(visit.client().stream(1).end, None, "an END is not answered");
        visit.finish(USUAL_BYTES);
    }
}

#[test]
fn bytes_before_a_destroy_can_be_read_and_none_after_it() {
    let mut visit = Visit::new(VEGAS);
    wake_both(&mut visit, |visit| {
        visit.client().say(DATA, 1, b"before");
        visit.path().guard_sends(DESTROY);
        visit.client().say(DATA, 1, b"after");
    });
    let closed = Err(StreamError::Closed(CloseCause::Destroyed));
    assert_eq!(visit.network.read(visit.stream), (b"before".to_vec(), closed));
    visit.finish_with(CloseCause::Destroyed, USUAL_BYTES);
}

#[test]
fn a_destroy_for_a_full_queue_has_a_cause_of_its_own() {
    let mut visit = Visit::new(VEGAS);
    visit.path().guard_sends_with(DESTROY, &[5]);
    visit.finish_with(CloseCause::ResourceLimit, USUAL_BYTES);
}

#[test]
fn a_truncated_of_any_relay_closes_the_circuit() {
    for relay in 0..HANDSHAKES.len() {
        let mut visit = Visit::through(Network::new(1), &HANDSHAKES, VEGAS);
        wake_both(&mut visit, |visit| visit.path().relay_says(relay, TRUNCATED, &[8]));
        visit.finish_with(CloseCause::Truncated, USUAL_BYTES);
    }
}

#[test]
fn a_lost_link_closes_its_circuits_and_no_others() {
    let mut visit = Visit::new(VEGAS);
    let link = visit.network.add_link();
    let path = visit.network.build(link, &HANDSHAKES[..1]);
    visit.network.meet(path, VEGAS);
    let stream = visit.network.open(path, 1);
    visit.network.client(SECOND).say(DATA, 1, b"before");
    wake_both(&mut visit, |visit| {
        visit.network.fill(visit.other, &[1; 10_000]);
        visit.network.engine.remove_link(visit.network.links[0].key);
    });
    visit.assert_closes(FIRST, CloseCause::LinkLost);
    visit.assert_closes(SECOND, CloseCause::LinkLost);
    let closed = Err(StreamError::Closed(CloseCause::LinkLost));
    assert_eq!(visit.network.read(visit.other), (b"before".to_vec(), closed));
    assert_carries(&mut visit.network, (path, 1), stream, 16_000);
    visit.network.finish();
}

#[test]
fn cells_after_our_end_are_dropped_and_still_acknowledged() {
    for vegas in FLOWS {
        let mut visit = Visit::new(vegas);
        visit.download(5);
        visit.network.engine.end(visit.stream, reason::MISC, visit.network.now);
        (0..500).for_each(|_| visit.client().say(DATA, 1, &[1; FULL]));
        visit.client().say(END, 1, &[reason::DONE]);
        visit.assert_open();
        let stream = visit.client().stream(1);
        assert_eq!((stream.received.len(), stream.end), (5, Some(reason::MISC)));
        let again = visit.network.open(FIRST, 1);
        assert_carries(&mut visit.network, (FIRST, 1), again, 300_000);
        visit.finish(USUAL_BYTES);
    }
}

/// In each case the last message is the first that the download cannot have caused.
#[test]
fn signals_after_our_end_are_checked_as_on_an_open_stream() {
    let sendme = (SENDME, &[][..]);
    let off = (XOFF, &[0][..]);
    let on = (XON, &[0; 5][..]);
    for (vegas, download, before_end, after_end, cause) in [
        (None, 48 * FULL, &[][..], &[sendme][..], CloseCause::Sendme),
        (VEGAS, 60 * FULL, &[], &[sendme], CloseCause::Sendme),
        (None, 124_500, &[], &[off], CloseCause::XonXoff),
        (None, 124_500, &[], &[on], CloseCause::XonXoff),
        (VEGAS, 121_999, &[], &[off], CloseCause::XonXoff),
        (VEGAS, 124_499, &[], &[on], CloseCause::XonXoff),
        (VEGAS, 244_000, &[], &[off, off], CloseCause::XonXoff),
        (VEGAS, 244_000, &[], &[off, on, off, on, off], CloseCause::XonXoff),
        (VEGAS, 124_500, &[], &[on, on], CloseCause::XonXoff),
        (VEGAS, 124_500, &[on], &[on], CloseCause::XonXoff),
        (VEGAS, 122_000, &[off], &[on, off], CloseCause::XonXoff),
        (VEGAS, 124_500, &[], &[(XOFF, &[1])], CloseCause::XonXoff),
    ] {
        let mut visit = Visit::new(vegas);
        assert_eq!(visit.download(download), download);
        before_end.iter().for_each(|(command, data)| visit.client().say(*command, 1, data));
        visit.assert_open();
        visit.network.engine.end(visit.stream, reason::DONE, visit.network.now);
        for (command, data) in after_end {
            visit.assert_open();
            visit.client().say(*command, 1, data);
        }
        visit.assert_closes(FIRST, cause);
        visit.finish(USUAL_BYTES);
    }
}

#[test]
fn the_sendmes_for_a_stream_s_last_cells_may_come_after_our_end() {
    let mut visit = Visit::new(None);
    visit.client().stream(1).is_slow = true;
    assert_eq!(visit.download(120 * FULL), 120 * FULL);
    visit.network.engine.end(visit.stream, reason::DONE, visit.network.now);
    for _ in 0..3 {
        visit.assert_open();
        visit.client().say(SENDME, 1, &[]);
    }
    visit.assert_closes(FIRST, CloseCause::Sendme);
    visit.finish(USUAL_BYTES);
}

#[test]
fn a_client_that_reads_long_after_our_end_keeps_its_circuit() {
    for (last, data) in [(SENDME, &[][..]), (DATA, b"late")] {
        let mut visit = Visit::new(None);
        visit.client().stream(1).is_slow = true;
        assert_eq!(visit.download(120 * FULL), 120 * FULL);
        visit.network.engine.end(visit.stream, reason::DONE, visit.network.now);
        visit.network.now += Duration::from_secs(10 * limits::HALF_CLOSED_SECONDS);
        // New streams make the engine remove the ended streams whose time is over.
        (2..12).for_each(|id| visit.client().begin(id));
        for _ in 0..if last == SENDME { 2 } else { 1 } {
            visit.client().say(SENDME, 1, &[]);
            visit.assert_open();
        }
        // A SENDME that is not owed, or data while one is still owed.
        visit.client().say(last, 1, data);
        visit.assert_closes(FIRST, CloseCause::NoStream);
    }
}

#[test]
fn cells_after_our_end_have_a_bound_in_number_and_in_time() {
    let seconds = limits::HALF_CLOSED_SECONDS;
    for (vegas, cells, seconds, cause) in [
        (None, 500, 0, CloseCause::Window),
        (VEGAS, limits::IN_FLIGHT_CELLS_MAX, 0, CloseCause::Window),
        (VEGAS, 1, seconds, CloseCause::NoStream),
    ] {
        let mut visit = Visit::new(vegas);
        visit.network.engine.end(visit.stream, reason::MISC, visit.network.now);
        visit.network.now += Duration::from_secs(seconds.saturating_sub(1));
        (0..cells).for_each(|_| visit.client().say(DATA, 1, &[1; FULL]));
        visit.assert_open();
        visit.network.now += Duration::from_secs(2);
        visit.client().say(DATA, 1, b"more");
        visit.assert_closes(FIRST, cause);
        visit.finish(10_000);
    }
}

#[test]
fn memory_at_its_limit_closes_the_largest_circuit_first_and_no_more_than_needed() {
    let mut visit = Visit::new(VEGAS);
    let small = visit.network.build(0, &HANDSHAKES[..1]);
    visit.network.meet(small, VEGAS);
    let stream = visit.network.open(small, 1);
    visit.network.engine.set_memory_bytes_max(400_000);
    visit.network.client(small).stream(1).upload = vec![1; 20_000];
    visit.assert_open();
    for id in 2..10 {
        visit.client().begin(id);
        visit.client().stream(id).upload = vec![2; 100_000];
    }
    visit.assert_closes(FIRST, CloseCause::Memory);
    assert_eq!(visit.network.read(stream), (vec![1; 20_000], Err(StreamError::Blocked)));
    visit.finish(400_000);
}

#[test]
fn memory_at_its_limit_also_takes_the_unread_bytes_of_a_closed_circuit() {
    let mut visit = Visit::new(VEGAS);
    (0..200).for_each(|_| visit.client().say(DATA, 1, &[1; FULL]));
    visit.client().end(1, reason::DONE);
    visit.path().guard_sends(DESTROY);
    visit.assert_closes(FIRST, CloseCause::Destroyed);
    let limit = visit.network.engine.memory_bytes();
    visit.network.engine.set_memory_bytes_max(limit);
    visit.network.memory_bytes_peak = 0;
    assert_eq!(visit.network.write(visit.other, &[2; 1000]), 1000);
    let lost = Err(StreamError::Closed(CloseCause::Memory));
    assert_eq!(visit.network.read(visit.stream), (Vec::new(), lost));
    visit.finish(limit);
}
