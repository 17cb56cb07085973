//! The ways in which the engine fails to build a circuit.

use rustbalance_circuit::{BuildError, CloseCause};

/// Why there is no circuit to a rendezvous or introduction point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NativeError {
    /// The core already builds its maximum of stems.
    #[error("too many circuits are being built")]
    TooManyBuilds,
    /// No relay qualifies for the named hop.
    #[error("no relay can be the {0}")]
    NoRelay(&'static str),
    /// No link to a guard could be opened.
    #[error("the guard cannot be used")]
    Guard,
    /// No direct link to the rendezvous point could be opened.
    #[error("no link to the rendezvous point")]
    NoLink,
    /// A relay of the stem has not answered.
    #[error("no stem in time")]
    Timeout,
    /// The stem has closed before it was complete.
    #[error("the stem has closed: {0}")]
    Stem(CloseCause),
    /// The circuit has closed on the way to the rendezvous point.
    #[error("the circuit has closed: {0}")]
    Closed(CloseCause),
    /// The engine could not send a CREATE2 or EXTEND2.
    #[error(transparent)]
    Build(#[from] BuildError),
}

impl NativeError {
    /// Whether the failure was in the stem: the rendezvous point has seen nothing, and another stem
    /// may succeed.
    pub fn is_stem_failure(self) -> bool {
        matches!(self, NativeError::Stem(_) | NativeError::Guard)
    }
}
