//! The exit codes, and the arguments that several subcommands read.

pub(crate) mod help;
mod run;
mod target;

pub(crate) use self::run::RunArgs;
pub(crate) use self::run::{RUN_LONG, parse_backend_address};
pub(crate) use self::target::Target;

/// Exit code: the command failed.
pub(crate) const EXIT_FAILED: u8 = 1;

/// Exit code: the command line is wrong (`EX_USAGE` of sysexits.h).
pub(crate) const EXIT_USAGE: u8 = 64;

/// Exit code: the configuration is wrong (`EX_CONFIG` of sysexits.h).
pub(crate) const EXIT_CONFIG: u8 = 78;
