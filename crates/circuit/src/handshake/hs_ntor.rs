//! The service's side of the handshake with a client (rend-spec-v3, "Introduction handshake
//! encryption requirements").
//!
//! The handshake has two steps. [`Introduced::decrypt`] costs one key agreement.
//! [`Introduced::answer`] costs a second key agreement and a new key pair. The caller skips that
//! second step for a client that it does not serve.

use sha3::digest::{ExtendableOutput, FixedOutput, Update};
use sha3::{Sha3_256, Shake256};
use subtle::{Choice, ConditionallySelectable, ConstantTimeEq};
use zeroize::Zeroizing;

use super::x25519::{Exchange, Secret, agree};
use crate::crypto::portable::aes256_ctr;

const PROTOID: &[u8] = b"tor-hs-ntor-curve25519-sha3-256-1";
const T_HSENC: &[u8] = b":hs_key_extract";
const T_HSVERIFY: &[u8] = b":hs_verify";
const T_HSMAC: &[u8] = b":hs_mac";
const M_HSEXPAND: &[u8] = b":hs_key_expand";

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

/// The state of a handshake after the client's INTRODUCE2 was decrypted, and before it is answered.
/// Dropping it wipes the shared secret.
pub struct Introduced {
    auth_key: [u8; 32],
    /// `B`: the introduction point's public encryption key.
    point_key: [u8; 32],
    /// `X`: the client's public key.
    client_key: [u8; 32],
    /// `EXP(X, b)`: the secret shared by the client's key and the point's key.
    shared_secret: Secret,
}

impl Introduced {
    /// Decrypts `X | ENCRYPTED_DATA | MAC`, which follows `header` in an INTRODUCE2, and returns
    /// the plaintext. Returns `None` if the MAC matches none of the subcredentials. The running
    /// time does not reveal which subcredential matched.
    pub fn decrypt<'a>(
        point: IntroductionKeys<'_>,
        subcredentials: impl IntoIterator<Item = &'a [u8; 32]>,
        header: &[u8],
        encrypted: &[u8],
    ) -> Option<(Introduced, Vec<u8>)> {
        let (x, rest) = encrypted.split_first_chunk::<32>()?;
        let (ciphertext, claimed_mac) = rest.split_last_chunk::<32>()?;
        let xb = agree(point.secret, x).ok()?;
        let mut key = Secret::default();
        let mut is_authentic = Choice::from(0);
        for subcredential in subcredentials {
            let mut keys = Zeroizing::new([0; 64]);
            let secret_input = [&xb[..], point.auth_key, x, point.public, PROTOID];
            let info = [PROTOID, T_HSENC, PROTOID, M_HSEXPAND, subcredential];
            kdf(secret_input.into_iter().chain(info), &mut *keys);
            let (encryption_key, mac_key) = keys.split_at(32);
            let is_match = mac(&[mac_key], &[header, x, ciphertext]).ct_eq(claimed_mac);
            key.iter_mut().zip(encryption_key).for_each(|(a, b)| a.conditional_assign(b, is_match));
            is_authentic |= is_match;
        }
        bool::from(is_authentic).then(|| {
            let mut plaintext = ciphertext.to_vec();
            aes256_ctr(&key, &mut plaintext);
            let auth_key = *point.auth_key;
            let point_key = *point.public;
            (Introduced { auth_key, point_key, client_key: *x, shared_secret: xb }, plaintext)
        })
    }

    /// Completes the handshake. Fills `keys` with the keys of the layer between service and client,
    /// and returns `Y | AUTH_INPUT_MAC` for RENDEZVOUS1. Returns `None` if the key agreement gives
    /// zero.
    pub fn answer(self, rng: &mut impl rand::CryptoRng, keys: &mut [u8]) -> Option<[u8; 64]> {
        let mut secret = Secret::default();
        rng.fill_bytes(&mut *secret);
        let auth_key = &self.auth_key;
        let b = &self.point_key;
        let x = &self.client_key;
        // `Exchange` names its fields for a handshake with a relay. Here its "onion key" is the
        // client's key `X`.
        let exchange = Exchange::new(secret, x).ok()?;
        let xy = &exchange.shared_secret[..];
        let y = &exchange.public;
        let secret_input = [xy, &self.shared_secret[..], auth_key, b, x, y, PROTOID];
        let seed = mac(&secret_input, &[PROTOID, T_HSENC]);
        kdf([&seed[..], PROTOID, M_HSEXPAND], keys);
        let verify = mac(&secret_input, &[PROTOID, T_HSVERIFY]);
        let auth_input = [&verify[..], auth_key, b, y, x, PROTOID, b"Server"];
        let mut answer = [0; 64];
        answer[..32].copy_from_slice(y);
        answer[32..].copy_from_slice(&*mac(&auth_input, &[PROTOID, T_HSMAC]));
        Some(answer)
    }
}

/// Computes `MAC(key, message)`; each argument is the concatenation of its parts.
fn mac(key: &[&[u8]], message: &[&[u8]]) -> Secret {
    let key_bytes = key.iter().map(|part| part.len() as u64).sum::<u64>();
    let hash = Sha3_256::default().chain(key_bytes.to_be_bytes());
    Secret::new(key.iter().chain(message).fold(hash, Sha3_256::chain).finalize_fixed().into())
}

/// Fills `keys` with `KDF(input, keys.len())`.
fn kdf<'a>(input: impl IntoIterator<Item = &'a [u8]>, keys: &mut [u8]) {
    input.into_iter().fold(Shake256::default(), Shake256::chain).finalize_xof_into(keys);
}
