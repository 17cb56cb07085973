//! Chooses the guard for each stem that a core builds, among the primary guards that arti has in
//! use.
//!
//! Asking arti for every stem would be slow: each guard selection takes a lock that all cores
//! share, and each report of a guard's status wakes the control core. So a core asks arti several
//! times in a row, until it has seen all guards in use, and caches them. The cache lasts for
//! [`limits::GUARD_CACHE_MS`], or until a guard has no link. Only the first stem through each
//! cached guard reports that guard's status to arti.
//!
//! Among the guards with the best rank, a stem for a client prefers a *local* guard: one whose
//! [home](rustbalance_link::guard_homes) is the same core. Each client still gets a random guard: a
//! new client is handed to the home of a randomly drawn guard, unless that core is busy (ADR 0028).
//! Guards of unequal [weight](crate::classes) are drawn without that preference, so their shares do
//! not depend on the cores that the clients get.

use std::time::{Duration, Instant};

use rand::seq::IndexedRandom as _;
use rustbalance_link::shared::SharedLink;
use rustbalance_runtime::core::is_serving;
use rustbalance_runtime::{CoreId, current_core, time};
use tor_guardmgr::{GuardMonitor, GuardRestriction, GuardUsageBuilder, GuardUsageKind};
use tor_linkspec::{HasRelayIds as _, RelayIdSet};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::NetDir;

use super::StackPaths;
use super::error::NativeError;
use super::paths::StemKind;
use crate::guards::{GuardSupervisor, is_primary};
use crate::limits::guards as limits;

pub(crate) const NO_GUARD: NativeError = NativeError::NoRelay("guard");

/// A guard's identity, and the monitor through which its status is reported to arti. The monitor is
/// `None` if an earlier stem has taken it.
pub(super) type ChosenGuard = (Ed25519Identity, Option<GuardMonitor>);

/// One core's cache of guards.
#[derive(Default)]
pub(super) struct GuardChoice {
    cached: Vec<ChosenGuard>,
    cached_until: Option<Instant>,
}

impl GuardChoice {
    /// Choose the guard of a stem: one that is not `avoided`, with the lowest `rank`, drawn by its
    /// `weight`.
    pub(super) fn choose<Rank: Ord>(
        &mut self,
        paths: &StackPaths,
        netdir: &NetDir,
        kind: StemKind,
        avoided: Option<RelayIdSet>,
        rank: impl Fn(&Ed25519Identity) -> Rank,
        weight: impl Fn(&Ed25519Identity) -> u32,
    ) -> Result<ChosenGuard, NativeError> {
        let now = time::cached_now();
        let mut homes = self.homes(paths);
        // A guard without an open link will be dialled. The stem that dials it needs an unused
        // monitor, to report the result to arti. So refill the cache in that case too.
        if self.cached_until.is_none_or(|until| until <= now) || homes.contains(&None) {
            let count = netdir.params().guard_use_parallelism.get_u32() as usize;
            self.refill_cache(&paths.guards, count)?;
            let guards = self.cached.iter().map(|(guard, _)| *guard);
            paths.guards.health.note_drawn_from(guards.clone().collect());
            paths.classes.note_guards(guards.collect(), count);
            self.cached_until = Some(now + Duration::from_millis(limits::GUARD_CACHE_MS));
            homes = self.homes(paths);
        }
        let is_allowed = |guard| avoided.as_ref().is_none_or(|avoided| !avoided.contains(guard));
        let ranks: Vec<_> =
            self.cached.iter().map(|(guard, _)| is_allowed(guard).then(|| rank(guard))).collect();
        let preferred = current_core().filter(|_| kind == StemKind::Rendezvous);
        let weights = Vec::from_iter(self.cached.iter().map(|(guard, _)| weight(guard)));
        let index = draw(&ranks, &weights, &homes, preferred, is_serving);
        // If every cached guard is `avoided`, ask arti for another primary guard.
        let Some(index) = index else { return primary_guard(&paths.guards, avoided) };
        let (guard, monitor) = &mut self.cached[index];
        Ok((*guard, monitor.take()))
    }

    /// Drop the cached guards, so that the next stem asks arti again. A monitor that is dropped
    /// without a report counts in arti as neither success nor failure.
    pub(super) fn clear_cache(&mut self) {
        self.cached.clear();
        self.cached_until = None;
    }

    /// Replace the cache with the `count` guards that arti has in use now.
    fn refill_cache(&mut self, guards: &GuardSupervisor, count: usize) -> Result<(), NativeError> {
        self.clear_cache();
        for _ in 0..limits::GUARD_DRAWS_MAX {
            let (guard, monitor) = primary_guard(guards, None)?;
            if self.cached.iter().all(|(known, _)| *known != guard) {
                self.cached.push((guard, monitor));
            }
            if self.cached.len() >= count {
                break;
            }
        }
        Ok(())
    }

    /// Returns, for each cached guard, its home core; `None` if no link is open.
    fn homes(&self, paths: &StackPaths) -> Vec<Option<CoreId>> {
        let links =
            self.cached.iter().map(|(guard, _)| SharedLink::find(paths.stack, &(*guard).into()));
        links.map(|link| Some(link?.home())).collect()
    }
}

/// Ask arti for a primary guard that is not in `avoided`. Fails if arti offers a non-primary guard:
/// such guards are dialled only by the task that probes for a reachable guard.
fn primary_guard(
    guards: &GuardSupervisor,
    avoided: Option<RelayIdSet>,
) -> Result<ChosenGuard, NativeError> {
    let is_restricted = avoided.is_some();
    let mut usage = GuardUsageBuilder::default();
    usage.kind(GuardUsageKind::Data);
    usage.restrictions().extend(avoided.map(GuardRestriction::AvoidAllIds));
    let usage = usage.build().map_err(|_| NO_GUARD)?;
    let (guard, monitor, mut usable) = guards.manager.select_guard(usage).map_err(|_| NO_GUARD)?;
    if !is_primary(&mut usable) {
        if !is_restricted {
            guards.request_probe();
        }
        return Err(NativeError::Guard);
    }
    Ok((*guard.ed_identity().ok_or(NO_GUARD)?, Some(monitor)))
}

/// Draws one of the [`candidates`] by its weight. `preferred` counts only if all weights are equal.
fn draw<Rank: Ord>(
    ranks: &[Option<Rank>],
    weights: &[u32],
    homes: &[Option<CoreId>],
    preferred: Option<CoreId>,
    serves_clients: impl Fn(u16) -> bool,
) -> Option<usize> {
    let preferred = preferred.filter(|_| weights.iter().all(|weight| *weight == weights[0]));
    let candidates = Vec::from_iter(candidates(ranks, homes, preferred, serves_clients));
    candidates.choose_weighted(&mut rand::rng(), |index| weights[*index]).ok().copied()
}

/// Returns the guards to choose from, as indices into `ranks` and `homes`. These have each
/// guard's rank, or `None` if it may not be chosen, and its home core.
///
/// Only the guards with the lowest rank are returned. Of those, only the ones on the `preferred`
/// core are returned, if it has any and every guard's home serves clients.
fn candidates<Rank: Ord>(
    ranks: &[Option<Rank>],
    homes: &[Option<CoreId>],
    preferred: Option<CoreId>,
    serves_clients: impl Fn(u16) -> bool,
) -> impl Iterator<Item = usize> {
    let lowest = ranks.iter().flatten().min();
    let best =
        (0..ranks.len()).filter(move |index| lowest.is_some() && ranks[*index].as_ref() == lowest);
    let has_clients =
        |home: &Option<CoreId>| home.and_then(CoreId::data_index).is_some_and(&serves_clients);
    let prefers_local =
        homes.iter().all(has_clients) && best.clone().any(|index| homes[index] == preferred);
    best.filter(move |index| !prefers_local || homes[*index] == preferred)
}

#[cfg(test)]
mod tests {
    use super::{CoreId, candidates, draw};

    #[test]
    fn a_small_guard_gets_a_fifth_of_the_stems_on_its_own_core_too_unless_the_other_fails() {
        let homes = [0, 1].map(|core| Some(CoreId::data(core)));
        let of_small = |ranks: [_; 2], core| {
            let drawn = (0..10_000).map(|_| draw(&ranks, &[4, 16], &homes, core, |_| true));
            drawn.filter(|guard| *guard == Some(0)).count()
        };
        for core in homes {
            let count = of_small([Some(0); 2], core);
            assert!((1750..=2250).contains(&count), "{count} on {core:?}");
        }
        assert_eq!(of_small([Some(0), Some(1)], homes[1]), 10_000);
    }

    #[test]
    fn a_core_leaves_its_own_guard_for_one_that_does_better() {
        let homes = [0, 1].map(|core| Some(CoreId::data(core)));
        let of = |ranks: [_; 2]| Vec::from_iter(candidates(&ranks, &homes, homes[0], |_| true));
        assert_eq!(of([Some(1), Some(0)]), [1]);
        assert_eq!(of([None, Some(5)]), [1]);
        assert_eq!(of([Some(1), Some(1)]), [0]);
        assert!(of([None, None]).is_empty());
    }

    #[test]
    fn a_core_keeps_to_its_own_guards_only_while_every_guard_gets_clients() {
        let [first, second, third, resting] = [0, 1, 2, 3].map(|core| Some(CoreId::data(core)));
        let of = |homes: [_; 2], core| {
            Vec::from_iter(candidates(&[Some(0); 2], &homes, core, |core| core < 3))
        };
        assert_eq!([first, second].map(|core| of([first, second], core)), [[0], [1]]);
        for (homes, core) in [
            ([first, first], first),
            ([first, second], third),
            ([first, second], None),
            ([first, None], first),
            ([first, resting], first),
        ] {
            assert_eq!(of(homes, core), [0, 1], "{homes:?} on {core:?}");
        }
    }
}
