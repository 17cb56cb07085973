//! Finds the processes that a backup takes, and the paths that each of them needs.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use rustbalance_config::place::{SYSTEM_STATE_DIR, default_state_dir};
use rustbalance_config::{FullConfig, Overrides, input_paths, with_overrides};
use rustbalance_vault::config::Unlock;
use rustbalance_vault::file::sealed_address_file;

use crate::importers::escape::printable_path;
use crate::package::{self, PACKAGE_FILE};

/// The processes of a backup.
#[derive(Default)]
pub(super) struct BackupUnits {
    pub(super) all: Vec<BackupUnit>,
    pub(super) broken: Vec<BrokenUnit>,
    /// The directories that belong to no single process.
    pub(super) shared: Vec<PathBuf>,
    /// A line for each directory that is left out.
    pub(super) left_out: Vec<String>,
    /// A line for each configuration that cannot be read.
    pub(super) problems: Vec<String>,
}

/// One process.
pub(super) struct BackupUnit {
    pub(super) file: PathBuf,
    pub(super) config: FullConfig,
}

/// A unit of the package whose configuration cannot be read.
pub(super) struct BrokenUnit {
    pub(super) file: PathBuf,
    /// The directory that the unit has by default.
    pub(super) state_dir: PathBuf,
}

impl BackupUnits {
    /// Returns the process of `file`, or else all units of the package.
    pub(super) fn find(
        file: Option<&Path>,
        state_dir: Option<&Path>,
    ) -> anyhow::Result<BackupUnits> {
        let Some(file) = file else { return BackupUnits::of_package() };
        let config = package::with_unit_state_dir(FullConfig::load(file)?, file)?;
        let unit = BackupUnit::new(file, config, state_dir.map(Path::to_owned))?;
        Ok(BackupUnits { all: vec![unit], ..BackupUnits::default() })
    }

    fn of_package() -> anyhow::Result<BackupUnits> {
        let directory = Path::new(PACKAGE_FILE).parent().expect("the package's path is absolute");
        let mut files = paths_in(directory);
        files.retain(|file| file.extension().is_some_and(|extension| extension == "toml"));
        ensure!(!files.is_empty(), "there is no {PACKAGE_FILE}; give --config <FILE>");
        ensure!(
            default_state_dir() == Path::new(SYSTEM_STATE_DIR),
            "this user cannot read {SYSTEM_STATE_DIR}; run this as root, or give --config <FILE>"
        );
        let mut units = BackupUnits::default();
        for file in files {
            match BackupUnit::of_package(&file) {
                Ok(unit) => units.all.push(unit),
                Err(error) => {
                    units.problems.push(format!(
                        "the files that {} names may be missing: {error}",
                        printable_path(&file)
                    ));
                    let state_dir = package::instance_state_dir(&file)
                        .unwrap_or_else(|| PathBuf::from(SYSTEM_STATE_DIR));
                    units.broken.push(BrokenUnit { file, state_dir });
                }
            }
        }
        // A wrong configuration, or a unit's `LoadCredential=`, may name a passphrase in there.
        let has_credential =
            |unit: &BackupUnit| matches!(unit.config.vault.unlock, Unlock::Credential(_));
        if units.problems.is_empty() && !units.all.iter().any(has_credential) {
            units.shared.push(directory.to_owned());
        } else {
            let shown = directory.display();
            units.left_out.push(format!("other files in {shown}, since one may be a passphrase"));
        }
        units.name_other_state_dirs();
        Ok(units)
    }

    /// Names the directories that look like a unit's state, but have no configuration.
    fn name_other_state_dirs(&mut self) {
        let system = Path::new(SYSTEM_STATE_DIR);
        for path in paths_in(system.parent().unwrap_or(system)) {
            let name = path.to_string_lossy();
            let is_state = path == system || name.starts_with(&format!("{SYSTEM_STATE_DIR}-"));
            let is_used = self.all.iter().any(|unit| unit.config.state_dir == path)
                || self.broken.iter().any(|unit| unit.state_dir == path);
            if is_state && !is_used {
                self.left_out.push(format!("{name}, which no configuration uses"));
            }
        }
    }
}

impl BrokenUnit {
    /// Returns the paths of all strings in the file that could be the value of `[vault] unlock`.
    pub(super) fn unlock_files(&self) -> Vec<PathBuf> {
        let text = std::fs::read(&self.file).unwrap_or_default();
        String::from_utf8_lossy(&text)
            .split(['"', '\'', '\n'])
            .filter_map(|part| part.strip_prefix("file:").or(part.strip_prefix("identity:")))
            .filter(|path| !path.is_empty())
            .map(|path| self.file.with_file_name(path))
            .collect()
    }
}

impl BackupUnit {
    fn new(
        file: &Path,
        config: FullConfig,
        state_dir: Option<PathBuf>,
    ) -> anyhow::Result<BackupUnit> {
        let config = with_overrides(config, &Overrides { state_dir, ..Overrides::default() })?;
        Ok(BackupUnit { file: std::path::absolute(file)?, config })
    }

    /// The template unit passes its own state directory, also at its first start.
    fn of_package(file: &Path) -> anyhow::Result<BackupUnit> {
        let config = FullConfig::load(file)?;
        let is_default = config.state_dir == Path::new(SYSTEM_STATE_DIR);
        let state_dir = package::instance_state_dir(file).filter(|own| is_default || own.exists());
        BackupUnit::new(file, config, state_dir)
    }

    /// Returns the configuration's file, and the paths that it names.
    pub(super) fn named_paths(&self) -> Vec<PathBuf> {
        let named = input_paths(&self.config).map(Path::to_owned);
        [self.file.clone()].into_iter().chain(named).collect()
    }

    /// Returns the file of each service's master key or credentials.
    pub(super) fn key_files(&self) -> impl Iterator<Item = PathBuf> {
        self.config.services.iter().map(|service| {
            service.credentials_path.clone().unwrap_or_else(|| self.config.key_file(service))
        })
    }

    /// Returns the paths that the process uses if they exist. The keys come first, so that they are
    /// in the archive even if it reaches a limit.
    pub(super) fn implied_paths(&self) -> Vec<PathBuf> {
        let config = &self.config;
        let mut paths = Vec::new();
        for key in self.key_files() {
            // C tor's clients beside a key keep the service from being served in public.
            let clients = key.with_file_name("authorized_clients");
            paths.extend([sealed_address_file(&key), key, clients]);
        }
        // The guards may be behind a link, or where `[arti.storage]` says.
        paths.extend([config.state_dir.join("arti"), config.state_dir.clone()]);
        let guards = config.arti.get("storage").and_then(|storage| storage.get("state_dir"));
        let guards = guards.and_then(|path| path.get("literal").unwrap_or(path).as_str());
        paths.extend(guards.map(PathBuf::from).filter(|path| path.is_absolute()));
        paths
    }

    /// Whether the file is as the package has installed it, and was never served.
    pub(super) fn is_unused(&self) -> bool {
        !self.config.state_dir.join("format").exists()
            && std::fs::read(&self.file).is_ok_and(|text| package::is_untouched(&text))
    }
}

/// Returns the paths in `directory`, in order; none if it cannot be read.
fn paths_in(directory: &Path) -> Vec<PathBuf> {
    let found = directory.read_dir().into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = found.map(|found| found.path()).collect();
    paths.sort();
    paths
}
