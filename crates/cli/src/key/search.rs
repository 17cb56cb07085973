//! Finds the one key in a directory that `rustbalance key import` is given. That may be a
//! `HiddenServiceDir`, arti's key store, OnionBalance's directory, or a directory above one of
//! them.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use rustbalance_types::shell;
use rustbalance_vault::OnionAddress;
use rustbalance_vault::import::ARTI_KEY_FILE;

use crate::errors::Context as _;
use crate::importers::escape::printable_path;
use crate::limits::{KEY_SEARCH_DEPTH_MAX, KEY_SEARCH_ENTRIES_MAX};

/// The name of the key's file in a `HiddenServiceDir`.
pub(super) const TOR_KEY_FILE: &str = "hs_ed25519_secret_key";

/// The advice for a "permission denied" error.
pub(super) const PERMISSION_ADVICE: &str = "import as root, or as the key's owner";

/// Returns the path of the only key in or below `directory`. Follows no link to a directory, and
/// fails if another user could have put the key there.
pub(super) fn find_key(directory: &Path) -> anyhow::Result<PathBuf> {
    let shown = printable_path(directory);
    let mut keys = match tors_key(directory)? {
        Some(key) => vec![key],
        None => list_keys(directory)?,
    };
    keys.sort_unstable();
    let key = match &keys[..] {
        [key] => key,
        [] => bail!(
            "{shown} has no {TOR_KEY_FILE} of tor, no {ARTI_KEY_FILE} of arti, and no ADDRESS.key \
             of OnionBalance; give the key's file"
        ),
        [first, second, ..] => bail!(
            "{shown} has {} keys, such as {} and {}; give one of them, or its directory",
            keys.len(),
            printable_path(first),
            printable_path(second)
        ),
    };
    let parents = key.ancestors().skip(1).take_while(|parent| parent.starts_with(directory));
    for parent in parents {
        check_unwritable(parent)?;
    }
    Ok(key.clone())
}

/// Returns the path of the key in a `HiddenServiceDir`; `None` if there is no key of tor.
pub(super) fn tors_key(directory: &Path) -> anyhow::Result<Option<PathBuf>> {
    let path = directory.join(TOR_KEY_FILE);
    if path.try_exists().unwrap_or(true) {
        return Ok(Some(path));
    }
    ensure!(
        !directory.join("private_key").exists(),
        "{} has a version 2 key, which Tor serves no more",
        printable_path(directory)
    );
    Ok(None)
}

/// Fails if others than its owner can write to `directory`.
pub(super) fn check_unwritable(directory: &Path) -> anyhow::Result<()> {
    let shown = printable_path(directory);
    ensure!(
        directory.metadata().with_context(|| shown.clone())?.mode() & 0o022 == 0,
        "{shown}: other users can write to it; see what they changed, and run `chmod 700 {}`",
        shell::path(directory)
    );
    Ok(())
}

/// Returns the address in the name of a key file of OnionBalance, `ADDRESS.key`.
pub(super) fn address_in_name(path: &Path) -> Option<OnionAddress> {
    let stem = path.file_name()?.to_str()?.strip_suffix(".key")?;
    format!("{}.onion", stem.trim_end_matches(".onion")).parse().ok()
}

/// Lists the files in and below `top` that have the name of a service's key.
fn list_keys(top: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut keys = Vec::new();
    let mut unread = vec![(top.to_owned(), 0)];
    let mut entry_count = 0;
    while let Some((directory, depth)) = unread.pop() {
        let failed = |error: std::io::Error| {
            let shown = printable_path(&directory);
            anyhow::anyhow!("cannot list {shown}: {error}; {PERMISSION_ADVICE}")
        };
        for entry in directory.read_dir().map_err(failed)? {
            entry_count += 1;
            ensure!(
                entry_count <= KEY_SEARCH_ENTRIES_MAX,
                "{} has too many files; give the key's own directory",
                printable_path(top)
            );
            let entry = entry.map_err(failed)?;
            let path = entry.path();
            if entry.file_type().map_err(failed)?.is_dir() {
                unread.extend((depth < KEY_SEARCH_DEPTH_MAX).then_some((path, depth + 1)));
            } else if path.ends_with(TOR_KEY_FILE)
                || path.ends_with(ARTI_KEY_FILE)
                || address_in_name(&path).is_some()
            {
                keys.push(path);
            }
        }
    }
    Ok(keys)
}
