//! A relay's side of ntor and ntor-v3 (tor-spec), and of the layer that a handshake yields. Short
//! names such as `b` and `x` are the specification's public keys.
//!
//! Both private keys of every relay are 1. Each shared secret thus equals the engine's public key,
//! and a relay computes no X25519.

use std::slice;

use aes::Aes256Enc;
use aes::cipher::{BlockCipherEncrypt as _, KeyInit as _};
use hmac::{Hmac, Mac};
use rustbalance_circuit::cell::{BODY_AT, Cell};
use rustbalance_circuit::crypto::{CipherBackend, RelayLayer};
use rustbalance_circuit::handshake::HandshakeKind;
use rustbalance_circuit::message::Message;
use sha2::Sha256;
use sha3::digest::ExtendableOutput as _;
use sha3::{Digest as _, Sha3_256, Shake256};

use super::cgo::{RelayCgo, SEED_BYTES};

/// The base point: the public key of the private key 1.
pub(super) const RELAY_KEY: [u8; 32] = {
    let mut point = [0; 32];
    point[0] = 9;
    point
};
/// The consensus's `cc_sendme_inc`.
pub(super) const SENDME_INC: u8 = 31;

const NTOR: &[u8] = b"ntor-curve25519-sha256-1";
const NTOR_V3: &[u8] = b"ntor3-curve25519-sha3_256-1";

/// A relay that has answered its handshake.
pub(super) struct FarRelay {
    pub(super) kind: HandshakeKind,
    layer: FarLayer,
}

enum FarLayer {
    /// The engine's own layer, with the keys of the directions exchanged.
    Tor1(RelayLayer),
    Cgo {
        forward: RelayCgo,
        backward: RelayCgo,
    },
}

impl FarRelay {
    /// Answers `request`, which is `htype | hlen | hdata`. Returns the relay, and the reply's
    /// `hdata`. With ntor-v3, `extensions` replace those that an honest relay would send.
    pub(super) fn answer(request: &[u8], extensions: Option<&[u8]>) -> (FarRelay, Vec<u8>) {
        let data = &request[4..][..usize::from(u16::from_be_bytes([request[2], request[3]]))];
        let mut keys = [0; 2 * SEED_BYTES];
        let (kind, reply) = match request[..2] {
            [0, 2] => (HandshakeKind::Ntor, ntor(data, &mut keys)),
            [0, 3] => ntor_v3(data, extensions, &mut keys),
            _ => panic!("an unknown handshake: {request:02x?}"),
        };
        let layer = if kind == HandshakeKind::NtorV3Cgo {
            let (forward, backward) = keys.split_at(SEED_BYTES);
            FarLayer::Cgo { forward: RelayCgo::new(forward), backward: RelayCgo::new(backward) }
        } else {
            keys[..40].rotate_left(20);
            keys[40..72].rotate_left(16);
            let keys = keys.first_chunk().expect("tor1 has fewer keys than CGO");
            FarLayer::Tor1(RelayLayer::tor1(CipherBackend::detect(), keys))
        };
        (FarRelay { kind, layer }, reply)
    }

    pub(super) fn is_cgo(&self) -> bool {
        matches!(self.layer, FarLayer::Cgo { .. })
    }

    /// Authenticates a cell of this relay, and adds the layer.
    pub(super) fn originate(&mut self, cell: &mut Cell) {
        match &mut self.layer {
            FarLayer::Tor1(layer) => layer.originate(cell),
            FarLayer::Cgo { backward, .. } => backward.originate(cell),
        }
    }

    /// Adds the layer to a cell from a farther hop.
    pub(super) fn encrypt(&mut self, cell: &mut Cell) {
        match &mut self.layer {
            FarLayer::Tor1(layer) => layer.encrypt(slice::from_mut(cell)),
            FarLayer::Cgo { backward, .. } => backward.apply_layer(cell),
        }
    }

    /// Removes the layer from a cell of the engine, and returns whether it is for this relay.
    pub(super) fn decrypt(&mut self, cell: &mut Cell) -> bool {
        match &mut self.layer {
            FarLayer::Tor1(layer) => layer.decrypt(slice::from_mut(cell)).is_some(),
            FarLayer::Cgo { forward, .. } => forward.receive(cell),
        }
    }

    /// Parses a cell without a layer, in this relay's format.
    pub(super) fn parse<'a>(&self, cell: &'a Cell) -> Option<Message<'a>> {
        if !self.is_cgo() {
            return Message::of_tor1(cell);
        }
        let (&[command, high, low], rest) = cell[BODY_AT + 16..].split_first_chunk()?;
        let data = rest.get(..u16::from_be_bytes([high, low]).into())?;
        Some(Message { command, stream: 0, data })
    }
}

/// Returns the reply to `ID | B | X`, and fills `keys`.
fn ntor(request: &[u8], keys: &mut [u8]) -> Vec<u8> {
    let tweak = |word: &str| [NTOR, word.as_bytes()].concat();
    let mac = |word: &str, parts: &[&[u8]]| {
        let mac = <Hmac<Sha256> as Mac>::new_from_slice(&tweak(word)).expect("any key will do");
        mac.chain_update(parts.concat()).finalize().into_bytes()
    };
    let [id, b, x] = [&request[..20], &request[20..52], &request[52..]];
    let secret = [x, x, id, b, x, b, NTOR].concat();
    let auth = mac(":mac", &[&mac(":verify", &[&secret]), id, b, b, x, NTOR, b"Server"]);
    let kdf = hkdf::Hkdf::<Sha256>::new(Some(&tweak(":key_extract")), &secret);
    kdf.expand(&tweak(":key_expand"), keys).expect("few keys");
    [b, &auth].concat()
}

/// Returns what `ID | B | X | encrypted message | MAC` asks for, and the reply. Fills `keys`.
fn ntor_v3(request: &[u8], extensions: Option<&[u8]>, keys: &mut [u8]) -> (HandshakeKind, Vec<u8>) {
    let [id, b, x] = [0, 32, 64].map(|at| &request[at..][..32]);
    let (encrypted, mac) = request[96..].split_last_chunk::<32>().expect("a request has a MAC");
    let verification = &encapsulate(b"circuit extend");
    let first_keys: [u8; 64] = derive("kdf_phase1", &[x, id, x, b, NTOR_V3, verification]);
    let (encryption_key, mac_key) = first_keys.split_at(32);
    assert_eq!(*mac, hash("msg_mac", &[&encapsulate(mac_key), id, b, x, encrypted]));
    let grant: &[u8] = &[1, 2, 1, SENDME_INC];
    let (kind, honest) = match aes_ctr(encryption_key, encrypted)[..] {
        [0] => (HandshakeKind::NtorV3, &[0][..]),
        [1, 1, 0] => (HandshakeKind::NtorV3Congestion, grant),
        [2, 1, 0, 3, 2, 2, 6] => (HandshakeKind::NtorV3Cgo, grant),
        ref other => panic!("unknown extensions: {other:?}"),
    };
    let secret = [x, x, id, b, x, b, NTOR_V3, verification];
    let stream: [u8; 32 + 2 * SEED_BYTES] = derive("kdf_final", &[&hash("key_seed", &secret)]);
    keys.copy_from_slice(&stream[32..]);
    let message = &aes_ctr(&stream[..32], extensions.unwrap_or(honest));
    let verify = &hash("verify", &secret);
    let signed = [verify, id, b, b, x, mac, &encapsulate(message), NTOR_V3, b"Server"];
    (kind, [b, &hash("auth_final", &signed), message].concat())
}

fn encapsulate(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u64).to_be_bytes(), bytes].concat()
}

fn tweaked(tweak: &str, parts: &[&[u8]]) -> Vec<u8> {
    [encapsulate(&[NTOR_V3, b":", tweak.as_bytes()].concat()), parts.concat()].concat()
}

fn hash(tweak: &str, parts: &[&[u8]]) -> [u8; 32] {
    Sha3_256::digest(tweaked(tweak, parts)).into()
}

fn derive<const BYTES: usize>(tweak: &str, parts: &[&[u8]]) -> [u8; BYTES] {
    let mut keys = [0; BYTES];
    Shake256::digest_xof(tweaked(tweak, parts), &mut keys);
    keys
}

fn aes_ctr(key: &[u8], message: &[u8]) -> Vec<u8> {
    let cipher = Aes256Enc::new_from_slice(key).expect("a key of 32 bytes");
    let stream = (0_u128..).flat_map(|counter| {
        let mut block = counter.to_be_bytes().into();
        cipher.encrypt_block(&mut block);
        block
    });
    message.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect()
}
