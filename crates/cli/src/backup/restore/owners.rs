//! Finds the user and the group on this machine to whom a restored file belongs. Their numbers
//! differ between machines, so the names decide.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::unistd::{Group, User, geteuid};
use rustbalance_types::shell;

use crate::backup::archive::{Archive, SavedFile};
use crate::errors::Context as _;
use crate::importers::escape::printable;

/// Returns `entry` with this machine's numbers. A number without a name stays as it is.
///
/// # Errors
/// For root, if this machine lacks the user. Other users become the owner themselves.
pub(super) fn localize(
    entry: &SavedFile,
    archive: &Archive,
    state_dir: &Path,
) -> anyhow::Result<SavedFile> {
    let mut local = entry.clone();
    if !entry.group.is_empty() {
        let group = Group::from_name(&entry.group).ok().flatten();
        local.gid = group.map_or(0, |group| group.gid.as_raw());
    }
    // The owner of the state directory is the service's user, whatever its name is here.
    let is_services = archive.entries.get(state_dir).is_some_and(|state| state.uid == entry.uid);
    let service = state_dir.metadata().ok().map(|found| found.uid()).filter(|uid| *uid != 0);
    if let Some(uid) = service.filter(|_| is_services && entry.uid != 0) {
        local.uid = uid;
    } else if geteuid().is_root() && !entry.user.is_empty() {
        let user = User::from_name(&entry.user).ok().flatten().with_context(|| {
            let name = printable(&entry.user);
            format!(
                "nothing was restored, because this machine has no user {name}; install the \
                 package, or run `useradd --system -- {}`",
                shell::word(&name)
            )
        })?;
        local.uid = user.uid.as_raw();
    }
    Ok(local)
}
