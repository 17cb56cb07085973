//! Chooses the guard of each of a core's stems, among the primary guards that arti has in use.
//!
//! Each guard selection in arti takes a lock that all cores share, and each status report wakes the
//! control core. So a core asks arti for a guard repeatedly (a *draw*), until it has seen all
//! guards in use. It caches them for [`limits::GUARDS_DRAWN_MS`] or until one fails, and reports
//! each guard's status to arti once.
//!
//! A client's stem prefers a guard whose link is on the same core, so that its cells stay on that
//! core. The choice is still random: the client was handed to the core of a randomly drawn guard,
//! unless that core was busy (ADR 0028).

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

/// A guard, with arti's monitor if this stem has to report the guard's status.
pub(super) type ChosenGuard = (Ed25519Identity, Option<GuardMonitor>);

/// The guards that one core has drawn.
#[derive(Default)]
pub(super) struct GuardChoice {
    drawn: Vec<ChosenGuard>,
    drawn_until: Option<Instant>,
    /// Until this time the core does not prefer its own guards, because a guard has failed to
    /// create a circuit.
    no_preference_until: Option<Instant>,
    /// How many more stems do not prefer the core's own guards, because a stem has failed at a hop
    /// after its guard.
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
        let mut owners = self.link_owners(paths);
        // The stem that dials a guard has to report its status, so it needs a new monitor.
        if self.drawn_until <= Some(now) || owners.contains(&None) {
            self.draw(&paths.guards, netdir)?;
            self.drawn_until = Some(now + Duration::from_millis(limits::GUARDS_DRAWN_MS));
            owners = self.link_owners(paths);
        }
        let prefers_own = kind == StemKind::Rendezvous && self.prefers_own(now);
        let preferred = current_core().filter(|_| prefers_own);
        let at = candidates(&owners, preferred, is_serving).choose(&mut rand::rng());
        let (guard, monitor) = &mut self.drawn[at.ok_or(NO_GUARD)?];
        Ok((*guard, monitor.take()))
    }

    /// Record that a guard has refused a circuit, or is late with its answer.
    pub(super) fn note_failed(&mut self) {
        self.forget();
        self.no_preference_until =
            Some(time::now() + Duration::from_secs(limits::NO_PREFERENCE_SECONDS));
    }

    /// Record that a circuit could not be extended in time.
    pub(super) fn note_extension_failed(&mut self) {
        self.no_preference_stems =
            self.no_preference_stems.saturating_add(limits::NO_PREFERENCE_STEMS);
    }

    /// Drop the cached guards, so that the next stem draws again. arti treats the monitors that
    /// have not reported as unused.
    pub(super) fn forget(&mut self) {
        self.drawn.clear();
        self.drawn_until = None;
    }

    /// Whether the next stem of a client may prefer the core's own guard.
    fn prefers_own(&mut self, now: Instant) -> bool {
        let left = self.no_preference_stems.checked_sub(1);
        self.no_preference_stems = left.unwrap_or(0);
        left.is_none() && self.no_preference_until <= Some(now)
    }

    fn draw(&mut self, guards: &GuardSupervisor, netdir: &NetDir) -> Result<(), NativeError> {
        self.forget();
        for _ in 0..limits::GUARD_DRAWS_MAX {
            let (guard, monitor) = primary_guard(guards, None)?;
            if self.drawn.iter().all(|(known, _)| *known != guard) {
                self.drawn.push((guard, monitor));
            }
            if self.drawn.len() >= netdir.params().guard_use_parallelism.get_u32() as usize {
                break;
            }
        }
        Ok(())
    }

    /// Returns the core of each drawn guard's link, if that is open.
    fn link_owners(&self, paths: &StackPaths) -> Vec<Option<CoreId>> {
        let links =
            self.drawn.iter().map(|(guard, _)| SharedLink::find(paths.stack, &(*guard).into()));
        links.map(|link| Some(link?.owner())).collect()
    }
}

/// Ask arti for a primary guard that is not `avoided`. Fails if arti offers a non-primary guard:
/// only the guard probe dials those.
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

/// Returns the indices in `owners` of the guards to choose from. These are the guards of the
/// `preferred` core, if it has any and every guard's link is on a core that serves clients;
/// otherwise all guards.
fn candidates(
    owners: &[Option<CoreId>],
    preferred: Option<CoreId>,
    serves: impl Fn(u16) -> bool,
) -> impl Iterator<Item = usize> {
    let has_clients =
        |owner: &Option<CoreId>| owner.and_then(CoreId::data_index).is_some_and(&serves);
    let prefers_own = owners.iter().all(has_clients) && owners.contains(&preferred);
    (0..owners.len()).filter(move |at| !prefers_own || owners[*at] == preferred)
}

#[cfg(test)]
mod tests {
    use super::{CoreId, Duration, GuardChoice, Instant, candidates, limits};

    #[test]
    fn a_failure_ends_the_preference_for_some_stems_or_for_some_time() {
        let mut choice = GuardChoice::default();
        choice.note_extension_failed();
        let impartial = (0..100).position(|_| choice.prefers_own(Instant::now()));
        assert_eq!(impartial, Some(limits::NO_PREFERENCE_STEMS.into()));
        let before = Instant::now();
        choice.note_failed();
        assert!((0..1000).all(|_| !choice.prefers_own(before)));
        let later = Instant::now() + Duration::from_secs(limits::NO_PREFERENCE_SECONDS);
        assert!(choice.prefers_own(later));
    }

    #[test]
    fn a_core_keeps_to_its_own_guards_only_while_every_guard_gets_clients() {
        let [first, second, third, resting] = [0, 1, 2, 3].map(|core| Some(CoreId::data(core)));
        let of = |owners: [_; 2], core| Vec::from_iter(candidates(&owners, core, |core| core < 3));
        assert_eq!([first, second].map(|core| of([first, second], core)), [[0], [1]]);
        for (owners, core) in [
            ([first, first], first),
            ([first, second], third),
            ([first, second], None),
            ([first, None], first),
            ([first, resting], first),
        ] {
            assert_eq!(of(owners, core), [0, 1], "{owners:?} on {core:?}");
        }
    }
}
