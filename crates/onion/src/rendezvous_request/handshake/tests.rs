//! Both ends of the handshake, with real keys.

use std::sync::Arc;

use tor_cell::relaycell::msg::Introduce2;
use tor_hscrypto::Subcredential;
use tor_proto::client::circuit::handshake::KeyGenerator as _;

use super::{ClientHandshake, HOP_KEY_BYTES};
use crate::intro_point::PointKeys;
use crate::simulated_client::{client, forwarded_body, introduce2, parse_introduce2};

/// Decrypts one message.
fn receive(
    point: &PointKeys,
    live: &[Subcredential],
    message: &Introduce2,
) -> Option<(ClientHandshake, Vec<u8>)> {
    ClientHandshake::receive_all(live, &[(point, message)]).pop().flatten()
}

/// A handshake with a new client.
pub(crate) fn handshake() -> ClientHandshake {
    let (point, subcredential) = (PointKeys::generate(), Subcredential::from([1; 32]));
    let message =
        parse_introduce2(&introduce2(&point, subcredential, b"")).expect("it is well-formed");
    let received = receive(&point, &[subcredential], &message);
    received.expect("it decrypts").0
}

#[test]
fn both_ends_have_the_same_keys_in_every_live_period() {
    let point = PointKeys::generate();
    let live = [[1; 32], [2; 32]].map(Subcredential::from);
    for subcredential in live {
        let client = client(&point, subcredential);
        let message = parse_introduce2(&forwarded_body(&client, &point, b"hello"))
            .expect("it is well-formed");
        let received = receive(&point, &live, &message);
        let (ours, plaintext) = received.expect("it decrypts");
        assert!(plaintext.starts_with(b"hello"));
        let (ours, answer) = ours.into_parts().expect("the client's key is sound");
        let theirs = client.client_receive_rend(&answer).expect("the answer is ours");
        let theirs = theirs.expand(HOP_KEY_BYTES).expect("there are so many");
        assert_eq!(ours[..], theirs[..]);
    }
}

#[test]
fn another_period_another_point_and_another_message_do_not_decrypt() {
    let (point, other) = (PointKeys::generate(), PointKeys::generate());
    let [live, old] = [[1; 32], [2; 32]].map(Subcredential::from);
    let decrypts = |keys: &Arc<PointKeys>, body: &[u8]| {
        let message = parse_introduce2(body).expect("it is well-formed");
        receive(keys, &[live], &message).is_some()
    };
    let body = introduce2(&point, live, b"hello");
    assert!(decrypts(&point, &body));
    assert!(!decrypts(&other, &body));
    assert!(!decrypts(&point, &introduce2(&point, old, b"hello")));
    assert!(!decrypts(&point, &introduce2(&other, live, b"hello")));
    let message = parse_introduce2(&body).expect("it is well-formed");
    assert!(receive(&point, &[], &message).is_none());
}
