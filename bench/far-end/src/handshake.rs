//! The relay's side of CREATE_FAST and ntor-v3 (tor-spec, "CREATE and CREATED cells").
//!
//! The key of every reply is the curve's base point, so its shared secret is the service's own
//! public key. The request's MAC is not checked.

use anyhow::{Context as _, Result, ensure};
use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::{ExtendableOutput as _, FixedOutput as _, Update};
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::{Sha1, Sha3_256, Shake256};

use crate::cgo::SEED_BYTES;
use crate::layer::Layer;
use crate::onion_keys::{BASE_POINT, OnionKeys};

/// DATA cells for each SENDME: the default of `cc_sendme_inc`.
pub(crate) const SENDME_CELLS: u8 = 31;

const PROTOID: &[u8] = b"ntor3-curve25519-sha3_256-1";
/// `ENCAP(VER)`.
const VERIFICATION: &[u8] = b"\0\0\0\0\0\0\0\x0ecircuit extend";
const TYPE_NTOR_V3: [u8; 2] = [0, 3];
const CC_REQUEST: u8 = 1;
const CC_RESPONSE: u8 = 2;
/// The extension that asks for the subprotocol `Relay=6`.
const CGO_REQUEST: [u8; 4] = [3, 2, 2, 6];

/// Answer `htype | hlen | hdata` with `hlen | hdata`.
pub(crate) fn answer(request: &[u8], onion_keys: &OnionKeys) -> Result<(Vec<u8>, Layer)> {
    let request = request.strip_prefix(&TYPE_NTOR_V3).context("a handshake is not ntor-v3")?;
    let (length, data) = request.split_first_chunk().context("a handshake has no length")?;
    let data = data.get(..u16::from_be_bytes(*length).into()).unwrap_or_default();
    ensure!(data.len() >= 128, "a handshake is too short");
    let (keys, rest) = data.split_at(96);
    let (message, mac) = rest.split_at(rest.len() - 32);
    let id = &keys[..32];
    let b = &keys[32..64];
    let x = &keys[64..];
    let xb = &onion_keys.agree(b, x).context("no relay has this onion key")?[..];
    let y = &BASE_POINT[..];
    let xy = x;

    let key: [u8; 32] = expand("kdf_phase1", &[xb, id, x, b, PROTOID, VERIFICATION]);
    let requested = crypt(&key, message);
    let layer = if requested.ends_with(&CGO_REQUEST) { Layer::cgo } else { Layer::tor1 };
    let extensions: &[u8] = match requested[..] {
        [_, CC_REQUEST, ..] => &[1, CC_RESPONSE, 1, SENDME_CELLS],
        _ => &[0],
    };
    let secret_input = [xy, xb, id, b, x, y, PROTOID, VERIFICATION];
    let keys: [u8; 32 + 2 * SEED_BYTES] = expand("kdf_final", &[&hash("key_seed", &secret_input)]);
    let reply = crypt(keys.first_chunk().expect("it is longer"), extensions);
    let (verify, length) = (hash("verify", &secret_input), (reply.len() as u64).to_be_bytes());
    let auth_input = [&verify[..], id, b, y, x, mac, &length, &reply, PROTOID, b"Server"];
    let (length, auth) = (64 + reply.len() as u16, hash("auth_final", &auth_input));
    Ok(([&length.to_be_bytes(), y, &auth, &reply].concat(), layer(&keys[32..])))
}

/// Answer the 20 bytes of a CREATE_FAST.
pub(crate) fn answer_fast(x: &[u8]) -> (Vec<u8>, Layer) {
    let y: [u8; 20] = rand::random();
    let block = |index: u8| Sha1::default().chain(x).chain(y).chain([index]).finalize_fixed();
    let keys: Vec<u8> = (0..5).flat_map(block).collect();
    ([&y, &keys[..20]].concat(), Layer::tor1(&keys[20..]))
}

/// `Db | Df | Kb | Kf` from `Df | Db | Kf | Kb`: with these the engine's layers are the other side.
pub(crate) fn mirrored<const BYTES: usize>(keys: &[u8], digest_bytes: usize) -> [u8; BYTES] {
    let mut keys: [u8; BYTES] = *keys.first_chunk().expect("the caller has expanded enough");
    let (digests, ciphers) = keys.split_at_mut(2 * digest_bytes);
    digests.rotate_left(digest_bytes);
    ciphers.rotate_left(BYTES / 2 - digest_bytes);
    keys
}

fn crypt(key: &[u8; 32], message: &[u8]) -> Vec<u8> {
    let mut message = message.to_vec();
    Aes256Ctr::new(key.into(), &[0; 16].into()).apply_keystream(&mut message);
    message
}

/// A hash that has taken `ENCAP(PROTOID | ":" | tweak)` and the parts.
fn tweaked<H: Default + Update>(tweak: &str, parts: &[&[u8]]) -> H {
    let length = (PROTOID.len() + 1 + tweak.len()) as u64;
    let hash = H::default().chain(length.to_be_bytes()).chain(PROTOID).chain(":").chain(tweak);
    parts.iter().fold(hash, H::chain)
}

fn hash(tweak: &str, parts: &[&[u8]]) -> [u8; 32] {
    tweaked::<Sha3_256>(tweak, parts).finalize_fixed().into()
}

fn expand<const BYTES: usize>(tweak: &str, parts: &[&[u8]]) -> [u8; BYTES] {
    let mut keys = [0; BYTES];
    tweaked::<Shake256>(tweak, parts).finalize_xof_into(&mut keys);
    keys
}
