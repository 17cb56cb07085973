//! Gives `rustbalance_onion` and `rustbalance_node` access to the native circuit engine (ours, not
//! arti's) and its counters. These are free functions rather than methods, because [`TorStack`] and
//! [`CircuitPool`] are part of the library's public interface and the engine is not.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustbalance_circuit::CloseCause;

use super::{CircuitPool, TorStack};
use crate::classes;
use crate::engine::CoreEngine;
use crate::window_cap::WindowCap;

/// Returns the circuit engine of the pool's core; `None` if arti carries that core's circuits.
pub fn pool_engine(pool: &CircuitPool) -> Option<&CoreEngine> {
    pool.engine.as_ref()
}

/// Returns the cap on the window of a client's circuit, on either engine. `is_direct` means that
/// the circuit has one hop.
pub fn window_cap(pool: &CircuitPool, is_direct: bool) -> WindowCap {
    if pool.has_window_override {
        WindowCap::Overridden
    } else {
        pool.relay_queues.read().cap(is_direct)
    }
}

/// Returns what the guards and vanguards of these stacks are estimated to carry, in Mbit/s: a power
/// of two. `None` until a stack has chosen them, in single onion mode, and with arti's circuits.
pub fn relays_mbit(stacks: &[Arc<TorStack>]) -> Option<u64> {
    let all = || stacks.iter().filter_map(|stack| Some(&stack.paths.as_ref()?.classes));
    let current = Vec::from_iter(all().filter_map(|classes| classes.current()));
    let is_weighted = all().any(|classes| classes.is_weighted);
    classes::estimate_mbit(&Vec::from_iter(current.iter().map(Arc::as_ref)), is_weighted)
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

/// Returns how many clients have left while their cells waited for a congested link, or were turned
/// away.
pub fn answers_abandoned_total(stack: &TorStack) -> u64 {
    stack.paths.as_ref().map_or(0, |paths| paths.counts.answers_abandoned.load(Ordering::Relaxed))
}

/// Returns how often path bias was detected: most of the circuits through one guard had failed at a
/// later hop.
pub fn path_bias_total(stack: &TorStack) -> u64 {
    stack.paths.as_ref().map_or(0, |paths| paths.counts.path_bias.findings_total())
}
