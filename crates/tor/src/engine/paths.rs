//! Chooses the relays of a stem, by arti's rules (vanguards-spec, "Path construction"). A *stem* is
//! a circuit up to the hop before its rendezvous or introduction point. The code that builds stems
//! (`engine::planner`) chooses the guard, and calls this module for the other hops.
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
use rand::seq::{IteratorRandom as _, SliceRandom as _};
use rustbalance_link::CoreRuntime;
use rustbalance_types::sync::Mutex;
use tor_chanmgr::ChanMgr;
use tor_circmgr::CircMgrConfig as _;
use tor_guardmgr::vanguards::VanguardMgr;
use tor_guardmgr::{VanguardConfig, VanguardMode};
use tor_linkspec::{HasRelayIds as _, RelayIds};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::params::NetParameters;
use tor_netdir::{FamilyRules, NetDir, NetDirProvider, Relay, SubnetConfig, WeightRole};
use tor_relay_selection::{LowLevelRelayPredicate as _, RelayUsage};

use super::counts::EngineCounts;
use super::error::NativeError;
use super::substitutes::Substitutes;
use super::vanguards::{StoredVanguard, StoredVanguards};
use crate::config::ArtiSettings;
use crate::direct::DirectLinks;
use crate::error::StackError;
use crate::guards::GuardSupervisor;
use crate::health::HopPosition;
use crate::limits;
use crate::load::Load;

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
    /// Bytes that the engines of the process may hold.
    pub(super) memory_bytes_max: u64,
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
    /// Create the state for a stack. `vanguards` is where the current vanguard sets are read from.
    /// In the mode `full` arti's vanguard manager writes the sets. In the mode `lite` this function
    /// starts another manager to write them.
    pub(crate) fn new(
        settings: &ArtiSettings,
        stack: u16,
        guards: Arc<GuardSupervisor>,
        links: Arc<ChanMgr<CoreRuntime>>,
        load: Arc<Load>,
        directory: Arc<dyn NetDirProvider>,
        vanguards: StoredVanguards,
    ) -> Result<StackPaths, StackError> {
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
            memory_bytes_max: settings
                .data_bytes_max()
                .unwrap_or(limits::ENGINE_MEMORY_BYTES_DEFAULT),
            has_reduced_padding: settings.padding() == "reduced",
            has_padding_of_relays: settings.padding() == "normal",
            chooser: RelayChooser::new(mode, vanguards, subnets),
            _vanguards: vanguard_manager,
        })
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
    /// to](Self::can_lead_to) that relay. For a vanguard hop, the suitable vanguard with the lowest
    /// `rank` is chosen; ties are broken at random.
    pub(super) fn choose_stem<'a, Rank: Ord>(
        &self,
        netdir: &'a Arc<NetDir>,
        guard: Relay<'a>,
        kind: StemKind,
        point: Option<&RelayIds>,
        rank: impl Fn(HopPosition) -> Rank,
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
                    let mut usable: Vec<_> = relays.filter(|relay| is_usable(relay)).collect();
                    usable.shuffle(&mut rand::rng());
                    let chosen =
                        usable.into_iter().min_by_key(|relay| rank((index + 1, *relay.id())));
                    chosen.ok_or(NativeError::NoRelay("vanguard"))?
                }
            };
            hops.push(hop);
        }
        Ok(hops)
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
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use std::time::Duration;

    use rustbalance_types::clock;
    use serde_json::json;
    use tor_linkspec::RelayIds;
    use tor_netdir::testnet::construct_custom_netdir;
    use tor_netdoc::types::relay_flags::RelayFlag;

    use super::{Ed25519Identity, RelayChooser, StoredVanguards, SubnetConfig, VanguardMode};
    use crate::engine::point_paths::{PointPath, PointPaths};

    /// Relay number `n` of arti's test network has the identity `[n; 32]`.
    fn identity(number: u8) -> Ed25519Identity {
        [number; 32].into()
    }

    /// The second hops of many stems, where the `unstable` relays have lost that flag.
    fn second_hops(chooser: &RelayChooser, unstable: &[u8]) -> BTreeSet<u8> {
        let netdir = construct_custom_netdir(|number, relay, _| {
            if unstable.iter().any(|unstable| usize::from(*unstable) == number) {
                relay.rs.set_flags(RelayFlag::Running | RelayFlag::Valid | RelayFlag::Fast);
            }
        });
        let netdir = netdir.expect("arti makes its test network").unwrap_if_sufficient();
        let netdir = Arc::new(netdir.expect("every relay has a microdescriptor"));
        let mut hops = BTreeSet::new();
        // Two guards, since either may be the substitute.
        for guard in [20, 21].repeat(100) {
            let guard = netdir.by_id(&identity(guard)).expect("the guard is listed");
            let stem = chooser
                .choose_stem(&netdir, guard, super::StemKind::Rendezvous, None, |_| false)
                .expect("there are relays");
            hops.insert(stem[1].id().as_bytes()[0]);
        }
        hops
    }

    #[test]
    fn the_points_of_an_instance_share_no_vanguard_also_after_replacements() {
        let netdir = construct_custom_netdir(|_, _, _| {}).expect("arti makes its test network");
        let netdir = Arc::new(netdir.unwrap_if_sufficient().expect("no microdescriptor lacks"));
        let stored = |number: u8| {
            let id = RelayIds::builder().ed_identity(identity(number)).build();
            json!({ "id": id.expect("one identity suffices"), "when": clock::wall() })
        };
        let vanguards = StoredVanguards::default();
        let second = [1, 2, 3, 4].map(stored);
        let third = [5, 6, 7, 8, 9, 10].map(stored);
        vanguards.note(&json!({ "l2_vanguards": second, "l3_vanguards": third }));
        let chooser = RelayChooser::new(VanguardMode::Full, vanguards, SubnetConfig::default());
        let paths = PointPaths::default();
        // Replaced points linger, so every path stays alive.
        let mut built: Vec<PointPath> = Vec::new();
        for slot in [0, 1, 2].repeat(20) {
            let slot = paths.slot(Some(slot));
            let guard = netdir.by_id(&identity(20)).expect("the guard is listed");
            let rank = |(_, relay)| slot.uses_of(&relay);
            let stem =
                chooser.choose_stem(&netdir, guard, super::StemKind::Introduction, None, rank);
            let path = stem.expect("there are relays")[1..].iter().map(|hop| *hop.id()).collect();
            slot.record(&path);
            built.push(path);
            let published = built.iter().rev().take(3).flat_map(|path| path.iter());
            assert_eq!(published.collect::<BTreeSet<_>>().len(), 2 * built.len().min(3));
        }
        let used: BTreeSet<_> = built.iter().flat_map(|path| path.iter()).collect();
        assert_eq!(used.len(), 10, "every vanguard gets its share");
    }

    #[test]
    fn a_vanguard_that_has_lost_a_flag_has_one_substitute_also_after_a_restart() {
        let expiry = clock::wall() + Duration::from_secs(3600);
        println!("the vanguards expire from {expiry:?} on");
        let stored = |number: u8| {
            let id = RelayIds::builder().ed_identity(identity(number)).build();
            let when = expiry + Duration::from_secs(number.into());
            json!({ "id": id.expect("one identity suffices"), "when": when })
        };
        let vanguards = StoredVanguards::default();
        vanguards.note(&json!({ "l2_vanguards": ([1, 2, 3, 4].map(stored)), "l3_vanguards": [] }));
        let start =
            || RelayChooser::new(VanguardMode::Lite, vanguards.clone(), SubnetConfig::default());
        let chooser = start();
        let whole = BTreeSet::from([1, 2, 3, 4]);
        assert_eq!(second_hops(&chooser, &[]), whole);
        let replaced = second_hops(&chooser, &[4]);
        let substitute = *(&replaced - &whole).first().expect("the vanguard has a substitute");
        assert_eq!(replaced, BTreeSet::from([1, 2, 3, substitute]));
        assert_eq!(second_hops(&start(), &[4]), replaced);
        let again = second_hops(&chooser, &[4, substitute]);
        assert!(again.len() == 4 && !again.contains(&4) && !again.contains(&substitute));
        assert_eq!(second_hops(&chooser, &[]), whole);
    }
}
