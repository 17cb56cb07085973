//! The last release may be the other process of a hand-over, on either side.
//!
//! `link-0.6.0.txt` has a name and Base64 on each line. Release 0.6.0 wrote `offer` and `state` for
//! a link to a rustls server, with circuit 100 in use and circuit 101 destroyed. The server had
//! sent a part of a cell, and a part of the record with the cell's end. `received` is the rest of
//! that record. `sent` is the release's next record with that state, and the server has opened it.

use std::io::{Read, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::channel::oneshot;
use rustbalance_circuit::ServiceKey;
use rustbalance_runtime::CoreId;
use rustbalance_runtime::testing::on_ring;
use rustbalance_types::clock;
use tor_bytes::Reader;

use super::{AGE, RELAY, handshake};
use crate::group::CoreGroup;
use crate::handover::{InheritedLinks, VERSION, inherit};
use crate::multiplexer::{CellSink, LinkCell, LinkParty, Multiplexer};
use crate::offer::OfferedLink;
use crate::shared::tests::numbered;
use crate::tls::RecordLayer;

/// The cell with which the importer asks for the state.
const TAKE: [u8; 7] = [0, 0, 0, 0, 0xf0, 0, 0];

struct NoWholeCell;

impl CellSink for NoWholeCell {
    fn received(&mut self, _: LinkParty, _: LinkCell<'_>) {
        panic!("the state has only a part of a cell");
    }

    fn refused(&mut self, _: LinkParty, _: LinkCell<'_>) {}

    fn sent(&mut self, _: LinkCell<'_>) {}
}

fn released(name: &str) -> Vec<u8> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/handover/tests/link-0.6.0.txt");
    let file = std::fs::read_to_string(path).expect("it is in the repository");
    let mut lines = file.lines().filter_map(|line| line.split_once(' '));
    let (_, text) = lines.find(|(found, _)| *found == name).expect("the file has this name");
    STANDARD.decode(text).expect("it is Base64")
}

fn assert_reads(mut socket: impl Read, expected: &[u8]) {
    let mut bytes = vec![0; expected.len()];
    socket.read_exact(&mut bytes).expect("the link is open");
    assert_eq!(bytes, expected);
}

#[test]
fn the_offer_of_a_release_is_read_and_written_unchanged() {
    assert_eq!(VERSION, 1);
    let offer = OfferedLink::decode(&released("offer")).expect("it is an offer");
    assert_eq!((offer.stack, offer.is_direct, offer.is_guard), (0, false, true));
    assert_eq!((offer.relay, offer.age.as_secs()), (RELAY, AGE.as_secs()));
    assert!(offer.peer.ip().is_loopback() && offer.cells.ends_with(&handshake()));
    assert!(offer.certificate == b"certificate" && offer.padding == b"reduced");
    assert_eq!(offer.overloaded, [ServiceKey::named("site")]);
    assert_eq!(offer.encode(), released("offer"));
}

#[test]
fn the_state_of_a_release_is_read_and_written_unchanged() {
    let cells = released("state");
    // One STATE cell comes before the STATE_END, and both have a header like TAKE's.
    let mut state = Reader::from_slice(&cells[TAKE.len()..cells.len() - TAKE.len()]);
    let length = state.take_u16().expect("the TLS state has a length");
    let tls = state.take(length.into()).expect("the TLS state is whole");
    let layer = RecordLayer::import(tls).expect("it is a TLS state");
    assert_eq!(*layer.export().expect("the connection is open"), tls);

    let rest = state.into_rest();
    let mut multiplexer = Multiplexer::inherited();
    multiplexer
        .import(Reader::from_slice(rest), LinkParty::Engine(1), clock::now(), &mut NoWholeCell)
        .expect("it is a multiplexer's state");
    assert_eq!(multiplexer.export(LinkParty::Engine(2)), rest);
}

/// A thread plays the release and the relay.
#[test]
fn a_link_of_a_release_is_taken_over_in_the_middle_of_a_record() {
    on_ring(|| async {
        CoreGroup::new().enter(CoreId::data(0));
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
        let address = listener.local_addr().expect("the listener is bound");
        let tcp = TcpStream::connect(address).expect("the listener takes it");
        let (mut relay, _) = listener.accept().expect("the link has connected");
        let (mut exporter, unix) = UnixStream::pair().expect("descriptors are left");
        let offer = OfferedLink::decode(&released("offer")).expect("it is an offer");
        let link = inherit(offer, [unix.into(), tcp.into()], Weak::new()).expect("this is a core");
        InheritedLinks { links: vec![Arc::clone(&link)], ..Default::default() }.take_over();

        let (done, is_done) = oneshot::channel();
        std::thread::spawn(move || {
            let wait_max = Some(Duration::from_secs(60));
            exporter.set_read_timeout(wait_max).expect("the socket is open");
            relay.set_read_timeout(wait_max).expect("the socket is open");
            assert_reads(&exporter, &TAKE);
            exporter.write_all(&released("state")).expect("the link is open");
            relay.write_all(&released("received")).expect("the link is open");
            assert_reads(&exporter, &numbered(100, 1));
            exporter.write_all(&numbered(100, 2)).expect("the link is open");
            assert_reads(&relay, &released("sent"));
            done.send(())
        });
        is_done.await.expect("the thread has not panicked");
    });
}
