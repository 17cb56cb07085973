//! Holds the group ID of the setting `trusted_group`, which relaxes the checks of permissions on
//! key files and on the state directory.
//!
//! Without that setting, only this user and root may have access to the keys and the state.
//! Kubernetes cannot make such a volume without root: it gives the volume to a group (`fsGroup`),
//! opens every file to that group at each mount, and may choose another user for the next start.
//! With the setting:
//!
//! * a file or directory of that group may have any rights for the group, and any owner;
//! * a mount point above the state or a key may be writable by everybody, as the root of an
//!   `emptyDir` is. Only the container's isolation keeps other users out of that directory.
//!
//! The trusted group applies to the whole process, as the user ID does.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use nix::unistd::{Gid, getegid, geteuid, getgroups};

use crate::{bounded_file, limits, mounts, whole_file};

/// The permission bits of a file's group.
const GROUP_BITS: u32 = 0o070;
/// The permission bit with which everybody may write.
const OTHERS_WRITE: u32 = 0o002;
/// The bit with which a directory passes its group on to new files.
const SET_GROUP_ID: u32 = 0o2000;

/// Written once, before the first key or state is read.
static GROUP: OnceLock<u32> = OnceLock::new();

/// Trust the group with this ID from now on. Only the first call has an effect.
pub fn set(group: u32) {
    GROUP.get_or_init(|| group);
}

/// Returns the ID of the trusted group.
pub fn get() -> Option<u32> {
    GROUP.get().copied()
}

/// Whether the file belongs to the trusted group.
pub fn has(file: &Metadata) -> bool {
    get() == Some(file.gid())
}

/// Returns the file's mode, without the rights of its group if that is the trusted one.
pub fn untrusted_mode(file: &Metadata) -> u32 {
    if has(file) { file.mode() & !GROUP_BITS } else { file.mode() }
}

/// Whether a group is trusted, and `path` is a mount point in which everybody may make files.
pub fn is_volume(path: &Path) -> bool {
    get().is_some() && is_open_volume(path)
}

/// Returns the text to append to an error about the permissions of `path`. The text names the value
/// of `trusted_group` with which `path` would be accepted. It is empty if no value helps.
pub fn advice(path: &Path) -> String {
    let Ok(file) = path.metadata() else { return String::new() };
    let is_open = is_open_volume(path);
    let passes_group_on = file.mode() & SET_GROUP_ID != 0;
    // New files in an open volume get our own group, unless the directory passes its group on.
    let group = if is_open && !passes_group_on { getegid() } else { Gid::from_raw(file.gid()) };
    let is_member = group == getegid() || getgroups().is_ok_and(|ours| ours.contains(&group));
    let is_for_group = file.mode() & GROUP_BITS != 0 && file.mode() & OTHERS_WRITE == 0;
    let is_trusted_already = get() == Some(group.as_raw());
    let helps = is_member && (is_open || is_for_group) && !is_trusted_already;
    if !helps || geteuid().is_root() {
        return String::new();
    }
    format!(
        "; or, if group {group} may take the onion address, write trusted_group = {group} (for \
         `rustbalance key`, --trusted-group {group})"
    )
}

/// Makes this user the owner of arti's files below `directory`, by replacing each file of another
/// user with a copy. This is needed because arti refuses to open a state file or a consensus that
/// another user owns, however arti is configured. arti's lock files and database are not changed.
/// The caller holds the lock of the state directory.
///
/// # Errors
/// The file or directory that cannot be read or replaced, with the system's error.
pub(crate) fn adopt_arti_files(directory: &Path) -> Result<(), (PathBuf, io::Error)> {
    if get().is_none() || !directory.exists() {
        return Ok(());
    }
    let entries = directory.read_dir().and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let is_checked_by_arti = directory.ends_with("state") || directory.ends_with("dir_blobs");
    for entry in entries.map_err(|error| (directory.to_owned(), error))? {
        let path = entry.path();
        let file = entry.metadata().map_err(|error| (path.clone(), error))?;
        let is_foreign = ![0, geteuid().as_raw()].contains(&file.uid());
        let is_lock = path.extension().is_some_and(|extension| extension == "lock");
        if file.is_dir() {
            adopt_arti_files(&path)?;
        } else if is_checked_by_arti && file.is_file() && is_foreign && !is_lock {
            bounded_file::read(&path, limits::STATE_FILE_BYTES_MAX)
                .and_then(|bytes| whole_file::replace(&path, &bytes))
                .map_err(|error| (path, error))?;
        }
    }
    Ok(())
}

/// Whether `path` is a mount point in which everybody may make files.
fn is_open_volume(path: &Path) -> bool {
    let is_open = |found: Metadata| found.is_dir() && found.mode() & OTHERS_WRITE != 0;
    path.metadata().is_ok_and(is_open) && mounts::is_mount_point(path)
}
