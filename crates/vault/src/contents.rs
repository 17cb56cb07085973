//! Tells which keys a file holds, from its bytes alone. Decrypts nothing.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXLOWER;
use digest::Digest as _;
use tor_llcrypto::d::Sha3_256;
use zeroize::Zeroizing;

use crate::format::{is_placeholder, is_sealed};
use crate::{Credentials, FileProtection, MasterKey, OnionAddress};

/// The length of the MAC that ends the header of an `age` file, in base64.
const AGE_MAC_BYTES: usize = 43;

/// The least that follows that header: a nonce, the shortest key, and a tag.
const AGE_PAYLOAD_BYTES_MIN: usize = 16 + 32 + 16;

/// The keys in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyContents {
    /// The plain master key of this address.
    Master(OnionAddress),
    /// Plain credentials for this address.
    Credentials(OnionAddress),
    /// A master key or credentials, encrypted.
    Sealed,
    /// None: the file stands for keys that are in memory only.
    Placeholder,
}

impl KeyContents {
    /// Returns `None` for any other file, and for a damaged one. Damage to the encrypted part of a
    /// sealed file shows only when it is opened.
    pub fn of(bytes: &[u8]) -> Option<KeyContents> {
        if is_placeholder(bytes.trim_ascii_start()) {
            Some(KeyContents::Placeholder)
        } else if is_sealed(bytes) {
            has_all_age_parts(bytes).then_some(KeyContents::Sealed)
        } else if Credentials::is_one(bytes) {
            let credentials = Credentials::from_bytes(Zeroizing::new(bytes.to_vec())).ok()?;
            Some(KeyContents::Credentials(credentials.onion_address()))
        } else {
            let (key, _) =
                MasterKey::parse(Path::new(""), bytes, FileProtection::Permissions).ok()?;
            Some(KeyContents::Master(key.onion_address()))
        }
    }
}

/// Returns the SHA3-256 digest of `parts`, each after its length, in hexadecimal.
pub fn digest_of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut digest = Sha3_256::new();
    for part in parts {
        digest.update((part.len() as u64).to_be_bytes());
        digest.update(part);
    }
    HEXLOWER.encode(&digest.finalize())
}

/// Whether an `age` file has its whole header, and room for a key after that.
fn has_all_age_parts(bytes: &[u8]) -> bool {
    const MAC_START: &[u8] = b"\n--- ";
    let decoded = without_armor(bytes);
    let bytes = decoded.as_deref().unwrap_or(bytes);
    let start = bytes.windows(MAC_START.len()).position(|window| window == MAC_START);
    let rest = start.and_then(|start| bytes.get(start + MAC_START.len() + AGE_MAC_BYTES..));
    let payload = rest.and_then(|rest| rest.strip_prefix(b"\n"));
    payload.is_some_and(|payload| payload.len() >= AGE_PAYLOAD_BYTES_MIN)
}

/// Decodes an armored `age` file; `None` for a binary one, and if the armor is damaged.
fn without_armor(bytes: &[u8]) -> Option<Vec<u8>> {
    let text = str::from_utf8(bytes).ok()?.trim_ascii();
    let (_, lines) = text.strip_suffix("-----END AGE ENCRYPTED FILE-----")?.split_once('\n')?;
    STANDARD.decode(lines.split_ascii_whitespace().collect::<String>()).ok()
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;

    use super::{KeyContents, STANDARD};

    #[test]
    fn a_sealed_file_that_lacks_a_part_is_damaged() {
        let binary =
            format!("age-encryption.org/v1\n-> X\n\n--- {}\n{}", "A".repeat(43), "x".repeat(64));
        let armored = format!(
            "-----BEGIN AGE ENCRYPTED FILE-----\n{}\n-----END AGE ENCRYPTED FILE-----",
            STANDARD.encode(&binary)
        );
        for file in [binary.as_bytes(), armored.as_bytes()] {
            assert_eq!(KeyContents::of(file), Some(KeyContents::Sealed));
            for length in [60, file.len() - 1] {
                assert_eq!(KeyContents::of(&file[..length]), None, "{length}");
            }
        }
    }
}
