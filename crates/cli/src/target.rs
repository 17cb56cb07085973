//! Finds the running process that a command addresses.
//!
//! All configurations without `state_dir` have the same default state directory, but only one
//! process can use it at a time. The template unit `rustbalance@NAME.service` therefore runs
//! `NAME.toml` in another directory, which it passes as `--state-dir`. So the process on the
//! default admin socket may run a different configuration than the one given to a command. The
//! command first asks that process which configuration file it has loaded.
//!
//! A command never searches the process list for the service. Any user could start a process that
//! poses as the service, and would then be sent a passphrase.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use rustbalance_admin::client::{self, AskError};
use rustbalance_config::place::default_state_dir;
use rustbalance_config::{FullConfig, Overrides, from_backends, with_overrides};

use crate::args::{EXIT_CONFIG, EXIT_FAILED, Target};
use crate::procfs::ProcessId;
use crate::{configuration, package};

/// Why a command has no process to act on.
#[derive(Debug)]
pub(crate) struct TargetError {
    text: String,
    exit_code: u8,
}

impl TargetError {
    /// Returns an error with the exit code for a wrong configuration.
    pub(crate) fn of_configuration(error: impl std::fmt::Display) -> TargetError {
        TargetError { text: error.to_string(), exit_code: EXIT_CONFIG }
    }

    /// Adds the program's name before the message, and `advice` after it.
    pub(crate) fn with_advice(self, advice: &str) -> TargetError {
        TargetError { text: format!("rustbalance: {self}; {advice}"), ..self }
    }

    /// Prints the error, and returns the command's exit code.
    pub(crate) fn report(self) -> ExitCode {
        eprintln!("{self}");
        ExitCode::from(self.exit_code)
    }
}

impl std::fmt::Display for TargetError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.text)
    }
}

/// Returns the admin socket of the process that `target` names.
pub(crate) fn socket(target: &Target) -> Result<PathBuf, TargetError> {
    if let Some(socket) = &target.socket {
        return Ok(socket.clone());
    }
    let Some(config) = load_config(target)? else {
        // The package's configuration may have moved the socket.
        let default = from_backends(&[], true).admin_socket();
        let moved = if default.exists() { None } else { package::socket() };
        return Ok(moved.unwrap_or(default));
    };
    let located =
        locate(config).map_err(|error| error.with_advice("name the process with --socket"));
    Ok(located?.admin_socket())
}

/// Loads `--config` and `--onionbalance` as `run` does; `None` if neither is given.
pub(crate) fn load_config(target: &Target) -> Result<Option<FullConfig>, TargetError> {
    let loaded =
        configuration::from_files(target.config.as_deref(), target.onionbalance.as_deref());
    loaded.transpose().map_err(TargetError::of_configuration)
}

/// Returns `config` with the state directory that its running process really uses. Returns `config`
/// unchanged if no process runs it.
///
/// # Errors
/// As [`refuse_other_process`].
pub(crate) fn locate(config: FullConfig) -> Result<FullConfig, TargetError> {
    let Some(file) = file_with_default_socket(&config) else { return Ok(config) };
    let is_in_use = |config: &FullConfig| {
        runs_file(&config.admin_socket(), file).is_ok_and(|same| same == Some(true))
    };
    // The state directory of `rustbalance@NAME.service` is the default one with the suffix `-NAME`.
    let mut directory = config.state_dir.clone().into_os_string();
    directory.push("-");
    directory.push(file.file_stem().unwrap_or_default());
    let overrides = Overrides { state_dir: Some(directory.into()), ..Overrides::default() };
    match with_overrides(config.clone(), &overrides) {
        Ok(template_config) if is_in_use(&template_config) && !is_in_use(&config) => {
            Ok(template_config)
        }
        _ => refuse_other_process(&config).map(|()| config),
    }
}

/// Fails if the process on the default admin socket runs another configuration than `config`.
/// Checks nothing if `config` sets its own state directory or an absolute socket path.
pub(crate) fn refuse_other_process(config: &FullConfig) -> Result<(), TargetError> {
    let file =
        file_with_default_socket(config).filter(|file| !sets_socket_explicitly(config, file));
    let Some(file) = file else { return Ok(()) };
    let socket = config.admin_socket();
    let path = socket.display();
    let file_name = file.display();
    match runs_file(&socket, file) {
        // Ignore a failure to connect: the command's own request will fail too, and report that.
        Ok(Some(true) | None)
        | Err(AskError::NotListening { .. } | AskError::NotAllowed { .. }) => Ok(()),
        Ok(Some(false)) => Err(TargetError::of_configuration(format!(
            "the process on {path} runs another configuration than {file_name}"
        ))),
        Err(error) => Err(TargetError {
            text: format!("cannot check that the process runs {file_name}: {error}"),
            exit_code: EXIT_FAILED,
        }),
    }
}

/// Returns the configuration's file, if the admin socket is under the default state directory.
fn file_with_default_socket(config: &FullConfig) -> Option<&Path> {
    config.file.as_deref().filter(|_| config.admin_socket().starts_with(default_state_dir()))
}

/// Whether the file itself sets `state_dir`, or an absolute path for the admin socket.
fn sets_socket_explicitly(config: &FullConfig, file: &Path) -> bool {
    let table = std::fs::read_to_string(file).ok().and_then(|text| text.parse().ok());
    config.admin.socket.is_absolute()
        || table.is_some_and(|table: toml::Table| table.contains_key("state_dir"))
}

/// Whether the process on `socket` has loaded the configuration `file`. Returns `None` for a
/// program that embeds the library and reports no configuration file.
fn runs_file(socket: &Path, file: &Path) -> Result<Option<bool>, AskError> {
    if let Some(running_file) = client::status_of_any_version(socket)?["config_file"].as_str() {
        return Ok(Some(is_same_file(Path::new(running_file), file)));
    }
    // A `rustbalance run` that names no file has none.
    Ok(ProcessId::listening_on(socket).ok().and_then(ProcessId::run_args).map(|_| false))
}

/// Whether `running_file`, the path that another process was given, names `file`. A relative path
/// is compared by its file name only, because that process's working directory is unknown.
pub(crate) fn is_same_file(running_file: &Path, file: &Path) -> bool {
    if running_file.is_absolute() {
        running_file.canonicalize().is_ok_and(|path| file.canonicalize().ok() == Some(path))
    } else {
        running_file.file_name() == file.file_name()
    }
}
