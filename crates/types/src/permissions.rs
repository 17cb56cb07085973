//! Checks the permissions on the way to a key or to the state, and words a refusal. The checks are
//! those of `fs_mistrust`, with the exceptions of the [trusted group](trusted_group).
//!
//! `rustbalance_vault` calls this module for keys, and `rustbalance_tor` for arti's state.

use std::path::Path;

use fs_mistrust::Error::{BadOwner, BadPermission};
use fs_mistrust::Verifier;
use fs_mistrust::anon_home::PathExt as _;

use crate::trusted_group;

/// Checks `path` with `verifier`.
///
/// # Errors
/// The first objection of `verifier` that the trusted group does not explain.
pub fn verify(verifier: Verifier<'_>, path: &Path) -> Result<(), fs_mistrust::Error> {
    let Err(all) = verifier.all_errors().check(path) else { return Ok(()) };
    let refusal = all.errors().find(|error| match error {
        BadOwner(step, _) => !allows_owner(step, path),
        BadPermission(step, ..) => !allows_volume(step, path),
        _ => true,
    });
    refusal.cloned().map_or(Ok(()), Err)
}

/// Returns the message of `error`, followed by the messages of its causes. The text has the real
/// path, of which `error` would write a part as `${HOME}`.
pub fn describe(error: &fs_mistrust::Error) -> String {
    let mut text = error.to_string();
    if let Some(path) = error.path() {
        text = text.replace(&path.anonymize_home().to_string(), &path.display().to_string());
    }
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    text
}

/// Whether the owner of `step` is acceptable although it is neither this user nor root. `step` is
/// `target`, or a directory or link on the way to it.
fn allows_owner(step: &Path, target: &Path) -> bool {
    step.symlink_metadata().is_ok_and(|file| trusted_group::has(&file))
        || allows_volume(step, target)
}

/// Whether `step` is acceptable although everybody may write to it. That is so if `step` is a
/// [volume](trusted_group::is_volume) and a parent directory of `target`, not `target` itself.
fn allows_volume(step: &Path, target: &Path) -> bool {
    trusted_group::is_volume(step) && !target.canonicalize().is_ok_and(|real| real == step)
}
