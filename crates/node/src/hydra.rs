//! Runs Hydra, the defence against floods of introductions, on the control core. For each service,
//! this module feeds the instances' counters to `policy::hydra`, and applies the roles that the
//! policy gives the instances.
//!
//! | term | meaning |
//! |---|---|
//! | baseline | an instance's usual number of introductions a second |
//! | point holder | an instance that keeps introduction points, published or on standby |
//! | named | published: of an instance (`Role::Published`), or of this node in a cluster |
//! | selected | of a node: chosen by its cluster to have its points published |

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rustbalance_admin::{AdminError, AdminErrorKind, SwapAnswer, SwapRequest};
use rustbalance_config::HydraConfig;
use rustbalance_onion::Instances;
use rustbalance_onion::frontend::NO_SWAP;
use rustbalance_onion::instance_table::LocalInstance;
use rustbalance_onion::status::LiveDescriptor;
use rustbalance_policy::hydra::detector::{Counts, Detector};
use rustbalance_policy::hydra::peers::NodeStanding;
use rustbalance_policy::hydra::swaps::{LocalSnapshot, Refused, Swaps, UpdatedHsDirs};
use rustbalance_runtime::{self as runtime, CoreId};
use rustbalance_status::{HydraMode, HydraState, HydraStatus};
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::repeats::Repeats;
use rustbalance_types::role::Role;
use rustbalance_types::stage::Stage;
use rustbalance_types::sync::Mutex;

use crate::change_lock::ChangeLock;
use crate::cores::Cores;
use crate::health::sync_instances;
use crate::limits;
use crate::services::frontend;
use crate::services::registry::{ServiceRegistry, ServiceShared};

/// Detects floods and swaps instances, for all services.
pub struct Hydra {
    /// The rules from `[hydra]`.
    rules: Mutex<HydraConfig>,
    /// The in-process instances. Hydra sets how many of them stand by.
    instances: Arc<Instances>,
    /// The data cores, whose CPU time the detectors read.
    cores: Arc<Cores>,
    /// Held during a manual swap, so that the services do not change meanwhile.
    change_lock: Arc<ChangeLock>,
    services: Mutex<ServiceWatches>,
}

/// Hydra's state for each service, keyed by the service's memory address. The `Weak` keeps that
/// address from being reused.
type ServiceWatches = HashMap<usize, (Weak<ServiceShared>, ServiceWatch)>;

/// Hydra's state for one service.
#[derive(Default)]
struct ServiceWatch {
    /// The flood detector of each instance that keeps introduction points.
    detectors: Vec<(Arc<LocalInstance>, Detector)>,
    /// The policy that decides which standby replaces which instance.
    swaps: Swaps,
    /// Whether this process was a selected node of a cluster at the last poll.
    is_selected: bool,
    /// Whether the proof-of-work defence was replacing all introduction points at the last poll.
    is_renewing: bool,
    state: HydraState,
    /// How many introductions have come through points that were never published.
    unpublished_total: u64,
    /// Rate-limits the warnings about those introductions.
    unpublished_warnings: Repeats,
}

impl Hydra {
    /// Create Hydra with these `[hydra]` rules.
    pub fn new(
        rules: HydraConfig,
        instances: &Arc<Instances>,
        cores: &Arc<Cores>,
        change_lock: &Arc<ChangeLock>,
    ) -> Hydra {
        let hydra = Hydra {
            rules: Mutex::new(rules),
            instances: Arc::clone(instances),
            cores: Arc::clone(cores),
            change_lock: Arc::clone(change_lock),
            services: Mutex::default(),
        };
        hydra.configure(rules);
        hydra
    }

    /// Use these `[hydra]` rules from now on.
    pub(crate) fn configure(&self, rules: HydraConfig) {
        let mut current = self.rules.lock();
        self.instances.set_standbys(if rules.mode == HydraMode::Off { 0 } else { rules.standby });
        *current = rules;
    }

    /// Updates a service's holders, its detectors and its roles. Returns the service's state.
    fn poll(&self, service: &Arc<ServiceShared>) -> HydraState {
        let rules = {
            // Under the lock, the holders are chosen for the number of standbys of these rules.
            let rules = self.rules.lock();
            service.service.table.choose_holders();
            *rules
        };
        self.with_watch(service, |watch| {
            watch.poll(service, &self.cores, &rules, clock::now());
            watch.state
        })
    }

    /// Call `action` with a service's state, which is made on first use.
    fn with_watch<T>(
        &self,
        service: &Arc<ServiceShared>,
        action: impl FnOnce(&mut ServiceWatch) -> T,
    ) -> T {
        let mut services = self.services.lock();
        let new = || (Arc::downgrade(service), ServiceWatch::default());
        action(&mut services.entry(Arc::as_ptr(service).addr()).or_insert_with(new).1)
    }

    /// Give a new service's instances their roles, before its first descriptor is built. Also drops
    /// the state of services that have ended.
    pub fn assign_first_roles(&self, service: &Arc<ServiceShared>) {
        self.services.lock().retain(|_, (service, _)| service.strong_count() > 0);
        self.poll(service);
    }

    /// Watch a service's instances, for as long as the future is polled.
    pub async fn watch(&self, service: &Arc<ServiceShared>) {
        loop {
            #[cfg(feature = "fault-injection")]
            crate::fault::leak(&service.service);
            #[cfg(feature = "fault-injection")]
            crate::fault::silence(&service.service);
            let wait = match self.poll(service) {
                HydraState::Swapping => limits::HYDRA_SWAP_POLL_MS,
                _ => limits::HYDRA_POLL_MS,
            };
            runtime::sleep_aligned(Duration::from_millis(wait)).await;
        }
    }

    /// Replace an instance with a standby, in all requested services or in none. Refused while
    /// services may not change. Does not wait for the new descriptors to be published.
    pub fn swap(
        &self,
        registry: &ServiceRegistry,
        request: &SwapRequest,
    ) -> Result<SwapAnswer, AdminError> {
        let _change_guard = self.change_lock.begin().map_err(|_| {
            let text = "this process is shutting down or being upgraded; try again in a minute";
            AdminError::new(AdminErrorKind::Busy, text)
        })?;
        let mut services = registry.served();
        services
            .retain(|service| request.service.as_ref().is_none_or(|name| service.name() == name));
        frontend::check_command(&services, NO_SWAP)?;
        services.retain(|service| !service.service.settings.has_frontend());
        // Services have different holders, so those that cannot swap this instance are skipped. If
        // none can, they stay for the reason of the refusal.
        if services.iter().any(|service| can_swap(service, request.instance)) {
            services.retain(|service| can_swap(service, request.instance));
        }
        if services.is_empty() {
            return Err(unknown_instance());
        }
        let rules = *self.rules.lock();
        let now = clock::now();
        let number = usize::from(request.instance);
        let exists = |service: &ServiceShared| {
            let locals = service.service.table.local_instances();
            locals.iter().any(|local| local.number() == number && !local.is_draining())
        };
        let refused = |service: &ServiceShared, why: Refused| match why {
            Refused::Unknown if !exists(service) => unknown_instance(),
            why => {
                // The policy knows only the holders.
                let why = if why == Refused::Unknown { Refused::NotPublished } else { why };
                let text = format!("service {}: {}", service.name(), why.text());
                AdminError::new(AdminErrorKind::NotYet, text)
            }
        };
        // Check every service before any of them changes.
        for service in &services {
            let check = |watch: &mut ServiceWatch| {
                let views = watch.instance_views(service);
                watch.swaps.check(number, &views, &rules, now).map(drop)
            };
            self.with_watch(service, check).map_err(|why| refused(service, why))?;
        }
        for service in &services {
            let swap = |watch: &mut ServiceWatch| watch.swap(service, number, &rules, now);
            self.with_watch(service, swap).map_err(|why| refused(service, why))?;
        }
        Ok(SwapAnswer {
            services: services.iter().map(|service| service.name().to_owned()).collect(),
        })
    }

    /// Whether introduction points of a service are flooded, and no instance of this process could
    /// take their place.
    #[cfg_attr(not(feature = "cluster"), expect(dead_code, reason = "only nodes ask"))]
    pub(crate) fn is_flooded(&self, service: &Arc<ServiceShared>) -> bool {
        self.with_watch(service, |watch| {
            let is_handled = matches!(watch.state, HydraState::Calm | HydraState::Swapping);
            let flooded = watch.detectors.iter().any(|(_, detector)| detector.is_flooded());
            // A flood does not count while proof of work replaces all points. Nor does it count if
            // this node is published, and its own swaps deal with the flood.
            flooded
                && !watch.is_renewing
                && !(is_handled && service.service.table.is_selected_here())
        })
    }

    /// The highest baseline of a service's instances, in introductions a second. Rounded down to a
    /// power of two, so that the report to other nodes changes only when the baseline doubles or
    /// halves.
    #[cfg_attr(not(feature = "cluster"), expect(dead_code, reason = "only nodes ask"))]
    pub(crate) fn rounded_baseline(&self, service: &Arc<ServiceShared>) -> u32 {
        let highest = self.with_watch(service, |watch| {
            watch.detectors.iter().map(|(_, detector)| detector.baseline()).fold(0.0, f64::max)
        });
        (highest as u32).checked_ilog2().map_or(0, |power| 1 << power)
    }

    /// Hydra's status of a service.
    pub fn status(&self, service: &Arc<ServiceShared>) -> HydraStatus {
        let rules = *self.rules.lock();
        let locals = service.service.table.point_holders();
        let with_role = |roles: &[Role]| {
            let matching = locals.iter().filter(|local| roles.contains(&local.role()));
            matching.map(|local| local.entry.number).collect()
        };
        let out = with_role(&[Role::Replaced, Role::Closed]);
        let standby = with_role(&[Role::Standby]);
        let swaps = *service.swaps.lock();
        self.with_watch(service, |watch| {
            let mut status = HydraStatus::default();
            status.mode = rules.mode;
            status.state = watch.state;
            status.swaps_total = swaps.total;
            status.last_swap_at = swaps.last_at.map(rfc3339);
            status.out = out;
            status.standby = standby;
            let flooded = watch.detectors.iter().filter(|(_, detector)| detector.is_flooded());
            status.flooded = flooded.map(|(local, _)| local.entry.number).collect();
            status
        })
    }

    /// Raises the baseline of a service's instances to that of the process before an upgrade.
    pub(crate) fn inherit_baseline(&self, service: &Arc<ServiceShared>, baseline: f64) {
        self.with_watch(service, |watch| {
            sync_instances(
                &mut watch.detectors,
                &service.service.table.point_holders(),
                Detector::default,
            );
            watch.detectors.iter_mut().for_each(|(_, detector)| detector.raise_baseline(baseline));
        });
    }

    /// An instance's baseline: its usual number of introductions a second.
    pub(crate) fn baseline(
        &self,
        service: &Arc<ServiceShared>,
        local: &Arc<LocalInstance>,
    ) -> Option<f64> {
        self.with_watch(service, |watch| {
            let found = watch.detectors.iter().find(|(instance, _)| Arc::ptr_eq(instance, local));
            found.map(|(_, detector)| detector.baseline())
        })
    }
}

fn unknown_instance() -> AdminError {
    AdminError::new(AdminErrorKind::NotFound, "there is no such instance in this process")
}

/// Whether a service publishes `instance`, and has other holders too.
fn can_swap(service: &ServiceShared, instance: u16) -> bool {
    let holders = service.service.table.point_holders();
    let mut published = holders.iter().filter(|local| local.role() == Role::Published);
    holders.len() > 1 && published.any(|local| local.entry.number == instance)
}

impl ServiceWatch {
    /// Check every instance of a service, and apply the resulting changes of roles.
    fn poll(&mut self, service: &ServiceShared, cores: &Cores, rules: &HydraConfig, now: Instant) {
        let total: f64 = self.detectors.iter().map(|(_, detector)| detector.baseline()).sum();
        // A newly selected node has seen no clients yet, so it takes the other nodes' baseline.
        let peer_baseline = service.peer_state.baseline();
        let is_selected = peer_baseline.is_some() && service.service.table.is_selected_here();
        let is_newly_selected = is_selected && !self.is_selected;
        self.is_selected = is_selected;
        // A new instance begins with the mean baseline of the others.
        let mean = total / self.detectors.len().max(1) as f64;
        let holders = service.service.table.point_holders();
        sync_instances(&mut self.detectors, &holders, || Detector::new(mean));
        if let Some(baseline) = peer_baseline.filter(|_| is_newly_selected) {
            self.detectors
                .iter_mut()
                .for_each(|(_, detector)| detector.raise_baseline(baseline.into()));
        }
        let rules = &self.effective_rules(service, rules, now);
        match rules.mode {
            HydraMode::Off => {
                self.detectors.iter_mut().for_each(|(_, detector)| detector.reset());
            }
            _ => self.detect_floods(service, cores, rules, now),
        }
        self.warn_of_unpublished_use(service);
        let views = self.instance_views(service);
        // If no selected node has points, descriptors list this node although it is not selected.
        // The policy then treats it like a node outside any cluster.
        let standing = match service.peer_state.standing() {
            standing if !standing.may_be_published() && service.service.table.is_found_here() => {
                NodeStanding::Independent
            }
            standing => standing,
        };
        let (changes, state) = self.swaps.poll(&views, standing, rules, now);
        let replacement = changes.iter().find(|(_, role)| *role == Role::Replaced).copied();
        if state == HydraState::Swapping
            && let Some((replaced, _)) = replacement
        {
            self.note_swap(service, replaced, &changes);
        }
        self.set_roles(service, &changes);
        self.set_state(service, state);
    }

    /// Returns the rules that apply now. While the proof-of-work defence is replacing all
    /// introduction points, a flood is reported but causes no automatic swap. When that renewal
    /// ends, this resets the detectors, because the flooded points have closed. A service under a
    /// frontend never swaps.
    fn effective_rules(
        &mut self,
        service: &ServiceShared,
        rules: &HydraConfig,
        now: Instant,
    ) -> HydraConfig {
        let is_renewing =
            service.service.pow.as_ref().is_some_and(|pow| pow.is_renewing_points(now));
        if self.is_renewing && !is_renewing {
            self.detectors.iter_mut().for_each(|(_, detector)| detector.reset());
        }
        self.is_renewing = is_renewing;
        let has_frontend = service.service.settings.has_frontend();
        let mode = match rules.mode {
            HydraMode::Auto if is_renewing || has_frontend => HydraMode::Manual,
            mode => mode,
        };
        // The floor is for each instance, and a holder may receive the introductions of several.
        let rate_floor = rules.rate_floor.saturating_mul(service.service.table.load_factor());
        HydraConfig { mode, rate_floor, ..*rules }
    }

    /// Feed each instance's counters to its detector, and log when a flood begins or ends.
    fn detect_floods(
        &mut self,
        service: &ServiceShared,
        cores: &Cores,
        rules: &HydraConfig,
        now: Instant,
    ) {
        let locals = service.service.table.local_instances();
        let sum =
            |counter: fn(&LocalInstance) -> u64| locals.iter().map(|local| counter(local)).sum();
        // A client that arrives through one instance's points may be served by any instance. So the
        // counts of rendezvous are summed over all instances.
        let rendezvous = sum(|local| local.counters.rendezvous_total());
        let failed = sum(|local| {
            let counters = &local.counters;
            counters.rendezvous_failed_total().saturating_sub(counters.rendezvous_shed_total())
        });
        let suggested_effort = service.service.pow.as_ref().map(|pow| pow.suggested_effort());
        let handles = cores.group.cores();
        for (local, detector) in &mut self.detectors {
            let counters = &local.counters;
            let own_failures = counters.introductions_no_directory_total()
                + counters.introductions_panicked_total();
            let core = CoreId::data(local.entry.core);
            let handle = handles.iter().find(|handle| handle.id() == core);
            let counts = Counts {
                introductions: counters.introductions_total().saturating_sub(own_failures),
                useless: counters.introductions_invalid_total() + counters.replays_refused_total(),
                rendezvous,
                failed,
                dropped: counters.queue_full_total(),
                waiting: counters.introductions_waiting() + local.rendezvous_waiting() as u64,
                busy: handle.and_then(|handle| handle.cpu_time()).unwrap_or_default(),
                suggested_effort,
            };
            let before = detector.is_flooded();
            detector.note_role(local.role(), service.peer_state.standing());
            detector.poll(counts, now, rules);
            let name = service.name();
            let number = local.number();
            match (before, detector.is_flooded()) {
                (false, true) => tracing::warn!(
                    service = name,
                    instance = number,
                    "introduction points are flooded; the baseline is {:.1} introductions a second",
                    detector.baseline()
                ),
                (true, false) => {
                    tracing::info!(service = name, instance = number, "the flood is over");
                }
                _ => {}
            }
        }
    }

    /// Warn of introductions through points that were never published.
    fn warn_of_unpublished_use(&mut self, service: &ServiceShared) {
        let count = |(local, _): &(Arc<LocalInstance>, Detector)| {
            local.counters.introductions_unpublished_total()
        };
        let total = self.detectors.iter().map(count).sum();
        if total > self.unpublished_total
            && let Some(more) = self.unpublished_warnings.allow()
        {
            tracing::warn!(
                service = service.name(),
                "an introduction point that was never published was used: by its relay, or by \
                 an attacker who can read this process{more}"
            );
        }
        self.unpublished_total = self.unpublished_total.max(total);
    }

    /// Describes the instances for the swap policy. Instances that are being removed are left out.
    fn instance_views(&self, service: &ServiceShared) -> Vec<LocalSnapshot> {
        let stays =
            |(local, _): &&(Arc<LocalInstance>, Detector)| local.entry.stage() == Stage::Serves;
        let publisher = service.publisher.borrow();
        let view = |(local, detector): &(Arc<LocalInstance>, Detector)| LocalSnapshot {
            number: local.number(),
            role: local.role(),
            points: match (local.role(), local.given_up()) {
                // Descriptors would not list an overloaded standby.
                (Role::Standby, Some(_)) => 0,
                _ => local.points().len(),
            },
            keeps_points: local.keeps_points(),
            flooded: detector.is_flooded(),
            is_published_by_another: publisher.by_another,
            updated_hsdirs: if publisher.by_another {
                reported_hsdirs_without(service, local)
            } else {
                hsdirs_without(&publisher.descriptors, local.number())
            },
        };
        self.detectors.iter().filter(stays).map(view).collect()
    }

    /// Replace instance `number` with a standby.
    fn swap(
        &mut self,
        service: &ServiceShared,
        number: usize,
        rules: &HydraConfig,
        now: Instant,
    ) -> Result<(), Refused> {
        let views = self.instance_views(service);
        let changes = self.swaps.swap(number, &views, rules, now)?;
        self.note_swap(service, number, &changes);
        self.set_roles(service, &changes);
        self.set_state(service, HydraState::Swapping);
        Ok(())
    }

    /// Record and log a swap, and pass the replaced instance's baseline on to its successor.
    fn note_swap(&mut self, service: &ServiceShared, replaced: usize, changes: &[(usize, Role)]) {
        let Some((successor, _)) = changes.iter().find(|(_, role)| *role == Role::Published) else {
            return;
        };
        let old = self.detectors.iter().find(|(local, _)| local.number() == replaced);
        let baseline = old.map_or(0.0, |(_, detector)| detector.baseline());
        let entry = self.detectors.iter_mut().find(|(local, _)| local.number() == *successor);
        if let Some((_, detector)) = entry {
            detector.raise_baseline(baseline);
        }
        let mut swaps = service.swaps.lock();
        swaps.total += 1;
        swaps.last_at = Some(clock::wall());
        tracing::warn!(
            service = service.name(),
            "instance {successor} takes the place of instance {replaced} in the descriptors"
        );
    }

    /// Apply these changes of roles, by instance number.
    fn set_roles(&self, service: &ServiceShared, changes: &[(usize, Role)]) {
        let find =
            |number: usize| self.detectors.iter().find(|(local, _)| local.number() == number);
        let change = |(number, role): &(usize, Role)| Some((Arc::clone(&find(*number)?.0), *role));
        let changes: Vec<(Arc<LocalInstance>, Role)> = changes.iter().filter_map(change).collect();
        if changes.is_empty() {
            return;
        }
        for (local, role) in &changes {
            tracing::debug!(service = service.name(), instance = local.number(), "now {role:?}");
        }
        service.service.table.set_roles(&changes);
    }

    /// Record the state, and log once why a flooded instance is not replaced.
    fn set_state(&mut self, service: &ServiceShared, state: HydraState) {
        if std::mem::replace(&mut self.state, state) == state {
            return;
        }
        let why = match state {
            HydraState::NoStandby => Refused::NoStandby,
            HydraState::All => Refused::AllFlooded,
            HydraState::Exhausted => Refused::Exhausted,
            _ => return,
        };
        tracing::warn!(
            service = service.name(),
            "a flooded instance is not replaced: {}",
            why.text()
        );
    }
}

/// As [`hsdirs_without`], for the case that another node publishes. Only that node's reports show
/// the state of the HSDirs, and a report means that at least half of them have accepted the
/// descriptors.
fn reported_hsdirs_without(service: &ServiceShared, local: &LocalInstance) -> UpdatedHsDirs {
    if service.peer_state.have_hsdirs_dropped_node()
        || service.service.table.have_hsdirs_dropped(local)
    {
        UpdatedHsDirs::Half
    } else {
        UpdatedHsDirs::Zero
    }
}

/// Returns how many HSDirs have a descriptor that no longer lists this instance. Of several
/// descriptors, the one that has reached the fewest HSDirs counts.
fn hsdirs_without(descriptors: &[LiveDescriptor], instance: usize) -> UpdatedHsDirs {
    let updated = |descriptor: &LiveDescriptor| match descriptor.reach() {
        _ if descriptor.lists(instance) => UpdatedHsDirs::Zero,
        // Every HSDir that clients ask has accepted the descriptor.
        _ if descriptor.is_with_clients() => UpdatedHsDirs::All,
        _ if descriptor.is_accepted() => UpdatedHsDirs::Half,
        // `reach` begins with the number of those HSDirs that have accepted the descriptor.
        (0, _) => UpdatedHsDirs::Zero,
        _ => UpdatedHsDirs::Some,
    };
    descriptors.iter().map(updated).min().unwrap_or(UpdatedHsDirs::Zero)
}
