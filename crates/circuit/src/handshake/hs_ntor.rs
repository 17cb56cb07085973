//! The service's side of the handshake with a client (rend-spec-v3, "Introduction handshake
//! encryption requirements").
//!
//! The handshake has two steps. [`Introduced::decrypt_all`] costs one key agreement for each
//! client. [`Introduced::answer`] costs a second key agreement and a new key pair. The caller skips
//! that second step for a client that it does not serve.

use subtle::{Choice, ConditionallySelectable};
use zeroize::Zeroizing;

use super::x25519::{self, Exchange, KeyBytes};
use crate::crypto::portable::aes256_ctr;
use crate::crypto::{CipherBackend, HashBatch, HashFunction, KeyPair, are_equal};

const PROTOID: &[u8] = b"tor-hs-ntor-curve25519-sha3-256-1";
const T_HSENC: &[u8] = b":hs_key_extract";
const T_HSVERIFY: &[u8] = b":hs_verify";
const T_HSMAC: &[u8] = b":hs_mac";
const M_HSEXPAND: &[u8] = b":hs_key_expand";

/// The largest size of the keys for the layer between service and client.
const HOP_KEY_BYTES_MAX: usize = 152;

/// The number of bytes that follow the cookie when C tor sends a RENDEZVOUS1. It pads the message
/// to the length that version 2 onion services sent.
const PADDED_ANSWER_BYTES: usize = 148;

/// Returns the data that follows the cookie in a RENDEZVOUS1: the handshake's `answer`, padded with
/// random bytes to the length that C tor sends. The client and the rendezvous point see the length,
/// and most services run C tor, so another length would stand out.
pub fn padded_answer(answer: &[u8; 64], rng: &mut impl rand::Rng) -> [u8; PADDED_ANSWER_BYTES] {
    let mut padded = [0; PADDED_ANSWER_BYTES];
    let (start, padding) = padded.split_at_mut(answer.len());
    start.copy_from_slice(answer);
    rng.fill_bytes(padding);
    padded
}

/// The keys of an introduction point.
#[derive(Clone, Copy)]
pub struct IntroductionKeys<'a> {
    /// `AUTH_KEY`, which identifies the introduction point.
    pub auth_key: &'a [u8; 32],
    /// The private encryption key, `b` in the specification.
    pub secret: &'a [u8; 32],
    /// The public encryption key, `B` in the specification.
    pub public: &'a [u8; 32],
}

/// An INTRODUCE2 as it has arrived.
#[derive(Clone, Copy)]
pub struct EncryptedIntroduction<'a> {
    /// The keys of the point through which it came.
    pub point: IntroductionKeys<'a>,
    /// The part that is not encrypted.
    pub header: &'a [u8],
    /// `X | ENCRYPTED_DATA | MAC`.
    pub encrypted: &'a [u8],
}

/// The state of a handshake after the client's INTRODUCE2 was decrypted, and before it is answered.
/// Dropping it wipes the shared secret.
pub struct Introduced {
    auth_key: [u8; 32],
    /// `B`: the introduction point's public encryption key.
    point_key: [u8; 32],
    /// `X`: the client's public key.
    client_key: [u8; 32],
    /// `EXP(X, b)`: the secret shared by the client's key and the point's key.
    shared_secret: KeyBytes,
}

impl<'a> EncryptedIntroduction<'a> {
    /// Returns `X`, the ciphertext and the MAC. If the message is too short, returns an all-zero
    /// `X`, with which the key agreement fails later.
    fn parts(&self) -> (&'a [u8; 32], &'a [u8], &'a [u8; 32]) {
        let parts = self.encrypted.split_first_chunk().and_then(|(x, rest)| {
            let (ciphertext, mac) = rest.split_last_chunk()?;
            Some((x, ciphertext, mac))
        });
        parts.unwrap_or((&[0; 32], &[], &[0; 32]))
    }
}

impl Introduced {
    /// Decrypts several INTRODUCE2 at once, and returns each one's handshake and plaintext. A
    /// message whose MAC matches none of the subcredentials gives `None`. The running time does not
    /// reveal which subcredential matched.
    pub fn decrypt_all(
        backend: CipherBackend,
        subcredentials: &[&[u8; 32]],
        messages: &[EncryptedIntroduction<'_>],
    ) -> Vec<Option<(Box<Introduced>, Vec<u8>)>> {
        let pairs = messages
            .iter()
            .map(|intro| KeyPair { secret: intro.point.secret, public: intro.parts().0 });
        let shared = x25519::agree_all(backend, &Vec::from_iter(pairs));
        // Each message has one entry in `keys` and `macs` for each subcredential.
        let keys = derive_keys(backend, subcredentials, messages, &shared);
        let macs = compute_macs(backend, subcredentials.len(), messages, &keys);
        let decrypt = |(index, message): (usize, &EncryptedIntroduction<'_>)| {
            let (x, ciphertext, claimed_mac) = message.parts();
            let shared_secret = x25519::nonzero(&shared[index]).ok()?;
            let mut key = KeyBytes::default();
            let mut is_authentic = Choice::from(0);
            for entry in index * subcredentials.len()..(index + 1) * subcredentials.len() {
                let is_match = are_equal(&macs[entry], claimed_mac);
                key.iter_mut()
                    .zip(&keys[entry])
                    .for_each(|(a, b)| a.conditional_assign(b, is_match));
                is_authentic |= is_match;
            }
            bool::from(is_authentic).then(|| {
                let mut plaintext = ciphertext.to_vec();
                aes256_ctr(&key, &mut plaintext);
                let auth_key = *message.point.auth_key;
                let point_key = *message.point.public;
                let client = Introduced { auth_key, point_key, client_key: *x, shared_secret };
                (Box::new(client), plaintext)
            })
        };
        messages.iter().enumerate().map(decrypt).collect()
    }

    /// Completes the handshake. Fills `keys` with the keys of the layer between service and client,
    /// and returns `Y | AUTH_INPUT_MAC` for RENDEZVOUS1. Returns `None` if the key agreement gives
    /// zero, or `keys` is longer than any layer's keys.
    pub fn answer(
        self,
        backend: CipherBackend,
        rng: &mut impl rand::CryptoRng,
        keys: &mut [u8],
    ) -> Option<[u8; 64]> {
        let mut secret = KeyBytes::default();
        rng.fill_bytes(&mut *secret);
        let auth_key = &self.auth_key;
        let b = &self.point_key;
        let x = &self.client_key;
        // `Exchange` names its fields for a handshake with a relay. Here its "onion key" is the
        // client's key `X`.
        let exchange = Exchange::new(secret, x).ok()?;
        let xy = &exchange.shared_secret[..];
        let y = &exchange.public;
        // `MAC(key, message)` is the hash of the key's length, the key and the message.
        let key_bytes = (6 * 32 + PROTOID.len() as u64).to_be_bytes();
        let secret_input = [&key_bytes, xy, &self.shared_secret[..], auth_key, b, x, y, PROTOID];
        let macs = HashFunction::Sha3.hash::<32>(
            backend,
            &[[&secret_input, &[PROTOID, T_HSENC]], [&secret_input, &[PROTOID, T_HSVERIFY]]],
        );
        let [seed, verify] = macs.first_chunk()?;
        let stream = HashFunction::Shake
            .hash::<HOP_KEY_BYTES_MAX>(backend, &[[&[seed], &[PROTOID, M_HSEXPAND]]]);
        keys.copy_from_slice(stream[0].get(..keys.len())?);
        let key_bytes = (5 * 32 + PROTOID.len() as u64 + 6).to_be_bytes();
        let auth_input = [&key_bytes, &verify[..], auth_key, b, y, x, PROTOID, b"Server"];
        let auth = HashFunction::Sha3.hash::<32>(backend, &[[&auth_input, &[PROTOID, T_HSMAC]]]);
        let mut answer = [0; 64];
        answer[..32].copy_from_slice(y);
        answer[32..].copy_from_slice(&auth[0]);
        Some(answer)
    }
}

/// Returns `ENC_KEY | MAC_KEY` for each message and subcredential. `shared` has each message's
/// `EXP(X, b)`.
fn derive_keys(
    backend: CipherBackend,
    subcredentials: &[&[u8; 32]],
    messages: &[EncryptedIntroduction<'_>],
    shared: &[[u8; 32]],
) -> Zeroizing<Vec<[u8; 64]>> {
    let bytes = 5 * 32 + 3 * PROTOID.len() + T_HSENC.len() + M_HSEXPAND.len();
    let mut batch =
        HashBatch::new(HashFunction::Shake, messages.len() * subcredentials.len(), bytes);
    for (message, xb) in messages.iter().zip(shared) {
        let IntroductionKeys { auth_key, public: b, .. } = message.point;
        let (x, ..) = message.parts();
        for subcredential in subcredentials {
            batch.push([
                xb,
                auth_key,
                x,
                b,
                PROTOID,
                PROTOID,
                T_HSENC,
                PROTOID,
                M_HSEXPAND,
                *subcredential,
            ]);
        }
    }
    batch.finish(backend)
}

/// Returns one MAC for each entry of `keys`. That list has `count` consecutive entries for each
/// message, one for each subcredential.
fn compute_macs(
    backend: CipherBackend,
    count: usize,
    messages: &[EncryptedIntroduction<'_>],
    keys: &[[u8; 64]],
) -> Zeroizing<Vec<[u8; 32]>> {
    let key_bytes = 32_u64.to_be_bytes();
    let lengths = messages.iter().map(|intro| intro.header.len() + intro.parts().1.len());
    let bytes_max = key_bytes.len() + 2 * 32 + lengths.max().unwrap_or(0);
    let mut batch = HashBatch::new(HashFunction::Sha3, keys.len(), bytes_max);
    for (entry, keys) in keys.iter().enumerate() {
        let message = &messages[entry / count];
        let (x, ciphertext, _) = message.parts();
        batch.push([&key_bytes, &keys[32..], message.header, x, ciphertext]);
    }
    batch.finish(backend)
}
