//! The relay's side of ntor-v3 (tor-spec, "CREATE and CREATED cells"). Short names such as `b` and
//! `x` are the specification's public keys.
//!
//! The key of every reply is the curve's base point, so its shared secret is the service's own
//! public key.

use aes::Aes256;
use aes::cipher::{KeyIvInit as _, StreamCipher as _};
use ctr::Ctr128BE;
use sha3::digest::{ExtendableOutput as _, FixedOutput as _, Update};
use sha3::{Sha3_256, Shake256};

use crate::cgo::SEED_BYTES;
use crate::layer::Layer;
use crate::tor1::Tor1;

/// The curve's base point, u = 9 (RFC 7748, section 4.1): the public key of the private key 1.
pub const BASE_POINT: [u8; 32] = {
    let mut key = [0; 32];
    key[0] = 9;
    key
};
/// DATA cells for each SENDME: the default of `cc_sendme_inc`.
pub const SENDME_CELLS: u8 = 31;

const PROTOID: &[u8] = b"ntor3-curve25519-sha3_256-1";
/// `ENCAP(VER)`.
const VERIFICATION: &[u8] = b"\0\0\0\0\0\0\0\x0ecircuit extend";
const CC_REQUEST: u8 = 1;
const CC_RESPONSE: u8 = 2;
/// The extension that asks for the subprotocol `Relay=6`.
const CGO_REQUEST: [u8; 4] = [3, 2, 2, 6];

/// A request that a relay has decrypted.
pub struct NtorV3<'a> {
    /// What the service asks for.
    pub extensions: Vec<u8>,
    /// `ID`, `B` and `X`.
    keys: [&'a [u8]; 3],
    xb: [u8; 32],
    encrypted: &'a [u8],
    mac: &'a [u8; 32],
    mac_key: [u8; 32],
}

impl<'a> NtorV3<'a> {
    /// Reads `ID | B | X | encrypted extensions | MAC`; `agree(b, x)` is the relay's X25519.
    /// Returns `None` if that does, or if the request is too short.
    pub fn read(
        request: &'a [u8],
        agree: impl FnOnce(&[u8], &[u8]) -> Option<[u8; 32]>,
    ) -> Option<NtorV3<'a>> {
        let (encrypted, mac) = request.get(96..)?.split_last_chunk()?;
        let keys @ [id, b, x] = [0, 32, 64].map(|at| &request[at..][..32]);
        let xb = agree(b, x)?;
        let first: [u8; 64] = expand("kdf_phase1", &[&xb, id, x, b, PROTOID, VERIFICATION]);
        let extensions = crypt(first.first_chunk()?, encrypted);
        Some(NtorV3 { extensions, keys, xb, encrypted, mac, mac_key: *first.last_chunk()? })
    }

    /// Whether the request's MAC is right.
    pub fn is_authentic(&self) -> bool {
        let [id, b, x] = self.keys;
        let key_length = (self.mac_key.len() as u64).to_be_bytes();
        *self.mac == hash("msg_mac", &[&key_length, &self.mac_key, id, b, x, self.encrypted])
    }

    /// Returns the reply's `hdata`. `extensions` replace those that an honest relay would send.
    pub fn answer<T: Tor1>(&self, extensions: Option<&[u8]>) -> (Vec<u8>, Layer<T>) {
        let [id, b, x] = self.keys;
        let (y, xy) = (&BASE_POINT[..], x);
        let layer = if self.extensions.ends_with(&CGO_REQUEST) { Layer::cgo } else { Layer::tor1 };
        let honest: &[u8] = match self.extensions[..] {
            [_, CC_REQUEST, ..] => &[1, CC_RESPONSE, 1, SENDME_CELLS],
            _ => &[0],
        };
        let secret = [xy, &self.xb, id, b, x, y, PROTOID, VERIFICATION];
        let keys: [u8; 32 + 2 * SEED_BYTES] = expand("kdf_final", &[&hash("key_seed", &secret)]);
        let reply =
            crypt(keys.first_chunk().expect("the keys are longer"), extensions.unwrap_or(honest));
        let (verify, length) = (hash("verify", &secret), (reply.len() as u64).to_be_bytes());
        let signed = [&verify[..], id, b, y, x, self.mac, &length, &reply, PROTOID, b"Server"];
        ([y, &hash("auth_final", &signed), &reply].concat(), layer(&keys[32..]))
    }
}

fn crypt(key: &[u8; 32], message: &[u8]) -> Vec<u8> {
    let mut message = message.to_vec();
    Ctr128BE::<Aes256>::new(key.into(), &[0; 16].into()).apply_keystream(&mut message);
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
