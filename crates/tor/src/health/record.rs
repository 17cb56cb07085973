//! Combines the two sources of verdicts on a stack's relays: the state of the links to guards, and
//! the outcomes of circuit builds. [`super::StackHealth`] holds the result behind a lock.

use std::time::{Duration, Instant};

use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::guards::{GuardLink, GuardRecords};
use super::hops::HopRecords;
use super::verdict::{HopPosition, RelayVerdict, Verdicts};

/// The health of one stack's relays. It has entries only for the open links, and for the guards and
/// vanguards that were used in the last `VERDICT_SECONDS_MAX`.
#[derive(Debug)]
pub(super) struct RelayHealth {
    pub(super) guards: GuardRecords,
    pub(super) hops: HopRecords,
}

impl RelayHealth {
    /// `seed` decides the random times of trials.
    pub(super) fn new(vanguard_layers: usize, seed: [u8; 32]) -> RelayHealth {
        let hops = HopRecords::new(vanguard_layers, seed);
        RelayHealth { guards: GuardRecords::default(), hops }
    }

    /// Updates the guards from the state of all open links, and expires old verdicts.
    pub(super) fn note_links(&mut self, links: &[GuardLink], now: Instant) {
        self.guards.note_links(links, now);
        self.hops.expire(now);
    }

    /// Records that a circuit on `path` has not reached `hop`. The failure is ignored if the guard
    /// is silent, because it then says nothing about the other relays.
    pub(super) fn note_failed(&mut self, path: &[Ed25519Identity], hop: usize, now: Instant) {
        if self.verdicts(now).of((0, path[0])) != RelayVerdict::Silent {
            self.hops.note_failed(path, hop, now);
        }
    }

    pub(super) fn verdicts(&self, now: Instant) -> Verdicts {
        Verdicts(self.guards.findings(now).chain(self.hops.findings(now)).collect())
    }

    /// Returns a relay that is due for a trial. `quiet_max` is the longest time for which a healthy
    /// guard sends nothing.
    pub(super) fn take_trial(
        &mut self,
        quiet_max: Duration,
        has_clients: bool,
        now: Instant,
    ) -> Option<HopPosition> {
        let guard = self.guards.take_trial(quiet_max, now).map(|guard| (0, guard));
        guard.or_else(|| {
            // Skip a guard that refuses circuits, is silent or is rationed: a trial could not show
            // whether it extends circuits.
            let verdicts = self.verdicts(now);
            let mut due = std::iter::from_fn(|| self.hops.take_trial(has_clients, now));
            due.find(|position| verdicts.of(*position) <= RelayVerdict::Failing)
        })
    }
}
