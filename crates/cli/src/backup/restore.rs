//! `rustbalance restore`: puts the files of a backup back at their paths.
//!
//! It checks the whole archive and compares it with the disk before it writes anything. Each file
//! appears whole, and an identical one is left alone, so the command can be repeated. The only
//! things that it ever deletes are `points/` and the package's own configuration.

mod owners;

use std::fs::{File, TryLockError};
use std::io::{self, BufReader, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use rustbalance_types::{no_follow, shell};
use rustbalance_vault::contents::KeyContents;
use zeroize::Zeroizing;

use super::addresses::SavedKey;
use super::archive::{Archive, Manifest, SavedFile, SavedUnit, normalize};
use super::disk::Disk;
use super::{advice_with, command_line, is_stream};
use crate::errors::Context as _;
use crate::importers::escape::{printable, printable_path};
use crate::output::{finish, print_stdout};
use crate::package::{self, PACKAGE_FILE, PACKAGE_TEMPLATE};

/// The description at the top of `restore --help`.
pub(crate) const LONG: &str = "Put the files of a backup back, and list its addresses.\n\n\
    The service must be stopped. Replaces the package's untouched configuration; any other file \
    that differs stops the command before it writes. Gives the files to their users by name, and \
    removes stored introduction points. After an interruption, run it again.";

/// Arguments of `restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance restore backup.tar\n  \
        rustbalance restore backup.tar --config /etc/rustbalance/shop.toml\n  \
        age --decrypt backup.tar.age | rustbalance restore -")]
pub(crate) struct RestoreArgs {
    /// The archive of `rustbalance backup`, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Restore only the process that had this configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Replace files that differ, and keep each with before-restore-N in its name
    #[arg(long)]
    replace: bool,
}

/// An entry that the disk lacks.
struct RestoreStep<'a> {
    entry: SavedFile,
    /// The configuration of the process that it belongs to.
    config: &'a Path,
    disk: Disk<'a>,
    present: Present,
}

/// The thing at an entry's path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Present {
    Nothing,
    /// The package's configuration, byte for byte.
    PackageFile,
    /// The package's settings, perhaps with other comments. A copy is kept.
    PackageSettings,
    Other,
}

/// Runs `rustbalance restore`.
pub(crate) fn run(args: &RestoreArgs) -> ExitCode {
    finish(restore(args))
}

fn restore(args: &RestoreArgs) -> anyhow::Result<()> {
    let mut archive = read(&args.file)?;
    if let Some(config) = &args.config {
        select(&mut archive.manifest, config, &args.file)?;
    }
    let manifest = &archive.manifest;
    let mut state_dirs: Vec<&Path> =
        manifest.units.iter().map(|unit| unit.state_dir.as_path()).collect();
    state_dirs.sort();
    state_dirs.dedup();
    let mut locks = state_dirs.iter().map(|path| lock(path)).collect::<Result<Vec<_>, _>>()?;
    let steps = plan(&archive)?;
    let differing = paths_of(&steps, |step| step.present == Present::Other);
    ensure!(
        args.replace || differing.is_empty(),
        "nothing was restored, because these files differ from the backup of {}:\n{differing}\
         To replace them, and keep each under another name, {}. That undoes the removals of \
         clients and the evictions since the backup.",
        printable(&manifest.time),
        advice_with(
            &args.file,
            &command_line("restore", &args.file, args.config.as_deref()),
            " --replace"
        )
    );
    let (files, directories): (Vec<&RestoreStep<'_>>, Vec<&RestoreStep<'_>>) =
        steps.iter().partition(|step| step.entry.contents.is_some());
    for &state_dir in &state_dirs {
        if let Some(entry) = archive.entries.get(state_dir).filter(|_| state_dir.is_dir()) {
            Disk { state_dir }.adopt_if_empty(&owners::localize(entry, &archive, state_dir)?)?;
        }
    }
    directories.into_iter().try_for_each(RestoreStep::apply)?;
    for (&state_dir, held) in state_dirs.iter().zip(&mut locks) {
        if held.is_none() {
            *held = make_lock(&archive, state_dir)?;
        }
        Disk { state_dir }.remove_points()?;
    }
    files.into_iter().try_for_each(RestoreStep::apply)?;
    print_stdout(&manifest.describe());
    warn(manifest, &steps);
    print_stdout(&next_steps(&archive));
    Ok(())
}

fn read(file: &Path) -> anyhow::Result<Archive> {
    let shown = printable_path(file);
    let archive = if is_stream(file) {
        ensure!(
            !io::stdin().is_terminal(),
            "- reads the archive from a pipe; name its file instead"
        );
        Archive::read(io::stdin().lock())
    } else {
        let input = File::open(file).with_context(|| format!("cannot read {shown}"))?;
        Archive::read(BufReader::new(input))
    };
    // The error may quote bytes of the file.
    let archive = archive.map_err(|error| printable(&error.to_string()));
    archive.with_context(|| format!("{shown} is no usable backup"))?.with_context(|| {
        let advice = if is_stream(file) {
            "send it to `tar --extract --backup=numbered -C /`".to_owned()
        } else {
            format!("run `tar --extract --backup=numbered --file {} -C /`", shell::path(file))
        };
        format!(
            "{shown} was not written by this program; if you have made it with tar, stop the \
             service and {advice}"
        )
    })
}

/// Narrows the manifest to the process of `config`.
fn select(manifest: &mut Manifest, config: &Path, file: &Path) -> anyhow::Result<()> {
    let config = normalize(config);
    let known: Vec<_> = manifest.units.iter().map(|unit| printable_path(&unit.config)).collect();
    manifest.units.retain(|unit| unit.config == config);
    manifest.shared.clear();
    let advice = if is_stream(file) {
        "repeat your whole command without --config".to_owned()
    } else {
        format!("run `{}`", command_line("restore", file, None))
    };
    ensure!(
        !manifest.units.is_empty(),
        "the backup has {}, but not {}; to restore all that it has, {advice}",
        known.join(", "),
        printable_path(&config)
    );
    Ok(())
}

/// Takes the lock of a state directory, so that no process starts there. `None` if it has none.
fn lock(state_dir: &Path) -> anyhow::Result<Option<File>> {
    let path = state_dir.join("lock");
    let failed = |error: io::Error| anyhow!("cannot lock {}: {error}", printable_path(&path));
    let file = match no_follow::options().read(true).open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed)?,
    };
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => bail!(
            "nothing was restored, because a RustBalance runs in {}; stop it first",
            printable_path(state_dir)
        ),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

/// Makes and takes the lock of a state directory that had none.
fn make_lock(archive: &Archive, state_dir: &Path) -> anyhow::Result<Option<File>> {
    let path = state_dir.join("lock");
    if let Some(directory) = archive.entries.get(state_dir).filter(|_| !path.exists()) {
        let directory = owners::localize(directory, archive, state_dir)?;
        let contents = Some(Zeroizing::new(Vec::new()));
        let entry = SavedFile { path, mode: directory.mode & 0o660, contents, ..directory };
        Disk { state_dir }.write(&entry, true)?;
    }
    lock(state_dir)
}

/// Returns what has to be written, in order.
fn plan(archive: &Archive) -> anyhow::Result<Vec<RestoreStep<'_>>> {
    let manifest = &archive.manifest;
    let is_needed = |parent: &&SavedFile| {
        !parent.path.exists() && manifest.paths().any(|path| path.starts_with(&parent.path))
    };
    let is_selected =
        |entry: &&SavedFile| manifest.paths().any(|path| entry.path.starts_with(path));
    let parents = manifest.parents.iter().filter(is_needed);
    let mut steps = Vec::new();
    for entry in parents.chain(archive.entries.values().filter(is_selected)) {
        let holds = |unit: &&SavedUnit| unit.paths.iter().any(|path| entry.path.starts_with(path));
        let unit = manifest.units.iter().find(holds).or(manifest.units.first());
        let unit = unit.context("the backup has no configuration")?;
        let disk = Disk { state_dir: &unit.state_dir };
        if let Some(present) = compare(entry, disk, entry.path == unit.config) {
            let entry = owners::localize(entry, archive, disk.state_dir)?;
            steps.push(RestoreStep { entry, config: &unit.config, disk, present });
        }
    }
    steps.sort_by_cached_key(|step| (stage(&step.entry, manifest), step.entry.path.clone()));
    Ok(steps)
}

/// Returns the rank of `entry` in the order of writing, which is safe for a start after an
/// interruption. The package's configuration finds no key without the record of its protections,
/// and a restored configuration finds all its keys, so it generates none.
fn stage(entry: &SavedFile, manifest: &Manifest) -> u8 {
    let is_in_state = |unit: &SavedUnit| entry.path.parent() == Some(unit.state_dir.as_path());
    let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
    let is_record = manifest.units.iter().any(is_in_state)
        && (name == "served.json" || name.starts_with("address-") && !name.contains('.'));
    if entry.contents.is_none() || is_record {
        0
    } else if KeyContents::of(entry.bytes()).is_some() {
        1
    } else if manifest.units.iter().all(|unit| unit.config != entry.path) {
        2
    } else {
        3
    }
}

/// Returns what is at the path of `entry`; `None` if that equals the entry.
fn compare(entry: &SavedFile, disk: Disk<'_>, is_config: bool) -> Option<Present> {
    if entry.path.symlink_metadata().is_err() {
        return Some(Present::Nothing);
    }
    if entry.contents.is_none() {
        return (!entry.path.is_dir()).then_some(Present::Other);
    }
    let Ok(bytes) = disk.read(&entry.path) else { return Some(Present::Other) };
    if bytes.as_slice() == entry.bytes() {
        None
    } else if !is_config || !package::is_untouched(&bytes) {
        Some(Present::Other)
    } else if std::fs::read(PACKAGE_TEMPLATE).is_ok_and(|template| template == *bytes) {
        Some(Present::PackageFile)
    } else {
        Some(Present::PackageSettings)
    }
}

impl RestoreStep<'_> {
    fn apply(&self) -> anyhow::Result<()> {
        if let Some(kept) = self.disk.write(&self.entry, self.present == Present::PackageFile)? {
            let path = printable_path(&self.entry.path);
            print_stdout(&format!("replaced {path}; kept as {}\n", printable_path(&kept)));
            self.warn_of_plain_key(&kept);
        }
        Ok(())
    }

    /// Warns if one of the entry and the file that it has replaced is sealed, and the other plain.
    fn warn_of_plain_key(&self, kept: &Path) {
        use KeyContents::{Credentials, Master, Placeholder, Sealed};
        let path = printable_path(&self.entry.path);
        let replaced = self.disk.read(kept).ok().and_then(|bytes| KeyContents::of(&bytes));
        match (replaced, KeyContents::of(self.entry.bytes())) {
            (Some(Sealed | Placeholder), Some(Master(_) | Credentials(_))) => eprintln!(
                "rustbalance: warning: {path} was sealed, and is plain now; to seal it again, \
                 start the service and run `rustbalance vault seal --config {}`",
                shell::path(self.config)
            ),
            (Some(Master(_) | Credentials(_)), Some(Sealed | Placeholder)) => eprintln!(
                "rustbalance: warning: {path} is sealed now, but the file that it has replaced is \
                 plain; if the sealed one opens and has the same address, run `shred --remove {}`",
                shell::path(kept)
            ),
            _ => {}
        }
    }
}

/// Returns a line with the path of each step that meets `condition`.
fn paths_of(steps: &[RestoreStep<'_>], condition: impl Fn(&RestoreStep<'_>) -> bool) -> String {
    let mut text = String::new();
    for step in steps.iter().filter(|step| condition(step)) {
        text += &format!("  {}\n", printable_path(&step.entry.path));
    }
    text
}

/// Warns of what may have changed since the backup.
fn warn(manifest: &Manifest, steps: &[RestoreStep<'_>]) {
    eprintln!(
        "rustbalance: warning: the backup is of {}. A client that you have removed since then is \
         authorized again, and a node that you have evicted is trusted again; repeat those \
         removals and evictions",
        printable(&manifest.time)
    );
    let is_client =
        |step: &RestoreStep<'_>| step.entry.path.extension().is_some_and(|end| end == "auth");
    let clients = paths_of(steps, is_client);
    if !clients.is_empty() {
        eprint!("rustbalance: warning: these clients were put back:\n{clients}");
    }
    if !manifest.problems.is_empty() {
        eprintln!("rustbalance: warning: the backup is incomplete:");
        for line in manifest.problems.iter().flat_map(|problem| problem.lines()) {
            eprintln!("  {}", printable(line));
        }
    }
    if manifest.addresses().any(|listed| !listed.has_key()) {
        eprintln!("rustbalance: warning: the backup lacks a master key; bring it before the start");
    }
}

/// Returns the commands that start the restored processes.
fn next_steps(archive: &Archive) -> String {
    let mut text = "restored; stop the old machine, bring what was left out, and run:\n".to_owned();
    for unit in archive.manifest.units.iter().filter(|unit| !unit.addresses.is_empty()) {
        let config = format!("--config {}", shell::path(&unit.config));
        let is_instance =
            package::instance_state_dir(&unit.config).as_ref() == Some(&unit.state_dir);
        let start = if unit.config == Path::new(PACKAGE_FILE) {
            "systemctl enable --now rustbalance".to_owned()
        } else if let Some(name) = unit.config.file_stem().filter(|_| is_instance) {
            let name = format!("rustbalance@{}", name.display());
            format!("systemctl enable --now {}", shell::word(name))
        } else {
            format!("rustbalance run {config} --state-dir {}", shell::path(&unit.state_dir))
        };
        text += &format!("  {start}\n");
        if unit.addresses.iter().any(|listed| listed.key == SavedKey::Sealed) {
            text += &format!("  rustbalance vault unlock {config}\n");
        }
        let membership = unit.state_dir.join("cluster.json");
        if archive.entries.contains_key(&membership) {
            text += &format!(
                "  # if all other nodes are lost, remove {} before the start,\n  \
                 # and afterwards run: rustbalance cluster init {config}\n",
                shell::path(membership)
            );
        }
    }
    text
}
