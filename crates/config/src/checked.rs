//! Validates the raw configuration, which is the file as it was parsed, and builds a
//! [`FullConfig`] from it. Most submodules check one TOML table.

use std::path::Path;

use crate::full::FullConfig;
use crate::keys::RawConfig;
use crate::problem::{ConfigError, Problem, wrong_config};

mod added;
mod admin;
mod arti;
mod bandwidth;
mod check;
mod checker;
mod cluster;
mod command_line;
mod connection_limits;
mod control;
mod ctor;
mod defaults;
mod defence;
mod frontend;
mod hydra;
mod listen;
mod passwords;
mod port;
mod pow;
mod remote;
mod service;
mod single_onion;

pub use self::added::{check_added, check_ports};
pub use self::command_line::{Overrides, from_backends, with_overrides};
pub use self::passwords::password_problems;

/// Check the raw configuration of `file`. `problems` has the problems that the parser has already
/// found.
pub(crate) fn from_raw(
    raw: RawConfig,
    file: &Path,
    mut problems: Vec<Problem>,
) -> Result<FullConfig, ConfigError> {
    match check::check(raw, file, &mut problems) {
        Some(config) if problems.is_empty() => Ok(config),
        _ => Err(wrong_config(file, problems)),
    }
}
