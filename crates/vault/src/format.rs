//! Parses the two file formats of a master key for `MasterKey`: tor's own, and PKCS#8 in PEM, which
//! OnionBalance writes. Keys are written in tor's format only.
//!
//! Also recognizes two other kinds of file by their first bytes: *sealed* files, which are
//! encrypted with `age`, and files of *credentials*, with which a node publishes without the master
//! key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use digest::Digest;
use pkcs8::PrivateKeyInfoRef;
use tor_llcrypto::d::Sha512;
use tor_llcrypto::pk::ed25519::ExpandedKeypair;
use zeroize::Zeroizing;

use crate::error::KeyFormatError;
use crate::expanded_key::Secret;
use crate::pem;

/// First 32 bytes of tor's `hs_ed25519_secret_key`.
pub(crate) const TOR_HEADER: &[u8; 32] = b"== ed25519v1-secret: type0 ==\0\0\0";

/// First bytes of tor's `hs_ed25519_public_key`.
const TOR_PUBLIC_HEADER: &[u8] = b"== ed25519v1-public:";

/// The first bytes of a file of period credentials, in every version.
pub(crate) const CREDENTIALS_MAGIC: &[u8; 24] = b"rustbalance credentials\n";

/// Bytes of a bare seed, which the first version of RustBalance kept in a file.
const SEED_BYTES: usize = 32;

/// Bytes of tor's secret key file: header, scalar, nonce prefix.
pub(crate) const TOR_FILE_BYTES: usize = 96;

/// The object identifier of Ed25519 (RFC 8410).
const ED25519: pkcs8::ObjectIdentifier = pkcs8::ObjectIdentifier::new_unwrap("1.3.101.112");

/// How a key is written in its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyFormat {
    /// tor's `hs_ed25519_secret_key`, 96 bytes.
    Tor,
    /// PKCS#8 in PEM.
    Pem,
}

impl std::fmt::Display for KeyFormat {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            KeyFormat::Tor => "tor (hs_ed25519_secret_key)",
            KeyFormat::Pem => "PEM (PKCS#8)",
        })
    }
}

/// Parse a master key in either format.
pub(crate) fn parse(bytes: &[u8]) -> Result<(Secret, KeyFormat), KeyFormatError> {
    if is_sealed(bytes) {
        return Err(KeyFormatError::Sealed);
    }
    if !bytes.starts_with(TOR_HEADER) && pem::is_pem(bytes) {
        return Ok((parse_pem(bytes)?, KeyFormat::Pem));
    }
    match parse_tor(bytes) {
        Err(KeyFormatError::Unknown { bytes: SEED_BYTES }) => Err(KeyFormatError::BareSeed),
        parsed => Ok((parsed?, KeyFormat::Tor)),
    }
}

/// Returns the error for a file that is not a key, from its first `bytes` and its `length`.
pub(crate) fn not_a_key_error(bytes: &[u8], length: usize) -> KeyFormatError {
    if bytes.starts_with(CREDENTIALS_MAGIC) {
        KeyFormatError::Credentials
    } else if is_sealed(bytes) {
        KeyFormatError::Sealed
    } else {
        KeyFormatError::Unknown { bytes: length }
    }
}

/// The first bytes of a binary `age` file; the version follows.
const AGE_BINARY: &[u8] = b"age-encryption.org/";

/// The first line of an armored `age` file.
const AGE_ARMORED: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";

/// The first line of a *placeholder* file; a random line follows. If a node's credentials were
/// derived from a sealed master key, the node keeps them in memory only. It writes a placeholder to
/// the path of the credentials file.
pub(crate) const PLACEHOLDER_HEADER: &[u8] =
    b"rustbalance: credentials that are kept in memory only\n";

/// The first line of the placeholder for a key from a program's memory, or for its credentials.
pub(crate) const MEMORY_KEY_HEADER: &[u8] = b"rustbalance: no node stores the keys of\n";

/// Whether a file stands for keys that are in memory only.
pub(crate) fn is_placeholder(bytes: &[u8]) -> bool {
    bytes.starts_with(PLACEHOLDER_HEADER) || bytes.starts_with(MEMORY_KEY_HEADER)
}

/// Whether a file is encrypted by `age` (binary or armored). A placeholder also counts as sealed.
pub(crate) fn is_sealed(bytes: &[u8]) -> bool {
    let begins = |prefix: &[u8]| bytes.trim_ascii_start().starts_with(prefix);
    begins(AGE_BINARY) || begins(AGE_ARMORED) || is_placeholder(bytes.trim_ascii_start())
}

/// Returns the version of the `age` format that a sealed file states in its first line.
pub(crate) fn sealed_version(bytes: &[u8]) -> Option<u64> {
    let bytes = bytes.trim_ascii_start();
    let start = match bytes.strip_prefix(AGE_ARMORED) {
        // A line of the armor has 64 characters.
        Some(armored) => STANDARD.decode(armored.trim_ascii_start().get(..64)?).ok()?,
        None => bytes.to_vec(),
    };
    let line = start.split(|byte| *byte == b'\n').next()?;
    std::str::from_utf8(line.strip_prefix(AGE_BINARY)?.strip_prefix(b"v")?).ok()?.parse().ok()
}

/// Read a bare seed. Only its length identifies a seed, so 32 bytes that are text, or are all
/// equal, are refused.
pub(crate) fn parse_seed(bytes: &[u8]) -> Result<Secret, KeyFormatError> {
    let seed: &[u8; SEED_BYTES] = bytes.try_into().map_err(|_| KeyFormatError::NoSeed)?;
    let is_text = seed.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    if is_text || seed.iter().all(|byte| *byte == seed[0]) {
        return Err(KeyFormatError::NoSeed);
    }
    Ok(expand(seed))
}

pub(crate) fn parse_tor(bytes: &[u8]) -> Result<Secret, KeyFormatError> {
    if bytes.starts_with(TOR_PUBLIC_HEADER) {
        return Err(KeyFormatError::Public);
    }
    let Some(expanded) = bytes.strip_prefix(TOR_HEADER) else {
        return Err(not_a_key_error(bytes, bytes.len()));
    };
    let expanded: &[u8; 64] =
        expanded.try_into().map_err(|_| KeyFormatError::Length { bytes: bytes.len() })?;
    check_expanded_key(expanded)?;
    Ok(Secret::copied_from(expanded))
}

/// Read a PEM private key. Anything else that openssl has written into the file is ignored.
pub(crate) fn parse_pem(bytes: &[u8]) -> Result<Secret, KeyFormatError> {
    let refused = |reason: &str| KeyFormatError::Pem { reason: reason.to_owned() };
    let text = pem::private_key(bytes)?;
    let (_, document) =
        pkcs8::SecretDocument::from_pem(&text).map_err(|_| refused("the PEM lines are damaged"))?;
    let info: PrivateKeyInfoRef<'_> =
        document.decode_msg().map_err(|_| refused("its contents are damaged"))?;
    parse_pkcs8(&info)
}

/// Read the Ed25519 key of a PKCS#8 document.
pub(crate) fn parse_pkcs8(info: &PrivateKeyInfoRef<'_>) -> Result<Secret, KeyFormatError> {
    let refused = |reason: &str| KeyFormatError::Pem { reason: reason.to_owned() };
    if info.algorithm.oid != ED25519 {
        return Err(refused("it is a key for another algorithm"));
    }
    // RFC 8410: an OCTET STRING of the 32-byte seed inside of the OCTET STRING `privateKey`.
    let seed: Option<&[u8; 32]> = match info.private_key.as_bytes() {
        [0x04, 0x20, seed @ ..] => seed.try_into().ok(),
        _ => None,
    };
    seed.map(expand).ok_or_else(|| refused("its seed is not 32 bytes long"))
}

/// Expand a seed into scalar and nonce prefix (RFC 8032, section 5.1.5, steps 1 and 2).
pub(crate) fn expand(seed: &[u8; 32]) -> Secret {
    let mut expanded = Secret::zeroed();
    let bytes = expanded.expose_mut();
    Sha512::new().chain_update(seed).finalize_into(bytes.into());
    bytes[0] &= 0b1111_1000;
    bytes[31] &= 0b0111_1111;
    bytes[31] |= 0b0100_0000;
    expanded
}

pub(crate) fn write_tor(expanded: &Secret) -> Zeroizing<Vec<u8>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(TOR_FILE_BYTES));
    bytes.extend_from_slice(TOR_HEADER);
    bytes.extend_from_slice(expanded.expose());
    bytes
}

/// The order of Ed25519's base point, least significant byte first (RFC 8032, section 5.1).
const GROUP_ORDER: [u8; 32] = [
    0xed, 0xd3, 0xf5, 0x5c, 0x1a, 0x63, 0x12, 0x58, 0xd6, 0x9c, 0xf7, 0xa2, 0xde, 0xf9, 0xde, 0x14,
    0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x10,
];

pub(crate) fn is_clamped(scalar: &[u8]) -> bool {
    scalar[0] & 0b111 == 0 && scalar[31] & 0b1100_0000 == 0b0100_0000
}

/// Reduce the scalar of an expanded key by the group's order, unless the scalar is clamped. The
/// public key stays the same. Call this inside [`crate::stack::wiped`].
pub(crate) fn reduce_scalar(expanded: &mut [u8; 64]) {
    if !is_clamped(&expanded[..32]) {
        let pair = ExpandedKeypair::from_secret_key_bytes(*expanded);
        *expanded = pair.expect("every 64 bytes are an expanded key").to_secret_key_bytes();
    }
}

/// Refuse an expanded key that is damaged, or that would leak when it signs.
///
/// A scalar is either clamped (as tor and vanity generators write it) or reduced by the group's
/// order (as other tools write it); any other scalar is damaged. With a constant prefix, anyone can
/// compute the nonce of a signature, and from that nonce the secret key.
pub(crate) fn check_expanded_key(expanded: &[u8; 64]) -> Result<(), KeyFormatError> {
    let (scalar, prefix) = expanded.split_at(32);
    let reduced = scalar.iter().rev().lt(GROUP_ORDER.iter().rev());
    let zero = scalar.iter().all(|byte| *byte == 0);
    if zero || !(is_clamped(scalar) || reduced) {
        return Err(KeyFormatError::Scalar);
    }
    if prefix.iter().all(|byte| *byte == prefix[0]) {
        return Err(KeyFormatError::Prefix);
    }
    Ok(())
}
