//! Pads a public descriptor (one without client authorization) to sixteen `auth-client` lines
//! (rend-spec-v3, "First layer plaintext format").
//!
//! arti's builder writes a single line, which reveals to every client that arti built the
//! descriptor. The builder writes more lines only with client authorization. So this module
//! decrypts the first layer, replaces that line with sixteen fake lines, and encrypts and signs the
//! descriptor again.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::{ExtendableOutput as _, FixedOutput as _, Update as _};
use rand::{CryptoRng, RngExt as _};
use rustbalance_vault::PublicPeriod;
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::{Sha3_256, Shake256};
use tor_llcrypto::pk::ed25519;

use crate::limits::AUTH_LINES_MULTIPLE;

/// The lines that open and close the encrypted first layer in a descriptor.
const LAYER_DELIMITERS: [&str; 2] =
    ["superencrypted\n-----BEGIN MESSAGE-----\n", "-----END MESSAGE-----\n"];

/// The plaintext is padded to a multiple of this size, as in arti.
const PADDED_BYTES: usize = 10 << 10;

/// Encrypt or decrypt the first layer; returns the key of its MAC.
fn apply_cipher(period: &PublicPeriod, revision: u64, salt: &[u8], bytes: &mut [u8]) -> [u8; 32] {
    let subcredential: &[u8; 32] = period.subcredential.as_ref();
    let secret = Shake256::default().chain(period.blinded.as_ref().as_bytes()).chain(subcredential);
    let mut keys = [0; 32 + 16 + 32];
    let input = secret.chain(revision.to_be_bytes()).chain(salt);
    input.chain("hsdir-superencrypted-data").finalize_xof_into(&mut keys);
    let cipher = Aes256Ctr::new_from_slices(&keys[..32], &keys[32..48]);
    cipher.expect("key and IV have the cipher's lengths").apply_keystream(bytes);
    *keys.last_chunk().expect("the key material ends with the MAC key")
}

/// Returns an `auth-client` line of random bytes, which no client can use.
fn fake_line(rng: &mut dyn CryptoRng) -> String {
    let bytes: [u8; 8 + 16 + 16] = std::array::from_fn(|_| rng.random());
    let parts = [&bytes[..8], &bytes[8..24], &bytes[24..]].map(|part| STANDARD_NO_PAD.encode(part));
    format!("auth-client {}\n", parts.join(" "))
}

/// Decrypt the first layer of a descriptor that arti has built. Returns the text before the layer,
/// and the layer without its padding.
pub(crate) fn open<'a>(
    text: &'a str,
    period: &PublicPeriod,
    revision: u64,
) -> Option<(&'a str, String)> {
    let (head, rest) = text.split_once(LAYER_DELIMITERS[0])?;
    let sealed = STANDARD.decode(rest.split_once(LAYER_DELIMITERS[1])?.0.replace('\n', "")).ok()?;
    let (salt, rest) = sealed.split_first_chunk::<16>()?;
    let mut layer = rest.split_last_chunk::<32>()?.0.to_vec();
    apply_cipher(period, revision, salt, &mut layer);
    Some((head, String::from_utf8(layer).ok()?.trim_end_matches('\0').to_owned()))
}

/// Takes the `text` of a public descriptor that arti has built, and returns it with sixteen
/// `auth-client` lines and a new signature. Returns `None` if its first layer is unreadable.
pub(super) fn padded(
    text: &str,
    period: &PublicPeriod,
    revision: u64,
    signing_key: &ed25519::Keypair,
    rng: &mut dyn CryptoRng,
) -> Option<String> {
    let (head, layer) = open(text, period, revision)?;
    let (before, from_auth_line) = layer.split_once("auth-client ")?;
    let lines: String = (0..AUTH_LINES_MULTIPLE).map(|_| fake_line(rng)).collect();
    let mut layer = [before, &lines, from_auth_line.split_once('\n')?.1].concat().into_bytes();
    layer.resize(layer.len().next_multiple_of(PADDED_BYTES), 0);
    let salt: [u8; 16] = rng.random();
    let mac_key = apply_cipher(period, revision, &salt, &mut layer);
    let mac = Sha3_256::default().chain(32_u64.to_be_bytes()).chain(mac_key);
    let mac = mac.chain(16_u64.to_be_bytes()).chain(salt).chain(&layer).finalize_fixed();
    let mut text = [head, LAYER_DELIMITERS[0]].concat();
    // 48 bytes make one line of 64 base64 characters.
    for line in [&salt[..], &layer, &mac].concat().chunks(48) {
        STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text.push_str(LAYER_DELIMITERS[1]);
    let signature =
        signing_key.sign(["Tor onion service descriptor sig v3", &text].concat().as_bytes());
    Some(format!("{text}signature {}\n", STANDARD_NO_PAD.encode(signature.to_bytes())))
}
