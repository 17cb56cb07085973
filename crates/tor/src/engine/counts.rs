//! The counters that all circuit engines of one Tor stack share. Each data core runs one engine,
//! which writes the counters. The status report reads them.

use std::sync::atomic::AtomicU64;

use rustbalance_circuit::CloseCause;

use super::path_bias::PathBias;

#[derive(Debug, Default)]
pub(crate) struct EngineCounts {
    /// Circuits that have closed, indexed by `CloseCause`.
    pub(crate) closed: [AtomicU64; CloseCause::ALL.len()],
    /// BEGINs refused because a circuit had reached its limit of streams.
    pub(crate) begins_refused: AtomicU64,
    /// Clients that left while their cells waited for a congested link, or were turned away.
    pub(crate) answers_abandoned: AtomicU64,
    /// For each guard, how many circuits through it have failed at a later hop.
    pub(crate) path_bias: PathBias,
}
