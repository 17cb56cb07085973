//! Parses and prints the onion address of a version 3 service (rend-spec-v3, section 6,
//! ONIONADDRESS).

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use digest::Digest;
use rustbalance_types::redact::REDACTED;
use tor_hscrypto::pk::HsId;
use tor_llcrypto::d::Sha3_256;

/// The version byte, which is the last of the 35 bytes that an address encodes.
const VERSION: u8 = 3;

/// First 32 bytes of tor's `hs_ed25519_public_key`.
const TOR_PUBLIC_FILE_HEADER: &[u8; 32] = b"== ed25519v1-public: type0 ==\0\0\0";

/// A version 3 onion address. `Display` prints `<56 characters>.onion`; `Debug` is for logs and
/// prints `[redacted]`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct OnionAddress([u8; 32]);

/// Why a text is not an onion address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is no version 3 onion address ({reason}); it has 56 characters and `.onion`")]
pub struct OnionAddressError {
    reason: String,
}

impl OnionAddress {
    /// Returns the address of a public identity key.
    pub(crate) fn from_public_key(key: [u8; 32]) -> OnionAddress {
        OnionAddress(key)
    }

    /// The service's public identity key, 32 bytes.
    pub fn public_key(&self) -> &[u8; 32] {
        &self.0
    }

    /// The contents of tor's `hs_ed25519_public_key` for this address, 64 bytes.
    pub fn to_tor_public_file_bytes(self) -> Vec<u8> {
        [TOR_PUBLIC_FILE_HEADER.as_slice(), self.public_key()].concat()
    }

    fn checksum(&self) -> [u8; 2] {
        let digest = Sha3_256::new()
            .chain_update(b".onion checksum")
            .chain_update(self.public_key())
            .chain_update([VERSION])
            .finalize();
        [digest[0], digest[1]]
    }
}

impl FromStr for OnionAddress {
    type Err = OnionAddressError;

    fn from_str(text: &str) -> Result<OnionAddress, OnionAddressError> {
        text.parse::<HsId>()
            .map(|id| OnionAddress(*id.as_ref()))
            .map_err(|error| OnionAddressError { reason: error.to_string() })
    }
}

impl fmt::Display for OnionAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = [0_u8; 35];
        bytes[..32].copy_from_slice(self.public_key());
        bytes[32..34].copy_from_slice(&self.checksum());
        bytes[34] = VERSION;
        formatter.pad(&(BASE32_NOPAD.encode(&bytes).to_ascii_lowercase() + ".onion"))
    }
}

impl fmt::Debug for OnionAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(REDACTED)
    }
}

#[cfg(test)]
mod tests {
    use super::OnionAddress;
    use crate::tests::hex;

    /// Proves key <-> address on the vectors of C tor (test_hs_common.c, test_build_address) and
    /// stem (test/unit/descriptor/hidden_service_v3.py).
    #[test]
    fn public_keys_and_addresses_match_the_published_ones() {
        let vectors = [
            (
                "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a",
                "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion",
            ),
            (
                "92e680fa57552e7d484c9d2a3edb46fbc076e54ea90b77bb84e3e6d5657d52a1",
                "sltib6sxkuxh2scmtuvd5w2g7pahnzkovefxpo4e4ptnkzl5kkq5h2ad.onion",
            ),
        ];
        for (key, address) in vectors {
            assert_eq!(OnionAddress(hex(key)).to_string(), address);
            let read: OnionAddress = address.parse().expect("a good address");
            assert_eq!(*read.public_key(), hex(key));
        }
    }

    #[test]
    fn a_wrong_address_is_refused_and_the_log_form_shows_nothing() {
        let good = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";
        let address: OnionAddress = good.parse().expect("a good address");
        assert_eq!(format!("{address:?}"), "[redacted]");
        for wrong in ["", "example.com", "25njq.onion", &good.replace("25nj", "25nk")] {
            let error = wrong.parse::<OnionAddress>().expect_err("no address").to_string();
            assert!(error.contains("no version 3 onion address"), "{error}");
        }
    }
}
