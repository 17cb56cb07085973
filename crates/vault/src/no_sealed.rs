//! Stands in place of `sealed.rs` without the feature `sealed`: nothing is sealed or opened, and a
//! sealed file is refused with the reason.

use zeroize::Zeroizing;

use crate::error::SealedError;

/// What a file would be sealed to.
#[derive(Debug)]
pub enum SealTo {
    /// A passphrase.
    Passphrase(Passphrase),
}

impl SealTo {
    /// Refuse: there is nothing to seal with.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn recipients(_: &[String]) -> Result<SealTo, SealedError> {
        Err(SealedError::NotBuilt)
    }
}

/// A passphrase that nothing uses.
#[derive(Clone, Debug)]
pub struct Passphrase;

impl Passphrase {
    /// There is none.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn from_bytes(_: &[u8]) -> Result<Passphrase, SealedError> {
        Err(SealedError::NotBuilt)
    }
}

/// Opens nothing.
#[derive(Debug)]
pub enum Opener {
    /// With a passphrase.
    Passphrase(Passphrase),
}

impl Opener {
    /// There is none.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn from_bytes(_: &[u8]) -> Result<Opener, SealedError> {
        Err(SealedError::NotBuilt)
    }

    /// There is none.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn identities(_: &[u8]) -> Result<Opener, SealedError> {
        Err(SealedError::NotBuilt)
    }

    /// Refuse.
    ///
    /// # Errors
    /// [`SealedError::NotBuilt`].
    pub fn open(&self, _: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealedError> {
        Err(SealedError::NotBuilt)
    }
}

/// Refuse.
///
/// # Errors
/// [`SealedError::NotBuilt`].
pub fn seal(_: &[u8], _: &SealTo) -> Result<Vec<u8>, SealedError> {
    Err(SealedError::NotBuilt)
}
