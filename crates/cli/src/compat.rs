//! Keeps the command line types of earlier releases in the library's API. Each `Released*` type has
//! the fields and variants that it was released with, without the flags and subcommands added
//! since. The functions that take these types are here too. Only the re-exports in the library's
//! `src/compat/cli.rs` use this module.
//!
//! A released type has no clap attributes or help texts of its own. Its current counterpart in
//! [`crate::args`] parses the command line, and the result is converted. The conversion drops a
//! newer flag, and fails for a newer subcommand.

#![expect(missing_docs, reason = "fields and variants are documented at their counterparts")]

mod circuit;
mod commands;
mod conversion;
mod root;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};
use rustbalance_config::{Config, ConfigError};

pub use self::circuit::{ReleasedCircuitArgs, ReleasedCircuitCommand};
pub use self::commands::{
    ReleasedCheckArgs, ReleasedClusterArgs, ReleasedClusterCommand, ReleasedDoctorArgs,
    ReleasedImportArgs, ReleasedImportCommand, ReleasedKeyArgs, ReleasedKeyCommand,
    ReleasedVaultArgs, ReleasedVaultCommand,
};
use self::conversion::Released as _;
pub use self::root::{ReleasedCli, ReleasedCliCommand};
use crate::args::{RunArgs, print_error};
use crate::configuration::{from_files, from_run_args};
use crate::errors::error_lines;
use crate::{check, doctor, import, key};

/// Parses the command line. The first of the `arguments` is the program's name.
///
/// # Errors
/// Prints the help, the version or the usage error, and returns the exit code: 0 for `--help` and
/// `--version`, [`EXIT_USAGE`](crate::args::EXIT_USAGE) for a wrong command line.
pub fn parse<I, T>(arguments: I) -> Result<ReleasedCli, u8>
where
    I: IntoIterator<Item = T>,
    T: Into<OsString> + Clone,
{
    let matches = ReleasedCli::command().try_get_matches_from(arguments).map_err(print_error)?;
    ReleasedCli::from_arg_matches(&matches).map_err(print_error)
}

/// Runs `rustbalance check`.
pub fn run_check(args: &ReleasedCheckArgs) -> ExitCode {
    check::run(&args.clone().into_current())
}

/// Runs `rustbalance circuit`.
pub fn run_circuit(args: &ReleasedCircuitArgs) -> ExitCode {
    crate::circuit::run(&args.clone().into_current())
}

/// Runs `rustbalance doctor`.
pub fn run_doctor(args: &ReleasedDoctorArgs) -> ExitCode {
    doctor::run(&args.clone().into_current())
}

/// Runs `rustbalance import`.
pub fn run_import(args: &ReleasedImportArgs) -> ExitCode {
    import::run(&args.clone().into_current())
}

/// Runs `rustbalance key`.
pub fn run_key(args: &ReleasedKeyArgs) -> ExitCode {
    key::run(&args.clone().into_current())
}

/// Loads the files of `--config` and `--onionbalance` as `run` does; `None` if neither is given. A
/// configuration key that the released [`Config`] type has no field for is an error.
pub fn configuration(
    config: Option<&Path>,
    onionbalance: Option<&Path>,
) -> Option<Result<Config, ConfigError>> {
    Some(from_files(config, onionbalance)?.and_then(Config::try_from))
}

impl RunArgs {
    /// Returns the configuration that `rustbalance run` would use with these arguments.
    ///
    /// # Errors
    /// One message for each mistake, and for each configuration key that [`Config`] cannot hold.
    pub fn config(&self) -> Result<Config, Vec<String>> {
        Config::try_from(from_run_args(self)?).map_err(error_lines)
    }
}
