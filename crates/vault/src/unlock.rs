//! Loads the files that hold a service's master key or its credentials (keys for some time
//! periods).
//!
//! A *sealed* file is encrypted with `age`. To *open* it is to decrypt it into memory, with a
//! passphrase or an *identity* (a secret key of `age`). The operator can *lock* the keys: no sealed
//! file is then opened until they are unlocked.
//!
//! A node's credentials, and [a program's key](memory_keys), may be in memory only. Their file is
//! then a *placeholder* with no keys in it. A placeholder counts as sealed, but cannot be
//! decrypted.
//!
//! A plain file is simply parsed. For a sealed file, the first of these cases applies:
//!
//! 1. A file with the same bytes is open already, and the keys are not locked: its keys are shared.
//! 2. Another process has exported the decrypted contents to this one: they are parsed.
//! 3. The keys are locked, or no passphrase or identity is available: it is [`Found::Sealed`].
//! 4. It is decrypted, with a passphrase or identity that was given, typed or read from a file.
//!
//! A process has one [`Unlocker`]. It runs on the calling thread, which must not be one that serves
//! clients. A typed or supplied passphrase is kept for the other services' files until the process
//! has started, and then wiped. The decrypted contents can be exported through a file descriptor
//! ([`Unlocker::hand_over`]), so that another process needs no passphrase.

#[cfg(feature = "cluster")]
pub mod cluster_keys;
pub mod memory_keys;

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use digest::Digest as _;
use rustbalance_types::clock;
use rustbalance_types::file_version;
use rustbalance_types::sync::Mutex;
use tor_llcrypto::d::Sha3_256;
use zeroize::Zeroizing;

use crate::address::OnionAddress;
use crate::config::Unlock;
use crate::credentials::Credentials;
use crate::error::{KeyError, SealedError};
use crate::file_protection::FileProtection;
use crate::format::{is_placeholder, is_sealed, sealed_version};
use crate::key::MasterKey;
use crate::limits::{
    CREDENTIALS_FILE_BYTES_MAX, KEY_FILE_BYTES_MAX, PASSPHRASE_TRIES_MAX, SHARED_SECONDS_MAX,
};
use crate::memory::{Mapping, SecretSlice};
use crate::scrypt_memory::NoRoom;
use crate::sealed::{Opener, Passphrase, work_factor};
use crate::service::ServiceKeys;
use crate::{file, memory};

/// Asks the operator for the passphrase of this file, or says why the operator cannot be asked.
pub type Prompt = fn(&Path) -> Result<Passphrase, SealedError>;

/// Decides whether scrypt may run now with this work factor, a power of 2.
type RoomCheck = dyn Fn(u8) -> Result<(), NoRoom> + Send + Sync;

/// The path of a file of keys, and the kind of keys in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A master key.
    Master(PathBuf),
    /// Credentials, and how long before their expiry the operator wants a warning.
    Credentials(PathBuf, Duration),
}

/// The result of loading a file of keys.
#[derive(Clone, Debug)]
pub enum Found {
    /// The keys, ready for use.
    Keys(Arc<ServiceKeys>),
    /// A sealed file, which was not opened.
    Sealed(FileProtection),
}

/// The digest of a sealed file, SHA3-256.
type SealedDigest = [u8; 32];

/// Loads files of keys, and tracks the sealed ones that are open. `Debug` prints no secret.
pub struct Unlocker {
    /// The configured way to open sealed files; with `None` no file is opened.
    unlock: Mutex<Option<Unlock>>,
    prompt: Mutex<Option<Prompt>>,
    /// A passphrase that was given or typed.
    passphrase: Mutex<Option<Passphrase>>,
    /// Keys that are in use, by the digest of their sealed file.
    opened: Mutex<Vec<(SealedDigest, Weak<ServiceKeys>)>>,
    /// Decrypted contents from another process, by the digest of the sealed file.
    inherited: Mutex<BTreeMap<SealedDigest, SecretSlice>>,
    /// Mappings that keep the in-memory files of [`Unlocker::hand_over`] out of swap, each with the
    /// time at which it may be dropped.
    handed_over: Mutex<Vec<(Instant, Mapping)>>,
    /// Whether the operator has locked the sealed keys.
    is_locked: AtomicBool,
    /// The keys that the program has provided for the start, by the path of their placeholder.
    provided: Mutex<BTreeMap<PathBuf, Arc<ServiceKeys>>>,
    /// The addresses whose master key comes from a program's memory.
    memory_only: Mutex<HashSet<OnionAddress>>,
    /// Set once the process has started. Until then, no file is refused for lack of memory.
    room_check: Mutex<Option<Arc<RoomCheck>>>,
}

impl KeySource {
    /// The file.
    pub fn path(&self) -> &Path {
        match self {
            KeySource::Master(path) | KeySource::Credentials(path, _) => path,
        }
    }

    /// Returns the file's maximum size, sealed or not.
    fn bytes_max(&self) -> usize {
        match self {
            KeySource::Master(_) => KEY_FILE_BYTES_MAX,
            KeySource::Credentials(..) => CREDENTIALS_FILE_BYTES_MAX,
        }
    }

    fn parse(
        &self,
        bytes: Zeroizing<Vec<u8>>,
        file_protection: FileProtection,
    ) -> Result<ServiceKeys, KeyError> {
        Ok(match self {
            KeySource::Master(path) => MasterKey::parse(path, &bytes, file_protection)?.0.into(),
            KeySource::Credentials(path, warn_before) => {
                let credentials = Credentials::parse(path, bytes, file_protection)?;
                ServiceKeys::Credentials(credentials.with_warning(*warn_before))
            }
        })
    }
}

impl Found {
    /// Returns how the key file is protected on disk.
    pub fn file_protection(&self) -> Option<FileProtection> {
        match self {
            Found::Keys(keys) => keys.file_protection(),
            Found::Sealed(file_protection) => Some(*file_protection),
        }
    }
}

impl Unlocker {
    /// Create an unlocker that opens sealed files as `unlock` specifies.
    pub fn new(unlock: Unlock) -> Unlocker {
        Unlocker {
            unlock: Mutex::new(Some(unlock)),
            prompt: Mutex::default(),
            passphrase: Mutex::default(),
            opened: Mutex::default(),
            inherited: Mutex::default(),
            handed_over: Mutex::default(),
            is_locked: AtomicBool::new(false),
            provided: Mutex::default(),
            memory_only: Mutex::default(),
            room_check: Mutex::default(),
        }
    }

    /// Create an unlocker that opens nothing: a sealed file is [`Found::Sealed`].
    pub fn closed() -> Unlocker {
        Unlocker { unlock: Mutex::new(None), ..Unlocker::new(Unlock::Prompt) }
    }

    /// Whether the configuration opens sealed files at a start without the operator.
    pub fn is_unattended(&self) -> bool {
        match &*self.unlock.lock() {
            Some(Unlock::File(file) | Unlock::Identity(file)) => file.exists(),
            Some(Unlock::Credential(_)) => true,
            Some(Unlock::Wait | Unlock::Prompt) | None => false,
        }
    }

    /// Set the function that asks the operator for a passphrase.
    #[must_use]
    pub fn with_prompt(self, prompt: Prompt) -> Unlocker {
        *self.prompt.lock() = Some(prompt);
        self
    }

    /// Set a passphrase for every sealed file.
    #[must_use]
    pub fn with_passphrase(self, passphrase: Passphrase) -> Unlocker {
        *self.passphrase.lock() = Some(passphrase);
        self
    }

    /// Has `check` approve the work factor of each file before a passphrase is tried on it.
    #[must_use]
    pub fn with_room_check(
        self,
        check: impl Fn(u8) -> Result<(), NoRoom> + Send + Sync + 'static,
    ) -> Unlocker {
        *self.room_check.lock() = Some(Arc::new(check));
        self
    }

    /// Add the decrypted contents that another process has written to `fd` with
    /// [`Unlocker::hand_over`].
    ///
    /// # Errors
    /// An I/O error, or `InvalidData` if the contents are malformed.
    pub fn with_inherited(self, fd: OwnedFd) -> std::io::Result<Unlocker> {
        let bytes = memory::read_shared(&fd)?;
        let mut rest = &bytes[..];
        // Each entry has the sealed file's digest, the length of the contents, and the contents.
        while !rest.is_empty() {
            let entry = rest.split_first_chunk::<32>().and_then(|(digest, after)| {
                let (length, after) = after.split_first_chunk::<4>()?;
                let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
                let (contents, after) = after.split_at_checked(length)?;
                Some((*digest, contents, after))
            });
            let (digest, contents, after) = entry.ok_or(std::io::ErrorKind::InvalidData)?;
            // If a digest occurs twice, its first entry is the newer one.
            self.inherited.lock().entry(digest).or_insert(SecretSlice::copied_from(contents));
            rest = after;
        }
        Ok(self)
    }

    /// Replace the configured way to open sealed files, after `[vault] unlock` has changed.
    pub fn follow(&self, unlock: &Unlock) {
        *self.unlock.lock() = Some(unlock.clone());
    }

    /// Wipe the passphrase and the inherited contents, and stop prompting. Call once all files are
    /// read.
    pub fn forget(&self) {
        *self.passphrase.lock() = None;
        *self.prompt.lock() = None;
        self.inherited.lock().clear();
        self.provided.lock().clear();
    }

    /// Lock the keys: refuse to open any sealed file until [`Unlocker::unlock`] succeeds. The
    /// caller must drop the keys that are already open.
    pub fn lock(&self) {
        self.forget();
        self.handed_over.lock().clear();
        self.is_locked.store(true, Ordering::Relaxed);
    }

    /// Whether the operator has locked the keys, and not opened them since.
    pub fn is_locked(&self) -> bool {
        self.is_locked.load(Ordering::Relaxed)
    }

    /// Open `source` with `passphrase`. If `passphrase` is `None`, open it in the configured way.
    /// Success ends the operator's lock, so that other sealed files can be opened too.
    ///
    /// # Errors
    /// As [`Unlocker::load`]; locked keys then stay locked.
    pub fn unlock(
        &self,
        source: &KeySource,
        passphrase: Option<Passphrase>,
    ) -> Result<Found, KeyError> {
        let was_locked = self.is_locked.swap(false, Ordering::Relaxed);
        *self.passphrase.lock() = passphrase;
        let found = self.load(source);
        *self.passphrase.lock() = None;
        if !matches!(found, Ok(Found::Keys(_))) {
            self.is_locked.store(was_locked, Ordering::Relaxed);
        }
        found
    }

    /// Returns the passphrase that was given or is configured, if it opens the sealed file at
    /// `path`. Never prompts.
    pub fn passphrase_of(&self, path: &Path) -> Option<Passphrase> {
        let given = self.passphrase.lock().clone();
        let passphrase = given.or_else(|| {
            let unlock = self.unlock.lock().clone()?;
            match opener(&unlock, path) {
                Ok(Some(Opener::Passphrase(passphrase))) => Some(passphrase),
                _ => None,
            }
        })?;
        let (sealed, _) = file::read(path, CREDENTIALS_FILE_BYTES_MAX).ok()?;
        self.check_room(path, &sealed).ok()?;
        Opener::Passphrase(passphrase.clone()).open(&sealed).is_ok().then_some(passphrase)
    }

    /// Whether this unlocker has opened `keys` from a sealed file.
    pub fn has_opened(&self, keys: &Arc<ServiceKeys>) -> bool {
        let is_same = |entry: &Weak<ServiceKeys>| std::ptr::eq(entry.as_ptr(), Arc::as_ptr(keys));
        self.opened.lock().iter().any(|(_, entry)| is_same(entry))
    }

    /// Returns a file descriptor with the contents of all open sealed files, for another process;
    /// `None` if no sealed file is open. Any process with the descriptor can read the contents.
    ///
    /// # Errors
    /// The error of the system call that has failed.
    pub fn hand_over(&self) -> std::io::Result<Option<OwnedFd>> {
        let entries = self.opened.lock().clone();
        let open = entries.iter().filter_map(|(digest, keys)| Some((digest, keys.upgrade()?)));
        let contents: Vec<_> =
            open.filter_map(|(digest, keys)| Some((digest, keys.contents()?))).collect();
        if contents.is_empty() {
            return Ok(None);
        }
        let length = contents.iter().map(|(_, contents)| 32 + 4 + contents.len()).sum();
        let mut bytes = SecretSlice::zeroed(length);
        let mut rest = &mut bytes[..];
        for (digest, contents) in contents {
            let length = u32::try_from(contents.len()).map_err(std::io::Error::other)?;
            for part in [&digest[..], &length.to_be_bytes(), &contents] {
                rest.write_all(part)?;
            }
        }
        let (file, mapping) = memory::share(&bytes)?;
        let until = clock::now() + Duration::from_secs(SHARED_SECONDS_MAX);
        self.handed_over.lock().extend(mapping.map(|mapping| (until, mapping)));
        Ok(Some(file))
    }

    /// Unmap the in-memory files of [`Unlocker::hand_over`] whose time is up. The other process
    /// should have read them by now.
    pub fn expire_handed_over(&self, now: Instant) {
        self.handed_over.lock().retain(|(until, _)| now < *until);
    }

    /// Load the keys in a file.
    ///
    /// # Errors
    /// [`KeyError`]; if [`KeyError::is_locked`] is true, the file was read but could not be
    /// decrypted.
    pub fn load(&self, source: &KeySource) -> Result<Found, KeyError> {
        let path = source.path();
        if let Some(keys) = self.provided_keys(path)? {
            return Ok(Found::Keys(keys));
        }
        let (bytes, file_protection) =
            file::read(path, source.bytes_max()).map_err(|error| match (error, source) {
                (KeyError::Missing { path, .. }, KeySource::Credentials(..)) => {
                    KeyError::NoCredentials { path }
                }
                (error, _) => error,
            })?;
        if !is_sealed(&bytes) {
            return Ok(Found::Keys(Arc::new(source.parse(bytes, file_protection)?)));
        }
        self.memory_only.lock().extend(memory_keys::address_in(&bytes));
        let digest: SealedDigest = Sha3_256::digest(&*bytes).into();
        let entry = self.opened.lock().iter().find(|(stored, _)| *stored == digest).cloned();
        let open_keys = entry.and_then(|(_, keys)| keys.upgrade());
        // Once the operator has locked the keys, do not reuse them: another component may still
        // hold them, but is about to drop them.
        if let Some(keys) = open_keys.filter(|_| !self.is_locked()) {
            return Ok(Found::Keys(keys));
        }
        let inherited =
            self.inherited.lock().get(&digest).map(|contents| Zeroizing::new(contents.to_vec()));
        let bytes = match inherited {
            Some(contents) => contents,
            None => match self.open(path, &bytes)? {
                Some(bytes) => bytes,
                None => return Ok(Found::Sealed(file_protection)),
            },
        };
        let keys = Arc::new(source.parse(bytes, file_protection)?);
        self.note_opened(digest, &keys);
        Ok(Found::Keys(keys))
    }

    /// Record that `keys` come from the sealed file with this digest.
    fn note_opened(&self, digest: SealedDigest, keys: &Arc<ServiceKeys>) {
        let mut opened = self.opened.lock();
        opened.retain(|(_, keys)| keys.strong_count() > 0);
        // Insert at the front, so that a search finds the newest entry. A digest can occur twice:
        // when credentials that are kept in memory only are renewed, their placeholder file stays
        // the same.
        opened.insert(0, (digest, Arc::downgrade(keys)));
    }

    /// Read a file, and decrypt it if it is sealed.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn read(
        &self,
        path: &Path,
        bytes_max: usize,
    ) -> Result<(Zeroizing<Vec<u8>>, FileProtection), KeyError> {
        let (bytes, file_protection) = file::read(path, bytes_max)?;
        Ok((self.decrypt(path, bytes)?, file_protection))
    }

    /// Decrypt `bytes`, the contents of `path`, if they are sealed.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn decrypt(
        &self,
        path: &Path,
        bytes: Zeroizing<Vec<u8>>,
    ) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        if !is_sealed(&bytes) {
            return Ok(bytes);
        }
        let source = SealedError::NoTerminal;
        let not_opened = || KeyError::Sealed { path: path.to_owned(), source };
        self.open(path, &bytes)?.ok_or_else(not_opened)
    }

    /// Open a sealed file; `None` if opening is disabled or locked, or the operator cannot be
    /// asked.
    fn open(&self, path: &Path, sealed: &[u8]) -> Result<Option<Zeroizing<Vec<u8>>>, KeyError> {
        let failed = |source| KeyError::Sealed { path: path.to_owned(), source };
        sealed_version(sealed).map_or(Ok(()), file_version::check).map_err(|error| {
            KeyError::io("read", path, error, "run that RustBalance, or seal the key with this one")
        })?;
        let Some(unlock) = self.unlock.lock().clone() else { return Ok(None) };
        if self.is_locked() || is_placeholder(sealed) {
            return Ok(None);
        }
        let remembered = self.passphrase.lock().clone();
        if let Some(passphrase) = remembered {
            self.check_room(path, sealed)?;
            match Opener::Passphrase(passphrase).open(sealed) {
                // The passphrase may belong to another service's key, so go on to ask for this
                // file's passphrase.
                Err(SealedError::Wrong) if self.prompt.lock().is_some() => {}
                opened => return opened.map(Some).map_err(failed),
            }
        }
        match opener(&unlock, path)? {
            Some(opener) => {
                self.check_room(path, sealed)?;
                opener.open(sealed).map(Some).map_err(failed)
            }
            None if unlock == Unlock::Wait => Ok(None),
            None => match self.ask(path, sealed) {
                Err(SealedError::NoTerminal) => Ok(None),
                opened => opened.map(Some).map_err(failed),
            },
        }
    }

    /// Fails if opening `sealed` could get a process killed that serves clients.
    fn check_room(&self, path: &Path, sealed: &[u8]) -> Result<(), KeyError> {
        let Some(check) = self.room_check.lock().clone() else { return Ok(()) };
        work_factor(sealed).map_or(Ok(()), &*check).map_err(|error| {
            let fix = "free that much, or restart: a process without clients tries in any case";
            KeyError::io("open it", path, std::io::Error::other(error), fix)
        })
    }

    /// Ask the operator for the passphrase and decrypt `sealed` with it. After a wrong passphrase,
    /// ask again, up to [`PASSPHRASE_TRIES_MAX`] times in all.
    fn ask(&self, path: &Path, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealedError> {
        let prompt = self.prompt.lock().ok_or(SealedError::NoTerminal)?;
        for _ in 0..PASSPHRASE_TRIES_MAX {
            let passphrase = prompt(path)?;
            match Opener::Passphrase(passphrase.clone()).open(sealed) {
                Err(SealedError::Wrong) => {}
                opened => {
                    *self.passphrase.lock() = Some(passphrase);
                    return opened;
                }
            }
        }
        Err(SealedError::Wrong)
    }
}

/// Read the passphrase or the identities from the file that `unlock` names; `None` if it names no
/// file. `sealed` is the path of the file to be decrypted, for error messages.
///
/// # Errors
/// [`KeyError`].
pub fn opener(unlock: &Unlock, sealed: &Path) -> Result<Option<Opener>, KeyError> {
    let failed = |source| KeyError::Sealed { path: sealed.to_owned(), source };
    let read = |file: &Path| match file::read(file, KEY_FILE_BYTES_MAX) {
        Err(KeyError::Missing { .. }) => {
            let source = std::io::Error::other(format!("there is no file {}", file.display()));
            let fix = "correct `unlock` in [vault], or put that file back";
            Err(KeyError::io("open it", sealed, source, fix))
        }
        read => read.map(|(bytes, _)| bytes),
    };
    let opener = match unlock {
        Unlock::Wait | Unlock::Prompt => return Ok(None),
        Unlock::File(file) => Passphrase::from_bytes(&read(file)?).map(Opener::Passphrase),
        Unlock::Identity(file) => Opener::identities(&read(file)?),
        Unlock::Credential(name) => {
            let directory = std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from);
            let directory = directory.ok_or_else(|| failed(SealedError::NoCredential))?;
            Opener::from_bytes(&read(&directory.join(name))?)
        }
    };
    opener.map(Some).map_err(failed)
}

/// Whether a file is a placeholder for keys that are kept in memory only.
pub fn is_in_memory(path: &Path) -> bool {
    file::read(path, KEY_FILE_BYTES_MAX).is_ok_and(|(bytes, _)| is_placeholder(&bytes))
}

/// Whether a file is sealed with a passphrase, and not to recipients.
pub fn has_passphrase(path: &Path) -> bool {
    file::read(path, CREDENTIALS_FILE_BYTES_MAX)
        .is_ok_and(|(bytes, _)| is_sealed(&bytes) && work_factor(&bytes).is_some())
}

impl fmt::Debug for Unlocker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Unlocker({:?})", self.unlock.lock())
    }
}
