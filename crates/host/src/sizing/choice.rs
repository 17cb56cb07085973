//! The operator's choice of the number of instances, as the state directory keeps it: it holds
//! after a restart, and in a process that takes over, until `[turbo]` in the configuration changes.

use std::io;
use std::path::{Path, PathBuf};

use rustbalance_config::{InstanceCount, Turbo};
use rustbalance_types::file_version;

use crate::limits;

/// How many instances shall serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TurboSetting {
    /// Whether Turbo is on; without, one serves.
    pub enabled: bool,
    /// Those that serve while it is on.
    pub instances: u16,
}

impl TurboSetting {
    /// How many that is.
    pub fn count(self) -> u16 {
        if self.enabled { self.instances } else { 1 }
    }
}

/// What the configuration says of the number; the choice holds while that is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ConfiguredCount {
    enabled: bool,
    /// `instances`; `None` for `"auto"`.
    instances: Option<u16>,
    /// `instances` of `[ctor]`, where the choice is about these.
    #[serde(default)]
    daemons: Option<u16>,
}

impl ConfiguredCount {
    /// Take it from the configuration.
    pub fn of(turbo: &Turbo, daemons: Option<u16>) -> ConfiguredCount {
        let instances = match turbo.instances {
            InstanceCount::Auto => None,
            InstanceCount::Fixed(instances) => Some(instances),
        };
        ConfiguredCount { enabled: turbo.enabled, instances, daemons }
    }
}

#[derive(serde::Serialize, serde::Deserialize)]
struct ChoiceFile {
    chosen: TurboSetting,
    /// The configuration that the choice overrides.
    written: ConfiguredCount,
}

/// The file's path.
pub fn path(state_dir: &Path) -> PathBuf {
    state_dir.join("turbo.json")
}

/// The choice that holds in place of `written`, if there is one. An invalid file is logged and
/// ignored.
pub fn load(state_dir: &Path, written: ConfiguredCount) -> Option<TurboSetting> {
    let path = path(state_dir);
    match read(&path) {
        Ok(saved) => Some(saved.chosen).filter(|_| saved.written == written),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!("cannot read {}: {error}; using [turbo]", path.display());
            None
        }
    }
}

/// Whether the file can be read.
pub fn check(state_dir: &Path) -> io::Result<()> {
    read(&path(state_dir)).map(drop)
}

fn read(path: &Path) -> io::Result<ChoiceFile> {
    let in_bounds =
        |saved: &ChoiceFile| (1..=limits::INSTANCES_MAX).contains(&saved.chosen.instances);
    let saved = serde_json::from_slice(&file_version::read(path)?).ok().filter(in_bounds);
    saved.ok_or_else(|| io::Error::other("its contents are invalid"))
}

/// Store the choice; `None` removes the file.
pub fn save(path: &Path, chosen: Option<TurboSetting>, written: ConfiguredCount) -> io::Result<()> {
    match chosen {
        Some(chosen) => file_version::replace(
            path,
            &serde_json::to_vec_pretty(&ChoiceFile { chosen, written })?,
        ),
        None => file_version::remove(path),
    }
}

/// At a start that has the state directory to itself: say that a choice holds in place of
/// `[turbo]`, or remove one that was made in place of something else.
pub fn settle(state_dir: &Path, chosen: Option<TurboSetting>) {
    match chosen.map(TurboSetting::count) {
        Some(instances) => tracing::info!(
            "instances: {instances}, as `rustbalance turbo` has set; [turbo] applies again after \
             `rustbalance turbo reset`"
        ),
        None => forget(state_dir),
    }
}

/// Remove the choice. One that stays on disk applies only if `[turbo]` returns to its old values.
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
