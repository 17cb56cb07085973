//! Chooses the relays of a stem, and opens the link to its guard. A stem may also lead to an HSDir.
//!
//! The relays are chosen among the guards that arti has in use and the current vanguards. The
//! stack's [health](crate::health) ranks them. A guard is reported to arti as failed only if no
//! link to it opens. Failures that clients can cause, such as late or refused circuits, are not
//! reported.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_link::shared::SharedLink;
use rustbalance_runtime::{self as runtime, time};
use rustbalance_types::sync::Mutex;
use tor_chanmgr::{ChanProvenance, ChannelUsage};
use tor_guardmgr::{GuardMonitor, GuardStatus, VanguardMode};
use tor_linkspec::{OwnedChanTarget, RelayIdSet, RelayIds};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::{FamilyRules, NetDir, Timeliness};
use tor_proto::channel::Channel;

use super::StackPaths;
use super::error::NativeError;
use super::guard_choice::{GuardChoice, NO_GUARD};
use super::paths::StemKind;
use super::point_paths::{PathSlot, PointPath};
use crate::classes::{RelayClasses, StackClasses};
use crate::guards::GuardAccess;
use crate::health::{HopPosition, RelayVerdict, Verdicts};
use crate::limits;

/// How often to check whether a new link is available. A link becomes available once its task has
/// sent arti's NETINFO cell.
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How often to check whether arti has chosen the vanguards yet.
const VANGUARDS_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The requirements for a stem.
#[derive(Clone, Copy)]
pub(super) struct StemNeeds<'a> {
    pub(super) kind: StemKind,
    /// The relay to which the stem will be extended, if that is already known.
    pub(super) point: Option<&'a RelayIds>,
    /// Given for an introduction point, which prefers relays that its instance's other points do
    /// not use.
    pub(super) slot: Option<PathSlot<'a>>,
    /// Given for a *trial*, a test circuit: the relay through which the stem has to lead.
    pub(super) trial: Option<HopPosition>,
    /// Whether a client will get the stem. No other stem is [weighted](crate::classes), or passes
    /// over a guard whose link is congested.
    pub(super) is_for_client: bool,
}

/// The relays chosen for a stem, before it is built.
pub(super) struct StemPlan {
    /// The directory that lists all of `relays`.
    pub(super) netdir: Arc<NetDir>,
    /// The identities of the stem's relays, the guard first.
    pub(super) relays: PointPath,
    /// Reports the guard's success or failure to arti. `None` if an earlier stem reports on this
    /// guard, or if the guard is not primary: `crate::guards` tests and reports those guards.
    pub(super) monitor: Option<GuardMonitor>,
}

/// Plans the stems of one core.
pub(crate) struct PathPlanner {
    /// The guards, vanguards, link manager and counters that this core shares with other cores.
    pub(crate) paths: Arc<StackPaths>,
    /// This core's cache of the guards that arti has in use.
    guards: Mutex<GuardChoice>,
}

impl<'a> StemNeeds<'a> {
    pub(super) fn new(kind: StemKind, point: Option<&'a RelayIds>) -> StemNeeds<'a> {
        StemNeeds { kind, point, slot: None, trial: None, is_for_client: false }
    }

    pub(super) fn for_client(point: Option<&'a RelayIds>) -> StemNeeds<'a> {
        StemNeeds { is_for_client: true, ..StemNeeds::new(StemKind::Rendezvous, point) }
    }

    /// Returns the classes by which the stem's relays are drawn; `None` if they are drawn evenly.
    fn weights(&self, classes: &RelayClasses) -> Option<Arc<StackClasses>> {
        (self.is_for_client && classes.is_weighted).then(|| classes.current()).flatten()
    }

    /// Returns the rank of a relay; of the relays that may be at a hop, the lowest is chosen. The
    /// relay of a trial ranks lowest (`None`), and the others rank by their verdicts. A tie goes to
    /// the relay that the instance's other introduction points use least.
    fn rank(&self, verdicts: &Verdicts, position: HopPosition) -> impl Ord + use<> {
        let verdict = match self.trial {
            Some(trial) if trial == position => None,
            // The other hops of a trial avoid suspected relays, so that a failure points to the
            // tested relay.
            Some(_) => Some(verdicts.of(position)),
            None => Some(verdicts.rank(position)),
        };
        (verdict, self.slot.map(|slot| slot.uses_of(&position.1)))
    }
}

impl PathPlanner {
    pub(crate) fn new(paths: Arc<StackPaths>) -> PathPlanner {
        PathPlanner { paths, guards: Mutex::default() }
    }

    /// Waits until arti has chosen the vanguards, which takes a moment after the start.
    pub(super) async fn wait_for_vanguards(&self) {
        while self.paths.chooser.lacks_vanguards() {
            runtime::sleep(VANGUARDS_POLL_INTERVAL).await;
        }
    }

    /// Waits until a guard is reachable, and chooses the relays of a stem.
    pub(super) async fn plan(&self, needs: StemNeeds<'_>) -> Result<StemPlan, NativeError> {
        // `access` normally allows the primary guards. While all of them are down, it names the
        // only guard that may be used.
        let access = self.paths.guards.access().await.ok_or(NativeError::Guard)?;
        // arti sometimes marks a reachable guard as down, and `crate::guards` then undoes the mark.
        // The lock keeps the plan from skipping that guard in between.
        self.paths.guards.with_choice_lock(async { self.choose(access, needs) }).await
    }

    /// Returns the link to the guard of `plan`; arti opens and verifies it if necessary.
    pub(super) async fn guard_link(
        &self,
        plan: &mut StemPlan,
    ) -> Result<Arc<Channel>, NativeError> {
        let identity = plan.relays[0];
        let guard = plan.netdir.by_id(&identity).ok_or(NO_GUARD)?;
        let guard = OwnedChanTarget::from_chan_target(&guard);
        let opened = self.paths.links.get_or_launch(&guard, ChannelUsage::UserTraffic).await;
        match (&opened, &mut plan.monitor) {
            (Ok((channel, ChanProvenance::NewlyCreated)), Some(monitor)) => {
                monitor.skew(channel.clock_skew());
            }
            (Err(error), Some(monitor)) => {
                error.clock_skew().into_iter().for_each(|skew| monitor.skew(skew));
                monitor.pending_status(GuardStatus::Failure);
            }
            _ => {}
        }
        let health = &self.paths.guards.health;
        let Ok((channel, _)) = opened else {
            health.poll_links();
            health.note_unreachable(identity);
            return Err(NativeError::Guard);
        };
        self.shared_link(&channel, identity).await.ok_or(NativeError::Guard)?;
        // Read the new link's state now, because its rate limit may apply to the first circuit
        // already.
        health.poll_links();
        Ok(channel)
    }

    /// Waits until a link that arti has opened is available. Returns `None` if the link closes, or
    /// does not become available in time.
    pub(super) async fn shared_link(
        &self,
        channel: &Channel,
        relay: Ed25519Identity,
    ) -> Option<Arc<SharedLink>> {
        let deadline = time::cached_now() + Duration::from_millis(limits::GUARD_ANSWER_MS_MAX);
        loop {
            match SharedLink::find(self.paths.stack, &relay.into()) {
                None if !channel.is_closing() && time::cached_now() <= deadline => {
                    runtime::sleep(LINK_POLL_INTERVAL).await;
                }
                found => return found,
            }
        }
    }

    /// Forgets the cached guards, so that the next stem asks arti again.
    pub(super) fn forget_guards(&self) {
        self.guards.lock().clear_cache();
    }

    fn choose(&self, access: GuardAccess, needs: StemNeeds<'_>) -> Result<StemPlan, NativeError> {
        let StackPaths { directory, chooser, guards, classes, .. } = &*self.paths;
        let netdir = directory.netdir(Timeliness::Timely).map_err(|_| NO_GUARD)?;
        let verdicts = guards.health.verdicts();
        let rank = |position| needs.rank(&verdicts, position);
        let weights = needs.weights(classes);
        let weight =
            |(hop, relay)| weights.as_ref().map_or(1, |classes| classes.weight(hop, &relay));
        // With vanguards the guard may equal the point: otherwise a client could discover the guard
        // by choosing it as rendezvous point.
        let avoided = needs.point.filter(|_| chooser.mode == VanguardMode::Disabled);
        let avoided = avoided.map(|point| family(&netdir, point));
        let (guard, monitor) = match (access, avoided) {
            (GuardAccess::Primary, avoided) => {
                let passed_over =
                    if needs.is_for_client { guards.health.passed_over() } else { Vec::new() };
                let rank = |guard: &_| (rank((0, *guard)), passed_over.contains(guard));
                let weight = |guard: &_| weight((0, *guard));
                self.guards.lock().choose(
                    &self.paths,
                    &netdir,
                    needs.kind,
                    avoided,
                    rank,
                    weight,
                )?
            }
            (GuardAccess::Only(guard), Some(avoided)) if avoided.contains(&guard) => {
                return Err(NativeError::NoRelay("point"));
            }
            (GuardAccess::Only(guard), _) => (guard, None),
        };
        let Some(relay) = netdir.by_id(&guard) else {
            self.forget_guards();
            return Err(NO_GUARD);
        };
        let stem = chooser.choose_stem(&netdir, relay, needs.kind, needs.point, rank, weight)?;
        let relays: PointPath = stem.iter().map(|relay| *relay.id()).collect();
        // Drop a trial if its relay is no longer in use, or if the guard before that relay takes no
        // circuits.
        if let Some((hop, relay)) = needs.trial
            && (relays.get(hop) != Some(&relay)
                || (hop > 0 && verdicts.of((0, guard)) > RelayVerdict::Failing))
        {
            return Err(NativeError::NoRelay("relay of a trial"));
        }
        Ok(StemPlan { netdir, relays, monitor })
    }
}

/// Returns the identities of a relay and of its family.
fn family(netdir: &NetDir, relay: &RelayIds) -> RelayIdSet {
    use tor_linkspec::HasRelayIds as _;
    let mut family: RelayIdSet = relay.identities().map(|identity| identity.to_owned()).collect();
    if let Some(listed) = netdir.by_ids(relay) {
        // `known_family_members` of arti 0.47 ignores family IDs, which have replaced the lists.
        let (details, rules) = (listed.low_level_details(), FamilyRules::from(netdir.params()));
        let members = netdir.relays().filter(|other| details.in_same_family(other, rules));
        family.extend(members.map(|member| *member.id()));
    }
    family
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustbalance_types::clock;
    use tor_netdir::testnet::{construct_custom_netdir, construct_netdir};
    use tor_netdoc::types::family::RelayFamilyId;

    use super::{Ed25519Identity, RelayClasses, RelayIds, StemKind, StemNeeds, family};
    use crate::classes::ClassRecord;

    /// In arti's test network, relays 4 and 5 list each other as their family.
    #[test]
    fn the_family_of_a_point_has_the_relays_with_its_family_id() {
        let netdir = construct_custom_netdir(|number, relay, _| {
            if [4, 20].contains(&number) {
                relay.md.add_family_id(RelayFamilyId::Ed25519([99; 32].into()));
            }
        });
        let netdir = netdir.expect("arti makes its test network").unwrap_if_sufficient();
        let netdir = netdir.expect("every relay has a microdescriptor");
        let point = RelayIds::builder().ed_identity([4; 32].into()).build();
        let family = family(&netdir, &point.expect("one identity suffices"));
        let members =
            (0..40).filter(|number| family.contains(&Ed25519Identity::from([*number; 32])));
        assert_eq!(Vec::from_iter(members), [4, 5, 20]);
    }

    #[test]
    fn only_stems_for_clients_are_weighted_and_only_with_the_setting() {
        let netdir = construct_netdir().unwrap_if_sufficient();
        let netdir = Arc::new(netdir.expect("every relay has a microdescriptor"));
        let others = [StemKind::Rendezvous, StemKind::Introduction];
        for is_weighted in [false, true] {
            let classes = RelayClasses::new(0, is_weighted, ClassRecord::default());
            classes.note_guards(vec![[20; 32].into()], 1);
            classes.review(&netdir, Vec::new, clock::now());
            assert_eq!(StemNeeds::for_client(None).weights(&classes).is_some(), is_weighted);
            assert!(
                others.iter().all(|kind| StemNeeds::new(*kind, None).weights(&classes).is_none())
            );
        }
    }
}
