//! Reads a master key in any form in which people keep one, for `rustbalance key import`. A running
//! service reads only the two formats of the module `format`.
//!
//! | form | recognized by |
//! |---|---|
//! | tor's file, PKCS#8 in PEM or DER, arti's file, the control port's text | its header or label |
//! | 64 bytes: a seed and its public key, as in Go and libsodium | the two halves match |
//! | 64 bytes: an expanded key | its scalar is valid |
//! | 32 bytes: a seed | its length |
//! | hex or base64 of any of these | its alphabet |
//!
//! Any 32 bytes are a seed, so a public key that is mistaken for one would give a wrong address.
//! So 32 bytes are refused if they could be a public key or a scalar. That also hits one
//! seed in seven, whose address has to be known.

mod arti;
mod encoding;

use curve25519_dalek::edwards::CompressedEdwardsY;

use crate::control_port::{self, ControlKeyError};
use crate::error::KeyFormatError;
use crate::expanded_key::{Secret, public_key};
use crate::{KeyFormat, MasterKey, OnionAddress, format, pem, stack};

pub use self::arti::{ARTI_KEY_FILE, is_blinded_arti_key};

/// Why no master key can be imported from some bytes. No message contains a byte of a key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// A file in one of the formats that a service reads, and no valid key.
    #[error(transparent)]
    Format(#[from] KeyFormatError),
    /// A text with the control port's label, and no valid key.
    #[error(transparent)]
    ControlPort(#[from] ControlKeyError),
    /// So many bytes, in no known form.
    #[error(
        "it has {0} bytes in no known form of a key (tor's, arti's, PEM, ED25519-V3:..., hex or \
         base64); give another file"
    )]
    Unknown(usize),
    /// Hex or base64 of so many bytes, which are in no known form.
    #[error("it is hex or base64 of {0} bytes, and a key has 32, 64 or 96; copy the whole key")]
    DecodedLength(usize),
    /// The bytes could be a seed, or something else.
    #[error(
        "these 32 bytes may be a seed, but also {other}; as a seed they give {address}; only if \
         that is the service's address, state it with the option --address of key import"
    )]
    Ambiguous {
        /// The other kind of key that the bytes may be.
        other: &'static str,
        /// The address that they give as a seed.
        address: OnionAddress,
    },
    /// 64 bytes whose scalar is neither clamped nor reduced. Only the control port takes those.
    #[error(
        "these 64 bytes have no valid Ed25519 scalar; copy the key again; if a program gives it to \
         tor's control port, write it in base64 with ED25519-V3: before it"
    )]
    UnlabelledScalar,
    /// Something that is easily mistaken for the service's key.
    #[error("this is {0}, and not the secret identity key of an onion service; give another file")]
    NoIdentity(&'static str),
    /// The key of a version 2 service.
    #[error("this is an RSA key, as of a version 2 service, which Tor serves no more")]
    Version2,
    /// Text in UTF-16, as PowerShell writes it.
    #[error("the text is in UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`")]
    Utf16,
    /// A file in OpenSSH's format that does not parse, or whose two keys differ.
    #[error("the key in OpenSSH's format is damaged; copy the file again from its backup")]
    DamagedOpenSsh,
}

/// Parses a master key in any form. Also returns the format if the key is tor's file or PEM, even
/// one that is wrapped in hex or base64. Ambiguous bytes count as a seed only if that gives the
/// `expected` address. The caller compares the address of any other key.
///
/// # Errors
/// [`ImportError`].
pub fn parse(
    bytes: &[u8],
    expected: Option<OnionAddress>,
) -> Result<(MasterKey, Option<KeyFormat>), ImportError> {
    stack::wiped(|| {
        // 32 characters are too few to encode a key, so they are judged as a seed.
        let decoded = encoding::decode(bytes).filter(|_| bytes.len() != 32);
        let bytes = decoded.as_ref().map_or(bytes, |decoded| decoded.as_slice());
        let (key, format) = parse_decoded(bytes).map_err(|error| match error {
            ImportError::Unknown(length) if decoded.is_some() => ImportError::DecodedLength(length),
            other => other,
        })?;
        let address = key.onion_address();
        match <&[u8; 32]>::try_from(bytes).ok().and_then(other_meaning) {
            Some(other) if expected != Some(address) => {
                Err(ImportError::Ambiguous { other, address })
            }
            _ => Ok((key, format)),
        }
    })
}

/// Returns the address in the contents of tor's `hs_ed25519_public_key`.
pub fn address_in_public_file(bytes: &[u8]) -> Option<OnionAddress> {
    let address = OnionAddress::from_public_key(*bytes.last_chunk::<32>()?);
    (address.to_tor_public_file_bytes() == bytes).then_some(address)
}

/// Whether a word of a command line may be a key, and so must not be printed. That includes a key
/// which [`parse`] refuses as ambiguous, and a binary one from which a shell has dropped the zeros.
pub fn resembles_key(word: &[u8]) -> bool {
    let is_key = |bytes: &[u8]| matches!(bytes.len(), 32 | 64) || parse_decoded(bytes).is_ok();
    control_port::has_key(word)
        || contains(word, b"PRIVATE KEY-----")
        || (word.len() >= 32 && str::from_utf8(word).is_err())
        || stack::wiped(|| encoding::decode(word).is_some_and(|decoded| is_key(&decoded)))
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Parses a key that is not wrapped in hex or base64.
fn parse_decoded(bytes: &[u8]) -> Result<(MasterKey, Option<KeyFormat>), ImportError> {
    let (secret, format) = match format::parse(bytes) {
        Ok((secret, format)) => (secret, Some(format)),
        Err(_) if control_port::has_key(bytes) => return Ok((control_port::parse(bytes)?, None)),
        Err(KeyFormatError::OpenSsh) => (arti::parse(bytes)?, None),
        Err(KeyFormatError::BareSeed) => (format::parse_seed(bytes)?, None),
        Err(KeyFormatError::Unknown { .. }) => (parse_unlabelled(bytes)?, None),
        Err(error) => return Err(mistaken_for_a_key(bytes).unwrap_or(error.into())),
    };
    Ok((MasterKey::new(secret, None), format))
}

/// Parses bytes without a label in text: 64 bytes of a key, or PKCS#8 in DER.
fn parse_unlabelled(bytes: &[u8]) -> Result<Secret, ImportError> {
    if let Some(error) = mistaken_for_a_key(bytes) {
        return Err(error);
    }
    match <&[u8; 64]>::try_from(bytes) {
        Ok(halves) if !bytes.is_ascii() => parse_halves(halves),
        _ => match pkcs8::PrivateKeyInfoRef::try_from(bytes) {
            Ok(info) => Ok(format::parse_pkcs8(&info)?),
            Err(_) => Err(ImportError::Unknown(bytes.len())),
        },
    }
}

/// Parses a seed with its public key, or else an expanded key.
fn parse_halves(bytes: &[u8; 64]) -> Result<Secret, ImportError> {
    let (first, second) = bytes.split_first_chunk::<32>().expect("there are 64 bytes");
    let of_seed = format::expand(first);
    if public_key(&of_seed) == second {
        return Ok(of_seed);
    }
    let expanded = Secret::copied_from(bytes);
    // As a nonce prefix, the public key would let everyone compute the scalar from a signature.
    if public_key(&expanded) == second {
        return Err(ImportError::NoIdentity(
            "a scalar with its public key, without a nonce prefix",
        ));
    }
    format::check_expanded_key(bytes).map_err(|error| match error {
        KeyFormatError::Scalar => ImportError::UnlabelledScalar,
        other => other.into(),
    })?;
    Ok(expanded)
}

/// Names the other kind of key that 32 bytes may be, if not a seed.
fn other_meaning(bytes: &[u8; 32]) -> Option<&'static str> {
    if CompressedEdwardsY(*bytes).decompress().is_some_and(|point| point.is_torsion_free()) {
        Some("a public key")
    } else {
        // tor stores a scalar clamped. arti stores it reduced, which is below 2^252.
        let is_scalar = format::is_clamped(bytes) || bytes[31] < 0x10;
        is_scalar.then_some("half of an expanded key, or a client's key")
    }
}

/// Names what `bytes` are, if they are one of the things that lie beside a service's key.
fn mistaken_for_a_key(bytes: &[u8]) -> Option<ImportError> {
    let has = |part: &[u8]| contains(bytes, part);
    let first_line = pem::lines(bytes).find(|line| !line.is_empty())?;
    let is_address = |line: &str| line.parse::<OnionAddress>().is_ok();
    let has_zero_bytes = || bytes.iter().filter(|byte| **byte == 0).count() > bytes.len() / 3;
    Some(if has(b"RSA1024:") || has(b"BEGIN RSA PRIVATE KEY") {
        ImportError::Version2
    } else if has(b"x25519:") {
        ImportError::NoIdentity("the key of an authorized client")
    } else if first_line.starts_with(b"ssh-") {
        ImportError::NoIdentity("a public key")
    } else if bytes.starts_with(b"== ed25519v1-secret: type4") {
        ImportError::NoIdentity("a relay's signing key")
    } else if str::from_utf8(first_line).is_ok_and(is_address) {
        ImportError::NoIdentity("an onion address")
    } else if matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) && has_zero_bytes() {
        ImportError::Utf16
    } else {
        return None;
    })
}
