//! The error type for creating and starting a Tor stack: arti's link, guard and circuit managers,
//! the Tor directory, and the circuit engine.

use std::path::PathBuf;

use crate::config::report;

/// Why a Tor stack could not be made or started.
#[derive(Debug, thiserror::Error)]
pub enum StackError {
    /// arti's state below the state directory cannot be used.
    #[error("cannot use the Tor state in {path}: {problem}")]
    State {
        /// The path of arti's state directory.
        path: PathBuf,
        /// arti's error message.
        problem: String,
    },
    /// Another process holds the lock on arti's state.
    #[error("another process uses the Tor state in {path}; stop it, or wait for its end")]
    Locked {
        /// The path of arti's state directory.
        path: PathBuf,
    },
    /// A step of setting up the stack has failed, such as starting one of arti's managers.
    #[error("cannot {action}: {problem}")]
    Manager {
        /// The action that failed.
        action: &'static str,
        /// arti's error message.
        problem: String,
    },
    /// The Tor directory cannot be fetched, for a reason that retrying would not fix.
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
