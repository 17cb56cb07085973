//! The ways in which the circuit engine fails to build a circuit.
//!
//! The engine builds a circuit in two steps. First it builds a stem. Then it extends the stem to
//! its rendezvous or introduction point.

use rustbalance_circuit::{BuildError, CloseCause};

/// Why the native circuit engine (ours, not arti's) could not build a circuit to a rendezvous or
/// introduction point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NativeError {
    /// The core is already building as many stems at a time as it may.
    #[error("too many circuits are being built")]
    TooManyBuilds,
    /// No relay qualifies for a hop; the string names that hop.
    #[error("no relay can be the {0}")]
    NoRelay(&'static str),
    /// No link to a guard could be opened.
    #[error("the guard cannot be used")]
    Guard,
    /// In single onion mode, no direct link to the rendezvous point could be opened.
    #[error("no link to the rendezvous point")]
    NoLink,
    /// A relay of the stem has not answered.
    #[error("no stem in time")]
    Timeout,
    /// The stem has closed before it was complete.
    #[error("the stem has closed: {0}")]
    Stem(CloseCause),
    /// The circuit has closed while it was being extended to the point.
    #[error("the circuit has closed: {0}")]
    Closed(CloseCause),
    /// The engine could not send a CREATE2 or EXTEND2.
    #[error(transparent)]
    Build(#[from] BuildError),
}

impl NativeError {
    /// Whether the failure happened while the stem was being built. The rendezvous point has then
    /// not been contacted, and an attempt with another stem may succeed.
    pub fn is_stem_failure(self) -> bool {
        matches!(self, NativeError::Stem(_) | NativeError::Guard)
    }
}
