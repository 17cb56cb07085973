//! Detects path bias (path-spec, "Detecting route manipulation"): counts, for each guard, how many
//! stems fail at a hop after the guard.
//!
//! A malicious guard can fail every circuit that does not lead over its operator's other relays.
//! But relays that are down or overloaded cause the same failures, and clients can overload relays.
//! So a low success rate only causes a warning in the log, and the guard is kept. Failures at the
//! rendezvous point are not counted, because the client chooses that relay.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use rustbalance_types::sync::Mutex;
use tor_llcrypto::pk::ed25519::Ed25519Identity;

use crate::limits;

/// The counts for the guards of one Tor stack. Every core updates them, once for each stem.
#[derive(Debug, Default)]
pub(crate) struct PathBias {
    guards: Mutex<BTreeMap<Ed25519Identity, StemOutcomes>>,
    /// How often a guard's success rate was found to be too low.
    findings_total: AtomicU64,
}

/// The stems through one guard since its success rate was last checked.
#[derive(Debug, Default)]
struct StemOutcomes {
    /// Stems that were built or have failed.
    ended: u32,
    /// Stems that were built.
    built: u32,
}

impl PathBias {
    /// Record the outcome of a stem through `guard`: it was built, or it has failed at a later hop.
    /// Once the guard has enough outcomes, check its success rate and reset its counts.
    pub(super) fn note(&self, guard: Ed25519Identity, is_built: bool) {
        let mut guards = self.guards.lock();
        if guards.len() >= limits::guards::PATH_BIAS_GUARDS_MAX && !guards.contains_key(&guard) {
            guards.clear();
        }
        let outcomes = guards.entry(guard).or_default();
        outcomes.ended += 1;
        outcomes.built += u32::from(is_built);
        if outcomes.ended < limits::guards::PATH_BIAS_STEMS {
            return;
        }
        let StemOutcomes { ended, built } = std::mem::take(outcomes);
        if 100 * built < limits::guards::PATH_BIAS_BUILT_PERCENT_MIN * ended {
            self.findings_total.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn findings_total(&self) -> u64 {
        self.findings_total.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::PathBias;
    use crate::limits::guards::PATH_BIAS_STEMS;

    #[test]
    fn a_guard_behind_which_most_stems_fail_is_found_beside_a_good_one() {
        let bias = PathBias::default();
        for stem in 0..2 * PATH_BIAS_STEMS {
            bias.note([1; 32].into(), stem % 4 > 0);
            bias.note([2; 32].into(), stem % 3 == 0);
            assert_eq!(bias.findings_total(), u64::from((stem + 1) / PATH_BIAS_STEMS));
        }
    }
}
