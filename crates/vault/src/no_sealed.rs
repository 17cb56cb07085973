//! Replaces `sealed.rs`, which encrypts (*seals*) and decrypts key files with `age`, in a build
//! without the feature `sealed`. Every function fails with [`SealedError::NotBuilt`].

use zeroize::Zeroizing;

use crate::error::SealedError;

/// Stub for the passphrase or the public keys that a file is encrypted to.
#[derive(Debug)]
pub enum SealTo {
    /// A passphrase.
    Passphrase(Passphrase),
    /// A passphrase that opens another key of this machine.
    ExistingPassphrase(Passphrase),
}

impl SealTo {
    /// Always fails: this build cannot parse the public keys of recipients.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn recipients(_: &[String]) -> Result<SealTo, SealedError> {
        Err(SealedError::NotBuilt)
    }
}

/// Stub for the passphrase of sealed files.
#[derive(Clone, Debug)]
pub struct Passphrase;

impl Passphrase {
    /// Always fails: this build has no use for a passphrase.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn from_bytes(_: &[u8]) -> Result<Passphrase, SealedError> {
        Err(SealedError::NotBuilt)
    }
}

/// Stub for the type that decrypts sealed files.
#[derive(Debug)]
pub enum Opener {
    /// With a passphrase.
    Passphrase(Passphrase),
}

impl Opener {
    /// Always fails: this build has no use for a passphrase or a secret key of `age`.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn from_bytes(_: &[u8]) -> Result<Opener, SealedError> {
        Err(SealedError::NotBuilt)
    }

    /// Always fails: this build cannot parse the secret keys of `age`.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn identities(_: &[u8]) -> Result<Opener, SealedError> {
        Err(SealedError::NotBuilt)
    }

    /// Always fails: this build cannot decrypt a file.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn open(&self, _: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealedError> {
        Err(SealedError::NotBuilt)
    }
}

/// Returns `None`: this build runs no scrypt.
pub(crate) fn work_factor(_: &[u8]) -> Option<u8> {
    None
}

/// Always fails: this build cannot encrypt a file.
///
/// # Errors
/// [`SealedError::NotBuilt`].
pub fn seal(_: &[u8], _: &SealTo) -> Result<Vec<u8>, SealedError> {
    Err(SealedError::NotBuilt)
}
