//! Gives `rustbalance_onion` and `rustbalance_node` access to the native circuit engine (ours, not
//! arti's) and its counters. These are free functions rather than methods, because [`TorStack`] and
//! [`CircuitPool`] are part of the library's public interface and the engine is not.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use rustbalance_circuit::CloseCause;

use super::{CircuitPool, TorStack};
use crate::engine::CoreEngine;

/// Returns the circuit engine of the pool's core; `None` if arti carries that core's circuits.
pub fn pool_engine(pool: &CircuitPool) -> Option<&CoreEngine> {
    pool.engine.as_ref()
}

/// Add the counters of a stack's engines to two totals: `closed` counts closed circuits by cause,
/// and `begins_refused` counts refused BEGIN messages.
pub fn add_counts(stack: &TorStack, closed: &mut BTreeMap<String, u64>, begins_refused: &mut u64) {
    let Some(counts) = stack.paths.as_ref().map(|paths| &paths.counts) else { return };
    for (cause, name) in CloseCause::ALL {
        let count = counts.closed[cause as usize].load(Ordering::Relaxed);
        *closed.entry(name.to_owned()).or_default() += count;
    }
    *begins_refused += counts.begins_refused.load(Ordering::Relaxed);
}

/// Returns how often path bias was detected: most of the circuits through one guard had failed at a
/// later hop.
pub fn path_bias_total(stack: &TorStack) -> u64 {
    stack.paths.as_ref().map_or(0, |paths| paths.counts.path_bias.findings_total())
}
