//! Our links beside those of the machine's tor, as an observer sees them: the lengths of the TLS
//! records, and the closing. Each rule is checked for both programs, so a change in either fails.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _, Write as _};

use kit::{Config, Process, Signal, backend, clock, eventually, fresh_user, send_signal};
use rustbalance_lab::OnionService;
use support::observer::{ObservedLink, Observer};

use crate::scene::{c_tor, client, lab};

const CELL_BYTES: usize = 514;
const DOWNLOAD_BYTES: usize = 1_000_000;
/// What TLS 1.3 adds to a record's content: its type and its tag.
const OVERHEAD: usize = 17;
/// The length of a record with an alert.
const ALERT: usize = 2 + OVERHEAD;
/// The records before NETINFO: ClientHello, ChangeCipherSpec, Finished and VERSIONS.
const HANDSHAKE_RECORDS: usize = 4;

/// Starts C tor's service and ours, each behind an observer.
fn start() -> (OnionService, Process, [Observer; 2]) {
    let observers = [Observer::start(), Observer::start()];
    let backend = backend(|mut stream| drop(stream.write_all(&vec![7; DOWNLOAD_BYTES])));
    let tor = c_tor(80, &backend, &observers[0].torrc_line());
    (tor, Config::new().backends([backend]).with(observers[1].table()).start(lab()), observers)
}

/// Returns the bytes of cells in each record, from NETINFO on.
fn contents(link: &ObservedLink) -> impl Iterator<Item = usize> {
    let records = link.records.iter().skip(HANDSHAKE_RECORDS);
    records.filter(|length| **length != ALERT).map(|length| length - OVERHEAD)
}

/// Returns how many records no buffer explains that has chunks of 4,048 bytes, is filled with whole
/// cells, and is written 32 cells at a time.
fn unexplained(link: &ObservedLink) -> usize {
    // How many bytes may have been written since the buffer was last empty.
    let mut offsets = BTreeSet::from([0]);
    let (mut total, mut count) = (0, 0);
    for length in contents(link) {
        let room = |offset: &usize| (4048 - offset % 4048).min(16_448 - offset % 16_448);
        total += length;
        let ends_with_cell = total % CELL_BYTES == 0;
        let may_end = ends_with_cell && offsets.iter().any(|offset| length <= room(offset));
        offsets.retain(|offset| length == room(offset));
        count += usize::from(offsets.is_empty() && !may_end);
        offsets = offsets.iter().map(|offset| offset + length).collect();
        offsets.extend(ends_with_cell.then_some(0));
    }
    count
}

fn cells(observer: &Observer) -> usize {
    observer.links().iter().flat_map(contents).sum::<usize>() / CELL_BYTES
}

#[test]
fn records_have_c_tors_lengths_from_the_handshake_to_the_stop() {
    let (tor, ours, observers) = start();
    for onion in [&tor.hostname, &ours.onion] {
        let connect = || client().stream(onion, 80, &fresh_user()).ok();
        let mut stream = eventually("a stream", 180, connect);
        stream.read_exact(&mut vec![0; DOWNLOAD_BYTES]).expect("the download is whole");
    }

    let [theirs, our_links] = observers.each_ref().map(|observer| {
        let mut links = observer.links();
        links.retain(|link| link.records.len() > HANDSHAKE_RECORDS);
        links
    });
    for link in theirs.iter().chain(&our_links) {
        assert_eq!(link.records[1..HANDSHAKE_RECORDS], theirs[0].records[1..HANDSHAKE_RECORDS]);
    }
    for (name, links) in [("C tor", &theirs), ("ours", &our_links)] {
        let first = Vec::from_iter(links.iter().filter_map(|link| contents(link).next()));
        let lengths = Vec::from_iter(links.iter().flat_map(contents));
        let unexplained: usize = links.iter().map(unexplained).sum();
        println!("{name}: first {first:?}; {unexplained} of {} records unexplained", lengths.len());
        // Either program sends NETINFO alone if the link's circuit is gone by then.
        let alone = first.iter().filter(|bytes| **bytes == CELL_BYTES).count();
        assert!(2 * alone <= first.len(), "{name}: NETINFO is alone");
        assert_eq!(lengths.iter().max(), Some(&4048), "{name}");
        assert!(lengths.contains(&256), "{name}: no write has ended after 32 cells");
        assert_eq!(unexplained, 0, "{name}: {links:?}");
    }

    // We hold more than 15 circuits, and a DESTROY for each would show. At rest, a link carries
    // only a cell of padding every few seconds.
    let (mut before, mut changed_at) = (0, clock::now());
    eventually("our links rest", 120, || {
        if cells(&observers[1]) != before {
            (before, changed_at) = (cells(&observers[1]), clock::now());
        }
        clock::since(changed_at).as_secs() >= 2
    });
    let before_stop = observers.each_ref().map(Observer::links);
    send_signal(tor.pid, Signal::SIGTERM);
    ours.stop(90);
    for (observer, earlier) in observers.iter().zip(before_stop) {
        let ended =
            || Some(observer.links()).filter(|all| all.iter().all(|link| link.end.is_some()));
        let links = eventually("the links end", 60, ended);
        // A cell that arrives just then makes the kernel send a reset in place of the FIN.
        assert!(links.iter().any(|link| link.end == Some(ErrorKind::UnexpectedEof)), "{links:?}");
        for (link, _) in links.iter().zip(earlier).filter(|(_, earlier)| earlier.end.is_none()) {
            assert_ne!(link.records.last(), Some(&ALERT), "{link:?}");
        }
    }
    let after = cells(&observers[1]) - before;
    assert!(after < 10, "{after} cells after the signal");
}

#[test]
fn a_relays_closing_is_answered_as_c_tor_does() {
    let (_tor, _ours, observers) = start();
    let [theirs, ours] = observers.map(|observer| {
        let is_open = |link: &ObservedLink| link.end.is_none() && contents(link).count() > 0;
        let index = observer.links().iter().rposition(is_open).expect("the service has a guard");
        observer.close(index);
        let ended = || Some(observer.links().swap_remove(index)).filter(|link| link.end.is_some());
        let link = eventually("the service closes its side", 60, ended);
        (link.records.last().copied(), link.end)
    });
    assert_eq!(theirs, (Some(ALERT), Some(ErrorKind::UnexpectedEof)));
    assert_eq!(ours, theirs);
}
