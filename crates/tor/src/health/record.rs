//! Joins what links and builds tell of a stack's relays.

use std::time::{Duration, Instant};

use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::guards::{GuardLink, GuardRecords};
use super::hops::HopRecords;
use super::verdict::{HopPosition, RelayVerdict, Verdicts};

/// The record of one stack. Its size is bounded by the links, guards and vanguards of the last
/// `VERDICT_SECONDS_MAX`.
#[derive(Debug)]
pub(super) struct RelayHealth {
    pub(super) guards: GuardRecords,
    pub(super) hops: HopRecords,
}

impl RelayHealth {
    pub(super) fn new(vanguard_layers: usize) -> RelayHealth {
        RelayHealth { guards: GuardRecords::default(), hops: HopRecords::new(vanguard_layers) }
    }

    /// Takes in the state of all open links, and lets time pass.
    pub(super) fn note_links(&mut self, links: &[GuardLink], now: Instant) {
        self.guards.note_links(links, now);
        self.hops.expire(now);
    }

    /// Records that a circuit on `path` has not reached `hop`. Behind a silent guard that says
    /// nothing of the other relays.
    pub(super) fn note_failed(&mut self, path: &[Ed25519Identity], hop: usize, now: Instant) {
        if self.verdicts(now).of((0, path[0])) != RelayVerdict::Silent {
            self.hops.note_failed(path, hop, now);
        }
    }

    pub(super) fn verdicts(&self, now: Instant) -> Verdicts {
        Verdicts(self.guards.findings(now).chain(self.hops.findings(now)).collect())
    }

    /// Returns a relay that is due for a trial. A healthy guard sends something within `quiet_max`.
    pub(super) fn take_trial(&mut self, quiet_max: Duration, now: Instant) -> Option<HopPosition> {
        let guard = self.guards.take_trial(quiet_max, now).map(|guard| (0, guard));
        guard.or_else(|| {
            // While a guard's link is the trouble, a build through it tells nothing else.
            let verdicts = self.verdicts(now);
            let mut due = std::iter::from_fn(|| self.hops.take_trial(now));
            due.find(|position| verdicts.of(*position) <= RelayVerdict::Failing)
        })
    }
}
