//! The error with which the registry refuses to make a service.

use rustbalance_onion::publish::revision::RevisionError;

/// Why a service cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum MakeError {
    /// Its revision counters cannot be read.
    #[error(transparent)]
    Revisions(#[from] RevisionError),
    /// Its address would lose a protection.
    #[error("{0}")]
    Withheld(String),
}
