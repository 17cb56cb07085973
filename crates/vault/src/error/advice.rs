//! Tells the operator how to mend the owner or the permissions of a key file or its path. Each
//! advice leaves the key readable for this user, and names no command that a mount would refuse.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use fs_mistrust::Error::{BadOwner, BadPermission};
use rustbalance_types::{mounts, trusted_group};

use crate::file_protection::DOCKER_SECRETS;

/// Returns advice on how to correct the owner or the permissions that `refusal` objects to. `us` is
/// the effective user ID of this process.
pub(super) fn advice(refusal: &fs_mistrust::Error, us: u32) -> String {
    match refusal {
        BadPermission(at, mode, _) if !at.is_dir() => format!(
            "others may read or write it (mode {mode:04o}); {}{}",
            for_file(at, us),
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
            at.display(),
            trusted_group::advice(at)
        ),
        // Root usually runs this for another user's service, which a `chown` would lock out.
        BadOwner(at, owner) if us == 0 => format!(
            "{} belongs to user {owner}, who may change the key; if the service runs as that user, \
             run this as that user too, as in `sudo -u '#{owner}' rustbalance ...`, else put the \
             key where root alone may write",
            at.display()
        ),
        BadOwner(at, owner) if at.is_file() && is_mounted(at) => {
            format!("it belongs to user {owner}, who may change it; {}", for_file(at, us))
        }
        BadOwner(at, owner) => format!(
            "{path} belongs to user {owner}, who is neither us (user {us}) nor root and may change \
             the key; run `chown {us} {path}` as root, or run this as user {owner}{}",
            trusted_group::advice(at),
            path = at.display()
        ),
        _ => "put the key where only this user and root may write".to_owned(),
    }
}

/// Returns how to make `file` readable for the user `us` alone.
fn for_file(file: &Path, us: u32) -> String {
    let path = file.display();
    if let Ok(name) = file.strip_prefix(DOCKER_SECRETS)
        && is_mounted(file)
    {
        format!(
            "with Podman, write `--secret {},uid={us},mode=0400`; otherwise give the host's file \
             the owner {us} and the mode 0600",
            name.display()
        )
    } else if is_mounted(file) {
        format!(
            "it is a mount or on a read-only one, so give it the owner {us} and the mode 0600 \
             outside of this container or unit; in Kubernetes, mount a Secret"
        )
    } else if file.metadata().is_ok_and(|metadata| metadata.uid() != us) {
        format!("run `chown {us} {path} && chmod 600 {path}` as root")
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
