//! Stores the operator's *choice*: a number of instances, set with `rustbalance turbo`, that
//! overrides the configuration's `[turbo]` section.
//!
//! The choice is kept in `turbo.json` in the state directory, so it survives restarts and upgrades.
//! It stops applying when the configured number changes.

use std::io;
use std::path::{Path, PathBuf};

use rustbalance_types::file_version;
use rustbalance_types::workload::TurboCount;

use crate::limits;

/// Whether Turbo is on, and with how many instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TurboSetting {
    /// Whether Turbo is on. If it is off, one instance runs.
    pub enabled: bool,
    /// The number of instances while Turbo is on.
    pub instances: u16,
}

impl TurboSetting {
    /// Returns the number of instances that run with this setting.
    pub fn count(self) -> u16 {
        if self.enabled { self.instances } else { 1 }
    }
}

/// The number of instances as written in the configuration. It is stored with a choice, and the
/// choice applies only while the configuration still has the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ConfiguredCount {
    /// `enabled` of `[turbo]`.
    enabled: bool,
    /// `instances` of `[turbo]`; `None` for `"auto"`.
    instances: Option<u16>,
    /// `instances` of `[ctor]`, if the choice is a number of C tor daemons.
    #[serde(default)]
    daemons: Option<u16>,
}

impl ConfiguredCount {
    /// Copies the values from `[turbo]`. `daemons` is the configured number of C tor daemons, if
    /// the choice is a number of daemons.
    pub(crate) fn of(turbo: impl Into<TurboCount>, daemons: Option<u16>) -> ConfiguredCount {
        let TurboCount { enabled, instances } = turbo.into();
        ConfiguredCount { enabled, instances, daemons }
    }
}

/// The contents of `turbo.json`.
#[derive(serde::Serialize, serde::Deserialize)]
struct ChoiceFile {
    chosen: TurboSetting,
    /// The configured values at the time of the choice.
    written: ConfiguredCount,
}

/// Returns the path of the file that stores the choice.
pub fn path(state_dir: &Path) -> PathBuf {
    state_dir.join("turbo.json")
}

/// Returns the stored choice, provided that it was made while the configuration had the values
/// `configured`. An invalid file is logged and ignored.
pub fn load(state_dir: &Path, configured: ConfiguredCount) -> Option<TurboSetting> {
    let path = path(state_dir);
    match read(&path) {
        Ok(saved) => (saved.written == configured).then_some(saved.chosen),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!("cannot read {}: {error}; using [turbo]", path.display());
            None
        }
    }
}

/// Checks that the file with the choice can be read and is valid.
pub fn check(state_dir: &Path) -> io::Result<()> {
    read(&path(state_dir)).map(drop)
}

fn read(path: &Path) -> io::Result<ChoiceFile> {
    let in_bounds =
        |saved: &ChoiceFile| (1..=limits::INSTANCES_MAX).contains(&saved.chosen.instances);
    let saved = serde_json::from_slice(&file_version::read(path)?).ok().filter(in_bounds);
    saved.ok_or_else(|| io::Error::other("its contents are invalid"))
}

/// Stores the choice together with the `configured` values that it overrides. If `chosen` is
/// `None`, removes the file.
pub fn save(
    path: &Path,
    chosen: Option<TurboSetting>,
    configured: ConfiguredCount,
) -> io::Result<()> {
    match chosen {
        Some(chosen) => file_version::replace(
            path,
            &serde_json::to_vec_pretty(&ChoiceFile { chosen, written: configured })?,
        ),
        None => file_version::remove(path),
    }
}

/// Logs the choice if one applies, and otherwise removes the stale file, if any. `chosen` is the
/// result of [`load`].
///
/// Called at startup. It is not called in an upgrade, because the old process then still uses the
/// state directory.
pub fn log_or_remove(state_dir: &Path, chosen: Option<TurboSetting>) {
    match chosen.map(TurboSetting::count) {
        Some(instances) => tracing::info!(
            "instances: {instances}, as `rustbalance turbo` has set; [turbo] applies again after \
             `rustbalance turbo reset`"
        ),
        None => forget(state_dir),
    }
}

/// Removes the stored choice. A failure is only logged: the file that remains would apply again
/// only if `[turbo]` returned to its old values.
pub fn forget(state_dir: &Path) {
    let path = path(state_dir);
    if let Err(error) = file_version::remove(&path) {
        tracing::warn!("cannot remove {}: {error}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use super::{ConfiguredCount, TurboSetting, load, path, save};

    #[test]
    fn a_choice_holds_until_the_configuration_changes() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let written = ConfiguredCount { enabled: true, instances: None, daemons: None };
        assert_eq!(load(at, written), None);
        let chosen = TurboSetting { enabled: false, instances: 3 };
        save(&path(at), Some(chosen), written).expect("the directory can be written");
        assert_eq!(load(at, written), Some(chosen));
        assert_eq!(load(at, ConfiguredCount { instances: Some(2), ..written }), None);
        assert_eq!(load(at, ConfiguredCount { enabled: false, ..written }), None);
        save(&path(at), None, written).expect("it can be removed");
        save(&path(at), None, written).expect("twice");
        assert_eq!(load(at, written), None);
    }

    #[test]
    fn a_file_that_makes_no_sense_is_no_choice() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let written = ConfiguredCount { enabled: true, instances: None, daemons: None };
        for text in ["", "{}", "{\"chosen\":{\"enabled\":true,\"instances\":0},\"written\":"] {
            std::fs::write(path(at), text).expect("a new file");
            assert_eq!(load(at, written), None, "{text}");
        }
        for instances in [0, u16::MAX] {
            let chosen = TurboSetting { enabled: true, instances };
            save(&path(at), Some(chosen), written).expect("the directory can be written");
            assert_eq!(load(at, written), None, "{instances}");
        }
    }
}
