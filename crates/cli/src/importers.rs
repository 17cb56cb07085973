//! Converts the configurations of other programs into RustBalance's.
//!
//! | module | input | output |
//! |---|---|---|
//! | [`onionbalance`] | OnionBalance's `config.yaml` | commented TOML, or a checked configuration |
//! | [`first_rustbalance`] | the first RustBalance's `config.toml` | commented TOML |
//! | [`torrc`] | a C tor's torrc | commented TOML |
//!
//! "The first RustBalance" is this program's predecessor, which had another configuration format.
//!
//! An import reads the given files and the files that they include. It never reads a secret key.

pub(crate) mod escape;
pub(crate) mod first_rustbalance;
pub(crate) mod onionbalance;
mod service_name;
pub(crate) mod torrc;
mod yaml;

use std::path::{Path, PathBuf};

use rustbalance_config::problem::wrong_config;
use rustbalance_config::{ConfigError, FullConfig, Problem};
use rustbalance_vault::client_keys::{self, ClientFile, ClientFileError};

/// The subdirectory of a `HiddenServiceDir` that has a file for each authorized client.
pub(crate) const AUTHORIZED_CLIENTS: &str = "authorized_clients";

/// Reads the authorized clients of a `HiddenServiceDir`. If there are none, the service is public.
///
/// # Errors
/// The clients' files cannot be read. A missing `authorized_clients` is not an error, but a
/// dangling symbolic link of that name is.
pub(crate) fn client_files(service_directory: &Path) -> Result<Vec<ClientFile>, ClientFileError> {
    let directory = service_directory.join(AUTHORIZED_CLIENTS);
    match directory.symlink_metadata() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        _ => client_keys::read_files(&directory),
    }
}

/// Checks `text`, the TOML to which `file` was converted, as `rustbalance check` would. This keeps
/// an import from printing an invalid configuration.
///
/// Problems for which `is_expected` returns true are ignored. They concern values that the import
/// could not supply, and that a comment in `text` asks the operator to fill in.
///
/// # Errors
/// The remaining problems, each with its key and without a line number.
pub(crate) fn check_result(
    text: &str,
    file: &Path,
    is_expected: impl Fn(&Problem) -> bool,
) -> Result<(), ConfigError> {
    // The default `state_dir` depends on the current user, who may not be the one to run the
    // service. Check with a fixed directory instead.
    let text = format!("state_dir = \"/var/lib/rustbalance\"\n{text}");
    let Err(error) = FullConfig::from_text(&text, file) else { return Ok(()) };
    let problems = error.problems().iter().filter(|problem| !is_expected(problem)).map(|problem| {
        let reason = format!("`check` would refuse this key of the result: {}", problem.reason);
        Problem::nowhere(&problem.key, reason, &problem.fix)
    });
    let problems: Vec<_> = problems.collect();
    if problems.is_empty() { Ok(()) } else { Err(wrong_config(file, problems)) }
}

/// Resolves `path` against the directory of `file`. The result is absolute, unless the working
/// directory is unknown.
fn resolve_path(file: &Path, path: &str) -> PathBuf {
    let joined = file.parent().unwrap_or(Path::new("")).join(path);
    std::path::absolute(&joined).unwrap_or(joined)
}
