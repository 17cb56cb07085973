//! Refuses single onion mode for an address that was served anonymously: one start in that mode
//! would reveal the service's location permanently. For the same reason, warns when an address that
//! was once served in single onion mode is served anonymously.
//!
//! The file `served.json` in the state directory records the mode in which each address was served.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use rustbalance_onion::ServiceSettings;
use rustbalance_onion::publish::revision::revisions_file;
use rustbalance_types::file_version;
use serde::{Deserialize, Serialize};

/// The warning for an anonymous service whose address was once served in single onion mode.
const REVEALED: &str = "not anonymous: this address was served in single onion mode, so its \
                        location may be known for good; only a new key hides it";

/// How an address was served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ServedMode {
    /// Through guards, which hide the location.
    Anonymous,
    /// Over direct connections to relays, which reveal the location.
    SingleOnion,
}

/// The content of `served.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ServedAddresses {
    /// Whether `addresses` may be incomplete: the state directory was in use before this record
    /// existed, or the record was unreadable.
    has_unknown: bool,
    /// How each address was served last.
    addresses: BTreeMap<String, ServedMode>,
    /// The addresses that were served anonymously after single onion mode.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    revealed: BTreeSet<String>,
}

/// The path of `served.json`.
fn record_file(state_dir: &Path) -> PathBuf {
    state_dir.join("served.json")
}

impl ServedAddresses {
    /// Read the record of a state directory. An unreadable record is empty, with `has_unknown` set.
    fn load(state_dir: &Path) -> ServedAddresses {
        let empty_record =
            |has_unknown| ServedAddresses { has_unknown, ..ServedAddresses::default() };
        match file_version::read(&record_file(state_dir)) {
            Ok(text) => serde_json::from_slice(&text).unwrap_or_else(|_| empty_record(true)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // There is no record. Revision counters, or a cluster's `published.json`, show that
                // addresses were served from this directory anyway.
                let mut files = std::fs::read_dir(state_dir).into_iter().flatten().flatten();
                empty_record(files.any(|entry| {
                    let name = entry.file_name().to_string_lossy().into_owned();
                    name.starts_with("revisions-") || name == "published.json"
                }))
            }
            Err(_) => empty_record(true),
        }
    }
}

/// Returns an error message if `settings` ask for single onion mode, but the address `onion` was,
/// or may have been, served anonymously. Addresses in `[single_onion] confirmed` are never refused.
pub fn refusal(state_dir: &Path, settings: &ServiceSettings, onion: &str) -> Option<String> {
    let confirmed = &settings.single_onion.as_ref()?.confirmed;
    if confirmed.iter().any(|address| address.to_string() == onion) {
        return None;
    }
    let served = ServedAddresses::load(state_dir);
    let was = match served.addresses.get(onion) {
        Some(ServedMode::SingleOnion) => return None,
        Some(ServedMode::Anonymous) => "was",
        None if served.has_unknown || revisions_file(state_dir, &settings.name).exists() => {
            "may have been"
        }
        None => return None,
    };
    Some(format!(
        "service {:?} {was} served anonymously from this state directory, and single onion mode \
         would reveal its location for good; use a new key, or add its address to [single_onion] \
         confirmed",
        settings.name
    ))
}

/// Returns the warning that [`begin`] would return, but records nothing.
pub(crate) fn warning(
    state_dir: &Path,
    settings: &ServiceSettings,
    onion: &str,
) -> Option<&'static str> {
    let served = ServedAddresses::load(state_dir);
    let was_single_onion = served.addresses.get(onion) == Some(&ServedMode::SingleOnion);
    let is_revealed = was_single_onion || served.revealed.contains(onion);
    (is_revealed && settings.single_onion.is_none()).then_some(REVEALED)
}

/// Record the mode in which an address is about to be served. If an earlier start may have revealed
/// its location, returns a warning for the service's status.
///
/// # Errors
/// Fails if [`refusal`] refuses the address. That check is repeated here, because an embedding
/// program may add a service that was in no configuration.
pub(crate) fn begin(
    state_dir: &Path,
    settings: &ServiceSettings,
    onion: &str,
) -> io::Result<Option<&'static str>> {
    if let Some(text) = refusal(state_dir, settings, onion) {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    let mode = match settings.single_onion {
        Some(_) => ServedMode::SingleOnion,
        None => ServedMode::Anonymous,
    };
    let mut served = ServedAddresses::load(state_dir);
    let previous_mode = served.addresses.insert(onion.to_owned(), mode);
    if (previous_mode, mode) == (Some(ServedMode::SingleOnion), ServedMode::Anonymous) {
        served.revealed.insert(onion.to_owned());
    }
    if previous_mode != Some(mode) {
        let text = serde_json::to_vec(&served).map_err(io::Error::from);
        if let Err(error) =
            text.and_then(|text| file_version::replace(&record_file(state_dir), &text))
        {
            tracing::warn!("cannot write {}: {error}", record_file(state_dir).display());
            // Remove the outdated record. Without a record, every address that has revision
            // counters counts as served anonymously, which is the safe assumption.
            let _ = file_version::remove(&record_file(state_dir));
        }
    }
    let is_revealed = mode == ServedMode::Anonymous && served.revealed.contains(onion);
    if is_revealed {
        tracing::warn!(service = settings.name, "{REVEALED}");
    }
    Ok(is_revealed.then_some(REVEALED))
}

#[cfg(test)]
mod tests {
    use rustbalance_onion::config::SingleOnion;

    use super::{ServiceSettings, begin, refusal};

    /// An address that the specification has as its example.
    const ONION: &str = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";

    #[test]
    fn an_address_that_was_anonymous_needs_its_confirmation_each_time_that_it_was() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (state, anonymous) = (directory.path(), ServiceSettings::new("main"));
        let single = |confirmed: &[&str]| {
            let confirmed =
                confirmed.iter().map(|text| text.parse().expect("an onion address")).collect();
            let single_onion = Some(SingleOnion { confirmed });
            ServiceSettings { single_onion, ..ServiceSettings::new("renamed") }
        };
        assert_eq!(refusal(state, &single(&[]), ONION), None);
        for _ in 0..2 {
            begin(state, &anonymous, ONION).expect("anonymous is allowed");
            assert!(refusal(state, &single(&[]), ONION).is_some_and(|why| why.contains("\" was ")));
            assert_eq!(refusal(state, &single(&[]), "another.onion"), None);
            assert!(begin(state, &single(&[]), ONION).is_err());
            begin(state, &single(&[ONION]), ONION).expect("the address is confirmed");
            assert_eq!(refusal(state, &single(&[]), ONION), None);
        }
        std::fs::write(state.join("served.json"), "{").expect("there is room");
        assert!(refusal(state, &single(&[]), ONION).is_some());
    }

    #[test]
    fn an_address_of_single_onion_mode_gets_a_warning_at_each_anonymous_start() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let anonymous = ServiceSettings::new("main");
        let single_onion = Some(SingleOnion::default());
        let single = ServiceSettings { single_onion, ..ServiceSettings::new("main") };
        let warning = |settings, onion| {
            begin(directory.path(), settings, onion).expect("the mode is allowed")
        };
        assert_eq!(warning(&single, ONION), None);
        for _ in 0..2 {
            assert_eq!(warning(&anonymous, ONION), Some(super::REVEALED));
            assert_eq!(warning(&anonymous, "another.onion"), None);
        }
    }

    #[test]
    fn counters_of_an_earlier_release_count_as_anonymous_under_any_name() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let state = directory.path();
        std::fs::write(state.join("revisions-old.json"), "{}").expect("there is room");
        let single_onion = Some(SingleOnion::default());
        let single = ServiceSettings { single_onion, ..ServiceSettings::new("main") };
        assert!(refusal(state, &single, ONION).is_some());
        begin(state, &ServiceSettings::new("other"), "another.onion")
            .expect("anonymous is allowed");
        assert!(refusal(state, &single, ONION).is_some());
    }
}
