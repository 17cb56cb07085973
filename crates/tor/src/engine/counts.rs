//! The counters that the engines of one stack share. Data cores write them, and the status reads
//! them.

use std::sync::atomic::AtomicU64;

use rustbalance_circuit::CloseCause;

use super::path_bias::PathBias;

#[derive(Debug, Default)]
pub(crate) struct EngineCounts {
    /// Circuits that have closed, indexed by `CloseCause`.
    pub(crate) closed: [AtomicU64; CloseCause::ALL.len()],
    /// BEGINs refused because a circuit had reached its limit of streams.
    pub(crate) begins_refused: AtomicU64,
    pub(crate) path_bias: PathBias,
}
