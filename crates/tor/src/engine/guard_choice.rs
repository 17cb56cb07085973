//! Chooses the guard for each stem that a core builds, among the primary guards that arti has in
//! use. A *stem* is a circuit up to the hop before its rendezvous or introduction point.
//!
//! Asking arti for every stem would be slow: each guard selection takes a lock that all cores
//! share, and each report of a guard's status wakes the control core. So a core asks arti several
//! times in a row, until it has seen all guards in use, and caches them. The cache lasts for
//! [`limits::GUARD_CACHE_MS`], or until a guard fails. Only the first stem through each cached
//! guard reports that guard's status to arti.
//!
//! A stem for a client prefers a *local* guard: one whose link runs on the same core. The client's
//! cells then stay on that core. Each client still gets a random guard: a new client is handed to
//! the core of a randomly drawn guard, unless that core is busy (ADR 0028).

use std::time::{Duration, Instant};

use rand::seq::IteratorRandom as _;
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

/// One core's cache of guards, and whether the core currently prefers local guards.
#[derive(Default)]
pub(super) struct GuardChoice {
    cached: Vec<ChosenGuard>,
    cached_until: Option<Instant>,
    /// Until this time the core does not prefer local guards, because a guard has failed to create
    /// a circuit.
    no_preference_until: Option<Instant>,
    /// For this many more stems the core does not prefer local guards. The number is raised when a
    /// stem fails at a hop after its guard, because the guard may have caused the failure.
    no_preference_stems: u8,
}

impl GuardChoice {
    /// Choose the guard of a stem.
    pub(super) fn choose(
        &mut self,
        paths: &StackPaths,
        netdir: &NetDir,
        kind: StemKind,
    ) -> Result<ChosenGuard, NativeError> {
        let now = time::now();
        let mut link_cores = self.link_cores(paths);
        // A guard without an open link will be dialled. The stem that dials it needs an unused
        // monitor, to report the result to arti. So refill the cache in that case too.
        if self.cached_until <= Some(now) || link_cores.contains(&None) {
            self.refill_cache(&paths.guards, netdir)?;
            self.cached_until = Some(now + Duration::from_millis(limits::GUARD_CACHE_MS));
            link_cores = self.link_cores(paths);
        }
        let prefers_local = kind == StemKind::Rendezvous && self.may_prefer_local(now);
        let preferred = current_core().filter(|_| prefers_local);
        let index = candidates(&link_cores, preferred, is_serving).choose(&mut rand::rng());
        let (guard, monitor) = &mut self.cached[index.ok_or(NO_GUARD)?];
        Ok((*guard, monitor.take()))
    }

    /// Record that a guard has refused a circuit, or is late with its answer.
    pub(super) fn note_failed(&mut self) {
        self.clear_cache();
        self.no_preference_until =
            Some(time::now() + Duration::from_secs(limits::NO_PREFERENCE_SECONDS));
    }

    /// Record that a circuit could not be extended in time.
    pub(super) fn note_extension_failed(&mut self) {
        self.no_preference_stems =
            self.no_preference_stems.saturating_add(limits::NO_PREFERENCE_STEMS);
    }

    /// Drop the cached guards, so that the next stem asks arti again. A monitor that is dropped
    /// without a report counts in arti as neither success nor failure.
    pub(super) fn clear_cache(&mut self) {
        self.cached.clear();
        self.cached_until = None;
    }

    /// Whether the next stem for a client may prefer a local guard. Each call also counts
    /// `no_preference_stems` down by one.
    fn may_prefer_local(&mut self, now: Instant) -> bool {
        let remaining = self.no_preference_stems.checked_sub(1);
        self.no_preference_stems = remaining.unwrap_or(0);
        remaining.is_none() && self.no_preference_until <= Some(now)
    }

    /// Replace the cache with the guards that arti has in use now.
    fn refill_cache(
        &mut self,
        guards: &GuardSupervisor,
        netdir: &NetDir,
    ) -> Result<(), NativeError> {
        self.clear_cache();
        for _ in 0..limits::GUARD_DRAWS_MAX {
            let (guard, monitor) = primary_guard(guards, None)?;
            if self.cached.iter().all(|(known, _)| *known != guard) {
                self.cached.push((guard, monitor));
            }
            if self.cached.len() >= netdir.params().guard_use_parallelism.get_u32() as usize {
                break;
            }
        }
        Ok(())
    }

    /// Returns, for each cached guard, the core that runs its link; `None` if no link is open.
    fn link_cores(&self, paths: &StackPaths) -> Vec<Option<CoreId>> {
        let links =
            self.cached.iter().map(|(guard, _)| SharedLink::find(paths.stack, &(*guard).into()));
        links.map(|link| Some(link?.owner())).collect()
    }
}

/// Ask arti for a primary guard that is not in `avoided`. Fails if arti offers a non-primary guard:
/// such guards are dialled only by the task that probes for a reachable guard.
pub(super) fn primary_guard(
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

/// Returns the guards to choose from, as indices into `link_cores`, which has the core of each
/// guard's link.
///
/// Two conditions are checked: the `preferred` core runs a guard's link, and every guard's link is
/// on a core that serves clients. If both hold, only the guards on the `preferred` core are
/// returned. Otherwise all guards are returned.
fn candidates(
    link_cores: &[Option<CoreId>],
    preferred: Option<CoreId>,
    serves_clients: impl Fn(u16) -> bool,
) -> impl Iterator<Item = usize> {
    let has_clients =
        |owner: &Option<CoreId>| owner.and_then(CoreId::data_index).is_some_and(&serves_clients);
    let prefers_local = link_cores.iter().all(has_clients) && link_cores.contains(&preferred);
    (0..link_cores.len()).filter(move |index| !prefers_local || link_cores[*index] == preferred)
}

#[cfg(test)]
mod tests {
    use super::{CoreId, Duration, GuardChoice, Instant, candidates, limits};

    #[test]
    fn a_failure_ends_the_preference_for_some_stems_or_for_some_time() {
        let mut choice = GuardChoice::default();
        choice.note_extension_failed();
        let impartial = (0..100).position(|_| choice.may_prefer_local(Instant::now()));
        assert_eq!(impartial, Some(limits::NO_PREFERENCE_STEMS.into()));
        let before = Instant::now();
        choice.note_failed();
        assert!((0..1000).all(|_| !choice.may_prefer_local(before)));
        let later = Instant::now() + Duration::from_secs(limits::NO_PREFERENCE_SECONDS);
        assert!(choice.may_prefer_local(later));
    }

    #[test]
    fn a_core_keeps_to_its_own_guards_only_while_every_guard_gets_clients() {
        let [first, second, third, resting] = [0, 1, 2, 3].map(|core| Some(CoreId::data(core)));
        let of = |link_cores: [_; 2], core| {
            Vec::from_iter(candidates(&link_cores, core, |core| core < 3))
        };
        assert_eq!([first, second].map(|core| of([first, second], core)), [[0], [1]]);
        for (link_cores, core) in [
            ([first, first], first),
            ([first, second], third),
            ([first, second], None),
            ([first, None], first),
            ([first, resting], first),
        ] {
            assert_eq!(of(link_cores, core), [0, 1], "{link_cores:?} on {core:?}");
        }
    }
}
