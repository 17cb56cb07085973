//! The error of a Tor stack, which its directory, managers and engine all return.

use std::path::PathBuf;

use crate::config::report;

/// Why a Tor stack could not be made or started.
#[derive(Debug, thiserror::Error)]
pub enum StackError {
    /// arti's state below the state directory cannot be used.
    #[error("cannot use the Tor state in {path}: {problem}")]
    State {
        /// The directory.
        path: PathBuf,
        /// arti's error message.
        problem: String,
    },
    /// Another process holds the lock on arti's state.
    #[error("another process uses the Tor state in {path}")]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// A manager could not be made.
    #[error("cannot {action}: {problem}")]
    Manager {
        /// The action that failed.
        action: &'static str,
        /// arti's error message.
        problem: String,
    },
    /// The directory cannot be fetched at all.
    #[error("cannot get a Tor directory: {problem}")]
    Bootstrap {
        /// arti's error message.
        problem: String,
    },
}

/// Returns a function that converts an arti error to [`StackError::Manager`], which prints as
/// "cannot `action`: ...".
pub(crate) fn cannot<E: std::error::Error>(action: &'static str) -> impl FnOnce(E) -> StackError {
    move |error| StackError::Manager { action, problem: report(&error) }
}
