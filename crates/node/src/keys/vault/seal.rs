//! `vault seal`: replaces the plain key files of the running services with sealed (encrypted) ones
//! of the same name, so that the configuration stays as it is. The keys stay open.
//!
//! The sealed file is written as `PATH.sealing`, opened again, and compared with the keys in use.
//! One rename then replaces the plain file. So `PATH` has a usable key whenever the process dies.

use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustbalance_admin::{AdminError, AdminErrorKind, SealAnswer};
use rustbalance_types::{no_follow, shell, whole_file};
use rustbalance_vault::error::SealedError;
use rustbalance_vault::limits::SCRYPT_LOG_NEW;
use rustbalance_vault::scrypt_memory::{self, NoRoom};
use rustbalance_vault::sealed::{self, Passphrase, SealTo};
use rustbalance_vault::unlock::{Found, KeySource, has_passphrase};
use rustbalance_vault::{FileProtection, KeyError, ServiceKeys, file};

use super::{Vault, save_address};
use crate::change_lock::ChangeError;
use crate::limits::CREDENTIALS_FILE_BYTES_MAX;
use crate::memory::free::free_bytes;
use crate::run_command::ChangeKind;
use crate::services::registry::ServiceShared;

/// Why a service's key file was not sealed.
#[derive(Debug, thiserror::Error)]
enum SealError {
    #[error(
        "{path} is {what}; make a sealed copy with `rustbalance key seal`, and name that copy in \
         the configuration"
    )]
    Foreign { path: PathBuf, what: &'static str },
    #[error(
        "cannot write {path}: {source}; repeat the command when the service can write there, or \
         make a sealed copy with `rustbalance key seal`"
    )]
    Write { path: PathBuf, source: io::Error },
    #[error("the next start could not open it as [vault] unlock says: {0}")]
    OtherUnlock(#[source] KeyError),
    #[error("{0}; free that much, which each start will need too, and try again")]
    NoRoom(#[from] NoRoom),
    #[error("its file does not have the keys that are in use; reload, and try again")]
    Changed,
    #[error("other keys are locked; run `rustbalance vault unlock` first")]
    Locked,
    #[error("an upgrade is under way; try again when the old process has ended")]
    Upgrading,
    #[error(transparent)]
    NotNow(#[from] ChangeError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Encryption(#[from] SealedError),
}

/// A service whose key file is plain, and may be replaced.
struct PlainKey {
    service: Arc<ServiceShared>,
    source: KeySource,
    /// Whether the keys are credentials that another node sends again after a restart. They need no
    /// file, and so no passphrase.
    is_resent: bool,
}

impl Vault {
    /// Seal the plain keys of all configured services. Takes two seconds for each service, so never
    /// call it on a core that serves.
    ///
    /// # Errors
    /// If some keys have a passphrase already, and `passphrase` opens none of their files.
    pub fn seal(&self, passphrase: Option<&Passphrase>) -> Result<SealAnswer, AdminError> {
        let mut answer = SealAnswer::default();
        let failure = |name: &str, error| format!("service {name:?} is NOT SEALED: {error}");
        let mut plain = Vec::new();
        for service in self.registry.configured() {
            match self.plain_key(&service) {
                Ok(key) => plain.extend(key),
                Err(error) => answer.failures.push(failure(service.name(), error)),
            }
        }
        let needs_passphrase = plain.iter().any(|key| !key.is_resent);
        if passphrase.is_none() && needs_passphrase {
            answer.wants_passphrase = true;
            return Ok(answer);
        }
        let needed = passphrase.filter(|_| needs_passphrase);
        let to = needed.map(|passphrase| self.seal_to(passphrase)).transpose()?;
        for key in &plain {
            let sealing = needed.zip(to.as_ref()).filter(|_| !key.is_resent);
            if let Err(error) = self.seal_key(key, sealing, &mut answer) {
                answer.failures.push(failure(key.service.name(), error));
            }
        }
        for service in self.registry.configured().iter().filter(|shared| self.is_sealed(shared)) {
            answer.failures.extend(self.plain_files(service).iter().map(|path| {
                let path = shell::path(path);
                format!("{path} still has plain keys; back it up, and run `shred -u {path}`")
            }));
        }
        if answer.failures.is_empty() {
            answer.failures = self.unused_plain_keys();
        }
        if answer.sealed.is_empty() && answer.failures.is_empty() {
            self.confirm_sealed(passphrase, &mut answer)?;
        }
        let peers = self.observer.get().map(|observer| observer.nodes_with_plain_keys());
        answer.warnings.extend(peers.into_iter().flatten().map(|node| {
            format!("node {node:?} may still have plain keys: run `rustbalance vault seal` there")
        }));
        Ok(answer)
    }

    /// Checks that `passphrase` is that of a key that is sealed already, if there is one. One
    /// `vault unlock` then opens all keys.
    fn seal_to(&self, passphrase: &Passphrase) -> Result<SealTo, AdminError> {
        let sources = self.sources.lock().clone();
        let sealed = sources.into_iter().filter(|(_, source)| has_passphrase(source.path()));
        let sealed: Vec<String> = sealed.map(|(name, _)| name).collect();
        if sealed.is_empty() {
            return Ok(SealTo::Passphrase(passphrase.clone()));
        }
        self.check_passphrase(&sealed, passphrase).map_err(|error| {
            let text = format!("nothing was sealed: give the other keys' passphrase ({error})");
            AdminError::new(AdminErrorKind::Key, text)
        })?;
        Ok(SealTo::ExistingPassphrase(passphrase.clone()))
    }

    /// Answers a repeated command. That succeeds only with the passphrase that the files have.
    fn confirm_sealed(
        &self,
        passphrase: Option<&Passphrase>,
        answer: &mut SealAnswer,
    ) -> Result<(), AdminError> {
        let with_file = self.services_with_sealed_file();
        match passphrase {
            _ if with_file.is_empty() => {}
            None => answer.wants_passphrase = true,
            Some(passphrase) => self.check_passphrase(&with_file, passphrase).map_err(|error| {
                let text =
                    format!("nothing is left to seal, and no passphrase was changed: {error}");
                AdminError::new(AdminErrorKind::Key, text)
            })?,
        }
        answer.warnings.push("no service has a plain key file; nothing was changed".to_owned());
        Ok(())
    }

    /// Checks that a service's key file may be replaced. Returns `None` if it is sealed already.
    fn plain_key(&self, service: &Arc<ServiceShared>) -> Result<Option<PlainKey>, SealError> {
        let source = self.source(service.name()).filter(|_| !self.is_sealed(service));
        let Some(source) = source else { return Ok(None) };
        let path = source.path();
        let foreign = |what| Err(SealError::Foreign { path: path.to_owned(), what });
        if file::read(path, CREDENTIALS_FILE_BYTES_MAX)?.1 != FileProtection::Permissions {
            return foreign("a mounted secret");
        }
        if path.ends_with("hs_ed25519_secret_key") {
            return foreign("tor's own file, which tor could no longer read");
        }
        if path.symlink_metadata().is_ok_and(|file| file.is_symlink() || file.nlink() > 1) {
            return foreign("a link, so the key would stay plain under its other name");
        }
        let is_resent = matches!(source, KeySource::Credentials(..))
            && self.observer.get().is_some_and(|observer| observer.resends_keys(service));
        Ok(Some(PlainKey { service: Arc::clone(service), source, is_resent }))
    }

    /// Replaces one key file, and adds the outcome to `answer`. Without a passphrase, the new
    /// file is the placeholder for credentials that are in memory only.
    fn seal_key(
        &self,
        key: &PlainKey,
        sealing: Option<(&Passphrase, &SealTo)>,
        answer: &mut SealAnswer,
    ) -> Result<(), SealError> {
        let PlainKey { service, source, .. } = key;
        let name = service.name();
        let path = source.path();
        let _change_guard = self.change_lock.begin()?;
        let mut locks = self.lock_count();
        if !self.change_lock.allows(ChangeKind::KeyLock) {
            return Err(SealError::Upgrading);
        }
        // Opening the new file would end the operator's lock for all files.
        if self.has_locked_file() {
            return Err(SealError::Locked);
        }
        if self.source(name).as_ref() != Some(source) || self.is_sealed(service) {
            return Err(SealError::Changed);
        }
        let new_path = path.with_added_extension("sealing");
        let plain_file = no_follow::options().write(true).open(path);
        let replaced = self.write_and_open(key, &new_path, sealing).and_then(|keys| {
            write(&file::sealed_address_file(path), format!("{}\n", service.onion).as_bytes())?;
            std::fs::rename(&new_path, path).map_err(cannot_write(path))?;
            Ok(keys)
        });
        // The first error is the one to report.
        let keys = replaced.inspect_err(|_| drop(std::fs::remove_file(&new_path)))?;
        // A reload or an upgrade that has read the plain file must not go on with it.
        *locks += 1;
        for generation in self.registry.generations(&service.onion) {
            generation.set_keys(Arc::clone(&keys));
        }
        save_address(self.state_dir(), name, path, keys.onion_address());
        // Wake `renewal`, which stores credentials only for sealed keys.
        self.stored_periods.send_modify(|_| ());
        tracing::info!(service = name, "the operator has sealed its keys");
        answer.sealed.push(match sealing {
            Some(_) => format!("{name}: sealed in {}, and open", path.display()),
            None => format!("{name}: the credentials are in memory only"),
        });
        // Until the rename is on the disk, a power cut could bring the overwritten file back.
        whole_file::sync_name(path).map_err(cannot_write(path))?;
        if let Err(error) = plain_file.and_then(overwrite) {
            let text = format!("the plain file of {name:?} is gone, but not overwritten: {error}");
            answer.warnings.push(text);
        }
        Ok(())
    }

    /// Writes the new file to `path`, and returns the keys as they were opened from it.
    fn write_and_open(
        &self,
        key: &PlainKey,
        path: &Path,
        sealing: Option<(&Passphrase, &SealTo)>,
    ) -> Result<Arc<ServiceKeys>, SealError> {
        let (plain, _) = file::read(key.source.path(), CREDENTIALS_FILE_BYTES_MAX)?;
        let source = match key.source {
            KeySource::Master(_) => KeySource::Master(path.to_owned()),
            KeySource::Credentials(_, warning) => KeySource::Credentials(path.to_owned(), warning),
        };
        let found = match sealing {
            Some((passphrase, to)) => {
                scrypt_memory::check_room(SCRYPT_LOG_NEW, free_bytes)?;
                write(path, &sealed::seal(&plain, to)?)?;
                // Open it as a start would. `NoTerminal`: that start waits for `vault unlock`.
                match self.unlocker.read(path, CREDENTIALS_FILE_BYTES_MAX) {
                    Ok(_) | Err(KeyError::Sealed { source: SealedError::NoTerminal, .. }) => {}
                    Err(error) => return Err(SealError::OtherUnlock(error)),
                }
                self.unlocker.unlock(&source, Some(passphrase.clone()))?
            }
            #[cfg(feature = "cluster")]
            None => {
                write(path, &rustbalance_vault::unlock::cluster_keys::in_memory_file())?;
                Found::Keys(self.unlocker.adopt(&source, plain)?)
            }
            #[cfg(not(feature = "cluster"))]
            None => return Err(SealedError::NoPassphrase.into()),
        };
        match found {
            Found::Keys(keys) if keys.is_same(&key.service.keys.borrow()) => Ok(keys),
            _ => Err(SealError::Changed),
        }
    }
}

fn cannot_write(path: &Path) -> impl FnOnce(io::Error) -> SealError {
    move |source| SealError::Write { path: path.to_owned(), source }
}

/// Writes a file, and syncs it and its name.
fn write(path: &Path, contents: &[u8]) -> Result<(), SealError> {
    whole_file::replace(path, contents).map_err(cannot_write(path))
}

/// Fills an open file with zeros.
fn overwrite(mut file: std::fs::File) -> io::Result<()> {
    io::copy(&mut io::repeat(0).take(file.metadata()?.len()), &mut file)?;
    file.sync_all()
}
