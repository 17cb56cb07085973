//! Access to the circuit engine of a stack or a pool, for `onion` and `node`. These are functions
//! and not methods, because [`TorStack`] and [`CircuitPool`] are part of the library's interface
//! and the engine is not.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use rustbalance_circuit::CloseCause;

use super::{CircuitPool, TorStack};
use crate::engine::CoreEngine;

/// The engine of a pool's core, unless clients' circuits run on arti.
pub fn of_pool(pool: &CircuitPool) -> Option<&CoreEngine> {
    pool.engine.as_ref()
}

/// Add a stack's counts to `closed` (closed circuits by cause) and to `begins_refused`.
pub fn add_counts(stack: &TorStack, closed: &mut BTreeMap<String, u64>, begins_refused: &mut u64) {
    let Some(counts) = stack.paths.as_ref().map(|paths| &paths.counts) else { return };
    for (cause, name) in CloseCause::ALL {
        let count = counts.closed[cause as usize].load(Ordering::Relaxed);
        *closed.entry(name.to_owned()).or_default() += count;
    }
    *begins_refused += counts.begins_refused.load(Ordering::Relaxed);
}

/// Returns how often path bias was found: most stems through one guard failed at a later hop.
pub fn path_bias_total(stack: &TorStack) -> u64 {
    stack.paths.as_ref().map_or(0, |paths| paths.counts.path_bias.findings_total())
}
