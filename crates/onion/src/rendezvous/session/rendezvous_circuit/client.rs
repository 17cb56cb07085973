//! The client's side of an introduction, for `speed` and for tests.

use tor_bytes::Reader;
use tor_cell::relaycell::hs::AuthKeyType;
use tor_cell::relaycell::msg::{Body as _, Introduce1, Introduce2};
use tor_hscrypto::Subcredential;
use tor_proto::client::circuit::handshake::hs_ntor::{HsNtorClientState, HsNtorServiceInfo};

use crate::intro_point::PointKeys;

/// Returns the handshake state of a client that found `point` in a descriptor of the period with
/// this subcredential.
pub(super) fn client(point: &PointKeys, subcredential: Subcredential) -> HsNtorClientState {
    let key = point.ntor.public().clone();
    let service = HsNtorServiceInfo::new(key, point.session_id(), subcredential);
    HsNtorClientState::new(&mut rand::rng(), service)
}

/// Returns the body of the INTRODUCE2 that the point's relay forwards for this client. It equals
/// the client's INTRODUCE1 (rend-spec-v3, section 3.2.1).
pub(super) fn forwarded_body(
    client: &HsNtorClientState,
    point: &PointKeys,
    plaintext: &[u8],
) -> Vec<u8> {
    let encoded = |encrypted: Vec<u8>| {
        let session = point.session_id().as_bytes().to_vec();
        let message = Introduce1::new(AuthKeyType::ED25519_SHA3_256, session, encrypted);
        let mut bytes = Vec::new();
        message.encode_onto(&mut bytes).expect("an INTRODUCE1 has no field that can be too long");
        bytes
    };
    let header = encoded(Vec::new());
    encoded(client.client_send_intro(&header, plaintext).expect("a point's key has no small order"))
}

/// Parses the body of an INTRODUCE2; `None` if it is malformed.
pub(crate) fn parsed(body: &[u8]) -> Option<Introduce2> {
    Introduce2::decode_from_reader(&mut Reader::from_slice(body)).ok()
}

/// The body of an INTRODUCE2 from a new client, with this plaintext, through this point.
pub(crate) fn introduce2(
    point: &PointKeys,
    subcredential: Subcredential,
    plaintext: &[u8],
) -> Vec<u8> {
    forwarded_body(&client(point, subcredential), point, plaintext)
}
