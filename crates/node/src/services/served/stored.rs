//! The format of `served.json`. It has only gained members since it was introduced, so an earlier
//! release still finds the protections that it knows. Such a release names an address's files
//! after its service, and drops `services` if it has to write the file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use rustbalance_config::LinkRoute;
use rustbalance_types::file_version;
use serde::{Deserialize, Serialize};

use super::{AddressRecord, LastServed, ServedAddresses, ServedMode};

/// Each member is keyed by address, and holds a part of its [`AddressRecord`].
#[derive(Default, Serialize, Deserialize)]
struct StoredAddresses {
    has_unknown: bool,
    addresses: BTreeMap<String, ServedMode>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    revealed: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    private: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    proxied: BTreeSet<String>,
    #[serde(default)]
    services: BTreeMap<String, StoredService>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredService {
    stem: Option<String>,
    has_source_addresses: bool,
    last: Option<LastServed>,
}

/// The path of `served.json`.
fn path(state_dir: &Path) -> PathBuf {
    state_dir.join("served.json")
}

impl ServedAddresses {
    /// Reads the records of a state directory. The error is a sentence for the operator.
    pub(crate) fn load(state_dir: &Path) -> Result<ServedAddresses, String> {
        let path = path(state_dir);
        if !path.exists() {
            // Revision counters, or a cluster's `published.json`, show that addresses were served
            // from this directory anyway.
            let mut files = std::fs::read_dir(state_dir).into_iter().flatten().flatten();
            let has_unknown = files.any(|entry| {
                let name = entry.file_name().to_string_lossy().into_owned();
                name.starts_with("revisions-") || name == "published.json"
            });
            return Ok(ServedAddresses { has_unknown, ..ServedAddresses::default() });
        }
        file_version::read(&path).and_then(|text| parse(&text)).map_err(|error| {
            format!(
                "cannot read {}: {error}; it has the protections of each address, so put a copy \
                 back, or check the clients, the proxy and the source addresses, and remove it",
                path.display()
            )
        })
    }

    /// Replaces the file. The caller holds [`WRITING`](super::WRITING).
    pub(crate) fn store(&self, state_dir: &Path) -> io::Result<()> {
        let mut stored =
            StoredAddresses { has_unknown: self.has_unknown, ..StoredAddresses::default() };
        for (onion, record) in self.records.clone() {
            let AddressRecord { mode, is_revealed, private, route, stem, last } = record;
            stored.addresses.insert(onion.clone(), mode);
            stored.revealed.extend(is_revealed.then(|| onion.clone()));
            stored.private.extend(private.map(|stem| (onion.clone(), stem)));
            stored.proxied.extend((route == LinkRoute::Proxy).then(|| onion.clone()));
            let has_source_addresses = route == LinkRoute::SourceAddresses;
            stored.services.insert(onion, StoredService { stem, has_source_addresses, last });
        }
        let path = path(state_dir);
        file_version::replace(&path, &serde_json::to_vec(&stored)?).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
        })
    }
}

fn parse(text: &[u8]) -> io::Result<ServedAddresses> {
    let StoredAddresses { has_unknown, addresses, revealed, mut private, proxied, mut services } =
        serde_json::from_slice(text)?;
    let mut records = BTreeMap::new();
    for (onion, mode) in addresses {
        let StoredService { stem, has_source_addresses, last } =
            services.remove(&onion).unwrap_or_default();
        let route = if proxied.contains(&onion) {
            LinkRoute::Proxy
        } else if has_source_addresses {
            LinkRoute::SourceAddresses
        } else {
            LinkRoute::Direct
        };
        let private = private.remove(&onion);
        if stem.iter().chain(&private).any(|stem| stem.contains('/')) {
            return Err(io::Error::other("a file's name has a slash"));
        }
        let is_revealed = revealed.contains(&onion);
        records.insert(onion, AddressRecord { mode, is_revealed, private, route, stem, last });
    }
    Ok(ServedAddresses { has_unknown, records })
}
