//! The instances of one service, and which of their introduction points are published.
//!
//! A *local* instance runs on a data core of this process. An *external* instance is a managed C
//! tor daemon, a remote instance or another node. The descriptors list the instances that are
//! *selected* (`Role::Published`). A *holder* is a local instance that is chosen to have points at
//! all.
//!
//! | shared state | written by | read by |
//! |---|---|---|
//! | the list of local instances | [`crate::Instances`], which owns the instances | every core |
//! | points of a local instance | its core; cleared by control core or `Instances` | control core |
//! | role and share of a local instance | control core | control core, status |
//! | points and state of an external instance | control core | control core, status |
//!
//! Each change that clients could notice wakes the publisher.

mod accepted_points;
mod cluster_terms;
mod daily_relays;
mod entry;
mod essential_points;
pub(crate) mod external_instance;
mod external_updates;
mod fallback;
mod holders;
mod local_instance;
mod selection;

use std::num::NonZeroU8;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Instant, SystemTime};

use rustbalance_tor::engine::CircuitPreference;
use rustbalance_types::clock;
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::role::Role;
use rustbalance_types::stream::CircuitId;
use rustbalance_types::sync::{Mutex, RwLock};
use tokio::sync::{Notify, watch};
use tor_netdir::params::NetParameters;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use self::accepted_points::AcceptedPoints;
pub use self::cluster_terms::ClusterTerms;
use self::daily_relays::DailyRelays;
pub use self::entry::{InstanceEntry, Stage};
use self::external_instance::{ExternalConfig, ExternalInstance};
pub use self::external_updates::OwnPoints;
use self::holders::Holders;
pub use self::holders::IntroInstances;
pub use self::local_instance::LocalInstance;
use crate::config::ServiceSettings;
use crate::descriptor::spread::InstancePoints;
use crate::descriptor::{Offer, relay_of, sendme_increment};
use crate::intro_point::PointKeys;
use crate::intro_point::store::PointStoreHandle;
use crate::intro_point::wear::ReplacementSchedule;
use crate::status::{Engine, ExternalState};

/// The local and external instances of one service, with their points and shares.
#[derive(Debug)]
pub struct InstanceTable {
    /// The local instances, sorted by number.
    locals: RwLock<Arc<[Arc<LocalInstance>]>>,
    /// The totals of the local instances that were removed. Written under the lock of `locals`.
    removed: InstanceCounters,
    /// The external instances, sorted by number, from `first_external` on.
    externals: RwLock<Arc<[Arc<ExternalInstance>]>>,
    /// The lowest number that an external instance may have.
    first_external: usize,
    points_per_instance: usize,
    /// Decides which local instances have introduction points.
    holders: Holders,
    /// The maximum number of points in one descriptor.
    points_max: usize,
    /// How much of their share the instances on this machine get, in percent.
    local_percent: AtomicU8,
    /// Whether the instances on this machine are selected for the descriptors.
    is_selected_here: AtomicBool,
    /// When the grace period of the most recently retired points ends. A *retired* point is being
    /// replaced, and still answers during its grace period. Written by the control core.
    grace_ends: watch::Sender<Instant>,
    /// Wakes the publisher when the points or the share of an instance change.
    points_changed: Notify,
    /// Wakes the tasks of local points when an external instance's points change: a new external
    /// point may be at the same relay as a local point.
    externals_changed: Notify,
    /// Notified when an introduction point is established; wakes the tasks that wait to retry a
    /// failed point.
    point_up: Notify,
    /// How often this process has established a point, including again at the same relay.
    established_total: AtomicU64,
    /// The handle on the stored points of the onion address. After a reload, the old and the new
    /// generation of the service share those points. For that, the new generation overwrites this
    /// field once, before any core runs it.
    pub(crate) point_store: Mutex<PointStoreHandle>,
    /// The keys of points that are established, but were never published. No client knows such a
    /// point. So an INTRODUCE2 that arrives there comes from the point's relay, or from an attacker
    /// who reads a node's memory.
    unpublished: Mutex<Vec<Weak<PointKeys>>>,
    /// The points in the latest descriptors that HSDirs have accepted.
    accepted: Mutex<AcceptedPoints>,
    /// The relays at which the service has had points today.
    relays: DailyRelays,
    /// Spaces out the early replacement of points that near their limit of introductions.
    pub(crate) wear: ReplacementSchedule,
    /// When an instance was last replaced by a standby.
    swapped_at: Mutex<Option<Instant>>,
    /// The cluster's requirements for the descriptors. Written and read by the control core.
    cluster_terms: Mutex<ClusterTerms>,
}

impl InstanceTable {
    /// Creates a table without local instances. `externals` are numbered from `first_external` on.
    /// Without `intro_instances`, all local instances get introduction points. `standbys` follows
    /// the number of standbys that Hydra wants.
    pub(crate) fn new(
        settings: &ServiceSettings,
        first_external: usize,
        externals: Vec<ExternalConfig>,
        intro_instances: Option<IntroInstances>,
        standbys: Arc<AtomicU16>,
    ) -> InstanceTable {
        let holders = Holders::new(settings, &externals, intro_instances, standbys);
        let external = |(number, config)| Arc::new(ExternalInstance::new(number, config));
        InstanceTable {
            locals: RwLock::default(),
            removed: InstanceCounters::default(),
            externals: RwLock::new((first_external..).zip(externals).map(external).collect()),
            first_external,
            points_per_instance: usize::from(settings.intro_points_per_instance),
            holders,
            points_max: usize::from(settings.intro_points_max),
            local_percent: AtomicU8::new(100),
            is_selected_here: AtomicBool::new(true),
            grace_ends: watch::Sender::new(clock::now()),
            points_changed: Notify::new(),
            externals_changed: Notify::new(),
            point_up: Notify::new(),
            established_total: AtomicU64::new(0),
            point_store: Mutex::new(PointStoreHandle::new(settings.intro_points_per_instance)),
            unpublished: Mutex::default(),
            accepted: Mutex::default(),
            relays: DailyRelays::default(),
            wear: ReplacementSchedule::default(),
            swapped_at: Mutex::default(),
            cluster_terms: Mutex::default(),
        }
    }

    /// The in-process instances, sorted by number.
    pub fn local_instances(&self) -> Arc<[Arc<LocalInstance>]> {
        Arc::clone(&self.locals.read())
    }

    /// Returns the in-process instances, and the totals of those that were removed. Each instance
    /// that the service has had is in exactly one of the two.
    pub fn local_and_removed_instances(&self) -> (Arc<[Arc<LocalInstance>]>, InstanceCounters) {
        let locals = self.locals.read();
        (Arc::clone(&locals), self.removed.clone())
    }

    pub(crate) fn local_instance(&self, number: usize) -> Option<Arc<LocalInstance>> {
        let locals = self.local_instances();
        let at = locals.binary_search_by_key(&number, |local| local.number()).ok()?;
        Some(Arc::clone(&locals[at]))
    }

    /// Returns this service's state for the instance `entry`, or `None` if the instance was
    /// removed.
    pub fn local_instance_of(&self, entry: &Arc<InstanceEntry>) -> Option<Arc<LocalInstance>> {
        self.local_instances().iter().find(|local| Arc::ptr_eq(&local.entry, entry)).cloned()
    }

    /// Make `entries` the local instances. The caller holds the lock of [`crate::Instances`].
    pub(crate) fn set_local_instances(&self, entries: &[Arc<InstanceEntry>]) {
        let before = self.local_instances();
        let local = |entry: &Arc<InstanceEntry>| {
            let kept = before.iter().find(|local| Arc::ptr_eq(&local.entry, entry));
            kept.cloned().unwrap_or_else(|| LocalInstance::new(entry))
        };
        let current: Arc<[Arc<LocalInstance>]> = entries.iter().map(local).collect();
        let is_gone =
            |local: &&Arc<LocalInstance>| !current.iter().any(|other| Arc::ptr_eq(other, local));
        let mut locals = self.locals.write();
        *locals = Arc::clone(&current);
        before.iter().filter(is_gone).for_each(|gone| self.removed.add_totals(&gone.counters));
        drop(locals);
        self.choose_holders();
        for gone in before.iter().filter(is_gone) {
            gone.set_alive(false);
            gone.circuits.end();
            self.set_points(gone, Vec::new());
        }
    }

    /// Returns the handle on the stored points of the onion address.
    pub(crate) fn point_store(&self) -> PointStoreHandle {
        self.point_store.lock().clone()
    }

    /// Wake the publisher: the next descriptors differ from the last.
    pub(crate) fn wake_publisher(&self) {
        self.points_changed.notify_one();
    }

    /// Returns every instance with its points and its share, sorted by number. The publisher builds
    /// the descriptors from this list. A draining instance has the share 0, and is published only
    /// if no other instance exists. If this node lacks a protection that the cluster requires, such
    /// as proof of work, only other nodes are listed.
    pub(crate) fn instance_points(&self) -> Vec<InstancePoints<IntroPointDesc>> {
        let local_percent = if self.is_selected_here() { self.local_percent() } else { 0 };
        let lists_this_node = !self.cluster_terms().is_left_out;
        let mut instance_points = Vec::new();
        if lists_this_node {
            let locals = self.local_instances();
            // The holders divide the shares of the instances without points among them.
            let holders = locals.iter().filter(|local| local.has_share()).count().max(1) as u32;
            let instances = holders + self.serving_without_points() as u32;
            let holder_share = u32::from(local_percent) * instances / holders;
            for local in locals.iter() {
                let instance = local.number();
                let share = if local.has_share() { holder_share } else { 0 };
                instance_points.push(InstancePoints { instance, points: local.points(), share });
            }
        }
        for external in self.external_instances().iter() {
            let ExternalConfig { engine, weight, .. } = external.config;
            if !lists_this_node && engine != Engine::Node {
                continue;
            }
            // A C tor daemon uses the same backends as the local instances.
            let percent_max = if engine == Engine::Ctor { local_percent } else { 100 };
            let has_share = !external.leaves() && external.is_selected();
            let percent = if has_share { external.percent().min(percent_max) } else { 0 };
            let share = u32::from(weight) * u32::from(percent);
            let instance = external.number;
            instance_points.push(InstancePoints { instance, points: external.points(), share });
        }
        instance_points.sort_by_key(|entry| entry.instance);
        instance_points
    }

    /// Replaces the points of an instance, and wakes the publisher if the instance is published.
    /// The new points are discarded if the instance has to close its points. That is so if it is
    /// being removed (`Stage::Leaves` or later), or has the role `Closed`.
    pub(crate) fn set_points(&self, local: &LocalInstance, mut points: Vec<IntroPointDesc>) {
        // Lock before reading the role: the control core sets the role, and then clears the points.
        let mut current = local.points.lock();
        if local.entry.stage() >= Stage::Leaves || local.role() == Role::Closed {
            points.clear();
        }
        let may_have_changed = !current.is_empty() || !points.is_empty();
        *current = Arc::new(points);
        drop(current);
        if !may_have_changed {
            return;
        }
        self.note_relays(clock::wall());
        if self.is_published(local) {
            self.points_changed.notify_one();
        }
    }

    /// Sets the percentage of their share that the instances on this machine get. It applies to
    /// in-process instances and to C tor daemons, because both use the same backends.
    pub fn set_local_percent(&self, percent: u8) {
        let percent = percent.min(100);
        if self.local_percent.swap(percent, Ordering::Relaxed) != percent {
            self.points_changed.notify_one();
        }
    }

    /// How much of their share the instances on this machine get, in percent.
    pub fn local_percent(&self) -> u8 {
        self.local_percent.load(Ordering::Relaxed)
    }

    /// Makes `local` give up its share to the other instances, for the reason `why`. If `why` is
    /// `None`, gives the share back to `local`. Returns whether the share has moved. Only the
    /// control core calls this.
    pub fn set_given_up(&self, local: &LocalInstance, why: Option<&'static str>) -> bool {
        let mut given_up = local.given_up.lock();
        let changed = given_up.is_some() != why.is_some();
        *given_up = why;
        drop(given_up);
        if changed && local.role() == Role::Published {
            self.points_changed.notify_one();
        }
        changed
    }

    /// Returns the features that the descriptor may offer to clients. A feature is offered only if
    /// every instance with points supports it. In-process instances always support congestion
    /// control, with the consensus parameter `cc_sendme_inc`.
    pub(crate) fn offer(&self, params: &NetParameters) -> Offer {
        let increment = sendme_increment(params);
        let supports = |external: &Arc<ExternalInstance>| {
            let report = external.last_report();
            let offered = report.congestion_control.map(NonZeroU8::get);
            // For another node, only check that it offers congestion control: if it does, it uses
            // the same increment as this node.
            let is_compatible =
                offered == Some(increment) || external.config.engine == Engine::Node;
            report.points.is_empty() || (offered.is_some() && is_compatible)
        };
        Offer {
            congestion_control: self.external_instances().iter().all(supports).then_some(increment),
        }
    }

    /// Wait until points or shares have changed since the last call. Only the control core calls
    /// this.
    pub(crate) async fn points_changed(&self) {
        self.points_changed.notified().await;
    }

    /// Counts an established introduction point, and lets failed points retry at once.
    pub(crate) fn note_point_up(&self) {
        self.established_total.fetch_add(1, Ordering::Relaxed);
        self.end_back_offs();
    }

    /// Let the points that are in back-off retry now, because the network works again.
    pub(crate) fn end_back_offs(&self) {
        self.point_up.notify_waiters();
    }

    /// How often this process has established a point of the service.
    pub fn points_established_total(&self) -> u64 {
        self.established_total.load(Ordering::Relaxed)
    }

    /// Wait until a point is established, or [`Self::end_back_offs`] is called.
    pub(crate) async fn wait_for_point_up(&self) {
        self.point_up.notified().await;
    }

    /// Record that a data core has ended: its instances get no more work, and their points leave
    /// the descriptor.
    pub fn note_core_down(&self, core: u16) {
        for local in self.local_instances().iter().filter(|local| local.entry.core == core) {
            local.set_alive(false);
            self.set_points(local, Vec::new());
            self.point_store().note_outage(local.entry.number);
        }
    }

    /// Client circuits that are open on every core.
    pub fn open_circuits(&self) -> usize {
        self.local_instances().iter().map(|local| local.circuits.len()).sum()
    }

    /// Whether a client circuit is open.
    pub fn has_circuit(&self, circuit: CircuitId) -> bool {
        let local = self.local_instance(usize::from(circuit.instance));
        local.is_some_and(|local| local.circuits.has(circuit.serial))
    }

    /// Finds the open client circuit with this serial number, in any instance.
    pub fn circuit_numbered(&self, number: u32) -> Option<CircuitId> {
        let locals = self.local_instances();
        let local = locals.iter().find(|local| local.circuits.has(number))?;
        Some(CircuitId { instance: u16::try_from(local.number()).ok()?, serial: number })
    }

    /// Close a client circuit, with the streams in it; `false` when it is not open.
    pub fn close_circuit(&self, circuit: CircuitId) -> bool {
        let local = self.local_instance(usize::from(circuit.instance));
        local.is_some_and(|local| local.circuits.close(circuit.serial))
    }

    /// Sets a client circuit's place on an overloaded link, until the time `until`.
    pub fn set_preference(
        &self,
        circuit: CircuitId,
        preference: CircuitPreference,
        until: Instant,
    ) {
        if let Some(local) = self.local_instance(usize::from(circuit.instance)) {
            local.circuits.set_preference(circuit.serial, preference, until);
        }
    }

    /// Returns the use of every client circuit.
    pub fn circuit_usage(&self) -> Vec<crate::CircuitUsage> {
        let locals = self.local_instances();
        locals.iter().flat_map(|local| local.circuits.usage(local.entry.number)).collect()
    }

    /// Close every client circuit, with the streams in it.
    pub fn close_circuits(&self) {
        self.local_instances().iter().for_each(|local| local.circuits.close_all());
    }

    /// Whether every instance has an introduction point. Ignores local instances that drain or have
    /// the role `Closed`, and external instances that have failed.
    pub fn has_points_everywhere(&self) -> bool {
        self.has_points_at(&self.local_instances())
    }

    /// Like [`Self::has_points_everywhere`], but ignores the local instances that are not in
    /// `locals`.
    fn has_points_at(&self, locals: &[Arc<LocalInstance>]) -> bool {
        let is_pending = |external: &Arc<ExternalInstance>| {
            let report = external.last_report();
            report.points.is_empty() && report.state != ExternalState::Failed
        };
        let is_ready = |local: &Arc<LocalInstance>| {
            local.is_draining() || local.role() == Role::Closed || !local.points().is_empty()
        };
        locals.iter().all(is_ready)
            && !self.external_instances().iter().any(is_pending)
            && self.has_points()
    }

    /// Whether any instance has an introduction point.
    pub fn has_points(&self) -> bool {
        self.local_instances().iter().any(|local| !local.points().is_empty())
            || self.external_instances().iter().any(|external| !external.points().is_empty())
    }

    /// Returns the cluster's current requirements for the descriptors.
    pub fn cluster_terms(&self) -> ClusterTerms {
        *self.cluster_terms.lock()
    }

    /// Sets the cluster's requirements for the descriptors. Only the control core calls this. It
    /// does so before it sets the points of the nodes that the requirements come from.
    pub fn set_cluster_terms(&self, terms: ClusterTerms) {
        let mut current = self.cluster_terms.lock();
        if std::mem::replace(&mut *current, terms) != terms {
            self.wake_publisher();
        }
    }

    /// Counts the relays at which the service has had an introduction point since midnight (UTC) or
    /// the start of this process, including other nodes' points and unpublished points.
    pub fn relays_today(&self) -> usize {
        self.note_relays(clock::wall())
    }

    /// Record the relays of the current points; returns the number of relays used today.
    fn note_relays(&self, now: SystemTime) -> usize {
        let instance_points = self.instance_points();
        let points = instance_points.iter().flat_map(|instance| instance.points.iter());
        self.relays.note(points.filter_map(relay_of).collect(), now)
    }
}
