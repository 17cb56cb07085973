//! Encrypts a descriptor's two layers, and signs the result (rend-spec-v3, sections 2.4 and 2.5).
//!
//! The bytes are laid out as C tor 0.4.9 does it, even where the specification leaves a choice:
//! HSDirs and clients could otherwise tell which program has built the descriptor. arti's builder
//! chooses differently, and is therefore not used.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::{ExtendableOutput as _, FixedOutput as _, Update as _};
use rand::{CryptoRng, RngExt as _};
use rustbalance_vault::PublicPeriod;
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::{Sha3_256, Shake256};
use tor_llcrypto::pk::ed25519;

use super::auth_clients::AuthClients;
use crate::limits::DESCRIPTOR_LIFETIME_MINUTES;

/// The first layer's plaintext is padded to a multiple of this size: C tor's
/// `HS_DESC_SUPERENC_PLAINTEXT_PAD_MULTIPLE`. arti uses 10,240.
const PADDED_BYTES: usize = 10_000;

/// The last inputs of the two layers' key derivations.
const FIRST_LAYER: &str = "hsdir-superencrypted-data";
const SECOND_LAYER: &str = "hsdir-encrypted-data";

/// The public values from which the keys of one descriptor's layers are derived.
#[derive(Clone, Copy)]
pub(crate) struct LayerKeys<'a> {
    pub(crate) period: &'a PublicPeriod,
    pub(crate) revision: u64,
}

impl LayerKeys<'_> {
    /// Returns the descriptor whose second layer has the plaintext `second_layer`. `certificate`
    /// certifies `signing_key`.
    pub(super) fn seal(
        self,
        second_layer: String,
        clients: &AuthClients,
        certificate: &[u8],
        signing_key: &ed25519::Keypair,
        rng: &mut dyn CryptoRng,
    ) -> String {
        let encrypted =
            self.encrypt(SECOND_LAYER, clients.cookie(), second_layer.into_bytes(), rng);
        let first_layer = format!("{}encrypted\n{}", clients.lines, object("MESSAGE", &encrypted));
        // C tor writes no line feed after this layer's last line.
        let mut first_layer = first_layer.trim_end().as_bytes().to_vec();
        first_layer.resize(first_layer.len().next_multiple_of(PADDED_BYTES), 0);
        let text = format!(
            "hs-descriptor 3\ndescriptor-lifetime {DESCRIPTOR_LIFETIME_MINUTES}\n\
             descriptor-signing-key-cert\n{}revision-counter {}\nsuperencrypted\n{}",
            object("ED25519 CERT", certificate),
            self.revision,
            object("MESSAGE", &self.encrypt(FIRST_LAYER, &[], first_layer, rng)),
        );
        let signature =
            signing_key.sign(["Tor onion service descriptor sig v3", &text].concat().as_bytes());
        format!("{text}signature {}\n", STANDARD_NO_PAD.encode(signature.to_bytes()))
    }

    /// Decrypts a descriptor's first layer without checking its MAC, for tests and fuzzing. Returns
    /// the text before the layer, and the layer without its padding.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn open_first(self, text: &str) -> Option<(&str, String)> {
        let (head, rest) = text.split_once("superencrypted\n-----BEGIN MESSAGE-----\n")?;
        let (sealed, _) = rest.split_once("-----END MESSAGE-----\n")?;
        let sealed = STANDARD.decode(sealed.replace('\n', "")).ok()?;
        let (salt, rest) = sealed.split_first_chunk::<16>()?;
        let mut layer = rest.split_last_chunk::<32>()?.0.to_vec();
        self.apply_cipher(FIRST_LAYER, &[], salt, &mut layer);
        Some((head, String::from_utf8(layer).ok()?.trim_end_matches('\0').to_owned()))
    }

    /// Returns a new salt, the ciphertext of `bytes`, and the MAC.
    fn encrypt(
        self,
        layer: &str,
        cookie: &[u8],
        mut bytes: Vec<u8>,
        rng: &mut dyn CryptoRng,
    ) -> Vec<u8> {
        let salt: [u8; 16] = rng.random();
        let mac_key = self.apply_cipher(layer, cookie, &salt, &mut bytes);
        let mac = Sha3_256::default().chain(32_u64.to_be_bytes()).chain(mac_key);
        let mac = mac.chain(16_u64.to_be_bytes()).chain(salt).chain(&bytes).finalize_fixed();
        [&salt[..], &bytes, &mac].concat()
    }

    /// Encrypts or decrypts a layer; returns the key of its MAC.
    fn apply_cipher(self, layer: &str, cookie: &[u8], salt: &[u8], bytes: &mut [u8]) -> [u8; 32] {
        let subcredential: &[u8; 32] = self.period.subcredential.as_ref();
        let secret = Shake256::default().chain(self.period.blinded.as_ref().as_bytes());
        let input = secret.chain(cookie).chain(subcredential).chain(self.revision.to_be_bytes());
        let mut keys = [0; 32 + 16 + 32];
        input.chain(salt).chain(layer).finalize_xof_into(&mut keys);
        let cipher = Aes256Ctr::new_from_slices(&keys[..32], &keys[32..48]);
        cipher.expect("key and IV have the cipher's lengths").apply_keystream(bytes);
        *keys.last_chunk().expect("the key material ends with the MAC key")
    }
}

/// Returns `bytes` as an object of a Tor document (dir-spec, "Document meta-format").
pub(super) fn object(keyword: &str, bytes: &[u8]) -> String {
    let mut text = format!("-----BEGIN {keyword}-----\n");
    // 48 bytes make one line of 64 base64 characters.
    for line in bytes.chunks(48) {
        STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    format!("{text}-----END {keyword}-----\n")
}
