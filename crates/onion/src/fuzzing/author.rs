//! Simulates a hostile service that signs its own descriptor. The fuzzer writes the text of every
//! layer, and this module adds the certificates, encryption and signature, which need the service's
//! keys (rend-spec-v3, sections 2.4 and 2.5).
//!
//! The byte 0xff separates the parts of the fuzzer's input. Parts in brackets are optional:
//!
//! ```text
//!   second layer [ 0xff first layer [ 0xff outer layer [ 0xff text after the signature ] ] ]
//! ```
//!
//! A missing layer is replaced by a valid default. After each of these lines the module inserts a
//! PEM object:
//!
//! | line | object |
//! |---|---|
//! | `auth-key KEY` | a certificate of KEY, which is 32 bytes in base64 |
//! | `enc-key-cert` | a certificate of the key in the last `enc-key ntor` line |
//! | `encrypted`, `superencrypted` | the next inner layer, encrypted |
//! | `descriptor-signing-key-cert` | the certificate of the time period's signing key |

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::{ExtendableOutput as _, FixedOutput as _, Update as _};
use rustbalance_vault::PublicPeriod;
use tor_cert::{CertType, CertifiedKey, Ed25519Cert};
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::{Sha3_256, Shake256};
use tor_llcrypto::pk::ed25519;
use tor_llcrypto::pk::keymanip::convert_curve25519_to_ed25519_public;

use crate::descriptor::period::PeriodKeys;

/// The revision counter of [`OUTER_LAYER`].
pub(super) const REVISION_DEFAULT: u64 = 7;

/// A valid outer layer.
const OUTER_LAYER: &str = "hs-descriptor 3\ndescriptor-lifetime 180\n\
    descriptor-signing-key-cert\nrevision-counter 7\nsuperencrypted\n";

/// A valid first layer.
const FIRST_LAYER: &str = "desc-auth-type x25519\n\
    desc-auth-ephemeral-key CQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n\
    auth-client AAAAAAAAAAA AAAAAAAAAAAAAAAAAAAAAA AAAAAAAAAAAAAAAAAAAAAA\nencrypted\n";

/// A descriptor that was built from the fuzzer's input, and signed with a time period's keys.
pub(super) struct AuthoredDescriptor {
    pub(super) text: String,
    /// The plaintext of the first layer.
    pub(super) first_layer: String,
    /// Whether the input has no outer layer, so that [`OUTER_LAYER`] was used.
    pub(super) has_default_outer_layer: bool,
}

impl AuthoredDescriptor {
    pub(super) fn new(data: &[u8], keys: &PeriodKeys, now: SystemTime) -> AuthoredDescriptor {
        let parts =
            Vec::from_iter(data.splitn(4, |byte| *byte == 0xff).map(String::from_utf8_lossy));
        let part =
            |index: usize, default: &'static str| parts.get(index).map_or(default, |text| text);
        let credentials = keys.credentials.as_ref().expect("a master key has credentials");
        let signing = credentials.signing_key();
        let outer = part(2, OUTER_LAYER);
        let revision = outer.lines().find_map(|line| line.strip_prefix("revision-counter "));
        let revision = revision.and_then(|number| number.parse().ok()).unwrap_or_default();
        let with_layer = |text: &str, keyword: &str, layer: &str| {
            let sealed = encrypt(layer, &keys.public, revision, keyword);
            with_object(text, keyword, &pem_object("MESSAGE", &sealed))
        };
        let second_layer = with_certificates(part(0, ""), signing, now);
        let first_layer = with_layer(part(1, FIRST_LAYER), "encrypted", &second_layer);
        let certificate = credentials.certificate(now).expect("the time is in the period");
        let certificate = pem_object("ED25519 CERT", &certificate);
        let text = with_object(outer, "descriptor-signing-key-cert", &certificate);
        let text = with_layer(&text, "superencrypted", &first_layer);
        let signature =
            signing.sign(["Tor onion service descriptor sig v3", &text].concat().as_bytes());
        let signature = STANDARD_NO_PAD.encode(signature.to_bytes());
        let text = format!("{text}signature {signature}\n{}", part(3, ""));
        AuthoredDescriptor { text, first_layer, has_default_outer_layer: parts.len() <= 2 }
    }
}

/// Returns the second `layer` with the certificates of its introduction points inserted.
fn with_certificates(layer: &str, signing: &ed25519::Keypair, now: SystemTime) -> String {
    let certificate = |kind, subject: ed25519::Ed25519Identity| {
        let signed = Ed25519Cert::builder()
            .cert_type(kind)
            .expiration(now + Duration::from_secs(24 * 3600))
            .signing_key(signing.verifying_key().into())
            .cert_key(CertifiedKey::Ed25519(subject))
            .encode_and_sign(signing);
        pem_object("ED25519 CERT", &signed.expect("every field is set"))
    };
    let key_after = |keyword: &str, line: &str| -> Option<[u8; 32]> {
        STANDARD.decode(line.strip_prefix(keyword)?.trim_end()).ok()?.try_into().ok()
    };
    let mut text = String::new();
    let mut enc_key = None;
    for line in layer.split_inclusive('\n') {
        if let Some(key) = key_after("auth-key ", line) {
            text.push_str("auth-key\n");
            text.push_str(&certificate(CertType::HS_IP_V_SIGNING, key.into()));
            continue;
        }
        text.push_str(line);
        if let Some(key) = key_after("enc-key ntor ", line) {
            enc_key = convert_curve25519_to_ed25519_public(&key.into(), 0);
        } else if let ("enc-key-cert\n", Some(key)) = (line, enc_key) {
            text.push_str(&certificate(CertType::HS_IP_CC_SIGNING, key.into()));
        }
    }
    text
}

/// Returns `text` with `object` inserted after the first line that consists of `keyword`.
fn with_object(text: &str, keyword: &str, object: &str) -> String {
    text.replacen(&format!("\n{keyword}\n"), &format!("\n{keyword}\n{object}"), 1)
}

fn pem_object(label: &str, bytes: &[u8]) -> String {
    let lines: String = bytes.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

/// Encrypts `layer`, and returns salt, ciphertext and MAC. `keyword` is the line that precedes the
/// layer: `encrypted` or `superencrypted`.
fn encrypt(layer: &str, period: &PublicPeriod, revision: u64, keyword: &str) -> Vec<u8> {
    let salt = [0; 16];
    let mut keys = [0; 32 + 16 + 32];
    let mut bytes = layer.as_bytes().to_vec();
    let subcredential: &[u8; 32] = period.subcredential.as_ref();
    let secret = Shake256::default().chain(period.blinded.as_ref().as_bytes()).chain(subcredential);
    let input = secret.chain(revision.to_be_bytes()).chain(salt);
    input.chain(format!("hsdir-{keyword}-data")).finalize_xof_into(&mut keys);
    let cipher = Aes256Ctr::new_from_slices(&keys[..32], &keys[32..48]);
    cipher.expect("key and IV have the cipher's lengths").apply_keystream(&mut bytes);
    let mac = Sha3_256::default().chain(32_u64.to_be_bytes()).chain(&keys[48..]);
    let mac = mac.chain(16_u64.to_be_bytes()).chain(salt).chain(&bytes).finalize_fixed();
    [&salt[..], &bytes, &mac].concat()
}
