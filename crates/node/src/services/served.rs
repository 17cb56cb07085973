//! Remembers how each address was served, so that no start, reload or upgrade replaces it, or drops
//! one of its protections, by mistake. One start without a protection can do harm for good.
//!
//! | module | job |
//! |---|---|
//! | this file | the [`AddressRecord`], and what a service adds to it before its first client |
//! | [`protections`] | compares a service's protections with its record |
//! | [`files`] | finds an address's files, whatever its service is called now |
//! | [`stored`] | the format of `served.json` |
//!
//! `preflight::compare` judges a whole configuration, and the `recorder` keeps the records of the
//! running services up to date. A service that is added at run time is only compared.

pub(crate) mod files;
pub(crate) mod protections;
mod stored;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rustbalance_config::{LinkRoute, ServiceConfig};
use rustbalance_proxy::status::TakenOutBackend;
use rustbalance_types::sync::Mutex;
use serde::{Deserialize, Serialize};

use self::files::FileGroup;

/// The warning for an anonymous service whose address was once served in single onion mode.
const REVEALED: &str = "not anonymous: this address was served in single onion mode, so its \
                        location may be known for good; only a new key hides it";

/// Held while a thread reads, changes and writes `served.json`.
pub(crate) static WRITING: Mutex<()> = Mutex::new(());

/// How an address was served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ServedMode {
    /// Through guards, which hide the location.
    #[default]
    Anonymous,
    /// Over direct connections to relays, which reveal the location.
    SingleOnion,
}

/// Everything that the state directory knows of one address.
///
/// `private` and `route` never fall, and the configuration has to give them up at every start. So
/// a reload or an upgrade that fails after it has written the record has lost no protection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AddressRecord {
    mode: ServedMode,
    /// Whether it was served anonymously after single onion mode.
    is_revealed: bool,
    /// If it has had authorized clients, the stem of their list's file.
    private: Option<String>,
    /// The route of its links that has hidden the machine best.
    route: LinkRoute,
    /// The stem of its publisher's [`files`]. A release up to 0.6.0 named them after the service.
    pub(crate) stem: Option<String>,
    /// `None` if only a release up to 0.6.0 has served it.
    pub(crate) last: Option<LastServed>,
}

/// The service that has served an address last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LastServed {
    /// `None` once the service of this name has another address.
    pub(crate) name: Option<String>,
    /// The file of its keys; relative if that is in the state directory, which may move.
    pub(crate) key_file: PathBuf,
    /// Whether that file has credentials.
    pub(crate) has_credentials: bool,
    /// Whether that file was sealed.
    pub(crate) is_sealed: bool,
    /// Whether the process was a node of a cluster.
    pub(crate) is_node: bool,
    /// Whether the operator has not removed the service since.
    pub(crate) is_configured: bool,
    pub(crate) taken_out: Vec<TakenOutBackend>,
}

/// The records of all addresses that a state directory has served. No address ever leaves them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServedAddresses {
    /// Whether `records` may be incomplete: the state directory was in use without them.
    has_unknown: bool,
    pub(crate) records: BTreeMap<String, AddressRecord>,
}

/// The parts of an address's record that a service needs when it begins.
#[derive(Default)]
pub(crate) struct Inherited {
    pub(crate) stems: FileStems,
    /// The backends that the operator has taken out.
    pub(crate) taken_out: Vec<TakenOutBackend>,
    /// A warning for the status, if an earlier start may have revealed the address's location.
    pub(crate) warning: Option<&'static str>,
}

/// The stems of an address's [`files`].
#[derive(Clone, Debug, Default)]
pub(crate) struct FileStems {
    pub(crate) clients: String,
    pub(crate) publisher: String,
}

impl ServedAddresses {
    /// Returns the stems of the address `onion`, which the service `name` serves.
    pub(crate) fn stems(&self, state_dir: &Path, name: &str, onion: &str) -> FileStems {
        FileStems {
            clients: self.stem(FileGroup::Clients, state_dir, name, onion),
            publisher: self.stem(FileGroup::Publisher, state_dir, name, onion),
        }
    }

    /// Adds the protections of `service` to the record of its address.
    pub(crate) fn protect(
        &mut self,
        service: &ServiceConfig,
        onion: &str,
        stems: FileStems,
    ) -> &mut AddressRecord {
        let mode = match service.settings.single_onion {
            Some(_) => ServedMode::SingleOnion,
            None => ServedMode::Anonymous,
        };
        let new = || AddressRecord { mode, ..AddressRecord::default() };
        let record = self.records.entry(onion.to_owned()).or_insert_with(new);
        if service.settings.clients_directory.is_some() {
            record.private.get_or_insert(stems.clients);
        }
        record.is_revealed |= record.mode == ServedMode::SingleOnion && record.mode != mode;
        record.mode = mode;
        record.route = record.route.max(service.link_route);
        record.stem.get_or_insert(stems.publisher);
        record
    }

    fn warning(&self, service: &ServiceConfig, onion: &str) -> Option<&'static str> {
        let record = self.records.get(onion)?;
        let is_revealed = record.is_revealed || record.mode == ServedMode::SingleOnion;
        (is_revealed && service.settings.single_onion.is_none()).then_some(REVEALED)
    }
}

/// Records the protections with which a configured service is about to serve its address. If that
/// write fails, the `recorder` repeats it.
///
/// # Errors
/// Fails if the address would lose a protection. That comparison is repeated here, because a key
/// may come from another node, after the checks of a start.
pub(crate) fn begin(
    state_dir: &Path,
    service: &ServiceConfig,
    onion: &str,
) -> Result<Inherited, String> {
    let _one_at_a_time = WRITING.lock();
    let served = ServedAddresses::load(state_dir)?;
    if let Some(text) = protections::refusal(&served, state_dir, service, onion) {
        return Err(text);
    }
    let name = &service.settings.name;
    let stems = served.stems(state_dir, name, onion);
    let mut protected = served.clone();
    protected.protect(service, onion, stems.clone());
    if protected != served
        && let Err(error) = protected.store(state_dir)
    {
        tracing::warn!("{error}");
    }
    let warning = served.warning(service, onion);
    if let Some(text) = warning {
        tracing::warn!(service = name, "{text}");
    }
    let last = served.records.get(onion).and_then(|record| record.last.as_ref());
    let taken_out = last.map(|last| last.taken_out.clone()).unwrap_or_default();
    Ok(Inherited { stems, taken_out, warning })
}

/// As [`begin`], for a service that is added at run time. Its address must not reach the disk.
pub(crate) fn begin_added(state_dir: &Path, service: &ServiceConfig, onion: &str) -> Inherited {
    let served = ServedAddresses::load(state_dir).unwrap_or_default();
    let warning = served.warning(service, onion);
    let name = &service.settings.name;
    let stems = FileStems { clients: name.clone(), publisher: name.clone() };
    Inherited { stems, warning, ..Inherited::default() }
}

#[cfg(test)]
mod tests;
