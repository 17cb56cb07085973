//! The record of the binaries that a run measures. It stays beside the raw data, so that a report
//! that is written again still names them.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use sha2::{Digest as _, Sha256};

/// The record's name in a run's directory.
const FILE: &str = "binaries.txt";

/// A build of RustBalance.
pub(crate) struct Binary<'a> {
    /// Its name in the report.
    pub name: &'static str,
    /// The program.
    pub path: &'a Path,
    /// The commit that it was built from, if the caller has named one.
    pub commit: Option<&'a str>,
}

/// Writes the record into a run's directory.
pub(crate) fn write<'a>(dir: &Path, binaries: impl IntoIterator<Item = Binary<'a>>) -> Result<()> {
    let mut text = String::new();
    for Binary { name, path, commit } in binaries {
        let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()));
        let commit = commit.unwrap_or("unknown");
        writeln!(text, "{name}: commit {commit}, SHA-256 {:x}", Sha256::digest(bytes?))?;
    }
    Ok(std::fs::write(dir.join(FILE), text)?)
}

/// Returns the record as a list for the report; empty if the run has none.
pub(crate) fn report(dir: &Path) -> String {
    let Ok(text) = std::fs::read_to_string(dir.join(FILE)) else { return String::new() };
    text.lines().fold("\n".to_owned(), |list, line| list + "* " + line + "\n")
}
