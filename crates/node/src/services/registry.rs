//! The service registry: the running services, as all threads see them.
//!
//! Each service has a [`RunCommand`], which says whether it should serve, drain or stop. A reload
//! that changes the configuration starts a new generation beside the old one. Once the new
//! generation has published, the old one serves the clients that still arrive, then drains, stops
//! and leaves the registry.
//!
//! A *configured* service is in the configuration. An *added* service is not: it was created at run
//! time. [`ServiceRegistry::add`] puts services of both kinds into the registry.

mod counting;
mod files;
mod name;
#[cfg(test)]
pub(crate) mod testing;

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use rustbalance_config::ServiceConfig;
use rustbalance_onion::config::RemoteConfig;
use rustbalance_onion::publish::revision::{Revisions, revisions_file};
use rustbalance_onion::service::permit::Reason;
use rustbalance_onion::status::PublisherStatus;
use rustbalance_onion::{
    ExternalConfig, ExternalInstance, FileMask, Instances, IntroInstances, Service, ServiceSettings,
};
use rustbalance_policy::hydra::peers::PeerState;
use rustbalance_policy::serving::ServingState;
use rustbalance_policy::standing::StandingState;
use rustbalance_proxy::ServiceProxy;
use rustbalance_proxy::handler::Handlers;
use rustbalance_proxy::reach::Reach;
use rustbalance_proxy::status::TakenOutBackend;
use rustbalance_status::Engine;
use rustbalance_types::overload::Overload;
use rustbalance_types::stream::{CircuitId, OpenOnion};
use rustbalance_types::sync::Mutex;
use rustbalance_vault::ServiceKeys;
use tokio::sync::watch;

use self::counting::EndedCounts;
use self::name::CurrentName;
use crate::list_tasks::for_each;
use crate::make_error::MakeError;
use crate::run_command::RunCommand;
use crate::services::counts::SwapRecord;
use crate::services::served::{self, FileStems, Inherited};
use crate::services::test_circuits::TestCircuits;

/// The state that all services share.
#[derive(Clone, Default)]
pub struct Common {
    /// The state directory.
    pub state_dir: PathBuf,
    /// The numbers of the C tor daemons that this process runs. Numbers start at 1.
    pub daemons: Arc<watch::Sender<BTreeSet<u16>>>,
    /// The in-process instances.
    pub instances: Arc<Instances>,
    /// Whether memory is short.
    pub overload: Arc<Overload>,
    /// Whether the process has started in single onion mode.
    pub is_single_onion: bool,
    /// The backends that an embedding program runs inside this process.
    pub handlers: Handlers,
    /// The Tor client that connects to backends that are onion services.
    pub onion_backends: Arc<rustbalance_onion::OnionBackends>,
}

/// A service that can run: its configuration, and its keys.
pub(crate) struct KeyedService {
    pub(crate) config: ServiceConfig,
    pub(crate) keys: Arc<ServiceKeys>,
}

/// Where a service comes from.
enum ServiceSource {
    /// The service is in the configuration. Holds the earlier generations that the service
    /// replaces.
    Configured(Vec<Arc<ServiceShared>>),
    /// The service was added at run time. Holds the directory and the mask of the service's files.
    Added(PathBuf, FileMask),
}

/// The part of a service that only the control core uses.
pub struct ControlPart {
    /// The service's revision counters.
    pub revisions: Revisions,
    /// The earlier generations that the service replaces.
    pub(crate) replaces: Vec<Arc<ServiceShared>>,
}

/// One service, as all threads see it.
pub struct ServiceShared {
    /// The onion side of the service: its introduction points, queues and counters.
    pub service: Arc<Service>,
    /// The proxy, with the ports and backends. All generations of one address share it.
    pub proxy: Arc<ServiceProxy>,
    /// The circuits of a program's test. All generations of one address share them.
    pub(crate) test_circuits: Arc<TestCircuits>,
    /// Hydra's swaps of instances. All generations of one address share the record.
    pub(crate) swaps: Arc<Mutex<SwapRecord>>,
    name: CurrentName,
    /// The address, `<56 characters>.onion`.
    pub onion: String,
    /// Whether the service was added at run time. Such a service has one generation, and no
    /// external instance (C tor daemon or remote instance).
    pub(crate) is_added: bool,
    /// The directory of the service's files: the state directory, unless the service was added at
    /// run time.
    pub directory: PathBuf,
    /// The stems of those files' names. Written by [`ServiceRegistry::name_client_lists`].
    pub(crate) stems: Mutex<FileStems>,
    mask: FileMask,
    /// Set when a controller removes the service. It then refuses new streams, and its open streams
    /// have no time limit.
    pub(crate) finishes_streams: Arc<AtomicBool>,
    /// The key `intro_instances`, if it is set.
    intro_instances: Option<u16>,
    /// A warning for the status, if single onion mode may have revealed this address's location.
    pub(crate) warning: Option<&'static str>,
    /// The service's keys. Written by a reload, the vault and the cluster; read by the publisher.
    pub keys: watch::Sender<Arc<ServiceKeys>>,
    /// The publisher's status.
    pub publisher: watch::Sender<PublisherStatus>,
    /// The state of this service on the cluster's other nodes, as input for flood detection.
    pub(crate) peer_state: PeerState,
    /// Whether a new client gets through. Written by [`crate::health::serving::check`].
    pub(crate) serving: Mutex<ServingState>,
    /// How this node's backends compare with those of the others. The control core writes it, and
    /// a data core reads it after a stream has failed.
    pub(crate) standing: Arc<Mutex<StandingState>>,
    /// The service's configuration, as the start or the last reload has set it.
    pub(crate) config: Mutex<ServiceConfig>,
    command: watch::Sender<RunCommand>,
    /// The control core's part, until [`Self::take_control_part`] takes it.
    control_part: Mutex<Option<ControlPart>>,
}

impl ServiceShared {
    fn new(
        mut config: ServiceConfig,
        keys: Arc<ServiceKeys>,
        common: &Common,
        source: ServiceSource,
    ) -> Result<Arc<ServiceShared>, MakeError> {
        let (is_added, directory, mask, replaces) = match source {
            ServiceSource::Configured(replaces) => {
                (false, common.state_dir.clone(), FileMask::default(), replaces)
            }
            ServiceSource::Added(directory, mask) => (true, directory, mask, Vec::new()),
        };
        let settings = &mut config.settings;
        let onion = keys.onion_address().to_string();
        // The process's mode overrides the service's setting. A process in single onion mode has no
        // vanguards, so it cannot serve an anonymous service.
        let configured = settings.single_onion.take();
        settings.single_onion = common.is_single_onion.then(|| configured.unwrap_or_default());
        let settings = settings.clone();
        let older = replaces.last();
        let Inherited { stems, taken_out, warning } = if is_added {
            served::begin_added(&common.state_dir, &config, &onion)
        } else {
            served::begin(&directory, &config, &onion).map_err(MakeError::Withheld)?
        };
        let revisions = Revisions::load(&revisions_file(&directory, &stems.publisher), mask)?;
        let proxy = match older {
            // Reuse the older generation's proxy, with its state of backends and circuits. The
            // caller calls `reconfigure` once nothing can fail any more.
            Some(older) => Arc::clone(&older.proxy),
            None => {
                let onions: Arc<dyn OpenOnion> = Arc::clone(&common.onion_backends) as _;
                let reach = Reach::new(&settings.name, &common.handlers, onions);
                new_proxy(&config, reach, &taken_out)
            }
        };
        let externals =
            if is_added { Vec::new() } else { externals(&settings, &common.daemons.borrow()) };
        let overload = Arc::clone(&common.overload);
        let intro_instances = config.intro_instances;
        let holders = match intro_instances {
            _ if settings.has_frontend() => Some(IntroInstances::UnderFrontend),
            // A process may have hundreds of added services, so they get no further standbys.
            Some(count) if is_added => Some(IntroInstances::Exactly(count)),
            Some(count) => Some(IntroInstances::WithStandbys(count)),
            // A single onion service does not hide from relays.
            None if common.is_single_onion => None,
            None => Some(IntroInstances::OneDescriptor),
        };
        let service = common.instances.create_service(settings, externals, overload, holders);
        if let Some(pow) = &service.pow {
            let now = rustbalance_types::clock::now();
            let older = older.and_then(|older| older.service.pow.as_ref());
            if let Some(tightening) = older.and_then(|older| older.tightening(now)) {
                pow.tighten(tightening, now);
            }
        }
        Ok(Arc::new(ServiceShared {
            service,
            proxy,
            test_circuits: older.map_or_else(Arc::default, |old| Arc::clone(&old.test_circuits)),
            swaps: older.map_or_else(Arc::default, |old| Arc::clone(&old.swaps)),
            name: CurrentName::new(&config.settings.name),
            onion,
            is_added,
            directory,
            stems: Mutex::new(stems),
            mask,
            finishes_streams: Arc::default(),
            intro_instances,
            warning,
            keys: watch::channel(keys).0,
            publisher: watch::channel(PublisherStatus::default()).0,
            peer_state: PeerState::default(),
            serving: Mutex::default(),
            standing: Arc::default(),
            config: Mutex::new(config),
            command: watch::channel(RunCommand::Serve).0,
            control_part: Mutex::new(Some(ControlPart { revisions, replaces })),
        }))
    }

    /// Whether the service's keys are locked.
    pub(crate) fn is_locked(&self) -> bool {
        matches!(**self.keys.borrow(), ServiceKeys::Locked(_))
    }

    /// Publish with these keys from now on; they must belong to the same address.
    pub fn set_keys(&self, keys: Arc<ServiceKeys>) {
        self.keys.send_if_modified(|current| {
            let differs = !current.is_same(&keys);
            // Store the new keys even if they are equal: unlike the old keys, they may come from a
            // sealed (encrypted) file.
            *current = keys;
            differs
        });
    }

    /// Whether a client's circuit to this generation is open.
    pub(crate) fn has_circuit(&self, circuit: CircuitId) -> bool {
        self.service.table.has_circuit(circuit) || self.test_circuits.is_open(circuit)
    }

    /// Close a client's circuit; returns whether it was open.
    pub(crate) fn close_circuit(&self, circuit: CircuitId) -> bool {
        self.service.table.close_circuit(circuit) || self.test_circuits.close(circuit)
    }

    /// Take the control core's part of the service. Later calls return `None`.
    pub fn take_control_part(&self) -> Option<ControlPart> {
        self.control_part.lock().take()
    }

    /// The service's name in configuration, commands, log and status. A rename reaches all
    /// generations at once, since the old name may mean another service from then on.
    pub fn name(&self) -> &str {
        self.name.get()
    }

    /// The name with which this generation began, and by which the C tor daemons know it.
    pub(crate) fn first_name(&self) -> &str {
        &self.service.settings.name
    }

    /// The external instance that stands for C tor daemon `number`.
    pub(crate) fn daemon_external(&self, number: u16) -> Option<Arc<ExternalInstance>> {
        let config = daemon_config(number);
        self.service
            .table
            .external_instances()
            .iter()
            .find(|external| external.config == config)
            .cloned()
    }

    /// Set the service's command, unless the service is already at a later stage of shutdown.
    pub fn advance_to(&self, command: RunCommand) {
        self.command.send_if_modified(|current| {
            let before = *current;
            *current = before.max(command);
            *current != before
        });
    }

    /// The service's current command: to serve, or a stage of shutdown.
    pub fn command(&self) -> RunCommand {
        *self.command.borrow()
    }

    /// Returns a receiver that sees each change of the command.
    pub(crate) fn commands(&self) -> watch::Receiver<RunCommand> {
        self.command.subscribe()
    }

    /// Whether a newer generation of the service has taken over publishing.
    pub(crate) fn is_replaced(&self) -> bool {
        self.service.permit.is_withheld(Reason::Replaced)
    }

    /// Returns a warning for the operator if this node lacks its cluster's majority, so that a
    /// change may not reach the HSDirs.
    pub(crate) fn why_change_waits(&self) -> Option<&'static str> {
        let is_alone = self.service.permit.is_withheld(Reason::Alone);
        let waits =
            (is_alone || self.peer_state.is_cut_off()) && !self.service.has_own_descriptors();
        waits.then_some(
            "the change is not published: other nodes do not answer, and may publish without this \
             one. It is published when they are back, or within a minute if the HSDirs have this \
             node's own descriptor, or once no visitor gets through to the other nodes",
        )
    }

    /// Wait until the service's command is `at_least` or a later stage of shutdown.
    pub async fn wait_until(&self, at_least: RunCommand) {
        // Cannot fail: `self` holds the sender.
        let _ = self.command.subscribe().wait_for(|command| *command >= at_least).await;
    }
}

/// Returns the proxy of a service that begins, with the backends that were `taken_out` before.
fn new_proxy(
    config: &ServiceConfig,
    reach: Reach,
    taken_out: &[TakenOutBackend],
) -> Arc<ServiceProxy> {
    let proxy = ServiceProxy::new(config.ports.clone(), reach);
    proxy.set_circuit_limits(config.circuit_limits.clone());
    for TakenOutBackend { address, port, command } in taken_out {
        if proxy.set_backend_command(address, Some(*port), *command) > 0 {
            let service = config.settings.name.as_str();
            tracing::warn!(service, "a backend of port {port} {}, as before", command.effect());
        }
    }
    proxy
}

/// Whether `wanted` differs from `running` in a setting that [`reconfigure`] cannot apply.
pub(crate) fn needs_new_generation(running: &ServiceShared, wanted: &ServiceConfig) -> bool {
    // Every field is named, so a new field does not compile until it has its place.
    let ServiceConfig {
        settings,
        intro_instances,
        // A change of these either needs a restart, or comes with a change of `settings`, or has no
        // effect on a running service.
        link_route: _,
        has_direct_links: _,
        is_declared_public: _,
        // These only say where the keys come from, and a service is known by its address.
        key_path: _,
        credentials_path: _,
        has_clusters_key: _,
        // `reconfigure` applies these.
        ports: _,
        circuit_limits: _,
        hostname_file: _,
    } = wanted;
    running.service.settings != *settings || running.intro_instances != *intro_instances
}

/// Apply the settings that take effect without a new generation to the running `generations` of one
/// address. The generations share one proxy, so new streams on an older generation's circuits go to
/// the new backends.
pub(crate) fn reconfigure(generations: &[Arc<ServiceShared>], config: &ServiceConfig) {
    let Some(newest) = generations.last() else { return };
    let ServiceConfig { settings, ports, circuit_limits, .. } = config;
    newest.proxy.rename_service(&settings.name);
    newest.proxy.set_ports(ports.clone());
    newest.proxy.set_circuit_limits(circuit_limits.clone());
    // The modules `hostname_files` and `recorder` read this copy.
    for generation in generations {
        *generation.config.lock() = config.clone();
        generation.name.set(&settings.name);
    }
}

/// The external instances of a service: managed daemons, then remote instances.
fn externals(settings: &ServiceSettings, daemons: &BTreeSet<u16>) -> Vec<ExternalConfig> {
    let remote = |remote: &RemoteConfig| ExternalConfig {
        engine: Engine::Remote,
        label: remote.name.clone(),
        address: Some(remote.address.to_string()),
        weight: remote.weight,
    };
    let daemons = daemons.iter().copied().map(daemon_config);
    daemons.chain(settings.remotes.iter().map(remote)).collect()
}

/// Returns the configuration with which C tor daemon `number` is an external instance of a service.
pub(crate) fn daemon_config(number: u16) -> ExternalConfig {
    let label = format!("ctor-{number}");
    ExternalConfig { engine: Engine::Ctor, label, address: None, weight: 1 }
}

/// The running services, the oldest first. A new generation stands behind the one that it replaces.
pub struct ServiceRegistry {
    current: watch::Sender<Vec<Arc<ServiceShared>>>,
    ended: Mutex<EndedCounts>,
    common: Common,
}

impl ServiceRegistry {
    /// Create an empty registry, whose services will share `common`.
    pub fn new(common: Common) -> ServiceRegistry {
        ServiceRegistry { current: watch::channel(Vec::new()).0, ended: Mutex::default(), common }
    }

    /// The state that all services share.
    pub fn common(&self) -> &Common {
        &self.common
    }

    /// Make a configured service. `replaces` has the earlier generations that it replaces, if any.
    /// The service is not served until it is passed to [`Self::add`].
    ///
    /// # Errors
    /// [`MakeError`].
    pub fn make(
        &self,
        config: ServiceConfig,
        keys: Arc<ServiceKeys>,
        replaces: Vec<Arc<ServiceShared>>,
    ) -> Result<Arc<ServiceShared>, MakeError> {
        ServiceShared::new(config, keys, &self.common, ServiceSource::Configured(replaces))
    }

    /// As [`Self::make`], for a service that is added at run time and has its files in `directory`.
    ///
    /// # Errors
    /// [`MakeError`].
    pub(crate) fn make_added(
        &self,
        config: ServiceConfig,
        keys: Arc<ServiceKeys>,
        directory: PathBuf,
        mask: FileMask,
    ) -> Result<Arc<ServiceShared>, MakeError> {
        ServiceShared::new(config, keys, &self.common, ServiceSource::Added(directory, mask))
    }

    /// All services, including older generations and those that drain.
    pub fn all(&self) -> Vec<Arc<ServiceShared>> {
        self.current.borrow().clone()
    }

    /// The running services, with one generation for each address: the generation that publishes.
    pub fn served(&self) -> Vec<Arc<ServiceShared>> {
        self.served_of(|_| true)
    }

    /// As [`Self::served`], but considers only the generations that pass `predicate`.
    fn served_of(&self, predicate: impl Fn(&ServiceShared) -> bool) -> Vec<Arc<ServiceShared>> {
        let generations = self.current.borrow();
        let mut served: Vec<&Arc<ServiceShared>> = Vec::new();
        let mut indexes = HashMap::new();
        for shared in generations
            .iter()
            .filter(|shared| predicate(shared) && shared.command() == RunCommand::Serve)
        {
            let index = *indexes.entry(&shared.onion).or_insert(served.len());
            match served.get_mut(index) {
                Some(older) if older.is_replaced() => *older = shared,
                Some(_) => {}
                None => served.push(shared),
            }
        }
        served.into_iter().cloned().collect()
    }

    /// As [`Self::served`], without the services that were added at run time.
    pub(crate) fn configured(&self) -> Vec<Arc<ServiceShared>> {
        self.served_of(|shared| !shared.is_added)
    }

    /// The names of the services that [`Self::configured`] returns.
    pub(crate) fn configured_names(&self) -> Vec<String> {
        self.configured().iter().map(|shared| shared.name().to_owned()).collect()
    }

    /// The new names of the services of which a reload is about to replace a generation.
    pub(crate) fn reloading_names(&self) -> BTreeSet<String> {
        let generations = self.current.borrow();
        let mut onions = BTreeSet::new();
        let serving = generations.iter().filter(|shared| shared.command() == RunCommand::Serve);
        let newer = serving.filter(|shared| !onions.insert(&shared.onion));
        newer.map(|shared| shared.name().to_owned()).collect()
    }

    /// As [`Self::all`], without the services that were added at run time.
    pub(crate) fn all_configured(&self) -> Vec<Arc<ServiceShared>> {
        self.current.borrow().iter().filter(|shared| !shared.is_added).cloned().collect()
    }

    /// As [`Self::served`], with only the services that all nodes of a cluster serve.
    #[cfg(feature = "cluster")]
    pub(crate) fn cluster_wide(&self) -> Vec<Arc<ServiceShared>> {
        self.served().into_iter().filter(|service| is_cluster_wide(service)).collect()
    }

    /// Returns one generation for each proxy ([`ServiceProxy`]): the oldest of its generations that
    /// passes `filter`.
    pub(crate) fn one_per_proxy(
        &self,
        filter: impl Fn(&ServiceShared) -> bool,
    ) -> Vec<Arc<ServiceShared>> {
        let mut found: Vec<Arc<ServiceShared>> = Vec::new();
        for shared in self.all().into_iter().filter(|shared| filter(shared)) {
            if !found.iter().any(|listed| Arc::ptr_eq(&listed.proxy, &shared.proxy)) {
                found.push(shared);
            }
        }
        found
    }

    /// Watch the list of services.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<Arc<ServiceShared>>> {
        self.current.subscribe()
    }

    /// The generations of an address, including those that drain; the oldest first.
    pub(crate) fn generations(&self, onion: &str) -> Vec<Arc<ServiceShared>> {
        self.current.borrow().iter().filter(|shared| shared.onion == onion).cloned().collect()
    }

    /// Apply `service`'s client authorization to all generations of its address. That includes a
    /// removed service that still drains: a controller drops a client by removing the service, and
    /// adding it again. Blocks.
    pub(crate) fn configure_clients(&self, service: &Arc<ServiceShared>) {
        let newest = self.generations(&service.onion).pop().unwrap_or_else(|| Arc::clone(service));
        let stem = service.stems.lock().clients.clone();
        let result = service.service.configure_clients(&newest.service, &service.directory, &stem);
        if let Err(error) = result {
            tracing::error!(service = service.name(), "{error}");
        }
    }

    /// The newest generation in the registry with the same address and directory as `service`.
    fn newest_generation_of(&self, service: &ServiceShared) -> Option<Arc<ServiceShared>> {
        self.generations(&service.onion)
            .into_iter()
            .rfind(|shared| shared.directory == service.directory)
    }

    /// Wait until the service with this address is removed, so that none of its generations accepts
    /// clients.
    pub(crate) async fn address_removed(&self, onion: &str) {
        let serves = |shared: &Arc<ServiceShared>| shared.command() < RunCommand::Drain;
        while let Some(shared) = self.generations(onion).into_iter().find(serves) {
            shared.wait_until(RunCommand::Drain).await;
        }
    }

    /// Begin to serve these services. Blocks while it reads their authorized clients and stored
    /// introduction points.
    pub fn add(&self, services: Vec<Arc<ServiceShared>>) {
        for shared in &services {
            self.configure_clients(shared);
            let older = self.newest_generation_of(shared).map(|older| Arc::clone(&older.service));
            let keys = Arc::clone(&shared.keys.borrow());
            shared.service.inherit_points(older.as_deref(), &shared.directory, shared.mask, &keys);
        }
        self.current.send_if_modified(|current| {
            for new in &services {
                let older = current.iter().rposition(|old| Arc::ptr_eq(&old.proxy, &new.proxy));
                current.insert(older.map_or(current.len(), |older| older + 1), Arc::clone(new));
            }
            !services.is_empty()
        });
    }

    /// Call `make_task` for each service when it enters the registry, and run the returned future.
    /// Never returns.
    pub async fn for_each<F: Future<Output = ()>>(
        &self,
        make_task: impl FnMut(Arc<ServiceShared>) -> F,
    ) {
        for_each(self.subscribe(), make_task).await;
    }
}

/// Whether all nodes serve this service. That is true of every service but the dashboard's, which
/// has its own key on each node.
#[cfg(feature = "cluster")]
pub(crate) fn is_cluster_wide(service: &ServiceShared) -> bool {
    service.name() != rustbalance_config::DASHBOARD_SERVICE
}

#[cfg(test)]
mod tests;
