//! Parses the hash of the control port's password, and checks passwords against it.
//!
//! The format is that of `tor --hash-password` (control-spec, section 5.1): `16:`, followed by a
//! salt, an iteration count and a digest in hexadecimal. The digest is OpenPGP's iterated and
//! salted S2K (string-to-key) with SHA-1 (RFC 2440, section 3.6.1.3).

use std::fmt;
use std::str::FromStr;

use data_encoding::HEXUPPER_PERMISSIVE;
use rustbalance_types::redact::REDACTED;
use sha1::{Digest as _, Sha1};
use subtle::ConstantTimeEq as _;
use zeroize::{ZeroizeOnDrop, Zeroizing};

const SALT_BYTES: usize = 8;

/// The only iteration count that tor writes, in S2K's encoding. No other is accepted: with a higher
/// one, each login attempt would stall the thread that serves the control port.
const COUNT: u8 = 0x60;

/// The decoded value of [`COUNT`]: how many bytes are hashed.
const HASHED_BYTES: usize = 65_536;

/// The hash of the control port's password. Prints as `[redacted]`, because anyone who has the hash
/// can guess the password offline.
#[derive(Clone, PartialEq, Eq, ZeroizeOnDrop)]
pub struct HashedPassword {
    salt: [u8; SALT_BYTES],
    digest: [u8; 20],
}

/// The text is not a password hash. The message does not repeat the text, which may be a password.
#[derive(Debug, thiserror::Error)]
#[error("this is not the output of `tor --hash-password`: 16: and 58 hexadecimal digits")]
pub struct HashedPasswordError;

impl FromStr for HashedPassword {
    type Err = HashedPasswordError;

    fn from_str(text: &str) -> Result<HashedPassword, HashedPasswordError> {
        let digits = text.strip_prefix("16:").ok_or(HashedPasswordError)?;
        let bytes = HEXUPPER_PERMISSIVE.decode(digits.as_bytes());
        let bytes = Zeroizing::new(bytes.map_err(|_| HashedPasswordError)?);
        let Some((salt, [COUNT, digest @ ..])) = bytes.split_first_chunk() else {
            return Err(HashedPasswordError);
        };
        let digest = digest.try_into().map_err(|_| HashedPasswordError)?;
        Ok(HashedPassword { salt: *salt, digest })
    }
}

impl HashedPassword {
    /// Whether this is the hash of `password`; the digests are compared in constant time.
    pub(crate) fn matches(&self, password: &[u8]) -> bool {
        let salted = Zeroizing::new([&self.salt, password].concat());
        let mut hash = Sha1::new();
        (0..HASHED_BYTES / salted.len()).for_each(|_| hash.update(&*salted));
        hash.update(&salted[..HASHED_BYTES % salted.len()]);
        hash.finalize().ct_eq(&self.digest).into()
    }
}

impl fmt::Debug for HashedPassword {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(REDACTED)
    }
}
