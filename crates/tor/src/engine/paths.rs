//! Chooses the relays of a stem, by arti's rules (vanguards-spec, "Path construction"). The code
//! that builds stems (`engine::planner`) chooses the guard, and calls this module for the other
//! hops.
//!
//! | vanguard mode | hops of the stem | rule for each hop |
//! |---|---|---|
//! | full | guard, L2, L3; for a rendezvous also a middle | is not one of the two hops before it |
//! | lite | guard, L2, middle | is not one of the two hops before it |
//! | disabled | guard, middle, middle | shares no family or subnet with any other hop |
//!
//! L2 and L3 are vanguards of the second and third layer. The rule in the last column also applies
//! to the rendezvous or introduction point. arti scans all relays each time it needs a middle hop;
//! this module scans them only once for each new directory.

use std::sync::{Arc, Weak};
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rustbalance_link::CoreRuntime;
use rustbalance_runtime::time;
use rustbalance_types::sync::Mutex;
use tor_chanmgr::ChanMgr;
use tor_circmgr::CircMgrConfig as _;
use tor_guardmgr::vanguards::VanguardMgr;
use tor_guardmgr::{VanguardConfig, VanguardMode};
use tor_linkspec::{HasRelayIds as _, RelayIds};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::params::NetParameters;
use tor_netdir::{
    FamilyRules, NetDir, NetDirProvider, Relay, SubnetConfig, Timeliness, WeightRole,
};
use tor_relay_selection::{LowLevelRelayPredicate as _, RelayUsage};

use super::counts::EngineCounts;
use super::error::NativeError;
use super::substitutes::Substitutes;
use crate::classes::RelayClasses;
use crate::config::ArtiSettings;
use crate::direct::DirectLinks;
use crate::engine_memory::EngineMemory;
use crate::error::StackError;
use crate::guards::GuardSupervisor;
use crate::health::HopPosition;
use crate::load::Load;
use crate::state::StateFiles;
use crate::vanguards::{StoredVanguard, StoredVanguards};

/// How often a middle hop is drawn at random. If no draw gives a suitable relay, all relays are
/// searched.
const MIDDLE_DRAWS_MAX: usize = 64;

/// The state that the circuit engines of one Tor stack (one engine on each data core) need to build
/// circuits.
pub(crate) struct StackPaths {
    /// The number of the stack.
    pub(super) stack: u16,
    pub(super) guards: Arc<GuardSupervisor>,
    pub(super) links: Arc<ChanMgr<CoreRuntime>>,
    /// In single onion mode, the stack's direct links to rendezvous and introduction points.
    pub(crate) direct: Option<Arc<DirectLinks>>,
    /// Counts the circuits on each link, and limits the rate of new circuits.
    pub(super) load: Arc<Load>,
    pub(super) directory: Arc<dyn NetDirProvider>,
    pub(crate) counts: Arc<EngineCounts>,
    /// The memory limit of all engines of the process.
    pub(super) memory: Arc<EngineMemory>,
    /// The bandwidth classes of the guards and vanguards.
    pub(crate) classes: RelayClasses,
    /// Where the classes are stored.
    state: StateFiles,
    has_reduced_padding: bool,
    /// Whether relays pad their side of our links, as they do with normal padding.
    pub(super) has_padding_of_relays: bool,
    pub(super) chooser: RelayChooser,
    /// In the vanguard mode `lite`, the manager that rotates the engine's own vanguards. The field
    /// only keeps the manager running.
    _vanguards: Option<Arc<VanguardMgr<CoreRuntime>>>,
}

/// The kind of relay that a stem leads to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StemKind {
    /// A rendezvous point. A client has chosen this relay, so the hop before it must not be a
    /// vanguard.
    Rendezvous,
    /// The relay of an introduction point, or the HSDir of an upload.
    Introduction,
}

/// Chooses the hops after the guard.
pub(super) struct RelayChooser {
    pub(super) mode: VanguardMode,
    vanguards: StoredVanguards,
    /// The relays that stand in for vanguards that have lost the flag Fast or Stable.
    substitutes: Mutex<Substitutes>,
    /// Defines when two addresses count as the same subnet.
    subnets: SubnetConfig,
    /// A cache: the directory that was used last, and its middle relays.
    middles: Mutex<(Weak<NetDir>, Arc<Middles>)>,
}

/// The relays that may be middle hops, each with its cumulative weight.
type Middles = Vec<(f64, Ed25519Identity)>;

impl StackPaths {
    /// Create the state for a stack. The current vanguard sets are read from `state`.
    /// In the mode `full` arti's vanguard manager writes the sets. In the mode `lite` this function
    /// starts another manager to write them.
    pub(crate) fn new(
        settings: &ArtiSettings,
        guards: Arc<GuardSupervisor>,
        links: Arc<ChanMgr<CoreRuntime>>,
        load: Arc<Load>,
        directory: Arc<dyn NetDirProvider>,
        state: StateFiles,
        memory: Arc<EngineMemory>,
    ) -> Result<StackPaths, StackError> {
        let stack = guards.stack;
        let vanguards = state.vanguards.clone();
        let mode = AsRef::<VanguardConfig>::as_ref(settings.config()).mode();
        let vanguard_manager = (mode == VanguardMode::Lite)
            .then(|| vanguards.start_manager(&directory))
            .transpose()?;
        let subnets = settings.config().path_rules().subnet_config();
        let direct = || Arc::new(DirectLinks::new(Arc::clone(&links), settings.reachable().into()));
        Ok(StackPaths {
            stack,
            direct: settings.is_single_onion().then(direct),
            guards,
            links,
            load,
            directory,
            counts: Arc::default(),
            memory,
            classes: RelayClasses::new(stack, settings.has_weighted_relays(), state.classes()),
            state,
            has_reduced_padding: settings.padding() == "reduced",
            has_padding_of_relays: settings.padding() == "normal",
            chooser: RelayChooser::new(mode, vanguards, subnets),
            _vanguards: vanguard_manager,
        })
    }

    /// Reviews the classes of the guards and vanguards if that is due, and stores any change. In
    /// single onion mode these relays carry no client, and have no classes.
    pub(super) fn review_classes(&self) {
        if self.direct.is_none()
            && let Ok(netdir) = self.directory.netdir(Timeliness::Timely)
            && let Some(record) =
                self.classes.review(&netdir, || self.chooser.layers(&netdir), time::cached_now())
        {
            self.state.store_classes(&record);
        }
    }

    /// Returns the minimum and maximum idle time before a link is padded.
    pub(super) fn padding(&self, params: &NetParameters) -> (Duration, Duration) {
        let (low, high) = if self.has_reduced_padding {
            (params.nf_ito_low_reduced, params.nf_ito_high_reduced)
        } else {
            (params.nf_ito_low, params.nf_ito_high)
        };
        let time = |ms: u32| Duration::from_millis(ms.into());
        (time(low.as_millis().get_u32()), time(high.as_millis().get_u32()))
    }
}

impl RelayChooser {
    fn new(mode: VanguardMode, vanguards: StoredVanguards, subnets: SubnetConfig) -> RelayChooser {
        RelayChooser {
            mode,
            vanguards,
            substitutes: Mutex::default(),
            subnets,
            middles: Mutex::default(),
        }
    }

    /// Whether arti has not chosen the vanguards yet, as is the case just after the start.
    pub(super) fn lacks_vanguards(&self) -> bool {
        self.mode != VanguardMode::Disabled && self.vanguards.sets().l2_vanguards.is_empty()
    }

    /// Choose the relays of a stem that starts at `guard`. If `point` is given, the stem [can lead
    /// to](Self::can_lead_to) that relay. For a vanguard hop, one of the suitable vanguards with
    /// the lowest `rank` is drawn, by its `weight`.
    pub(super) fn choose_stem<'a, Rank: Ord>(
        &self,
        netdir: &'a Arc<NetDir>,
        guard: Relay<'a>,
        kind: StemKind,
        point: Option<&RelayIds>,
        rank: impl Fn(HopPosition) -> Rank,
        weight: impl Fn(HopPosition) -> u32,
    ) -> Result<Vec<Relay<'a>>, NativeError> {
        let sets = self.vanguards.sets();
        let l2 = Some(&sets.l2_vanguards[..]);
        let l3 = Some(&sets.l3_vanguards[..]);
        // One entry for each hop after the guard: a vanguard set, or `None` for a middle relay.
        let layers: &[Option<&[StoredVanguard]>] = match self.mode {
            VanguardMode::Disabled => &[None, None],
            VanguardMode::Lite => &[l2, None],
            _ if kind == StemKind::Introduction => &[l2, l3],
            _ => &[l2, l3, None],
        };
        let mut hops = vec![guard];
        for (index, layer) in layers.iter().enumerate() {
            // Only the last two hops must keep their distance from the point.
            let point = point.filter(|_| index + 2 >= layers.len());
            let is_usable = |relay: &Relay<'_>| {
                !hops.iter().rev().take(2).any(|hop| self.are_too_close(netdir, hop, relay))
                    && !point.is_some_and(|point| self.is_too_close_to_point(netdir, relay, point))
            };
            let hop = match layer {
                None => self
                    .choose_middle(netdir, is_usable)
                    .ok_or(NativeError::NoRelay("middle hop"))?,
                Some(set) => {
                    let relays = self.layer_relays(netdir, set).into_iter();
                    let position = |relay: &Relay<'_>| (index + 1, *relay.id());
                    let usable = relays.filter(|relay| is_usable(relay));
                    let mut best =
                        Vec::from_iter(usable.map(|relay| (rank(position(&relay)), relay)));
                    best.sort_unstable_by(|(rank, _), (other, _)| rank.cmp(other));
                    best.truncate(best.partition_point(|(rank, _)| *rank == best[0].0));
                    let drawn = best
                        .choose_weighted(&mut rand::rng(), |(_, relay)| weight(position(relay)));
                    drawn.map_err(|_| NativeError::NoRelay("vanguard"))?.1.clone()
                }
            };
            hops.push(hop);
        }
        Ok(hops)
    }

    /// Returns the relays of each layer of vanguards that paths have.
    fn layers<'a>(&self, netdir: &'a Arc<NetDir>) -> Vec<Vec<Relay<'a>>> {
        let sets = self.vanguards.sets();
        let in_use: &[&[StoredVanguard]] = match self.mode {
            VanguardMode::Disabled => &[],
            VanguardMode::Lite => &[&sets.l2_vanguards],
            _ => &[&sets.l2_vanguards, &sets.l3_vanguards],
        };
        in_use.iter().map(|set| self.layer_relays(netdir, set)).collect()
    }

    /// Returns the relays of a vanguard set, with a substitute for each relay that has lost the
    /// flag Fast or Stable. arti itself replaces a vanguard that is no longer listed.
    fn layer_relays<'a>(&self, netdir: &'a Arc<NetDir>, set: &[StoredVanguard]) -> Vec<Relay<'a>> {
        let usage = middle_usage();
        let has_flags = |relay: &Relay<'_>| usage.low_level_predicate_permits_relay(relay);
        let listed =
            set.iter().filter_map(|stored| Some((netdir.by_ids(&stored.id)?, stored.when)));
        let (with_flags, without_flags): (Vec<_>, Vec<_>) =
            listed.partition(|(relay, _)| has_flags(relay));
        let mut layer: Vec<_> = with_flags.into_iter().map(|(relay, _)| relay).collect();
        for (_, expires) in without_flags {
            let middles = self.middles(netdir);
            // Convert the cumulative weights back to the weight of each relay.
            let weighted = middles.iter().scan(0.0, |previous_sum, (sum, relay)| {
                Some((sum - std::mem::replace(previous_sum, *sum), *relay))
            });
            let is_usable = |identity: &Ed25519Identity| {
                layer.iter().all(|relay| relay.id() != identity)
                    && netdir.by_id(identity).is_some_and(|relay| has_flags(&relay))
            };
            let substitute = self.substitutes.lock().choose(expires, weighted, is_usable);
            layer.extend(substitute.and_then(|identity| netdir.by_id(&identity)));
        }
        layer
    }

    /// Whether `stem` may be extended to `point`: the directory still lists all its relays, and
    /// none of them is too close to the point.
    pub(super) fn can_lead_to(
        &self,
        netdir: &NetDir,
        stem: &[Ed25519Identity],
        point: &RelayIds,
    ) -> bool {
        stem.iter().rev().enumerate().all(|(hops_from_end, identity)| {
            let is_far_from_point = hops_from_end >= 2 && self.mode != VanguardMode::Disabled;
            let relay = netdir.by_id(identity);
            relay.is_some_and(|relay| {
                is_far_from_point || !self.is_too_close_to_point(netdir, &relay, point)
            })
        })
    }

    /// Whether two relays are too closely related to be within two hops of each other. They are if
    /// they are the same relay or, without vanguards, if they share a subnet or a family.
    fn are_too_close(&self, netdir: &NetDir, first: &Relay<'_>, second: &Relay<'_>) -> bool {
        let details = first.low_level_details();
        first.id().as_bytes() == second.id().as_bytes()
            || self.mode == VanguardMode::Disabled
                && (details.in_same_subnet(second, &self.subnets)
                    || details.in_same_family(second, FamilyRules::from(netdir.params())))
    }

    /// Like [`Self::are_too_close`], for a relay and a point. The directory may not list the point.
    fn is_too_close_to_point(&self, netdir: &NetDir, relay: &Relay<'_>, point: &RelayIds) -> bool {
        let is_related = |point: Relay<'_>| self.are_too_close(netdir, relay, &point);
        relay.has_any_relay_id_from(point)
            || (self.mode == VanguardMode::Disabled && netdir.by_ids(point).is_some_and(is_related))
    }

    /// Draw a middle relay, weighted by bandwidth.
    fn choose_middle<'a>(
        &self,
        netdir: &'a Arc<NetDir>,
        is_usable: impl Fn(&Relay<'_>) -> bool,
    ) -> Option<Relay<'a>> {
        let middles = self.middles(netdir);
        let mut rng = rand::rng();
        let total = middles.last()?.0;
        let draw = |_| {
            let offset = rng.random_range(0.0..total);
            let (_, identity) = middles.get(middles.partition_point(|(sum, _)| *sum <= offset))?;
            netdir.by_id(identity)
        };
        let drawn = (0..MIDDLE_DRAWS_MAX).filter_map(draw).find(|relay| is_usable(relay));
        drawn.or_else(|| {
            let relays = middles.iter().filter_map(|(_, identity)| netdir.by_id(identity));
            relays.filter(|relay| is_usable(relay)).choose(&mut rng)
        })
    }

    /// Returns the middle relays of `netdir`, from the cache unless the directory has changed.
    fn middles(&self, netdir: &Arc<NetDir>) -> Arc<Middles> {
        let mut cache = self.middles.lock();
        if !std::ptr::eq(cache.0.as_ptr(), Arc::as_ptr(netdir)) {
            let usage = middle_usage();
            let mut sum = 0.0;
            let with_flags =
                netdir.relays().filter(|relay| usage.low_level_predicate_permits_relay(relay));
            let weighted = with_flags.map(|relay| {
                let weight = netdir.relay_weight(&relay, WeightRole::Middle).checked_div(1.into());
                // If no relay has a weight, all are equally likely.
                sum += weight.unwrap_or_default().max(1e-6);
                (sum, *relay.id())
            });
            *cache = (Arc::downgrade(netdir), Arc::new(weighted.collect()));
        }
        Arc::clone(&cache.1)
    }
}

/// Returns the requirements for every hop after the guard: the flags Fast and Stable.
fn middle_usage() -> RelayUsage {
    RelayUsage::middle_relay(Some(&RelayUsage::new_intro_point()))
}

#[cfg(test)]
mod tests;
