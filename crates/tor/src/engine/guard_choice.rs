//! Chooses the guard of each of a core's stems, among the primary guards that arti has in use.
//!
//! Each question to arti takes a lock that all cores share, and each verdict wakes the control
//! core. So a core asks until it has seen the guards in use, keeps them for
//! [`limits::GUARDS_DRAWN_MS`] or until one fails, and passes one verdict on each.
//!
//! A client's stem takes a guard whose link lies on its own core, so that its cells cross no core.
//! Its core is that of a guard which was drawn for the client, unless that is busy (ADR 0028).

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
use crate::guards::{GuardKeeper, is_primary};
use crate::limits::guards as limits;

pub(crate) const NO_GUARD: NativeError = NativeError::NoRelay("guard");

/// A guard, and what takes arti's verdict on it if this stem has to pass one.
pub(super) type ChosenGuard = (Ed25519Identity, Option<GuardMonitor>);

/// The guards that one core has drawn.
#[derive(Default)]
pub(super) struct GuardChoice {
    drawn: Vec<ChosenGuard>,
    drawn_until: Option<Instant>,
    /// Until when the core prefers no guard, because one has failed to make a circuit.
    impartial_until: Option<Instant>,
    /// Stems for which it prefers none, because others have failed behind their guard.
    impartial_stems: u8,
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
        // The stem that dials a guard has to pass a verdict, so it needs a new draw.
        if self.drawn_until <= Some(now) || owners.contains(&None) {
            self.draw(&paths.guards, netdir)?;
            self.drawn_until = Some(now + Duration::from_millis(limits::GUARDS_DRAWN_MS));
            owners = self.link_owners(paths);
        }
        let is_partial = kind == StemKind::Rendezvous && self.is_partial(now);
        let preferred = current_core().filter(|_| is_partial);
        let at = candidates(&owners, preferred, is_serving).choose(&mut rand::rng());
        let (guard, monitor) = &mut self.drawn[at.ok_or(NO_GUARD)?];
        Ok((*guard, monitor.take()))
    }

    /// A guard has refused a circuit, or is late with its answer.
    pub(super) fn note_failed(&mut self) {
        self.forget();
        self.impartial_until = Some(time::now() + Duration::from_secs(limits::IMPARTIAL_SECONDS));
    }

    /// A circuit could not be extended in time.
    pub(super) fn note_failed_behind(&mut self) {
        self.impartial_stems = self.impartial_stems.saturating_add(limits::IMPARTIAL_STEMS);
    }

    /// Ask arti again for the next stem. It hears that the draws without a verdict were not used.
    pub(super) fn forget(&mut self) {
        self.drawn.clear();
        self.drawn_until = None;
    }

    /// Whether the next stem of a client may prefer the core's own guard.
    fn is_partial(&mut self, now: Instant) -> bool {
        let left = self.impartial_stems.checked_sub(1);
        self.impartial_stems = left.unwrap_or(0);
        left.is_none() && self.impartial_until <= Some(now)
    }

    fn draw(&mut self, guards: &GuardKeeper, netdir: &NetDir) -> Result<(), NativeError> {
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

/// Ask arti for a primary guard that is not `avoided`. Only the probe dials any other.
pub(super) fn primary_guard(
    guards: &GuardKeeper,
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
            guards.doubt_primaries();
        }
        return Err(NativeError::Guard);
    }
    Ok((*guard.ed_identity().ok_or(NO_GUARD)?, Some(monitor)))
}

/// Returns the guards to draw from, by their places in `owners`: those of the `preferred` core, if
/// it has one and every other guard has a core that gives it clients.
fn candidates(
    owners: &[Option<CoreId>],
    preferred: Option<CoreId>,
    serves: impl Fn(u16) -> bool,
) -> impl Iterator<Item = usize> {
    let has_clients =
        |owner: &Option<CoreId>| owner.and_then(CoreId::data_index).is_some_and(&serves);
    let is_partial = owners.iter().all(has_clients) && owners.contains(&preferred);
    (0..owners.len()).filter(move |at| !is_partial || owners[*at] == preferred)
}

#[cfg(test)]
mod tests {
    use super::{CoreId, Duration, GuardChoice, Instant, candidates, limits};

    #[test]
    fn a_failure_ends_the_preference_for_some_stems_or_for_some_time() {
        let mut choice = GuardChoice::default();
        choice.note_failed_behind();
        let impartial = (0..100).position(|_| choice.is_partial(Instant::now()));
        assert_eq!(impartial, Some(limits::IMPARTIAL_STEMS.into()));
        let before = Instant::now();
        choice.note_failed();
        assert!((0..1000).all(|_| !choice.is_partial(before)));
        assert!(choice.is_partial(Instant::now() + Duration::from_secs(limits::IMPARTIAL_SECONDS)));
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
