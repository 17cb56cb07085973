//! Sealed files: key files (a master key, or credentials that are derived from it) that are
//! encrypted in the format of `age` (<https://age-encryption.org/v1>), to a passphrase or to
//! recipients. `age` itself opens our files, and we open its files, binary and armored.
//!
//! [`seal`] encrypts a file. An [`Opener`] decrypts it, with the passphrase or the identities (the
//! recipients' secret keys) that the configuration names.
//!
//! Called by [`crate::unlock`] for every file of keys, and by `cli::key`. A sealed file decrypts to
//! exactly the bytes of the plain key file. A build without the feature `sealed` recognizes sealed
//! files and refuses them.

mod visible;

use std::fmt;
use std::io::Write as _;

use age::armor::ArmoredReader;
use age::secrecy::{ExposeSecret as _, SecretString};
use age::{DecryptError, Decryptor, EncryptError, Encryptor, IdentityFile, pq, scrypt, x25519};
use rustbalance_types::redact::REDACTED;
use rustbalance_types::secret;
use zeroize::Zeroizing;

use self::visible::visible;
use crate::error::SealedError;
use crate::limits::{PASSPHRASE_CHARS_MIN, SCRYPT_LOG_MAX, SCRYPT_LOG_NEW, SEALING_BYTES_MAX};
use crate::scrypt_memory::in_turn;

/// The passphrase or the recipients that a file is encrypted to.
pub enum SealTo {
    /// A passphrase.
    Passphrase(Passphrase),
    /// A passphrase that opens another key of this machine, and may therefore be short.
    ExistingPassphrase(Passphrase),
    /// These public keys; at least one.
    Recipients(Vec<Box<dyn age::Recipient + Send + Sync>>),
}

impl SealTo {
    /// Parse the public keys of recipients: post-quantum (`age1pq1...`) or X25519 (`age1...`).
    ///
    /// # Errors
    /// [`SealedError::Recipient`].
    pub fn recipients(keys: &[String]) -> Result<SealTo, SealedError> {
        let recipients: Option<_> = keys.iter().map(|key| parse_recipient(key)).collect();
        // The error omits the text, which may be a secret key or a passphrase.
        recipients.map(SealTo::Recipients).ok_or(SealedError::Recipient(REDACTED.to_owned()))
    }
}

#[expect(deprecated, reason = "`age-keygen` makes X25519 keys unless it is given `-pq`")]
fn parse_recipient(key: &str) -> Option<Box<dyn age::Recipient + Send + Sync>> {
    match key.parse::<pq::Recipient>() {
        Ok(recipient) => Some(Box::new(recipient)),
        Err(_) => Some(Box::new(key.parse::<x25519::Recipient>().ok()?)),
    }
}

/// The passphrase of sealed key files. A program makes one with [`Self::from_bytes`] to unlock keys
/// without a prompt. Sealing uses only the visible text: control characters, zero-width characters
/// and space at either end are removed. That text needs eight characters; opening takes any length.
/// `Debug` prints `[redacted]`.
#[derive(Clone)]
pub struct Passphrase(SecretString);

impl Passphrase {
    /// A passphrase from UTF-8 bytes. One final newline is dropped. The caller wipes `bytes`.
    ///
    /// # Errors
    /// [`SealedError::NoPassphrase`] if the passphrase is empty or not UTF-8.
    pub fn from_bytes(bytes: &[u8]) -> Result<Passphrase, SealedError> {
        let text = bytes.strip_suffix(b"\n").unwrap_or(bytes);
        match std::str::from_utf8(text) {
            Ok(text) if !text.is_empty() => Ok(Passphrase(SecretString::from(text.to_owned()))),
            _ => Err(SealedError::NoPassphrase),
        }
    }

    /// Returns the text with which new files are sealed.
    fn for_sealing(&self) -> Result<SecretString, SealedError> {
        let text = self.visible_line()?;
        if text.expose_secret().chars().count() < PASSPHRASE_CHARS_MIN {
            return Err(SealedError::Seal(format!(
                "the passphrase has fewer than {PASSPHRASE_CHARS_MIN} characters, and is soon \
                 guessed; choose a longer one, such as six random words"
            )));
        }
        Ok(text)
    }

    /// Returns the visible text of the passphrase.
    fn visible_line(&self) -> Result<SecretString, SealedError> {
        let multiline_error =
            "the passphrase has several lines, which cannot be typed; give one line";
        match visible(self.0.expose_secret()) {
            Some(text) if text.is_empty() => Err(SealedError::NoPassphrase),
            Some(text) => Ok(SecretString::from(text.as_str())),
            None => Err(SealedError::Seal(multiline_error.to_owned())),
        }
    }

    /// Returns the variants of the passphrase to try, without duplicates: the visible text, the
    /// text as given, and the visible text with a CR appended. `age` and older versions of
    /// RustBalance seal to the text as given, invisible characters included. If that text came from
    /// a file with CR LF, it ends in a CR that cannot be typed at a terminal.
    fn for_opening(&self) -> Vec<SecretString> {
        let mut texts = Vec::from_iter(self.visible_line().ok());
        let with_cr = texts.first().map(|text| [text.expose_secret(), "\r"].concat().into());
        for text in [self.0.clone()].into_iter().chain(with_cr) {
            if texts.iter().all(|known| known.expose_secret() != text.expose_secret()) {
                texts.push(text);
            }
        }
        texts
    }
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(REDACTED)
    }
}

/// Opens sealed files. `Debug` prints `[redacted]`.
pub enum Opener {
    /// With a passphrase.
    Passphrase(Passphrase),
    /// With the secret keys of recipients, which `age` calls identities.
    Identities(Vec<Box<dyn age::Identity + Send + Sync>>),
}

impl Opener {
    /// Parse `bytes` as a file of `age-keygen` if they contain an identity, and otherwise as a
    /// passphrase.
    ///
    /// # Errors
    /// [`SealedError::NoPassphrase`], [`SealedError::NoIdentity`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Opener, SealedError> {
        let is_identity = |line: &[u8]| line.starts_with(b"AGE-SECRET-KEY-");
        if bytes.split(|byte| *byte == b'\n').any(is_identity) {
            Opener::identities(bytes)
        } else {
            Passphrase::from_bytes(bytes).map(Opener::Passphrase)
        }
    }

    /// Parse the identities in a file of `age-keygen`.
    ///
    /// # Errors
    /// [`SealedError::NoIdentity`].
    pub fn identities(bytes: &[u8]) -> Result<Opener, SealedError> {
        let file = IdentityFile::from_buffer(bytes).map_err(|_| SealedError::NoIdentity)?;
        let identities = file.into_identities().map_err(|_| SealedError::NoIdentity)?;
        if identities.is_empty() {
            Err(SealedError::NoIdentity)
        } else {
            Ok(Opener::Identities(identities))
        }
    }

    /// Decrypt a sealed file.
    ///
    /// # Errors
    /// [`SealedError`].
    pub fn open(&self, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealedError> {
        let passphrase = match self {
            Opener::Passphrase(passphrase) => passphrase,
            Opener::Identities(identities) => {
                let identities = identities.iter().map(|key| &**key as &dyn age::Identity);
                return decrypt(sealed, false, identities);
            }
        };
        // Without a work factor, `decrypt` fails before it runs scrypt.
        let log_n = work_factor(sealed).unwrap_or(0);
        for text in passphrase.for_opening() {
            let mut identity = scrypt::Identity::new(text);
            // The file's work factor is checked against this limit before any allocation, so scrypt
            // takes at most 1 GiB.
            identity.set_max_work_factor(SCRYPT_LOG_MAX);
            let identities = std::iter::once(&identity as &dyn age::Identity);
            match in_turn(log_n, || decrypt(sealed, true, identities)) {
                Err(SealedError::Wrong) => {}
                opened => return opened,
            }
        }
        Err(SealedError::Wrong)
    }
}

/// Returns the work factor with which a passphrase opens a file, as a power of 2. Returns `None`
/// for a file that is damaged, is sealed to recipients, or asks for more than is allowed.
pub(crate) fn work_factor(sealed: &[u8]) -> Option<u8> {
    // `age` reports the factor only when it refuses it.
    let mut identity = scrypt::Identity::new(SecretString::default());
    identity.set_max_work_factor(0);
    match decrypt(sealed, true, std::iter::once(&identity as &dyn age::Identity)) {
        Err(SealedError::Work(log_n)) if log_n <= SCRYPT_LOG_MAX => Some(log_n),
        _ => None,
    }
}

/// Decrypt a sealed file with `identities`, which come from a passphrase if `is_passphrase`.
fn decrypt<'a>(
    sealed: &[u8],
    is_passphrase: bool,
    identities: impl Iterator<Item = &'a dyn age::Identity>,
) -> Result<Zeroizing<Vec<u8>>, SealedError> {
    let file = Decryptor::new_buffered(ArmoredReader::new(sealed)).map_err(to_sealed_error)?;
    match (file.is_scrypt(), is_passphrase) {
        (true, false) => return Err(SealedError::WantsPassphrase),
        (false, true) => return Err(SealedError::WantsIdentity),
        _ => {}
    }
    let reader = file.decrypt(identities).map_err(to_sealed_error)?;
    // The contents are shorter than the sealed file, so this reads to their end.
    secret::read(reader, sealed.len()).map_err(|_| SealedError::Damaged)
}

impl fmt::Debug for Opener {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Opener({REDACTED})")
    }
}

/// Seal a file.
///
/// # Errors
/// [`SealedError::Seal`], also for a passphrase that is too short or has several lines, and for
/// recipients that are too many or of both kinds; [`SealedError::NoPassphrase`] for a passphrase
/// without visible characters.
pub fn seal(contents: &[u8], to: &SealTo) -> Result<Vec<u8>, SealedError> {
    seal_at_cost(contents, to, SCRYPT_LOG_NEW)
}

/// Like [`seal`], but a passphrase gets the scrypt work factor 2^`log_n`.
pub fn seal_at_cost(contents: &[u8], to: &SealTo, log_n: u8) -> Result<Vec<u8>, SealedError> {
    let failed = |error: &dyn fmt::Display| SealedError::Seal(error.to_string());
    let scrypt_recipient;
    let recipients: Vec<&dyn age::Recipient> = match to {
        SealTo::Passphrase(passphrase) | SealTo::ExistingPassphrase(passphrase) => {
            let is_new = matches!(to, SealTo::Passphrase(_));
            let text = if is_new { passphrase.for_sealing() } else { passphrase.visible_line() };
            let mut recipient = scrypt::Recipient::new(text?);
            recipient.set_work_factor(log_n);
            scrypt_recipient = recipient;
            vec![&scrypt_recipient]
        }
        SealTo::Recipients(recipients) => {
            recipients.iter().map(|recipient| &**recipient as &dyn age::Recipient).collect()
        }
    };
    let wrap_file_key = || Encryptor::with_recipients(recipients.into_iter());
    let encryptor = match to {
        SealTo::Passphrase(_) | SealTo::ExistingPassphrase(_) => in_turn(log_n, wrap_file_key),
        SealTo::Recipients(_) => wrap_file_key(),
    };
    let encryptor = encryptor.map_err(|error| match error {
        EncryptError::IncompatibleRecipients { .. } => failed(
            &"a post-quantum recipient (age1pq1...) protects nothing beside another kind; give \
              only one kind",
        ),
        error => failed(&error),
    })?;
    let mut sealed = Vec::new();
    let mut writer = encryptor.wrap_output(&mut sealed).map_err(|error| failed(&error))?;
    writer.write_all(contents).map_err(|error| failed(&error))?;
    writer.finish().map_err(|error| failed(&error))?;
    if sealed.len() > contents.len() + SEALING_BYTES_MAX {
        return Err(failed(&"the file would be too large to open; give fewer recipients"));
    }
    Ok(sealed)
}

fn to_sealed_error(error: DecryptError) -> SealedError {
    match error {
        DecryptError::ExcessiveWork { required, .. } => SealedError::Work(required),
        // With a wrong passphrase, decrypting the file key fails.
        DecryptError::DecryptionFailed | DecryptError::KeyDecryptionFailed => SealedError::Wrong,
        DecryptError::NoMatchingKeys => SealedError::NotForUs,
        _ => SealedError::Damaged,
    }
}
