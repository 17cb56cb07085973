//! A relay: its side of ntor and ntor-v3, and its layer, which is tor-proto's.

use aes::cipher::{KeyIvInit as _, StreamCipher as _};
use hkdf::Hkdf;
use hmac::digest::{ExtendableOutput as _, FixedOutput as _, Update, XofReader as _};
use hmac::{Hmac, Mac};
use rustbalance_circuit::Hop;
use rustbalance_circuit::cell::{BODY_AT, BODY_BYTES, COMMAND_AT, Cell};
use rustbalance_circuit::handshake::{HandshakeKind, RelayKeys};
use tor_cell::chancell::ChanCmd;
use tor_cell::relaycell::{AnyRelayMsgOuter, RelayCellFormat};
use tor_llcrypto::cipher::aes::{Aes128Ctr, Aes256Ctr};
use tor_llcrypto::d::{Sha1, Sha3_256, Sha256, Shake256};
use tor_llcrypto::pk::curve25519::{PublicKey, StaticSecret};
use tor_proto::bench_utils::{
    CryptInit, InboundRelayLayer, OutboundRelayLayer, RelayCellBody, RelayLayer, cgo, tor1,
};

type Tor1 = tor1::CryptStatePair<Aes128Ctr, Sha1>;
type Cgo = cgo::CryptStatePair<aes::Aes128, aes::Aes128Enc>;

const ONION_SECRET: [u8; 32] = [0x11; 32];
const REPLY_SECRET: [u8; 32] = [0x22; 32];
const ED_IDENTITY: [u8; 32] = [0x33; 32];
const RSA_IDENTITY: [u8; 20] = [0x44; 20];
/// One specifier: an IPv4 address and a port.
pub(crate) const LINK_SPECIFIERS: [u8; 9] = [1, 0, 6, 192, 0, 2, 1, 1, 187];
const NTOR: &[u8] = b"ntor-curve25519-sha256-1";
const NTOR_V3: &[u8] = b"ntor3-curve25519-sha3_256-1";

/// A relay's state for one circuit.
pub(crate) struct Relay {
    pub is_cgo: bool,
    /// KH: the end of tor-proto's seed.
    pub binding: Vec<u8>,
    pub outward: Box<dyn OutboundRelayLayer>,
    pub inward: Box<dyn InboundRelayLayer>,
}

/// What an engine has to know of any relay.
pub(crate) fn hop(handshake: HandshakeKind) -> Hop {
    let ntor_key = public(ONION_SECRET);
    let keys = RelayKeys { ed_identity: ED_IDENTITY, rsa_identity: RSA_IDENTITY, ntor_key };
    Hop { keys, handshake, link_specifiers: LINK_SPECIFIERS.to_vec(), sendme_inc: 31 }
}

/// Lets tor-proto work on a cell's body.
pub(crate) fn with_body<T>(
    cell: &mut Cell,
    work: impl FnOnce(ChanCmd, &mut RelayCellBody) -> T,
) -> T {
    let mut body = RelayCellBody::from(body(cell));
    let result = work(cell[COMMAND_AT].into(), &mut body);
    cell[BODY_AT..].copy_from_slice(body.as_ref());
    result
}

/// Command, stream and data of a decrypted cell, which tor-cell has to accept as well.
pub(crate) fn parse(cell: &Cell, is_cgo: bool) -> (u8, u16, &[u8]) {
    let format = if is_cgo { RelayCellFormat::V1 } else { RelayCellFormat::V0 };
    AnyRelayMsgOuter::decode_singleton(format, body(cell)).expect("a message that arti can read");
    let body = &cell[BODY_AT..];
    let number = |at: usize| u16::from_be_bytes([body[at], body[at + 1]]);
    if is_cgo {
        (body[16], 0, &body[19..][..number(17).into()])
    } else {
        (body[0], number(3), &body[11..][..number(9).into()])
    }
}

/// A RELAY cell with a message, without ID and encryption.
pub(crate) fn compose(command: u8, stream: u16, data: &[u8], is_cgo: bool) -> Cell {
    let start = if is_cgo {
        [&[0; 16][..], &[command]].concat()
    } else {
        [&[command, 0, 0][..], &stream.to_be_bytes(), &[0; 4]].concat()
    };
    cell_of(3, &[start, with_length(data)].concat())
}

/// A cell without ID.
pub(crate) fn cell_of(command: u8, body: &[u8]) -> Cell {
    let mut cell = rustbalance_circuit::cell::empty(0, command);
    cell[BODY_AT..][..body.len()].copy_from_slice(body);
    cell
}

/// The bytes after their length.
pub(crate) fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

impl Relay {
    /// Answers `htype | hlen | hdata`.
    pub(crate) fn answer(request: &[u8]) -> (Relay, Vec<u8>) {
        let data = &request[4..][..u16::from_be_bytes([request[2], request[3]]).into()];
        let mut keys = [0; 180];
        let (reply, is_cgo) = match request[..2] {
            [0, 2] => (ntor(data, &mut keys), false),
            [0, 3] => ntor_v3(data, &mut keys),
            _ => panic!("an unknown handshake"),
        };
        let relay = if is_cgo {
            Relay::new::<Cgo, _, _>(&keys, is_cgo)
        } else {
            Relay::new::<Tor1, _, _>(&keys, is_cgo)
        };
        (relay, reply)
    }

    fn new<P, O, I>(keys: &[u8], is_cgo: bool) -> Relay
    where
        P: CryptInit + RelayLayer<O, I>,
        O: OutboundRelayLayer + 'static,
        I: InboundRelayLayer + 'static,
    {
        let pair = P::initialize(&keys[..P::seed_len()]).expect("a seed of the right length");
        let (outward, inward, _) = pair.split_relay_layer();
        let binding = keys[P::seed_len() - 20..P::seed_len()].to_vec();
        Relay { is_cgo, binding, outward: Box::new(outward), inward: Box::new(inward) }
    }
}

fn body(cell: &Cell) -> Box<[u8; BODY_BYTES]> {
    Box::new(*cell.last_chunk().expect("a cell has a body"))
}

fn public(secret: [u8; 32]) -> [u8; 32] {
    PublicKey::from(&StaticSecret::from(secret)).to_bytes()
}

fn agree(secret: [u8; 32], point: &[u8]) -> [u8; 32] {
    let point: [u8; 32] = point.try_into().expect("a key has 32 bytes");
    *StaticSecret::from(secret).diffie_hellman(&point.into()).as_bytes()
}

fn ntor(request: &[u8], keys: &mut [u8]) -> Vec<u8> {
    let (id, b, x, y) = (&request[..20], &request[20..52], &request[52..], public(REPLY_SECRET));
    assert_eq!((id, b), (&RSA_IDENTITY[..], &public(ONION_SECRET)[..]));
    let tweak = |name: &str| [NTOR, b":", name.as_bytes()].concat();
    let mac = |name: &str, parts: &[&[u8]]| {
        let mac = Hmac::<Sha256>::new_from_slice(&tweak(name)).expect("any key will do");
        mac.chain_update(parts.concat()).finalize().into_bytes()
    };
    let secret =
        [&agree(REPLY_SECRET, x)[..], &agree(ONION_SECRET, x), id, b, x, &y, NTOR].concat();
    let auth = mac("mac", &[&mac("verify", &[&secret]), id, b, &y, x, NTOR, b"Server"]);
    let kdf = Hkdf::<Sha256>::new(Some(&tweak("key_extract")), &secret);
    kdf.expand(&tweak("key_expand"), keys).expect("few keys");
    [&y[..], &auth].concat()
}

/// The reply, and whether CGO was asked for.
fn ntor_v3(request: &[u8], keys: &mut [u8]) -> (Vec<u8>, bool) {
    let (id, b, x, y) = (&request[..32], &request[32..64], &request[64..96], public(REPLY_SECRET));
    assert_eq!((id, b), (&ED_IDENTITY[..], &public(ONION_SECRET)[..]));
    let (encrypted, mac) = request[96..].split_at(request.len() - 128);
    let (bx, verification) = (agree(ONION_SECRET, x), encap(b"circuit extend"));
    let mut first = [0; 64];
    let input = [&bx[..], id, x, b, NTOR_V3, &verification];
    tweaked::<Shake256>("kdf_phase1", &input).finalize_xof().read(&mut first);
    assert_eq!(hash("msg_mac", &[&encap(&first[32..]), id, b, x, encrypted]), mac);
    let (extensions, is_cgo): (&[u8], _) = match crypt(&first[..32], encrypted)[..] {
        [0] => (&[0], false),
        [1, 1, 0] => (&[1, 2, 1, 31], false),
        [2, 1, 0, 3, 2, 2, 6] => (&[1, 2, 1, 31], true),
        _ => panic!("unknown extensions"),
    };
    let secret = [&agree(REPLY_SECRET, x)[..], &bx, id, b, x, &y, NTOR_V3, &verification];
    let mut stream = tweaked::<Shake256>("kdf_final", &[&hash("key_seed", &secret)]).finalize_xof();
    stream.read(&mut first[..32]);
    stream.read(keys);
    let (message, verify) = (crypt(&first[..32], extensions), hash("verify", &secret));
    let input = [&verify[..], id, b, &y, x, mac, &encap(&message), NTOR_V3, b"Server"];
    ([&y[..], &hash("auth_final", &input), &message].concat(), is_cgo)
}

fn encap(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u64).to_be_bytes(), bytes].concat()
}

fn tweaked<H: Default + Update>(tweak: &str, parts: &[&[u8]]) -> H {
    H::default().chain(encap(&[NTOR_V3, b":", tweak.as_bytes()].concat())).chain(parts.concat())
}

fn hash(tweak: &str, parts: &[&[u8]]) -> Vec<u8> {
    tweaked::<Sha3_256>(tweak, parts).finalize_fixed().to_vec()
}

fn crypt(key: &[u8], bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    Aes256Ctr::new_from_slices(key, &[0; 16]).expect("32 bytes").apply_keystream(&mut bytes);
    bytes
}
