//! Lists the addresses of a backup, each with the state of its master key. Judges by the bytes in
//! the archive, never by the disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rustbalance_config::{FullConfig, ServiceConfig};
use rustbalance_onion::service::clients::ClientList;
use rustbalance_vault::OnionAddress;
use rustbalance_vault::contents::KeyContents;
use rustbalance_vault::file::sealed_address_file;
use serde::{Deserialize, Serialize};

use super::archive::{Archive, SavedFile, SavedUnit, normalize};
use crate::importers::escape::{printable, printable_path};
use crate::output::TextTable;

type SavedFiles = BTreeMap<PathBuf, SavedFile>;

/// An address in a backup.
#[derive(Serialize, Deserialize)]
pub(super) struct ListedAddress {
    /// `None` for a key that no configuration uses.
    pub(super) service: Option<String>,
    /// `None` if no file in the archive tells it.
    onion: Option<String>,
    pub(super) file: PathBuf,
    pub(super) key: SavedKey,
}

/// How much of an address's master key the archive has.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SavedKey {
    Plain,
    Sealed,
    CredentialsOnly,
    MemoryOnly,
    Damaged,
    NoFile,
}

impl ListedAddress {
    /// Whether the archive has the master key.
    pub(super) fn has_key(&self) -> bool {
        matches!(self.key, SavedKey::Plain | SavedKey::Sealed)
    }
}

/// Whether `new` has each master key of `earlier`. Nothing vouches for a sealed key's address, so
/// only its bytes count.
pub(super) fn has_keys_of(new: &Archive, earlier: &Archive) -> bool {
    earlier.manifest.addresses().filter(|old| old.has_key()).all(|old| {
        let bytes = earlier.entries.get(&old.file).map(SavedFile::bytes);
        new.manifest.addresses().any(|listed| match (old.key, listed.key) {
            (SavedKey::Plain, SavedKey::Plain) => listed.onion == old.onion,
            _ => new.entries.get(&listed.file).map(SavedFile::bytes) == bytes,
        })
    })
}

/// Whether `directory` is the client directory of `service`, and has never had a client's file.
pub(super) fn is_unused_client_directory(
    config: &FullConfig,
    service: &ServiceConfig,
    directory: &Path,
    entries: &SavedFiles,
) -> bool {
    if service.settings.clients_directory.as_deref() != Some(directory) {
        return false;
    }
    let state_dir = normalize(&config.state_dir);
    let served = entries.get(&state_dir.join("served.json")).map(SavedFile::bytes);
    let served: serde_json::Value =
        serde_json::from_slice(served.unwrap_or_default()).unwrap_or_default();
    // The list belongs to the address, which may have had another service's name.
    let onion = of_service(config, service, entries).onion.unwrap_or_default();
    let stem = served["private"][onion.as_str()].as_str().unwrap_or(&service.settings.name);
    entries.get(&ClientList::path(&state_dir, stem)).is_none_or(|file| {
        serde_json::from_slice::<ClientList>(file.bytes())
            .is_ok_and(|list| list.check_directory(directory).is_ok())
    })
}

/// Returns the address of each service of `config`.
pub(super) fn of_services(config: &FullConfig, entries: &SavedFiles) -> Vec<ListedAddress> {
    config.services.iter().map(|service| of_service(config, service, entries)).collect()
}

/// Adds the master keys that no service uses, each to the process in whose paths it lies.
pub(super) fn add_other_keys(units: &mut [SavedUnit], entries: &SavedFiles) {
    for file in entries.keys() {
        let is_other = |unit: &SavedUnit| {
            // A node's identity and the keys of C tor's instances have the same formats.
            *file != unit.state_dir.join("node.key")
                && !file.starts_with(unit.state_dir.join("ctor"))
                && unit.addresses.iter().all(|listed| listed.file != *file)
        };
        if !units.iter().all(is_other) {
            continue;
        }
        let onion = address_of(file, entries).map(|onion| onion.to_string());
        let is_periods = file.extension().is_some_and(|extension| extension == "periods");
        let key = match contents(file, entries) {
            Some(KeyContents::Master(_)) => SavedKey::Plain,
            Some(KeyContents::Sealed) if !is_periods => SavedKey::Sealed,
            _ => continue,
        };
        let holds = |unit: &SavedUnit| unit.paths.iter().any(|path| file.starts_with(path));
        let index = units.iter().position(holds).unwrap_or(0);
        if let Some(unit) = units.get_mut(index) {
            unit.addresses.push(ListedAddress { service: None, onion, file: file.clone(), key });
        }
    }
}

/// Formats `addresses` as a table.
pub(super) fn table<'a>(addresses: impl Iterator<Item = &'a ListedAddress>) -> String {
    TextTable::new(addresses)
        .column("service", |listed| printable(listed.service.as_deref().unwrap_or("-")))
        .column("address", |listed| printable(listed.onion.as_deref().unwrap_or("-")))
        .column("master key", |listed| match listed.key {
            SavedKey::Plain => "plain",
            SavedKey::Sealed => "sealed",
            SavedKey::CredentialsOnly => "missing: only credentials",
            SavedKey::MemoryOnly => "missing: only in memory",
            SavedKey::Damaged => "missing: the file is damaged",
            SavedKey::NoFile => "missing: not made yet, gone or left out",
        })
        .column("file", |listed| printable_path(&listed.file))
        .render()
}

fn of_service(config: &FullConfig, service: &ServiceConfig, entries: &SavedFiles) -> ListedAddress {
    let master = normalize(&config.key_file(service));
    let received = normalize(&config.clusters_credentials_file(service));
    let file = match &service.credentials_path {
        Some(path) => normalize(path),
        None if !entries.contains_key(&master) && entries.contains_key(&received) => received,
        None => master.clone(),
    };
    let is_master = service.credentials_path.is_none() && file == master;
    let key = match contents(&file, entries) {
        Some(KeyContents::Master(_)) => SavedKey::Plain,
        Some(KeyContents::Sealed) if is_master => SavedKey::Sealed,
        Some(KeyContents::Sealed | KeyContents::Credentials(_)) => SavedKey::CredentialsOnly,
        Some(KeyContents::Placeholder) => SavedKey::MemoryOnly,
        None if entries.contains_key(&file) => SavedKey::Damaged,
        None => SavedKey::NoFile,
    };
    let name = service.settings.name.clone();
    let stored = normalize(&config.state_dir.join(format!("address-{name}")));
    let onion = address_of(&file, entries).or_else(|| address_in(&stored, entries));
    ListedAddress { service: Some(name), onion: onion.map(|onion| onion.to_string()), file, key }
}

fn contents(file: &Path, entries: &SavedFiles) -> Option<KeyContents> {
    KeyContents::of(entries.get(file)?.bytes())
}

/// Returns the address of a file of keys.
fn address_of(file: &Path, entries: &SavedFiles) -> Option<OnionAddress> {
    match contents(file, entries) {
        Some(KeyContents::Master(onion) | KeyContents::Credentials(onion)) => Some(onion),
        _ => address_in(&sealed_address_file(file), entries),
    }
}

/// Returns the address that is the text of `file`.
fn address_in(file: &Path, entries: &SavedFiles) -> Option<OnionAddress> {
    str::from_utf8(entries.get(file)?.bytes()).ok()?.trim().parse().ok()
}
