//! Builds the advice in an error about the owner or the permissions of a key file, or of a
//! directory above it. Following the advice leaves the key readable for this process. For a mounted
//! file, where `chown` and `chmod` could fail, the advice is to change the source of the mount.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use fs_mistrust::Error::{BadOwner, BadPermission};
use rustbalance_types::{mounts, shell, trusted_group};

use crate::file_protection::DOCKER_SECRETS;

/// Returns advice on how to correct the owner or the permissions that `refusal` objects to. `uid`
/// is the effective user ID of this process.
pub(super) fn advice(refusal: &fs_mistrust::Error, uid: u32) -> String {
    match refusal {
        BadPermission(at, mode, _) if !at.is_dir() => format!(
            "others may read or write it (mode {mode:04o}); {}{}",
            advice_for_file(at, uid),
            if mode & 0o007 == 0 { trusted_group::advice(at) } else { String::new() }
        ),
        BadPermission(at, ..) if is_sticky(at) || trusted_group::is_volume(at) => format!(
            "everybody may make files in {}; put the key into a directory that is its owner's \
             alone",
            at.display()
        ),
        BadPermission(at, ..) if mounts::is_read_only(at) => format!(
            "others may replace the key there; {} is mounted read-only, so take their right to \
             write away outside of this container or unit, or put the key elsewhere",
            at.display()
        ),
        BadPermission(at, ..) => format!(
            "others may replace the key there; run `chmod go-w {}`{}",
            shell::path(at),
            trusted_group::advice(at)
        ),
        // If root runs the command, the service usually runs as another user. Do not advise a
        // `chown` to root, after which that user could not read the key.
        BadOwner(at, owner) if uid == 0 => format!(
            "{} belongs to user {owner}, who may change the key; if the service runs as that user, \
             run this as that user too, as in `sudo -u '#{owner}' rustbalance ...`, else put the \
             key where root alone may write",
            at.display()
        ),
        BadOwner(at, owner) if at.is_file() && is_mounted(at) => {
            format!("it belongs to user {owner}, who may change it; {}", advice_for_file(at, uid))
        }
        BadOwner(at, owner) => format!(
            "{path} belongs to user {owner}, who is neither us (user {uid}) nor root and may \
             change the key; run `chown {uid} {path}` as root, or run this as user {owner}{}",
            trusted_group::advice(at),
            path = shell::path(at)
        ),
        _ => "put the key where only this user and root may write".to_owned(),
    }
}

/// Returns how to make `file` readable for the user `uid` alone.
fn advice_for_file(file: &Path, uid: u32) -> String {
    let path = shell::path(file);
    if let Ok(name) = file.strip_prefix(DOCKER_SECRETS)
        && is_mounted(file)
    {
        format!(
            "with Podman, write `--secret {},uid={uid},mode=0400`; otherwise give the host's file \
             the owner {uid} and the mode 0600",
            shell::word(name)
        )
    } else if is_mounted(file) {
        format!(
            "it is a mount or on a read-only one, so give it the owner {uid} and the mode 0600 \
             outside of this container or unit; in Kubernetes, mount a Secret"
        )
    } else if file.metadata().is_ok_and(|metadata| metadata.uid() != uid) {
        format!("run `chown {uid} {path} && chmod 600 {path}` as root")
    } else {
        format!("run `chmod 600 {path}`")
    }
}

/// Whether `file` has to be changed at the place from which it is mounted.
fn is_mounted(file: &Path) -> bool {
    mounts::is_read_only(file) || mounts::is_mount_point(file)
}

/// Whether this is a directory with a sticky bit, like /tmp.
fn is_sticky(directory: &Path) -> bool {
    directory.metadata().is_ok_and(|metadata| metadata.mode() & 0o1000 != 0)
}
