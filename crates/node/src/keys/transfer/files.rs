//! Writes the files for keys that another node of the cluster has sent, so that they are no less
//! protected here than there.
//!
//! | [`Storage`] | the file of a master key holds | the file of credentials holds |
//! |---|---|---|
//! | `Plain` | the key | the credentials |
//! | `Sealed` | the sender's sealed file | a placeholder |
//! | `MemoryOnly` | a placeholder with the onion address | the same |
//!
//! The file of a master key is never replaced, and a placeholder never gives way to credentials.

use std::path::Path;
use std::sync::Arc;

use rustbalance_cluster::keys::Handed;
use rustbalance_cluster::protocol::vault::GrantTerms;
use rustbalance_types::whole_file;
use rustbalance_vault::unlock::cluster_keys::in_memory_file;
use rustbalance_vault::unlock::memory_keys::placeholder;
use rustbalance_vault::unlock::{Found, KeySource, Unlocker, is_in_memory};
use rustbalance_vault::{KeyError, KeysKind, OnionAddress, ServiceKeys, file};

use super::error::NotTaken;
use crate::keys::receiving::ReceivingService;
use crate::keys::vault::Vault;

/// How the master key is kept from which the received keys come.
#[derive(Clone, Copy)]
enum Storage<'a> {
    Plain,
    /// The sender's sealed file comes with a master key, but only at a join.
    Sealed(Option<&'a [u8]>),
    /// The key of this address is in a program's memory.
    MemoryOnly(OnionAddress),
}

impl<'a> Storage<'a> {
    fn of(terms: &'a GrantTerms, address: OnionAddress, unlocker: &Unlocker) -> Storage<'a> {
        // The sender may still have a file of a key that this node knows to be a program's.
        if terms.is_memory_only || unlocker.is_memory_only(address) {
            Storage::MemoryOnly(address)
        } else if terms.is_from_sealed {
            Storage::Sealed(terms.sealed_file.as_deref())
        } else {
            Storage::Plain
        }
    }
}

/// Stores the keys of `address` where the next start will find them. `receiver` describes the
/// service, if it has `key = "cluster"`.
///
/// Returns the keys with which to run the service, and a text that says how they are stored.
/// Returns `None` if the service has no file for this kind of keys.
pub(super) fn store(
    vault: &Vault,
    receiver: Option<&ReceivingService>,
    handed: &Handed,
    terms: &GrantTerms,
    address: OnionAddress,
) -> Result<Option<(Arc<ServiceKeys>, String)>, NotTaken> {
    let storage = Storage::of(terms, address, vault.unlocker());
    let Some(source) = find_or_write(vault, receiver, handed, storage)? else { return Ok(None) };
    let path = source.path().to_owned();
    let (keys, is_sealed) = match Unlocker::closed().load(&source)? {
        Found::Keys(keys) if keys.onion_address() == address => (keys, false),
        Found::Keys(_) => return Err(NotTaken::OtherKey(path)),
        // The received keys count as the file's decrypted contents.
        Found::Sealed(_) => (vault.unlocker().adopt(&source, handed.contents.clone())?, true),
    };
    vault.set_source(&handed.service, source, is_sealed.then_some(address));
    Ok(Some((keys, describe(handed.kind, is_sealed, &path))))
}

/// Returns the file that stands for the received keys, and writes it if that is this module's job.
fn find_or_write(
    vault: &Vault,
    receiver: Option<&ReceivingService>,
    handed: &Handed,
    storage: Storage<'_>,
) -> Result<Option<KeySource>, NotTaken> {
    if let Some(own @ KeySource::Master(_)) = vault.existing_source(&handed.service) {
        return Ok((handed.kind == KeysKind::Master).then_some(own));
    }
    let Some(receiver) = receiver else { return Ok(None) };
    Ok(Some(match handed.kind {
        KeysKind::Master => {
            write_master(receiver, &handed.contents, storage)?;
            KeySource::Master(receiver.key_file.clone())
        }
        KeysKind::Credentials => {
            write_credentials(&receiver.credentials_file, &handed.contents, storage)?;
            KeySource::Credentials(receiver.credentials_file.clone(), receiver.warn_before)
        }
    }))
}

/// Writes the file of a master key, unless the file exists.
fn write_master(
    receiver: &ReceivingService,
    key: &[u8],
    storage: Storage<'_>,
) -> Result<(), KeyError> {
    let contents = match storage {
        Storage::Plain => key,
        Storage::Sealed(Some(sealed_file)) => sealed_file,
        Storage::Sealed(None) => return Ok(()),
        Storage::MemoryOnly(address) => &placeholder(address, KeysKind::Master),
    };
    match file::create_new(&receiver.key_file, contents) {
        Ok(()) | Err(KeyError::Exists { .. }) => {}
        Err(error) => return Err(error),
    }
    if !matches!(storage, Storage::Plain) && receiver.credentials_file.exists() {
        file::wipe(&receiver.credentials_file)?;
    }
    Ok(())
}

/// Writes the file of credentials. Wipes plain credentials that a placeholder replaces.
fn write_credentials(
    path: &Path,
    credentials: &[u8],
    storage: Storage<'_>,
) -> Result<(), NotTaken> {
    let has_placeholder = is_in_memory(path);
    let new_placeholder = match storage {
        Storage::Plain | Storage::Sealed(_) if has_placeholder => return Ok(()),
        Storage::Plain => return Ok(whole_file::replace(path, credentials)?),
        Storage::Sealed(_) => in_memory_file(),
        Storage::MemoryOnly(address) => placeholder(address, KeysKind::Credentials),
    };
    if !has_placeholder && path.exists() {
        file::wipe(path)?;
    }
    // A renewal has to succeed on a full disk too.
    let stored = file::read(path, new_placeholder.len());
    if !stored.is_ok_and(|(stored, _)| *stored == new_placeholder) {
        whole_file::replace(path, &new_placeholder)?;
    }
    Ok(())
}

/// Tells the operator how keys of this kind are stored at `path`.
fn describe(kind: KeysKind, is_sealed: bool, path: &Path) -> String {
    let file = path.display();
    match (kind, is_sealed) {
        (KeysKind::Master, true) if is_in_memory(path) => {
            "the master key is in memory only".to_owned()
        }
        (KeysKind::Master, true) => {
            format!("the master key is open in memory, and sealed in {file}")
        }
        (KeysKind::Master, false) => format!(
            "the master key is stored UNSEALED in {file}, as on the other node; `rustbalance \
             vault seal` seals it"
        ),
        (KeysKind::Credentials, true) => "the credentials are in memory only".to_owned(),
        (KeysKind::Credentials, false) => format!("the credentials are stored unsealed in {file}"),
    }
}
