//! Writes the lines of a descriptor's first layer with which authorized clients get the
//! *descriptor cookie*, the secret of the second layer (rend-spec-v3, section 2.5.1.2). A public
//! service has sixteen fake lines and no cookie.
//!
//! C tor keeps these lines for a whole time period. So they are derived from a secret of the period
//! and from the list of clients, and are the same in every revision and on every node. A different
//! list gives a different cookie, so a removed client cannot read later descriptors.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::{ExtendableOutput as _, Update as _, XofReader};
use rustbalance_vault::client_keys::ClientKey;
use rustbalance_vault::{PeriodCredentials, PublicPeriod};
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::Shake256;
use tor_llcrypto::pk::curve25519::{PublicKey, StaticSecret};
use zeroize::Zeroizing;

use super::period::client_keypair;
use crate::limits::AUTH_LINES_MULTIPLE;

/// The client authorization of one period's descriptors.
pub(super) struct AuthClients {
    /// The first layer's lines before `encrypted`.
    pub(super) lines: String,
    cookie: Option<Zeroizing<[u8; 16]>>,
}

/// The fields of an `auth-client` line.
struct AuthLine {
    client_id: [u8; 8],
    iv: [u8; 16],
    encrypted_cookie: [u8; 16],
}

impl AuthClients {
    /// Derives the lines and the cookie. `clients` is `None` for a public service. A private
    /// service also gets a line for itself, so that it can read its own descriptors.
    pub(super) fn derive(
        period: &PublicPeriod,
        credentials: &PeriodCredentials,
        clients: Option<&[ClientKey]>,
    ) -> AuthClients {
        let secret = Zeroizing::new(credentials.reader_key());
        let mut keys = Vec::new();
        if let Some(clients) = clients {
            keys.extend(clients.iter().map(|key| key.0));
            keys.push(*client_keypair(*secret).public().as_bytes());
            keys.sort_unstable();
        }
        let seed = Shake256::default().chain("rustbalance auth-client lines 1\n").chain(*secret);
        let mut stream = seed.chain(keys.as_flattened()).finalize_xof();
        let ephemeral = StaticSecret::from(draw::<32>(&mut stream));
        let cookie = Zeroizing::new(draw(&mut stream));

        let mut shuffled = Vec::new();
        for index in 0..keys.len().max(1).next_multiple_of(AUTH_LINES_MULTIPLE) {
            let iv = draw(&mut stream);
            let line = match keys.get(index) {
                Some(key) => AuthLine::for_client(period, &ephemeral, *key, iv, *cookie),
                None => AuthLine {
                    client_id: draw(&mut stream),
                    iv,
                    encrypted_cookie: draw(&mut stream),
                },
            };
            shuffled.push((draw::<8>(&mut stream), line));
        }
        // Shuffle, so that a line's position says nothing about the number of clients.
        shuffled.sort_by_key(|(position, _)| *position);

        let public_key = STANDARD.encode(PublicKey::from(&ephemeral).as_bytes());
        let mut lines = format!("desc-auth-type x25519\ndesc-auth-ephemeral-key {public_key}\n");
        lines.extend(shuffled.iter().map(|(_, line)| line.text()));
        AuthClients { lines, cookie: clients.map(|_| cookie) }
    }

    /// Returns the descriptor cookie; no bytes for a public service.
    pub(super) fn cookie(&self) -> &[u8] {
        self.cookie.as_ref().map_or(&[], |cookie| &cookie[..])
    }
}

impl AuthLine {
    /// Encrypts `cookie` for the client that has this public key.
    fn for_client(
        period: &PublicPeriod,
        ephemeral: &StaticSecret,
        client: [u8; 32],
        iv: [u8; 16],
        mut cookie: [u8; 16],
    ) -> AuthLine {
        let subcredential: &[u8; 32] = period.subcredential.as_ref();
        let shared = ephemeral.diffie_hellman(&PublicKey::from(client));
        let mut keys =
            Shake256::default().chain(subcredential).chain(shared.as_bytes()).finalize_xof();
        let client_id = draw(&mut keys);
        Aes256Ctr::new(&draw::<32>(&mut keys).into(), &iv.into()).apply_keystream(&mut cookie);
        AuthLine { client_id, iv, encrypted_cookie: cookie }
    }

    fn text(&self) -> String {
        let fields = [&self.client_id[..], &self.iv, &self.encrypted_cookie];
        format!("auth-client {}\n", fields.map(|field| STANDARD_NO_PAD.encode(field)).join(" "))
    }
}

/// Returns the next bytes of `stream`.
fn draw<const N: usize>(stream: &mut impl XofReader) -> [u8; N] {
    let mut bytes = [0; N];
    stream.read(&mut bytes);
    bytes
}
