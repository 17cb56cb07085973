//! Makes INTRODUCE2 messages as a client would, for tests and for the benchmark in `crate::speed`.

use tor_bytes::Reader;
use tor_cell::relaycell::hs::AuthKeyType;
use tor_cell::relaycell::msg::{Body as _, Introduce1, Introduce2};
use tor_hscrypto::Subcredential;
use tor_proto::client::circuit::handshake::hs_ntor::{HsNtorClientState, HsNtorServiceInfo};

use crate::intro_point::PointKeys;

/// Returns the handshake state of a client that found the introduction point `point` in a
/// descriptor of the time period with this subcredential.
pub(crate) fn client(point: &PointKeys, subcredential: Subcredential) -> HsNtorClientState {
    let key = point.ntor.public().clone();
    let service = HsNtorServiceInfo::new(key, point.session_id(), subcredential);
    HsNtorClientState::new(&mut rand::rng(), service)
}

/// Returns the body of the INTRODUCE2 that the point's relay forwards for this client. It equals
/// the client's INTRODUCE1 (rend-spec-v3, section 3.2.1).
pub(crate) fn forwarded_body(
    client: &HsNtorClientState,
    point: &PointKeys,
    plaintext: &[u8],
) -> Vec<u8> {
    let encode = |encrypted: Vec<u8>| {
        let auth_key = point.session_id().as_bytes().to_vec();
        let message = Introduce1::new(AuthKeyType::ED25519_SHA3_256, auth_key, encrypted);
        let mut bytes = Vec::new();
        message.encode_onto(&mut bytes).expect("an INTRODUCE1 has no field that can be too long");
        bytes
    };
    let header = encode(Vec::new());
    encode(client.client_send_intro(&header, plaintext).expect("a point's key has no small order"))
}

/// Parses the body of an INTRODUCE2; `None` if it is malformed.
pub(crate) fn parse_introduce2(body: &[u8]) -> Option<Introduce2> {
    Introduce2::decode_from_reader(&mut Reader::from_slice(body)).ok()
}

/// Returns the body of an INTRODUCE2 in which a new client sends `plaintext` through the
/// introduction point `point`.
pub(crate) fn introduce2(
    point: &PointKeys,
    subcredential: Subcredential,
    plaintext: &[u8],
) -> Vec<u8> {
    forwarded_body(&client(point, subcredential), point, plaintext)
}
