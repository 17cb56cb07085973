//! Combines the two sources of verdicts on a stack's relays: the state of the links to guards, and
//! the outcomes of circuit builds. [`super::StackHealth`] holds the result behind a lock.

use std::time::{Duration, Instant};

use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::guards::{GuardLink, GuardRecords};
use super::hops::HopRecords;
use super::verdict::{HopPosition, RelayVerdict, Verdicts};
use crate::limits::health::CONGESTED_LATE_MS;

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
        let was_congested = self.guards.is_any_congested();
        self.guards.note_links(links, now);
        // Our queue has slowed builds for some seconds before its link counts as congested.
        if self.guards.is_any_congested() && !was_congested {
            self.hops.forget_recent_slowness(now);
        }
        self.hops.expire(now);
    }

    /// Records that a circuit on `path` has not reached `hop`. The failure is ignored if the guard
    /// is silent, because it then says nothing about the other relays.
    pub(super) fn note_failed(&mut self, path: &[Ed25519Identity], hop: usize, now: Instant) {
        if self.verdicts(now).of((0, path[0])) != RelayVerdict::Silent {
            self.hops.note_failed(path, hop, now);
        }
    }

    /// Like [`Self::note_failed`], for a hop whose answer may yet come. Returns whether the outcome
    /// is settled.
    pub(super) fn note_timed_out(
        &mut self,
        path: &[Ed25519Identity],
        hop: usize,
        now: Instant,
    ) -> bool {
        self.verdicts(now).of((0, path[0])) == RelayVerdict::Silent
            || self.hops.note_timed_out(path, hop, now)
    }

    pub(super) fn verdicts(&self, now: Instant) -> Verdicts {
        Verdicts(self.guards.findings(now).chain(self.hops.findings(now)).collect())
    }

    /// Returns the guards that get no new client: those with a congested link, provided that
    /// another guard in use has room and is in no trouble. So no guard is added.
    pub(super) fn passed_over(&self, now: Instant) -> Vec<Ed25519Identity> {
        if !self.guards.is_any_congested() {
            return Vec::new();
        }
        let verdicts = self.verdicts(now);
        let has_other = self.guards.drawn().any(|(guard, is_congested)| {
            !is_congested && verdicts.of((0, guard)) <= RelayVerdict::Suspected
        });
        let congested = self.guards.drawn().filter(|(_, is_congested)| *is_congested && has_other);
        congested.map(|(guard, _)| guard).collect()
    }

    /// Returns the time after which a build is late, or the answer to its CREATE.
    pub(super) fn late_after(&self, now: Instant) -> Duration {
        self.extension_late_after(now).max(self.hops.late_after() + self.guards.handshake_wait())
    }

    /// Returns the time after which the answer to an EXTEND is late.
    pub(super) fn extension_late_after(&self, now: Instant) -> Duration {
        let has_no_room = self.guards.is_any_congested() && self.passed_over(now).is_empty();
        let congested_ms = if has_no_room { CONGESTED_LATE_MS } else { 0 };
        self.hops.late_after().max(Duration::from_millis(congested_ms))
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
