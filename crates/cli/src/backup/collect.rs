//! Reads the paths of a backup into an [`Archive`]. A directory is taken whole, except for what
//! this module leaves out. A link is stored as the file to which it leads.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use rustbalance_types::clock;
use rustbalance_vault::config::Unlock;
use rustbalance_vault::contents::KeyContents;
use zeroize::Zeroizing;

use super::addresses;
use super::archive::{self, Archive, Manifest, SavedFile, SavedUnit, VERSION, normalize};
use super::disk::{self, Disk, PARTIAL_EXTENSION};
use super::units::{BackupUnit, BackupUnits, BrokenUnit};
use crate::importers::escape::printable_path;
use crate::limits::{BACKUP_BYTES_MAX, BACKUP_ENTRIES_MAX, BACKUP_FILE_BYTES_MAX};

/// Where systemd hands credentials to a unit, and where it looks for them (systemd.exec(5)).
const CREDENTIALS_DIRECTORIES: [&str; 5] = [
    "/run/credentials",
    "/run/credstore",
    "/run/credstore.encrypted",
    "/etc/credstore",
    "/etc/credstore.encrypted",
];

#[derive(Default)]
struct Collector {
    entries: BTreeMap<PathBuf, SavedFile>,
    bytes: usize,
    /// The files that stay out under any name: those of `[vault] unlock`, and the archive itself.
    excluded: Vec<PathBuf>,
    /// The files that may be absent: those of `[vault] unlock`, and the keys, which are judged by
    /// their addresses.
    optional: BTreeSet<PathBuf>,
    left_out: BTreeSet<String>,
    problems: BTreeSet<String>,
}

/// Returns the backup of `units` that is to be written to `output`. Its problems do not count the
/// missing keys, of which its addresses tell.
pub(super) fn collect(units: &BackupUnits, output: &Path) -> anyhow::Result<Archive> {
    let time = clock::rfc3339(clock::wall());
    let mut collector = Collector { excluded: vec![output.to_owned()], ..Collector::default() };
    collector.left_out.extend(units.left_out.iter().cloned());
    collector.problems.extend(units.problems.iter().cloned());
    for unit in &units.all {
        collector.exclude_secrets(unit);
        collector.optional.extend(unit.key_files().map(|file| normalize(&file)));
    }
    for file in units.broken.iter().flat_map(BrokenUnit::unlock_files) {
        collector.exclude_unlock_file(&file);
    }
    let mut saved: Vec<SavedUnit> = units.all.iter().map(|unit| collector.add_unit(unit)).collect();
    saved.extend(units.broken.iter().map(|unit| collector.add_broken_unit(unit)));
    if let Some(first) = saved.first() {
        for directory in &units.shared {
            collector.add_tree(Disk { state_dir: &first.state_dir }, directory);
        }
    }
    let Collector { entries, left_out, problems, .. } = collector;
    for (unit, saved) in units.all.iter().zip(&mut saved) {
        // A machine that runs only instances of the template unit still has the package's file.
        let lists_services = units.all.len() == 1 || !unit.is_unused();
        if lists_services {
            saved.addresses = addresses::of_services(&unit.config, &entries);
        }
    }
    addresses::add_other_keys(&mut saved, &entries);
    let mut manifest = Manifest {
        version: VERSION,
        time,
        digest: archive::digest(&entries),
        units: saved,
        shared: units.shared.clone(),
        parents: Vec::new(),
        left_out: left_out.into_iter().collect(),
        problems: problems.into_iter().collect(),
    };
    ensure!(manifest.paths().all(|path| path.parent().is_some()), "a backup cannot take all of /");
    manifest.parents = parents(&manifest, &entries);
    Ok(Archive { manifest, entries })
}

impl Collector {
    fn exclude_secrets(&mut self, unit: &BackupUnit) {
        let points = unit.config.state_dir.join("points");
        self.left_out.insert(format!("{}/, since old points allow replays", points.display()));
        match &unit.config.vault.unlock {
            Unlock::File(path) | Unlock::Identity(path) => self.exclude_unlock_file(path),
            Unlock::Credential(name) => {
                self.left_out.insert(format!("systemd's credential {name}, for [vault] unlock"));
            }
            Unlock::Prompt | Unlock::Wait => {}
        }
    }

    fn exclude_unlock_file(&mut self, path: &Path) {
        self.left_out.insert(format!("{}, which [vault] unlock names", path.display()));
        self.excluded.push(path.to_owned());
        self.optional.insert(normalize(path));
    }

    fn add_unit(&mut self, unit: &BackupUnit) -> SavedUnit {
        let config = &unit.config;
        let named = unit.named_paths();
        let mut paths = named.clone();
        paths.extend(
            unit.implied_paths().into_iter().filter(|path| path.symlink_metadata().is_ok()),
        );
        let saved = self.add_paths(&unit.file, &config.state_dir, &paths);
        for path in named.iter().filter(|path| is_gone(path) && !is_credential(path)) {
            let is_optional = self.optional.contains(&normalize(path))
                || config.services.iter().any(|service| {
                    addresses::is_unused_client_directory(config, service, path, &self.entries)
                });
            if is_optional {
                self.left_out.insert(format!("{}, which does not exist", path.display()));
            } else {
                self.problems.insert(format!("{} is missing", printable_path(path)));
            }
        }
        saved
    }

    fn add_broken_unit(&mut self, unit: &BrokenUnit) -> SavedUnit {
        self.add_paths(&unit.file, &unit.state_dir, &[unit.file.clone(), unit.state_dir.clone()])
    }

    /// Adds the `paths` of the process with this configuration file and state directory.
    fn add_paths(&mut self, config: &Path, state_dir: &Path, paths: &[PathBuf]) -> SavedUnit {
        let state_dir = normalize(state_dir);
        let mut saved = BTreeSet::from([state_dir.clone()]);
        for path in paths {
            self.add_tree(Disk { state_dir: &state_dir }, path);
            saved.extend(Some(normalize(path)).filter(|path| self.entries.contains_key(path)));
        }
        let paths = saved.into_iter().collect();
        SavedUnit { config: normalize(config), state_dir, paths, addresses: Vec::new() }
    }

    /// Adds `top`, and all that is below it.
    fn add_tree(&mut self, disk: Disk<'_>, top: &Path) {
        let mut pending = vec![top.to_owned()];
        while let Some(path) = pending.pop() {
            match self.add(disk, &path, path == top) {
                Ok(below) => pending.extend(below),
                // A running process removes files.
                Err(_) if is_gone(&path) => {}
                Err(_) if self.optional.contains(&normalize(&path)) && !path.exists() => {}
                Err(error) => {
                    self.problems.insert(format!("{} is missing: {error}", printable_path(&path)));
                }
            }
        }
    }

    /// Adds one path, and returns those in it that belong into a backup.
    fn add(&mut self, disk: Disk<'_>, path: &Path, is_top: bool) -> anyhow::Result<Vec<PathBuf>> {
        if is_credential(path) {
            self.left_out.insert(format!("{}, a credential of systemd", path.display()));
            return Ok(Vec::new());
        }
        let found = path.metadata()?;
        let mut entry = disk::entry(path, &found);
        let is_special = !found.is_dir() && !found.is_file();
        if is_special || self.entries.contains_key(&entry.path) || self.is_excluded(&found) {
            return Ok(Vec::new());
        }
        if found.is_dir() && !is_top && path.is_symlink() {
            self.left_out.insert(format!("{}, a link to a directory", path.display()));
            return Ok(Vec::new());
        }
        ensure!(
            self.entries.len() < BACKUP_ENTRIES_MAX,
            "a backup has at most {BACKUP_ENTRIES_MAX} files"
        );
        let mut below = Vec::new();
        if found.is_dir() {
            below = disk.list(path)?;
            below.retain(|path| !is_transient(&normalize(path), disk.state_dir));
        } else {
            let Some(bytes) = read_unless_archive(disk, path, &found)? else {
                self.left_out.insert(format!("{}, another backup", path.display()));
                return Ok(Vec::new());
            };
            ensure!(
                self.bytes + bytes.len() <= BACKUP_BYTES_MAX,
                "a backup has at most {BACKUP_BYTES_MAX} bytes"
            );
            self.bytes += bytes.len();
            if KeyContents::of(&bytes).is_some() {
                // A mounted secret may be open to all, but its copy on a disk may not.
                entry.mode &= !0o007;
            }
            entry.contents = Some(bytes);
        }
        self.entries.insert(entry.path.clone(), entry);
        Ok(below)
    }

    fn is_excluded(&self, found: &Metadata) -> bool {
        let mut excluded = self.excluded.iter().filter_map(|path| path.metadata().ok());
        excluded.any(|other| other.dev() == found.dev() && other.ino() == found.ino())
    }
}

/// Returns the contents of a regular file; `None` if it is a backup.
fn read_unless_archive(
    disk: Disk<'_>,
    path: &Path,
    found: &Metadata,
) -> anyhow::Result<Option<Zeroizing<Vec<u8>>>> {
    if found.len() > BACKUP_FILE_BYTES_MAX && disk.is_archive(path)? {
        return Ok(None);
    }
    Ok(Some(disk.read(path)?).filter(|bytes| !archive::is_archive(bytes)))
}

/// Whether nothing is at `path`, not even a link.
fn is_gone(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

fn is_credential(path: &Path) -> bool {
    let is_inside = |path: &Path| CREDENTIALS_DIRECTORIES.iter().any(|top| path.starts_with(top));
    // While a unit is stopped, a link to its credential leads nowhere.
    let real = path.canonicalize().or_else(|_| path.read_link());
    is_inside(path) || real.is_ok_and(|real| is_inside(&real))
}

/// Whether `path` is a cache, or has a meaning only for the process that wrote it.
fn is_transient(path: &Path, state_dir: &Path) -> bool {
    if path.extension().is_some_and(|extension| extension == PARTIAL_EXTENSION) {
        return true;
    }
    let Some(inner) = path.strip_prefix(state_dir).ok().and_then(Path::to_str) else {
        return false;
    };
    match inner.split('/').collect::<Vec<_>>()[..] {
        ["points" | "added" | "probe" | "lock" | "links.json"] | ["arti", "cache"] => true,
        // The nonces of proof of work. A service's name has no dot, but its key's has one.
        [name] => name.starts_with("pow-") && !name.contains('.'),
        ["ctor", _, "data", name] => {
            name.starts_with("cached-") || ["diff-cache", "lock"].contains(&name)
        }
        _ => false,
    }
}

/// Returns the directories above the manifest's paths that are no entries, the outer ones first.
fn parents(manifest: &Manifest, entries: &BTreeMap<PathBuf, SavedFile>) -> Vec<SavedFile> {
    let above: BTreeSet<&Path> = manifest.paths().flat_map(|path| path.ancestors()).collect();
    let others = above.into_iter().filter(|path| !entries.contains_key(*path));
    others.filter_map(|path| Some(disk::entry(path, &path.metadata().ok()?))).collect()
}
