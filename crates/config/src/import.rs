//! Configurations of other programs, as configurations of ours.
//!
//! ```text
//!   config.yaml --yaml--> OnionBalance --to_toml--> text for people, or with
//!                                                   a base file: Config
//!   config.toml (the first RustBalance) --> text for people
//!   torrc --> text for people
//! ```
//!
//! Called by `rustbalance-cli`. Reads the files that it is given and those that they include, and
//! no key.

pub mod escape;
pub mod first_rustbalance;
pub mod onionbalance;
pub mod torrc;
mod yaml;

use std::path::{Path, PathBuf};

use rustbalance_vault::client_keys::{self, ClientFile, ClientFileError};

use crate::{ConfigError, FullConfig, Problem};

/// The directory in a `HiddenServiceDir` with a file for each client that tor serves.
pub const AUTHORIZED_CLIENTS: &str = "authorized_clients";

/// The clients of a `HiddenServiceDir`; without any, tor serves everybody.
///
/// # Errors
/// [`ClientFileError`], also for a link that leads nowhere in place of the directory.
pub fn client_files(service_directory: &Path) -> Result<Vec<ClientFile>, ClientFileError> {
    let directory = service_directory.join(AUTHORIZED_CLIENTS);
    match directory.symlink_metadata() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        _ => client_keys::read_files(&directory),
    }
}

/// Check the text that `file` has become as `check` reads it, so that no import prints a
/// configuration that is refused. `is_marked` holds for a gap that the text tells its reader to
/// fill.
///
/// # Errors
/// The problems of the text, by their keys.
pub fn check_result(
    text: &str,
    file: &Path,
    is_marked: impl Fn(&Problem) -> bool,
) -> Result<(), ConfigError> {
    // The default depends on the user who runs the service.
    let text = format!("state_dir = \"/var/lib/rustbalance\"\n{text}");
    let Err(error) = FullConfig::from_text(&text, file) else { return Ok(()) };
    let problems = error.problems().iter().filter(|problem| !is_marked(problem)).map(|problem| {
        let reason = format!("`check` would refuse this key of the result: {}", problem.reason);
        Problem { line: None, reason, ..problem.clone() }
    });
    let problems: Vec<_> = problems.collect();
    if problems.is_empty() { Ok(()) } else { Err(ConfigError::wrong(file, problems)) }
}

/// A path below the directory of `file`, absolute where the working directory is known.
fn beside(file: &Path, path: &str) -> PathBuf {
    let below = file.parent().unwrap_or(Path::new("")).join(path);
    std::path::absolute(&below).unwrap_or(below)
}
