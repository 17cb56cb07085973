//! The master key, which is the identity of an onion service: generating it, reading and writing
//! its file, and signing with it.

use std::fmt;
use std::path::Path;

use rand::TryRng;
use rustbalance_types::redact::REDACTED;
use rustbalance_types::secret::SecretBytes;
use zeroize::Zeroizing;

use crate::address::OnionAddress;
use crate::error::{KeyError, KeyFormatError};
use crate::expanded_key::{Secret, keypair, public_key};
use crate::file_protection::FileProtection;
use crate::limits::KEY_FILE_BYTES_MAX;
use crate::memory::Protection;
use crate::period::{PeriodCredentials, PublicPeriod, SignError};
use crate::shield::Shielded;
use crate::{file, format, stack};

/// The identity of an onion service: an expanded Ed25519 key (rend-spec-v3, `KP_hs_id`).
///
/// The scalar and the nonce prefix are kept exactly as in tor's key file, so that an imported key
/// can be written as it was read. Memory holds a single copy, and the key leaves this crate only as
/// the contents of a key file. Other components get credentials, which are valid for one time
/// period. `Debug` prints `[redacted]`.
pub struct MasterKey {
    secret: Shielded<64>,
    address: OnionAddress,
    /// The protection of the file that the key was read from, if any.
    file_protection: Option<FileProtection>,
}

impl MasterKey {
    /// A new key from the kernel's random numbers.
    pub fn generate() -> MasterKey {
        let mut seed = SecretBytes::<32>::zeroed();
        rand::rngs::SysRng
            .try_fill_bytes(seed.expose_mut())
            .expect("the kernel's random numbers do not fail after boot");
        MasterKey::new(stack::wiped(|| format::expand(seed.expose())), None)
    }

    /// Read tor's `hs_ed25519_secret_key`: 32 bytes of header, 64 of expanded key.
    ///
    /// # Errors
    /// A wrong length or header, an invalid scalar, a constant nonce prefix.
    pub fn from_tor_file_bytes(bytes: &[u8]) -> Result<MasterKey, KeyFormatError> {
        Ok(MasterKey::new(stack::wiped(|| format::parse_tor(bytes))?, None))
    }

    /// Read a PKCS#8 Ed25519 private key in PEM (RFC 8410), as OnionBalance writes them.
    ///
    /// # Errors
    /// Damaged or encrypted PEM, another algorithm.
    pub fn from_pem(text: &str) -> Result<MasterKey, KeyFormatError> {
        Ok(MasterKey::new(stack::wiped(|| format::parse_pem(text.as_bytes()))?, None))
    }

    /// Read a key file in tor's format or in PEM. The file and its directory must be protected from
    /// other users.
    ///
    /// # Errors
    /// [`KeyError`], whose message says how to fix the problem.
    pub fn load(path: &Path) -> Result<MasterKey, KeyError> {
        MasterKey::load_with_format(path).map(|(key, _)| key)
    }

    /// Like [`MasterKey::load`], but also returns the format of the file.
    ///
    /// # Errors
    /// As [`MasterKey::load`].
    pub fn load_with_format(path: &Path) -> Result<(MasterKey, format::KeyFormat), KeyError> {
        let (bytes, file_protection) = file::read(path, KEY_FILE_BYTES_MAX)?;
        MasterKey::parse(path, &bytes, file_protection)
    }

    /// Parse the key in `bytes`, the contents of `path`, and return it with its format.
    ///
    /// # Errors
    /// [`KeyError::Format`].
    pub fn parse(
        path: &Path,
        bytes: &[u8],
        file_protection: FileProtection,
    ) -> Result<(MasterKey, format::KeyFormat), KeyError> {
        let (secret, format) = stack::wiped(|| format::parse(bytes))
            .map_err(|source| KeyError::Format { path: path.to_owned(), source })?;
        Ok((MasterKey::new(secret, Some(file_protection)), format))
    }

    /// Read a file of the first version of RustBalance: a bare seed of 32 bytes (RFC 8032). The
    /// file must be protected like any key file. Use this only to import a key, because nothing but
    /// its length shows that such a file is a key.
    ///
    /// # Errors
    /// As [`MasterKey::load`].
    pub fn load_seed(path: &Path) -> Result<MasterKey, KeyError> {
        let (bytes, file_protection) = file::read(path, KEY_FILE_BYTES_MAX)?;
        let secret = stack::wiped(|| format::parse_seed(&bytes))
            .map_err(|source| KeyError::Format { path: path.to_owned(), source })?;
        Ok(MasterKey::new(secret, Some(file_protection)))
    }

    /// Like [`MasterKey::load`], but if there is no such file, make a new key and write it there,
    /// with its directory (mode 0700) if necessary. Returns `true` for a new key.
    ///
    /// # Errors
    /// As [`MasterKey::load`] and [`MasterKey::create_new`].
    pub fn load_or_create(path: &Path) -> Result<(MasterKey, bool), KeyError> {
        match MasterKey::load(path) {
            Err(KeyError::Missing { .. }) => {}
            loaded => return loaded.map(|key| (key, false)),
        }
        file::make_directory(path)?;
        let key = MasterKey::generate();
        key.create_new(path)?;
        Ok((key, true))
    }

    /// Write the key to a new file in tor's format, with mode 0600. The file is written completely
    /// or not at all, and is synced to the disk before this returns.
    ///
    /// # Errors
    /// The file exists (it is never overwritten), its directory is not safe, or a system call
    /// fails.
    pub fn create_new(&self, path: &Path) -> Result<(), KeyError> {
        file::create_new(path, &self.to_tor_file_bytes())
    }

    /// The contents of tor's `hs_ed25519_secret_key` for this key, 96 bytes.
    pub fn to_tor_file_bytes(&self) -> Zeroizing<Vec<u8>> {
        self.secret.with(format::write_tor)
    }

    /// The service's address.
    pub fn onion_address(&self) -> OnionAddress {
        self.address
    }

    /// Returns how the key's file is protected on disk; `None` if the key was not read from a file.
    pub fn file_protection(&self) -> Option<FileProtection> {
        self.file_protection
    }

    /// Returns how the key is protected in memory.
    pub fn protection(&self) -> Protection {
        self.secret.protection()
    }

    /// Derive the credentials of the time period `public`, which must belong to this key's address.
    ///
    /// # Errors
    /// [`SignError`], with a chance of one in 2^250.
    pub(crate) fn period(&self, public: PublicPeriod) -> Result<PeriodCredentials, SignError> {
        self.secret.with(|secret| PeriodCredentials::derive(secret, public))
    }

    /// Feed the key into a digest from which other keys are derived. The caller must have fed a
    /// label into the digest first, for domain separation. Call this inside [`stack::wiped`].
    pub(crate) fn hash_into(&self, digest: &mut impl digest::Update) {
        self.secret.with(|secret| digest.update(secret.expose()));
    }

    /// Sign a message for the module `grant` or `certificate_request`. Such a message cannot pass
    /// for a Tor document: a grant begins with a label that no Tor document has, and a certificate
    /// request is DER.
    pub(crate) fn sign(&self, message: &[u8]) -> [u8; 64] {
        let sign = |secret: &Secret| keypair(secret).as_ref().sign(message).to_bytes();
        self.secret.with(|secret| stack::wiped(|| sign(secret)))
    }

    /// The key in arti's type, by value: for the vault's tests, which verify signatures.
    #[cfg(test)]
    pub(crate) fn keypair(&self) -> tor_hscrypto::pk::HsIdKeypair {
        self.secret.with(keypair)
    }

    /// Wrap an expanded key that is known to be valid.
    pub(crate) fn new(secret: Secret, file_protection: Option<FileProtection>) -> MasterKey {
        let address = OnionAddress::from_public_key(stack::wiped(|| public_key(&secret)));
        MasterKey { secret: Shielded::new(secret), address, file_protection }
    }
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "MasterKey({REDACTED})")
    }
}
