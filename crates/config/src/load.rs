//! Loads a configuration from a file, from TOML text or from a serializable value. [`crate::raw`]
//! parses it, and `checked` checks it.

use std::path::Path;

use crate::checked::from_raw;
use crate::full::FullConfig;
use crate::keys::RawConfig;
use crate::limits::CONFIG_FILE_BYTES_MAX;
use crate::problem::{ConfigError, Problem, wrong_config};
use crate::raw;

impl FullConfig {
    /// Read and check a TOML file. Relative paths in it start at the file's directory.
    ///
    /// # Errors
    /// [`ConfigError`]: the file cannot be read, is larger than 1 MiB, or has problems.
    pub fn load(file: &Path) -> Result<FullConfig, ConfigError> {
        FullConfig::from_text(&read_file(file)?, file)
    }

    /// Serializes `value` to TOML, and checks the result like a configuration file. Relative paths
    /// in it start at `base`.
    ///
    /// # Errors
    /// [`ConfigError::Wrong`] with every problem, by its key and without a line.
    pub fn from_value(
        value: &impl serde::Serialize,
        base: &Path,
    ) -> Result<FullConfig, ConfigError> {
        let file = base.join("configuration of the program");
        match toml::to_string(value) {
            Ok(text) => FullConfig::from_text(&text, &file).map_err(without_lines),
            Err(error) => {
                let reason = format!("this cannot be written as TOML ({error})");
                let problem = Problem::nowhere("", reason, "give tables, lists, texts and numbers");
                Err(wrong_config(&file, vec![problem]))
            }
        }
    }

    /// Check TOML text. `file` is not read: errors name it, and relative paths start at its
    /// directory.
    ///
    /// # Errors
    /// [`ConfigError::Wrong`] with every problem.
    pub fn from_text(text: &str, file: &Path) -> Result<FullConfig, ConfigError> {
        let (raw, problems) = read_raw(text, file)?;
        from_raw(raw, file, problems)
    }
}

/// Checks `imported`, the TOML to which OnionBalance's file `source` was converted. The services
/// come from there, and the other settings from the configuration file `base`, if there is one.
///
/// # Errors
/// `base` has problems, or conflicts with the imported services.
pub fn with_imported(
    base: Option<&Path>,
    imported: &str,
    source: &Path,
) -> Result<FullConfig, ConfigError> {
    // The generated text is valid, so reading it should find no problems.
    let (imported, unexpected) = raw::read(imported);
    debug_assert!(unexpected.is_empty(), "{unexpected:?}");
    let Some(file) = base else {
        let raw = merge(RawConfig::default(), imported);
        return from_raw(raw, source, unexpected).map_err(without_lines);
    };
    let (raw, mut problems) = read_raw(&read_file(file)?, file)?;
    if let Some(service) = raw.services.first() {
        let reason = "the services are those of OnionBalance's configuration";
        let fix = "take [[service]] out here, or convert with `rustbalance import onionbalance`";
        problems.push(service.place.problem(reason, fix));
        return Err(wrong_config(file, problems));
    }
    problems.extend(unexpected);
    from_raw(merge(raw, imported), file, problems)
}

/// Reads a configuration file of at most [`CONFIG_FILE_BYTES_MAX`] bytes.
///
/// # Errors
/// [`ConfigError::Read`] or [`ConfigError::TooLarge`].
pub fn read_file(file: &Path) -> Result<String, ConfigError> {
    let path = file.to_owned();
    let bytes_max = CONFIG_FILE_BYTES_MAX;
    rustbalance_types::bounded_file::read_text(file, bytes_max).map_err(|source| {
        match source.kind() {
            std::io::ErrorKind::FileTooLarge => ConfigError::TooLarge { path, bytes_max },
            _ => ConfigError::Read { path, source },
        }
    })
}

/// Parses `text`, and returns its values and their problems. Fails at a syntax error.
fn read_raw(text: &str, file: &Path) -> Result<(RawConfig, Vec<Problem>), ConfigError> {
    let (raw, problems) = raw::read(text);
    // A syntax error is the only kind of problem whose `key` is empty.
    if problems.iter().any(|problem| problem.key.is_empty()) {
        return Err(wrong_config(file, problems));
    }
    Ok((raw, problems))
}

/// Removes the line numbers, which refer to generated text that the operator has not seen.
fn without_lines(error: ConfigError) -> ConfigError {
    let ConfigError::Wrong { file, mut problems } = error else { return error };
    problems.iter_mut().for_each(|problem| problem.line = None);
    ConfigError::Wrong { file, problems }
}

/// Returns `base` with the services of `imported`. Other imported keys apply only if `base` does
/// not set them.
fn merge(mut base: RawConfig, imported: RawConfig) -> RawConfig {
    base.services = imported.services;
    base.turbo.instances = base.turbo.instances.or(imported.turbo.instances);
    base.admin.onionbalance_socket =
        base.admin.onionbalance_socket.or(imported.admin.onionbalance_socket);
    base
}
