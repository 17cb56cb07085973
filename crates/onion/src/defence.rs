//! Detects signs of guard discovery attacks, with the checks of C tor's `vanguards` add-on. Each
//! finding is counted for the status, and logged as a warning.
//!
//! One [`Defence`] serves all services of a process, since they have the same guards. The add-on's
//! check for dropped (invalid or unexpected) cells is not here: the circuit engine makes it, and
//! this file only sums the engine's counts.

pub mod outages;
mod rendezvous_uses;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use rustbalance_types::sync::Mutex;
use tor_linkspec::HasRelayIds;
use tor_netdir::NetDir;

use self::rendezvous_uses::RendezvousUses;
use crate::limits;
use crate::open_circuits::now_ms;

/// A suspicious event that a check has detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefenceFinding {
    /// A client has chosen a rendezvous point that is chosen far more often than its consensus
    /// weight predicts.
    RendezvousPoint,
    /// An HSDir's answer was too large.
    HsdirBytes,
    /// A client's circuit has carried too many bytes.
    CircuitBytes,
    /// A client's circuit was too old.
    CircuitAge,
    /// The process has had no open link to a relay for too long.
    NoLink,
    /// All clients' circuits have failed for too long.
    CircuitsFailing,
    /// Most circuits through one guard have failed at a later hop.
    PathBias,
}

/// For each finding, its name in the status and the text of its warning, indexed by
/// [`DefenceFinding`]. No warning identifies a relay.
const FINDINGS: [(&str, &str); 7] = [
    (
        "rendezvous_point",
        "clients name one rendezvous point far more often than its consensus weight explains; an \
         attacker may be searching for the guards. `[defence] close_overused` refuses that point",
    ),
    ("hsdir_bytes", "an HSDir has sent a large answer that is no descriptor, possibly as a signal"),
    ("circuit_bytes", "a client's circuit was closed at `[defence] circuit_bytes_max`"),
    ("circuit_age", "a client's circuit was closed at `[defence] circuit_age_max_s`"),
    (
        "no_link",
        "no link to a relay is open; an outage that an attacker causes can confirm where the \
         service runs",
    ),
    (
        "circuits_failing",
        "all circuits to clients fail; an outage that an attacker causes can confirm a guard",
    ),
    (
        "path_bias",
        "most circuits through one guard fail behind it: later relays are down or overloaded, or \
         the guard steers circuits to certain relays; the guard is kept",
    ),
];

/// If the circuit engine closes a circuit for one of these causes, that counts as a dropped
/// (invalid or unexpected) cell.
const DROPPED_CELL_CAUSES: [&str; 6] =
    ["digest", "unexpected", "no_stream", "sendme", "xon_xoff", "window"];

/// The state of the checks, and the counts of their findings.
#[derive(Debug, Default)]
pub struct Defence {
    /// How often clients have chosen each rendezvous point. The mutex is locked once for each
    /// client.
    rendezvous_uses: Mutex<RendezvousUses>,
    /// The number of findings, indexed by [`DefenceFinding`].
    totals: [AtomicU64; FINDINGS.len()],
    /// For each [`DefenceFinding`], the time before which its warning is not logged again, on the
    /// clock of `now_ms`.
    quiet_until_ms: [AtomicU64; FINDINGS.len()],
}

impl Defence {
    /// Count a finding, and log its warning unless the same warning was logged a short while ago.
    pub fn note(&self, finding: DefenceFinding) {
        let index = finding as usize;
        let now = now_ms();
        let total = self.totals[index].fetch_add(1, Relaxed) + 1;
        let extend_if_over =
            |until| (until <= now).then_some(now + limits::DEFENCE_WARNING_SECONDS * 1000);
        if self.quiet_until_ms[index].try_update(Relaxed, Relaxed, extend_if_over).is_ok() {
            tracing::warn!(total, "{}", FINDINGS[index].1);
        }
    }

    /// Returns the number of findings of each check, by the check's name. `closed_by_cause` has the
    /// circuit engine's counts of closed circuits; the entry `dropped_cell` is summed from them.
    pub fn totals(&self, closed_by_cause: &BTreeMap<String, u64>) -> BTreeMap<String, u64> {
        let dropped =
            DROPPED_CELL_CAUSES.iter().filter_map(|cause| closed_by_cause.get(*cause)).sum();
        let findings = FINDINGS.iter().zip(&self.totals);
        let findings = findings.map(|((name, _), total)| ((*name).to_owned(), total.load(Relaxed)));
        findings.chain([("dropped_cell".to_owned(), dropped)]).collect()
    }

    /// Count one use of a rendezvous point by a client. Returns whether the point is overused:
    /// chosen more than `ratio` times as often as its consensus weight predicts. A `ratio` of 0
    /// turns the check off.
    pub(crate) fn note_point(&self, netdir: &NetDir, point: &impl HasRelayIds, ratio: u32) -> bool {
        let uses = || self.rendezvous_uses.lock();
        let is_overused = ratio > 0 && uses().note(netdir, point, ratio);
        if is_overused {
            self.note(DefenceFinding::RendezvousPoint);
        }
        is_overused
    }
}

/// Counts down the bytes that the streams of one client's circuit may still carry. Using up the
/// budget is recorded as [`DefenceFinding::CircuitBytes`].
#[derive(Debug)]
pub(crate) struct CircuitBudget {
    bytes_left: AtomicU64,
    defence: Arc<Defence>,
}

impl CircuitBudget {
    /// Returns a budget of `bytes` bytes, or `None` for 0, which means unlimited.
    pub(crate) fn new(bytes: u64, defence: &Arc<Defence>) -> Option<Arc<CircuitBudget>> {
        let budget = || CircuitBudget { bytes_left: bytes.into(), defence: Arc::clone(defence) };
        (bytes > 0).then(|| Arc::new(budget()))
    }

    /// Subtract `bytes` from the budget. Returns `true` only for the call that exhausts it.
    pub(crate) fn spend(&self, bytes: usize) -> bool {
        let subtract = |left: u64| (left > 0).then(|| left.saturating_sub(bytes as u64));
        let before = self.bytes_left.try_update(Relaxed, Relaxed, subtract);
        let is_used_up = before.is_ok_and(|left| left <= bytes as u64);
        if is_used_up {
            self.defence.note(DefenceFinding::CircuitBytes);
        }
        is_used_up
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, CircuitBudget, Defence};

    #[test]
    fn a_budget_ends_once_and_dropped_cells_are_summed_from_the_engines_causes() {
        let defence = Arc::new(Defence::default());
        assert!(CircuitBudget::new(0, &defence).is_none());
        let budget = CircuitBudget::new(1000, &defence).expect("the limit is not 0");
        assert_eq!([999, 0, 1, 500].map(|bytes| budget.spend(bytes)), [false, false, true, false]);
        let closed = [("digest", 2), ("sendme", 3), ("destroyed", 90)];
        let totals = defence.totals(&closed.map(|(name, count)| (name.to_owned(), count)).into());
        assert_eq!((totals["circuit_bytes"], totals["dropped_cell"]), (1, 5));
        assert_eq!(totals.values().sum::<u64>(), 6);
    }
}
