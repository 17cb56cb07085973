//! Loads a configuration from a file, from TOML text or from a serializable value. [`crate::raw`]
//! parses it, and [`crate::checked`] checks it.
//!
//! The result is a [`FullConfig`] or a [`Config`]. `Config` is the older public type, which cannot
//! get new fields. `FullConfig` is a `Config` plus an *extension*, which holds all newer keys.

use std::path::Path;

use toml::Value;

use crate::checked::from_raw;
use crate::explain::explain;
use crate::full::{ConfigExtension, FullConfig};
use crate::limits::CONFIG_FILE_BYTES_MAX;
use crate::problem::{ConfigError, Problem};
use crate::raw;
use crate::settings::Config;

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
    /// [`ConfigError::Wrong`] with every problem. Line numbers refer to the value written as TOML.
    pub fn from_value(
        value: &impl serde::Serialize,
        base: &Path,
    ) -> Result<FullConfig, ConfigError> {
        let file = base.join("configuration of the program");
        match toml::to_string(value) {
            Ok(text) => FullConfig::from_text(&text, &file),
            Err(error) => {
                let reason = format!("this cannot be written as TOML ({error})");
                let problem = Problem::nowhere("", reason, "give tables, lists, texts and numbers");
                Err(ConfigError::wrong(&file, vec![problem]))
            }
        }
    }

    /// Check TOML text. `file` is not read: errors name it, and relative paths start at its
    /// directory.
    ///
    /// # Errors
    /// [`ConfigError::Wrong`] with every problem.
    pub fn from_text(text: &str, file: &Path) -> Result<FullConfig, ConfigError> {
        let (raw, problems) = raw::read(text);
        // A syntax error is the only kind of problem whose `key` is empty.
        let has_syntax_error = problems.iter().any(|problem| problem.key.is_empty());
        if has_syntax_error {
            return Err(ConfigError::wrong(file, problems));
        }
        from_raw(raw, file, problems)
    }
}

impl TryFrom<FullConfig> for Config {
    type Error = ConfigError;

    /// Fails if the configuration has no service, or if it sets keys for which `Config` has no
    /// field. The error lists each such key.
    fn try_from(full: FullConfig) -> Result<Config, ConfigError> {
        let file = full.file.clone().unwrap_or_default();
        if full.services.is_empty() {
            let fix = "add a [[service]], or change the program to `FullConfig`";
            let problems = vec![Problem::nowhere("service", "there is no service", fix)];
            return Err(ConfigError::wrong(&file, problems));
        }
        if full.extension == ConfigExtension::default() {
            return Ok(full.config);
        }
        // The error should name the keys that the conversion would lose. `explain` prints every key
        // as TOML, so compare its output with and without the extension.
        let to_toml = |config: &FullConfig| {
            explain(config).parse().map_or(Value::Boolean(false), Value::Table)
        };
        let reduced = FullConfig::from(full.config.clone());
        let mut keys = differing_keys("", &to_toml(&full), Some(&to_toml(&reduced)));
        // If the comparison names no key, report one problem for the file as a whole.
        if keys.is_empty() {
            keys.push(String::new());
        }
        let reason = "the program reads its configuration as `Config`, which cannot carry this";
        let fix = "remove the setting, or change the program to `FullConfig`";
        let problems = keys.iter().map(|key| Problem::nowhere(key, reason, fix)).collect();
        Err(ConfigError::wrong(&file, problems))
    }
}

/// Returns the dotted paths of the keys below `path` whose values differ. `full` is the value at
/// `path` in the whole configuration. `reduced` is the value there without the extension, if any.
fn differing_keys(path: &str, full: &Value, reduced: Option<&Value>) -> Vec<String> {
    match full {
        _ if Some(full) == reduced => Vec::new(),
        Value::Table(table) => {
            let recurse = |(name, value): (&String, &Value)| {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                differing_keys(&path, value, reduced.and_then(|table| table.get(name)))
            };
            table.iter().flat_map(recurse).collect()
        }
        Value::Array(tables) if tables.iter().any(Value::is_table) => {
            let recurse = |(index, value): (usize, &Value)| {
                let reduced = reduced.and_then(|tables| tables.get(index));
                differing_keys(&format!("{path}[{index}]"), value, reduced)
            };
            tables.iter().enumerate().flat_map(recurse).collect()
        }
        _ => vec![path.to_owned()],
    }
}

impl Config {
    /// Like [`FullConfig::load`], but returns a `Config`.
    ///
    /// # Errors
    /// The same as for `FullConfig`. In addition, [`ConfigError::Wrong`] if a key is set for which
    /// `Config` has no field.
    #[doc(hidden)]
    pub fn load(file: &Path) -> Result<Config, ConfigError> {
        FullConfig::load(file)?.try_into()
    }

    /// Like [`FullConfig::from_value`], but returns a `Config`.
    ///
    /// # Errors
    /// The same as for `FullConfig`. In addition, [`ConfigError::Wrong`] if a key is set for which
    /// `Config` has no field.
    #[doc(hidden)]
    pub fn from_value(value: &impl serde::Serialize, base: &Path) -> Result<Config, ConfigError> {
        FullConfig::from_value(value, base)?.try_into()
    }

    /// Like [`FullConfig::from_text`], but returns a `Config`.
    ///
    /// # Errors
    /// The same as for `FullConfig`. In addition, [`ConfigError::Wrong`] if a key is set for which
    /// `Config` has no field.
    #[doc(hidden)]
    pub fn from_text(text: &str, file: &Path) -> Result<Config, ConfigError> {
        FullConfig::from_text(text, file)?.try_into()
    }
}

/// Reads a configuration file of at most [`CONFIG_FILE_BYTES_MAX`] bytes.
pub(crate) fn read_file(file: &Path) -> Result<String, ConfigError> {
    let path = file.to_owned();
    let bytes_max = CONFIG_FILE_BYTES_MAX;
    rustbalance_types::bounded_file::read_text(file, bytes_max).map_err(|source| {
        match source.kind() {
            std::io::ErrorKind::FileTooLarge => ConfigError::TooLarge { path, bytes_max },
            _ => ConfigError::Read { path, source },
        }
    })
}
