//! Fits arti's checks of permissions to the [trusted group](trusted_group), and words their errors.
//!
//! arti can trust a group, but neither a directory of an earlier user nor a volume that everybody
//! may write to. So with a trusted group arti checks only the files that it opens, and
//! [`check_path`] checks the way to them.

use std::path::Path;

use fs_mistrust::Error::{BadOwner, BadPermission};
use fs_mistrust::anon_home::PathExt as _;
use rustbalance_types::trusted_group;

use super::{put_default, report};

/// Write arti's settings for the trusted group, if there is one.
pub(super) fn put_defaults(table: &mut toml::Table) {
    let Some(group) = trusted_group::get() else { return };
    put_default(table, &["storage", "permissions", "trust_group"], i64::from(group).into());
    put_default(table, &["storage", "permissions", "dangerously_trust_everyone"], true.into());
}

/// Check that only root, this user and `group` can change `state_dir` or a directory above it.
pub(super) fn check_path(state_dir: &Path, group: u32) -> Result<(), fs_mistrust::Error> {
    let mistrust =
        fs_mistrust::Mistrust::builder().ignore_environment().trust_group(group).build()?;
    let Err(all) = mistrust.verifier().require_directory().all_errors().check(state_dir) else {
        return Ok(());
    };
    let refusal = all.errors().find(|error| match error {
        BadOwner(step, _) => !trusted_group::allows_owner(step, state_dir),
        BadPermission(step, ..) => !trusted_group::allows_volume(step, state_dir),
        _ => true,
    });
    refusal.cloned().map_or(Ok(()), Err)
}

/// Formats `error` with its real path, of which arti would write a part as `${HOME}`.
pub(super) fn describe(error: &fs_mistrust::Error) -> String {
    let Some(path) = error.path() else { return report(error) };
    report(error).replace(&path.anonymize_home().to_string(), &path.display().to_string())
}

/// Returns the advice to trust the group of the directory that `error` is about, if that helps.
pub(super) fn advice(error: &fs_mistrust::Error) -> String {
    error.path().map(trusted_group::advice).unwrap_or_default()
}
