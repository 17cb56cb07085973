//! Writes the files for keys that another node of the cluster has sent. The parent module calls
//! `store` when keys arrive. A *sealed* file is an encrypted file. *Credentials* allow publishing
//! for some time periods without the master key.
//!
//! | keys | on the sending node | this node's file holds |
//! |---|---|---|
//! | master key | sealed | the same sealed file, unless this node already has one |
//! | credentials | derived from a sealed key | a marker that the credentials are in memory only |
//! | either kind | from a program's memory | a placeholder with the onion address |
//! | either kind | not sealed | the keys, unsealed |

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

/// Store received keys where the next start will find them. `handed` is the message with the keys,
/// and `received` is its parsed content. `terms` says whether the sender's key file is sealed, and
/// may hold a copy of that file. `receiver` describes the service, if it has `key = "cluster"`.
///
/// Returns the keys with which to run the service, and a text that says how they are stored.
/// Returns `None` if the service has no file for this kind of keys.
pub(super) fn store(
    vault: &Vault,
    receiver: Option<&ReceivingService>,
    handed: &Handed,
    terms: &GrantTerms,
    received: &ServiceKeys,
) -> Result<Option<(Arc<ServiceKeys>, String)>, NotTaken> {
    let address = received.onion_address();
    // The sender may still have a file of a key that this node knows to be a program's.
    let in_memory = GrantTerms { is_from_sealed: true, is_memory_only: true, ..Default::default() };
    let terms = if vault.unlocker().is_memory_only(address) { &in_memory } else { terms };
    let source = match (handed.kind, receiver, vault.existing_source(&handed.service)) {
        (KeysKind::Master, _, Some(existing @ KeySource::Master(_))) => existing,
        (KeysKind::Master, Some(receiver), _) => store_master(receiver, handed, terms, address)?,
        (KeysKind::Credentials, _, Some(KeySource::Master(_))) | (_, None, _) => return Ok(None),
        (KeysKind::Credentials, Some(receiver), _) => {
            store_credentials(receiver, handed, terms, address)?
        }
    };
    let path = source.path().to_owned();
    // Read the file without decrypting it. If it is sealed, `adopt` takes the received keys as its
    // decrypted contents.
    let (keys, is_sealed) = match Unlocker::closed().load(&source)? {
        Found::Keys(keys) if keys.onion_address() == address => (keys, false),
        Found::Keys(_) => return Err(NotTaken::OtherKey(path)),
        Found::Sealed(_) => (vault.unlocker().adopt(&source, handed.contents.clone())?, true),
    };
    vault.set_source(&handed.service, source, is_sealed.then_some(address));
    let is_placeholder = is_in_memory(&path);
    let path = path.display();
    let how = match (handed.kind, is_sealed) {
        (KeysKind::Master, true) if is_placeholder => "the master key is in memory only".to_owned(),
        (KeysKind::Master, true) => {
            format!("the master key is open in memory, and sealed in {path}")
        }
        (KeysKind::Master, false) => format!(
            "the master key is stored UNSEALED in {path}, as on the other node; `rustbalance \
             vault seal` seals it"
        ),
        (KeysKind::Credentials, true) => "the credentials are in memory only".to_owned(),
        (KeysKind::Credentials, false) => format!("the credentials are stored unsealed in {path}"),
    };
    Ok(Some((keys, how)))
}

/// Write the file of a master key, unless the file exists.
fn store_master(
    receiver: &ReceivingService,
    handed: &Handed,
    terms: &GrantTerms,
    address: OnionAddress,
) -> Result<KeySource, KeyError> {
    let path = receiver.key_file.clone();
    let contents = match &terms.sealed_file {
        _ if terms.is_memory_only => &placeholder(address, KeysKind::Master)[..],
        // The sender's key is sealed, but its file was not sent. The key must not be written
        // unsealed.
        None if terms.is_from_sealed => return Ok(KeySource::Master(path)),
        None => &handed.contents[..],
        Some(sealed) => sealed,
    };
    match file::create_new(&path, contents) {
        Ok(()) | Err(KeyError::Exists { .. }) => {}
        Err(error) => return Err(error),
    }
    if terms.is_from_sealed && receiver.credentials_file.exists() {
        file::wipe(&receiver.credentials_file)?;
    }
    Ok(KeySource::Master(path))
}

/// Write the credentials file. If the file already holds the marker "in memory only", the marker
/// stays, even if the new credentials come from an unsealed key.
fn store_credentials(
    receiver: &ReceivingService,
    handed: &Handed,
    terms: &GrantTerms,
    address: OnionAddress,
) -> Result<KeySource, NotTaken> {
    let path = receiver.credentials_file.clone();
    let has_marker = is_in_memory(&path);
    if terms.is_from_sealed && !has_marker && path.exists() {
        file::wipe(&path)?;
    }
    if terms.is_memory_only {
        let placeholder = placeholder(address, KeysKind::Credentials);
        // A renewal has to succeed on a full disk too.
        if !file::read(&path, placeholder.len()).is_ok_and(|(stored, _)| *stored == placeholder) {
            whole_file::replace(&path, &placeholder)?;
        }
    } else if has_marker {
        // Keep the marker.
    } else if terms.is_from_sealed {
        whole_file::replace(&path, &in_memory_file())?;
    } else {
        whole_file::replace(&path, &handed.contents)?;
    }
    Ok(KeySource::Credentials(path, receiver.warn_before))
}
