//! Answers ntor and ntor-v3 (tor-spec), and checks each request. Short names such as `b` and `x`
//! are the specification's public keys.
//!
//! Both private keys of every relay are 1. Each shared secret thus equals the engine's public key,
//! and a relay computes no X25519.

use hmac::{Hmac, Mac};
use rustbalance_circuit::handshake::HandshakeKind;
use rustbalance_fake_relay::{Layer, NtorV3, PlainTor1};
use sha2::Sha256;

const NTOR: &[u8] = b"ntor-curve25519-sha256-1";

/// A relay that has answered its handshake.
pub(super) type FarRelay = Layer<PlainTor1>;

/// Returns what `htype | hlen | hdata` asks for, the reply's `hdata`, and the relay. With ntor-v3,
/// `extensions` replace those that an honest relay would send.
pub(super) fn answer(
    request: &[u8],
    extensions: Option<&[u8]>,
) -> (HandshakeKind, (Vec<u8>, FarRelay)) {
    let data = &request[4..][..usize::from(u16::from_be_bytes([request[2], request[3]]))];
    let request = match request[..2] {
        [0, 2] => return (HandshakeKind::Ntor, ntor(data)),
        [0, 3] => NtorV3::read(data, |_, x| x.try_into().ok()).expect("a whole request"),
        _ => panic!("an unknown handshake: {request:02x?}"),
    };
    assert!(request.is_authentic(), "a wrong MAC");
    let kind = match request.extensions[..] {
        [0] => HandshakeKind::NtorV3,
        [1, 1, 0] => HandshakeKind::NtorV3Congestion,
        [2, 1, 0, 3, 2, 2, 6] => HandshakeKind::NtorV3Cgo,
        ref other => panic!("unknown extensions: {other:?}"),
    };
    (kind, request.answer(extensions))
}

/// Answers `ID | B | X`.
fn ntor(request: &[u8]) -> (Vec<u8>, FarRelay) {
    let tweak = |word: &str| [NTOR, word.as_bytes()].concat();
    let mac = |word: &str, parts: &[&[u8]]| {
        let mac = <Hmac<Sha256> as Mac>::new_from_slice(&tweak(word)).expect("any key will do");
        mac.chain_update(parts.concat()).finalize().into_bytes()
    };
    let [id, b, x] = [&request[..20], &request[20..52], &request[52..]];
    let secret = [x, x, id, b, x, b, NTOR].concat();
    let auth = mac(":mac", &[&mac(":verify", &[&secret]), id, b, b, x, NTOR, b"Server"]);
    let kdf = hkdf::Hkdf::<Sha256>::new(Some(&tweak(":key_extract")), &secret);
    let mut keys = [0; 72];
    kdf.expand(&tweak(":key_expand"), &mut keys).expect("few keys");
    ([b, &auth].concat(), Layer::tor1(&keys))
}
