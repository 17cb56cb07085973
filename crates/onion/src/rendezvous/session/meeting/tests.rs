//! Both ends of the handshake, with real keys; and the client's part for other tests.

use std::sync::Arc;

use tor_bytes::Reader;
use tor_cell::relaycell::hs::AuthKeyType;
use tor_cell::relaycell::msg::{Body as _, Introduce1, Introduce2};
use tor_hscrypto::Subcredential;
use tor_proto::client::circuit::handshake::KeyGenerator as _;
use tor_proto::client::circuit::handshake::hs_ntor::{HsNtorClientState, HsNtorServiceInfo};

use super::ClientHandshake;
use crate::intro::point::PointKeys;

/// A client that has the point from a descriptor of the period with this subcredential.
fn client(point: &PointKeys, subcredential: Subcredential) -> HsNtorClientState {
    let key = point.ntor.public().clone();
    let service = HsNtorServiceInfo::new(key, point.session_id(), subcredential);
    HsNtorClientState::new(&mut rand::rng(), service)
}

/// The body of the INTRODUCE2 with which the point's relay passes on what this client sends (its
/// INTRODUCE1; rend-spec-v3, section 3.2.1).
fn passed_on(client: &HsNtorClientState, point: &PointKeys, plaintext: &[u8]) -> Vec<u8> {
    let encoded = |encrypted: Vec<u8>| {
        let session = point.session_id().as_bytes().to_vec();
        let message = Introduce1::new(AuthKeyType::ED25519_SHA3_256, session, encrypted);
        let mut bytes = Vec::new();
        message.encode_onto(&mut bytes).expect("it can be encoded");
        bytes
    };
    let header = encoded(Vec::new());
    encoded(client.client_send_intro(&header, plaintext).expect("it can be encrypted"))
}

/// A message with this body, if it can be parsed.
pub(crate) fn parsed(body: &[u8]) -> Option<Introduce2> {
    Introduce2::decode_from_reader(&mut Reader::from_slice(body)).ok()
}

/// The body of an INTRODUCE2 from a new client, with this plaintext, through this point.
pub(crate) fn introduce2(
    point: &PointKeys,
    subcredential: Subcredential,
    plaintext: &[u8],
) -> Vec<u8> {
    passed_on(&client(point, subcredential), point, plaintext)
}

/// A handshake with a new client.
pub(crate) fn handshake() -> ClientHandshake {
    let (point, subcredential) = (PointKeys::generate(), Subcredential::from([1; 32]));
    let message = parsed(&introduce2(&point, subcredential, b"")).expect("it is well-formed");
    let received = ClientHandshake::receive(&point, &[subcredential], &message);
    received.expect("it decrypts").0
}

#[test]
fn both_ends_have_the_same_keys_in_every_live_period() {
    let point = PointKeys::generate();
    let live = [[1; 32], [2; 32]].map(Subcredential::from);
    for subcredential in live {
        let client = client(&point, subcredential);
        let message = parsed(&passed_on(&client, &point, b"hello")).expect("it is well-formed");
        let received = ClientHandshake::receive(&point, &live, &message);
        let (ours, plaintext) = received.expect("it decrypts");
        assert!(plaintext.starts_with(b"hello"));
        let (ours, answer) = ours.into_parts().expect("the client's key is sound");
        let theirs = client.client_receive_rend(&answer).expect("the answer is ours");
        let theirs = theirs.expand(super::HOP_KEY_BYTES).expect("there are so many");
        assert_eq!(ours[..], theirs[..]);
    }
}

#[test]
fn another_period_another_point_and_another_message_do_not_decrypt() {
    let (point, other) = (PointKeys::generate(), PointKeys::generate());
    let [live, old] = [[1; 32], [2; 32]].map(Subcredential::from);
    let decrypts = |keys: &Arc<PointKeys>, body: &[u8]| {
        let message = parsed(body).expect("it is well-formed");
        ClientHandshake::receive(keys, &[live], &message).is_some()
    };
    let body = introduce2(&point, live, b"hello");
    assert!(decrypts(&point, &body));
    assert!(!decrypts(&other, &body));
    assert!(!decrypts(&point, &introduce2(&point, old, b"hello")));
    assert!(!decrypts(&point, &introduce2(&other, live, b"hello")));
    let message = parsed(&body).expect("it is well-formed");
    assert!(ClientHandshake::receive(&point, &[], &message).is_none());
}

#[test]
fn slow_start_is_that_of_c_tor_unless_the_consensus_has_another() {
    let percent = |line: &str| {
        let params = super::NetParameters::from_map(&line.parse().expect("they are parameters"));
        super::as_c_tor(&params).cc_cwnd_inc_pct_ss.as_percent().get()
    };
    assert_eq!((percent("cc_alg=2"), percent("cc_cwnd_inc_pct_ss=75")), (100, 75));
}
