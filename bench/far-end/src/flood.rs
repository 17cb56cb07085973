//! The messages of a flood, and the solutions of paying clients (hspow-spec).
//!
//! All messages for one point have the same client key, so each costs only its MAC here. The
//! service cannot profit from that, and sees another cookie in each.

use std::hint::black_box;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::{ExtendableOutput as _, Update as _, XofReader as _};
use rustbalance_circuit::crypto::CipherBackend;
use rustbalance_circuit::handshake::{EncryptedIntroduction, Introduced, IntroductionKeys};
use serde::Deserialize;
use tor_hscrypto::ops::hs_mac;
use tor_hscrypto::pow::v1::{Instance, Nonce, Solution, SolutionErrorV1, SolverInput, Verifier};
use tor_hscrypto::pow::{Error, SolutionError};
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::Shake256;
use tor_llcrypto::pk::curve25519::{PublicKey, StaticSecret};

use crate::directory::{Point, Relay};
use crate::user::{introduction_header, introduction_plaintext};

/// The cookies of a flood begin with these bytes.
pub(crate) const COOKIE_PREFIX: &[u8] = b"flood...";

const PROTOID: &[u8] = b"tor-hs-ntor-curve25519-sha3-256-1";
/// The length to which clients pad the encrypted part.
const PLAINTEXT_BYTES: usize = 370;
/// The lowest effort that a service verifies on arrival.
const EFFORT_MIN: u32 = 8;

/// What the messages of a flood have for a solution.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FloodKind {
    #[default]
    Unpaid,
    /// One that passes the test of the suggested effort, and fails Equi-X.
    Forged,
}

/// A descriptor's puzzle.
pub(crate) struct Puzzle {
    pub instance: Instance,
    pub effort: u32,
}

/// The message for one point, without its MAC.
pub(crate) struct FloodMessage {
    pub auth_key: [u8; 32],
    body: Vec<u8>,
    /// The place of the cookie's bytes after the prefix.
    cookie_at: usize,
    mac_key: [u8; 32],
}

impl Puzzle {
    /// Returns the extension of a client that has solved the puzzle.
    pub(crate) fn solve(&self) -> Result<Vec<u8>> {
        let input = SolverInput::new(self.instance.clone(), self.effort.max(EFFORT_MIN).into());
        Ok(extension(&input.solve(&mut rand::rng()).run()?))
    }

    /// Returns the extension of [`FloodKind::Forged`].
    pub(crate) fn forge(&self) -> Result<Vec<u8>> {
        let verifier = Verifier::new(self.instance.clone());
        let effort = self.effort.max(EFFORT_MIN).into();
        loop {
            let nonce = Nonce::from(rand::random::<[u8; 16]>());
            let forged =
                Solution::try_from_bytes(nonce, effort, self.instance.seed().head(), &[0; 16])?;
            if let Err(Error::BadSolution(SolutionError::V1(SolutionErrorV1::HashSum))) =
                verifier.check(&forged)
            {
                return Ok(extension(&forged));
            }
        }
    }
}

impl FloodMessage {
    /// Names `relay` as the rendezvous point (rend-spec, "Introduction handshake encryption
    /// requirements").
    pub(crate) fn new(
        point: &Point,
        relay: &Relay,
        solution: Option<&[u8]>,
    ) -> Result<FloodMessage> {
        let secret = StaticSecret::from(rand::random::<[u8; 32]>());
        let public = PublicKey::from(&secret);
        let shared = secret.diffie_hellman(&point.ntor_key.into());
        let secret_input = [shared.as_bytes(), &point.auth_key, public.as_bytes(), &point.ntor_key];
        let info = [PROTOID, PROTOID, b":hs_key_extract", PROTOID, b":hs_key_expand"];
        let kdf = Shake256::default().chain(secret_input.map(|part| *part).as_flattened());
        let mut keys = [[0; 32]; 2];
        kdf.chain(info.concat())
            .chain(point.subcredential)
            .finalize_xof()
            .read(keys.as_flattened_mut());
        let [encryption_key, mac_key] = keys;

        let cookie = [COOKIE_PREFIX, &[0; 12]].concat();
        let cookie = cookie.first_chunk().context("a cookie has 20 bytes")?;
        let mut encrypted = introduction_plaintext(cookie, relay, solution);
        encrypted.resize(PLAINTEXT_BYTES, 0);
        Aes256Ctr::new(&encryption_key.into(), &[0; 16].into()).apply_keystream(&mut encrypted);
        let mut body = [&introduction_header(point)[..], public.as_bytes()].concat();
        let cookie_at = body.len() + COOKIE_PREFIX.len();
        body.extend(encrypted);
        Ok(FloodMessage { auth_key: point.auth_key, body, cookie_at, mac_key })
    }

    /// Returns an INTRODUCE2 with a new cookie: any bytes of a stream cipher decrypt.
    pub(crate) fn next(&mut self) -> Vec<u8> {
        self.body[self.cookie_at..][..12].copy_from_slice(&rand::random::<[u8; 12]>());
        [&self.body[..], hs_mac(&self.mac_key, &self.body).as_ref()].concat()
    }
}

/// Returns the mean time of one X25519 agreement by the service's code. The least one would be
/// faster than any that a service makes on a shared host.
pub(crate) fn agreement_time(span: Duration) -> Duration {
    let keys = IntroductionKeys { auth_key: &[1; 32], secret: &[2; 32], public: &[3; 32] };
    let messages = [EncryptedIntroduction { point: keys, header: &[], encrypted: &[9; 64] }];
    let backend = CipherBackend::detect();
    let begun = Instant::now();
    let mut count = 0;
    while count == 0 || begun.elapsed() < span {
        // Without a subcredential the agreement is all that is computed.
        black_box(Introduced::decrypt_all(backend, &[], black_box(&messages)));
        count += 1;
    }
    begun.elapsed() / count
}

/// Returns the type, length and body of the extension PROOF_OF_WORK.
fn extension(solution: &Solution) -> Vec<u8> {
    let effort = u32::from(solution.effort()).to_be_bytes();
    let head = solution.seed_head();
    let parts: [&[u8]; 5] = [
        &[2, 41, 1],
        solution.nonce().as_ref(),
        &effort,
        head.as_ref(),
        &solution.proof_to_bytes(),
    ];
    parts.concat()
}
