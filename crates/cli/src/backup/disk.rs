//! Reads and writes single paths for a backup and a restore. Root does each step as the user who
//! could redirect the path, so a link leads to nothing that this user could not reach anyway.

use std::ffi::OsString;
use std::fs::{DirBuilder, File, Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use nix::unistd::{Gid, Group, Uid, User, geteuid};
use rustbalance_types::{bounded_file, no_follow, whole_file};
use zeroize::Zeroizing;

use super::archive::{START_BYTES, SavedFile, is_archive, normalize};
use crate::errors::Context as _;
use crate::importers::escape::printable_path;
use crate::limits::{BACKUP_ENTRIES_MAX, BACKUP_FILE_BYTES_MAX};
use crate::service_user::{ChildInput, ServiceUser};

/// The extension of a file that a restore is still writing.
pub(super) const PARTIAL_EXTENSION: &str = "restore-partial";

/// The disk, as the process with this state directory uses it.
#[derive(Clone, Copy)]
pub(super) struct Disk<'a> {
    pub(super) state_dir: &'a Path,
}

// An entry owns its bytes, which are not in the vault's pages.
impl ChildInput for SavedFile {}

impl Disk<'_> {
    /// Returns the contents of a regular file, or of the one to which a link leads.
    pub(super) fn read(self, path: &Path) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        let text = Zeroizing::new(self.user(path)?.run(path, |path| {
            let file = bounded_file::open_regular(path)?;
            let bytes = Zeroizing::new(bounded_file::read_regular(file, BACKUP_FILE_BYTES_MAX)?);
            Ok(STANDARD.encode(bytes.as_slice()))
        })?);
        Ok(Zeroizing::new(STANDARD.decode(text.as_bytes())?))
    }

    /// Whether a regular file of any size is a backup.
    pub(super) fn is_archive(self, path: &Path) -> anyhow::Result<bool> {
        self.user(path)?.run(path, |path| {
            let mut start = Zeroizing::new(Vec::new());
            bounded_file::open_regular(path)?.take(START_BYTES).read_to_end(&mut start)?;
            Ok(is_archive(&start))
        })
    }

    /// Returns the paths in a directory.
    pub(super) fn list(self, directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
        let names: Vec<OsString> = self.user(directory)?.run(directory, |directory| {
            let found = directory.read_dir()?.take(BACKUP_ENTRIES_MAX + 1);
            let names = found.map(|found| found.map(|found| found.file_name()));
            Ok(names.collect::<io::Result<Vec<OsString>>>()?)
        })?;
        ensure!(names.len() <= BACKUP_ENTRIES_MAX, "it has more than {BACKUP_ENTRIES_MAX} files");
        let is_name = |name: &OsString| Path::new(name).file_name() == Some(name.as_os_str());
        ensure!(names.iter().all(is_name), "its list of files is damaged");
        Ok(names.iter().map(|name| directory.join(name)).collect())
    }

    /// Puts `entry` at its path, whole or not at all. Unless it `overwrites`, whatever is there
    /// gets another name, which is returned.
    pub(super) fn write(
        self,
        entry: &SavedFile,
        overwrites: bool,
    ) -> anyhow::Result<Option<PathBuf>> {
        let user = self.user(entry.path.parent().unwrap_or(&entry.path));
        let input = (entry, overwrites);
        user.and_then(|user| user.run(input, |(entry, overwrites)| Ok(put(entry, overwrites)?)))
            .with_context(|| format!("cannot write {}", printable_path(&entry.path)))
    }

    /// Gives an empty directory, such as a new volume, the owner and the mode of `entry`.
    pub(super) fn adopt_if_empty(self, entry: &SavedFile) -> anyhow::Result<()> {
        let is_ours = entry.path.metadata()?.uid() == geteuid().as_raw()
            && self.user(&entry.path)? == ServiceUser::Current;
        if is_ours && self.list(&entry.path)?.is_empty() {
            set_attributes(&File::open(&entry.path)?, entry)?;
        }
        Ok(())
    }

    /// Removes the stored introduction points, if there are any.
    pub(super) fn remove_points(self) -> anyhow::Result<()> {
        let points = self.state_dir.join("points");
        if points.symlink_metadata().is_err() {
            return Ok(());
        }
        self.user(self.state_dir)?
            .run(points.as_path(), |points| Ok(std::fs::remove_dir_all(points)?))
            .with_context(|| format!("cannot remove {}", printable_path(&points)))
    }

    fn user(self, path: &Path) -> anyhow::Result<ServiceUser> {
        ServiceUser::in_control_of(path, self.state_dir)
    }
}

/// Returns the entry for `path`, without contents.
pub(super) fn entry(path: &Path, found: &Metadata) -> SavedFile {
    let user = User::from_uid(Uid::from_raw(found.uid())).ok().flatten();
    let group = Group::from_gid(Gid::from_raw(found.gid())).ok().flatten();
    SavedFile {
        path: normalize(path),
        mode: found.mode() & if found.is_dir() { 0o3777 } else { 0o777 },
        uid: found.uid(),
        gid: found.gid(),
        user: user.map(|user| user.name).unwrap_or_default(),
        group: group.map(|group| group.name).unwrap_or_default(),
        modified_unix_s: found.mtime().try_into().unwrap_or(0),
        contents: None,
    }
}

/// Renames `path` to the first free one of `PATH.LABEL-1`, `-2` and so on, and returns that.
///
/// The keys of an address keep their extension, by which `vault wipe` finds them. Any other file
/// must lose it, or it would still admit a client or be a unit's configuration.
pub(super) fn move_aside(path: &Path, label: &str) -> io::Result<PathBuf> {
    let extension = path.extension().and_then(|extension| extension.to_str());
    let extension = extension
        .filter(|extension| matches!(*extension, "key" | "periods") && !path.ends_with("node.key"));
    let mut names = (1..=BACKUP_ENTRIES_MAX).map(|number| match extension {
        Some(extension) => path.with_extension(format!("{label}-{number}.{extension}")),
        None => path.with_added_extension(format!("{label}-{number}")),
    });
    let free = names.find(|name| name.symlink_metadata().is_err());
    let free = free.ok_or(io::ErrorKind::AlreadyExists)?;
    std::fs::rename(path, &free)?;
    Ok(free)
}

/// Does the work of [`Disk::write`]. A repetition replaces what an interruption has left.
fn put(entry: &SavedFile, overwrites: bool) -> io::Result<Option<PathBuf>> {
    let partial = entry.path.with_added_extension(PARTIAL_EXTENSION);
    let file = if entry.contents.is_some() {
        let mut file = no_follow::create(&partial, 0o600)?;
        file.write_all(entry.bytes())?;
        file
    } else {
        // If something stays in the way, the next call reports that.
        let _ = std::fs::remove_dir(&partial);
        DirBuilder::new().mode(0o700).create(&partial)?;
        no_follow::options().read(true).open(&partial)?
    };
    set_attributes(&file, entry)?;
    file.sync_all()?;
    let keeps = !overwrites && entry.path.symlink_metadata().is_ok();
    let kept = keeps.then(|| move_aside(&entry.path, "before-restore")).transpose()?;
    std::fs::rename(&partial, &entry.path)?;
    whole_file::sync_name(&entry.path)?;
    Ok(kept)
}

/// Sets the owner, the group and the mode. No file becomes setuid or setgid.
fn set_attributes(file: &File, entry: &SavedFile) -> io::Result<()> {
    let mut mode =
        if entry.contents.is_some() { entry.mode & 0o777 } else { (entry.mode & 0o3777) | 0o700 };
    if geteuid().is_root() {
        fchown(file, Some(entry.uid), Some(entry.gid))?;
    } else if fchown(file, None, Some(entry.gid)).is_err() {
        // The rights were meant for another group than the one that the file has now.
        mode &= !0o070;
    }
    file.set_permissions(Permissions::from_mode(mode))
}
