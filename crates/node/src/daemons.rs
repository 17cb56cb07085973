//! Runs the C tor daemons that this process manages, and makes each daemon an external instance of
//! every configured service. The crate `ctor` handles the child processes themselves.
//!
//! * Each daemon's torrc is generated from the service registry.
//! * A daemon's descriptors are read from its control port. Their introduction points become the
//!   points of the daemon's external instance, which this process publishes.
//! * A daemon passes each stream, with a PROXY protocol header, to a *listener*: a unix socket on
//!   which the data cores accept.
//!
//! Runs on the control core, for as long as the process holds its state directory. When a daemon
//! ends, its points are dropped at once, and the next descriptors are published without them.

mod known_daemons;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustbalance_config::{CtorConfig, FullConfig, torrc_lines};
use rustbalance_ctor::{
    self as ctor, Carried, DaemonReport, DaemonSettings, HiddenPort, HiddenService, daemon,
};
use rustbalance_host::cpus::{Plan, available_topology, cpus_beside};
use rustbalance_onion::status::ExternalState;
use rustbalance_onion::{ExternalInstance, ManagedError, ManagedPoints, ManagedReader};
use rustbalance_proxy::config::{BackendAddress, ListenConfig, OverLimit};
use rustbalance_proxy::listener::CloseCircuit;
use rustbalance_status::DaemonStatus;
use rustbalance_tor::TorStack;
use rustbalance_types::bounded_file::read_text;
use tokio::sync::watch;

use self::known_daemons::KnownDaemons;
use crate::limits::{self, CONFIG_FILE_BYTES_MAX};
use crate::run_command::RunCommand;
use crate::services::registry::{ServiceRegistry, ServiceShared, daemon_config};

/// How often each daemon's list of services is compared with the registry.
const REGISTRY_POLL: Duration = Duration::from_secs(1);

/// The options with which daemons are started. The default has no daemons.
#[derive(Clone, Debug, Default)]
pub struct DaemonOptions {
    /// How many daemons run.
    pub instances: u16,
    /// The CPUs to which the daemons are pinned, round-robin; empty for no pinning.
    pub(crate) cpus: Vec<usize>,
    /// The path of tor.
    pub binary: PathBuf,
    /// The last lines of every daemon's torrc: see [`torrc_lines`].
    pub extra: String,
}

impl DaemonOptions {
    /// Read the options from a configuration. `plan` says to which CPUs this process pins its own
    /// threads; the daemons prefer the other CPUs.
    ///
    /// # Errors
    /// One sentence for each file that is missing or unusable.
    pub fn of(config: &FullConfig, plan: &Plan) -> Result<DaemonOptions, Vec<String>> {
        let (binary, extra) = locate_files(config)?;
        let count_max = usize::from(limits::CTOR_INSTANCES_MAX);
        let cpus = cpus_beside(plan, available_topology().order(), count_max);
        Ok(DaemonOptions { instances: config.ctor.instances, cpus, binary, extra })
    }
}

/// Checks the tor binary and the extra torrc file, and returns a message for each problem. Returns
/// no message if no daemon is configured.
pub fn check(config: &FullConfig) -> Vec<String> {
    locate_files(config).err().unwrap_or_default()
}

/// Finds the tor binary, and reads the operator's extra torrc lines. Returns the binary's path and
/// the last lines of each torrc.
fn locate_files(config: &FullConfig) -> Result<(PathBuf, String), Vec<String>> {
    let CtorConfig { instances, binary, extra_torrc } = &config.ctor;
    if *instances == 0 {
        return Ok((PathBuf::new(), String::new()));
    }
    let mut errors = Vec::new();
    let found = ctor::find_program(binary);
    if found.is_none() {
        errors.push(format!(
            "ctor.binary: there is no program {}; install it (apt-get install tor) or write its \
             path",
            binary.display()
        ));
    }
    let extra = match extra_torrc {
        None => String::new(),
        Some(path) => read_text(path, CONFIG_FILE_BYTES_MAX).unwrap_or_else(|error| {
            let path = path.display();
            errors.push(format!("ctor.extra_torrc: cannot read {path}: {error}; name a text file"));
            String::new()
        }),
    };
    let extra = torrc_lines(config, &extra).unwrap_or_else(|problem| {
        if errors.is_empty() {
            errors.push(format!("ctor.extra_torrc: {problem}"));
        }
        extra
    });
    match found {
        Some(binary) if errors.is_empty() => Ok((binary, extra)),
        _ => Err(errors),
    }
}

/// Make the daemons' directories, which also hold their listeners' sockets.
///
/// # Errors
/// The I/O error, with the directory's path.
pub(crate) fn make_directories(
    state_dir: &Path,
    mut daemons: impl Iterator<Item = u16>,
) -> Result<(), String> {
    use std::os::unix::fs::DirBuilderExt as _;
    daemons.try_for_each(|number| {
        let path = CtorConfig::daemon_dir(state_dir, number);
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&path);
        made.map_err(|error| format!("cannot make {}: {error}", path.display()))
    })
}

/// The daemons of this process.
pub struct Daemons {
    options: DaemonOptions,
    /// Each daemon's guards, and its queue of circuits to close.
    known: KnownDaemons,
    registry: Arc<ServiceRegistry>,
    /// How many daemons should run.
    wanted_count: watch::Sender<u16>,
}

impl Daemons {
    /// Create the manager. No daemon runs before [`Self::run`].
    pub fn new(options: DaemonOptions, registry: &Arc<ServiceRegistry>) -> Daemons {
        let wanted_count = watch::channel(options.instances).0;
        let registry = Arc::clone(registry);
        Daemons { options, known: KnownDaemons::default(), registry, wanted_count }
    }

    /// Set the wanted number of daemons. Returns `false`, and changes nothing, if daemons are
    /// wanted but the process started without any: the path of tor is unknown then.
    pub(crate) fn set_wanted_count(&self, count: u16) -> bool {
        let is_possible = count == 0 || self.options.instances > 0;
        if is_possible {
            self.wanted_count.send_if_modified(|wanted| std::mem::replace(wanted, count) != count);
        }
        is_possible
    }

    /// Whether `config` gives the daemons other extra lines than they have. Blocks.
    pub(crate) fn has_other_extra(&self, config: &FullConfig) -> bool {
        let have_daemons = self.options.instances > 0 && config.ctor.instances > 0;
        have_daemons && locate_files(config).is_ok_and(|(_, extra)| extra != self.options.extra)
    }

    /// Watch the wanted number of daemons.
    pub(crate) fn watch_wanted_count(&self) -> watch::Receiver<u16> {
        self.wanted_count.subscribe()
    }

    /// The channel that holds the numbers of the existing daemons. Each daemon is identified by its
    /// number, counted from 1. [`Self::run`] starts a daemon when its number is added, and stops
    /// the daemon when its number is removed.
    pub(crate) fn numbers_channel(&self) -> &watch::Sender<BTreeSet<u16>> {
        &self.registry.common().daemons
    }

    /// The numbers of the existing daemons.
    pub fn numbers(&self) -> BTreeSet<u16> {
        self.numbers_channel().borrow().clone()
    }

    /// The number of the daemon to which the listener at this address belongs.
    pub(crate) fn number_of(&self, address: &BackendAddress) -> Option<u16> {
        let BackendAddress::Unix(path) = address else { return None };
        let numbers = 1..=limits::CTOR_INSTANCES_MAX;
        numbers.into_iter().find(|number| path.parent() == Some(&*self.directory(*number)))
    }

    fn directory(&self, number: u16) -> PathBuf {
        CtorConfig::daemon_dir(&self.registry.common().state_dir, number)
    }

    /// The configurations of the daemons' listeners: one for each pair of daemon and service.
    pub(crate) fn listener_configs(&self) -> Vec<ListenConfig> {
        let mut names: Vec<String> = Vec::new();
        for service in self.registry.all_configured() {
            if !names.iter().any(|name| name == service.first_name()) {
                names.push(service.first_name().to_owned());
            }
        }
        let listen = |number: u16, name: &String| ListenConfig {
            address: BackendAddress::Unix(CtorConfig::socket(&self.directory(number), name)),
            service: name.clone(),
            // Each stream's PROXY header gives its virtual port.
            virtual_port: None,
            proxy_protocol: true,
            backlog: limits::LISTEN_BACKLOG_DEFAULT,
        };
        let daemons = self.numbers().into_iter();
        daemons.flat_map(|number| names.iter().map(move |name| listen(number, name))).collect()
    }

    /// The function that closes circuits of the daemon behind the listener at this address.
    pub(crate) fn closer(&self, address: &BackendAddress) -> Option<Arc<CloseCircuit>> {
        Some(self.known.closer(self.number_of(address)?))
    }

    /// If `external` is a daemon, returns the address of that daemon's listener for `service`.
    pub(crate) fn listener_of(
        &self,
        service: &ServiceShared,
        external: &ExternalInstance,
    ) -> Option<BackendAddress> {
        let is_its_daemon = |number: &u16| external.config == daemon_config(*number);
        let number = self.numbers().into_iter().find(is_its_daemon)?;
        Some(BackendAddress::Unix(CtorConfig::socket(
            &self.directory(number),
            service.first_name(),
        )))
    }

    /// The status of each daemon: its name, and the guards to which it has links.
    pub fn status(&self) -> Vec<DaemonStatus> {
        let daemon = |number| {
            let mut status = DaemonStatus::default();
            status.name = daemon_config(number).label;
            status.guards = self.known.guards(number);
            status
        };
        self.numbers().into_iter().map(daemon).collect()
    }

    /// Run the daemons, as soon as `holds_state_dir` is true. Returns once `stop` is true and all
    /// daemons have ended.
    pub async fn run(
        &self,
        stack: &TorStack,
        mut holds_state_dir: watch::Receiver<bool>,
        command: watch::Receiver<RunCommand>,
        mut stop: watch::Receiver<bool>,
    ) {
        if !*holds_state_dir.borrow() {
            // Another process still holds the directory and runs its daemons.
            for number in self.numbers() {
                self.on_report(number, &DaemonReport::WITH_PREDECESSOR, &mut HashMap::new(), stack);
            }
        }
        tokio::select! {
            _ = holds_state_dir.wait_for(|holds| *holds) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        let mut numbers = self.numbers_channel().subscribe();
        let request_stop = |sender: &watch::Sender<bool>| {
            sender.send_replace(true);
        };
        let mut running = FuturesUnordered::new();
        let mut stop_senders = BTreeMap::new();
        loop {
            let current = numbers.borrow_and_update().clone();
            for number in &current {
                // A daemon that is still ending has an entry, so it restarts only after its end.
                stop_senders.entry(*number).or_insert_with(|| {
                    let (sender, receiver) = watch::channel(false);
                    running.push(self.run_one(*number, stack, command.clone(), receiver));
                    sender
                });
            }
            let unwanted = stop_senders.iter().filter(|(number, _)| !current.contains(number));
            unwanted.for_each(|(_, sender)| request_stop(sender));
            tokio::select! {
                _ = numbers.changed() => {}
                Some(number) = running.next() => drop(stop_senders.remove(&number)),
                // Cannot fail: the caller holds the sender.
                _ = stop.wait_for(|stop| *stop) => break,
            }
        }
        stop_senders.values().for_each(request_stop);
        while running.next().await.is_some() {}
    }

    /// Run one daemon until `stop` is true or a client is shut out, and keep its list of services
    /// up to date. Returns `number`.
    async fn run_one(
        &self,
        number: u16,
        stack: &TorStack,
        command: watch::Receiver<RunCommand>,
        mut stop: watch::Receiver<bool>,
    ) -> u16 {
        let cpus = self.options.cpus.iter().cycle();
        let settings = DaemonSettings {
            number,
            binary: self.options.binary.clone(),
            directory: self.directory(number),
            cpu: cpus.copied().nth(usize::from(number) - 1),
            extra: self.options.extra.clone(),
        };
        let (services, service_updates) = watch::channel(self.services_for(&settings));
        let follow_registry = async {
            loop {
                tokio::time::sleep(REGISTRY_POLL).await;
                // A draining process keeps the daemon's services as they are.
                if *command.borrow() == RunCommand::Serve {
                    let current = self.services_for(&settings);
                    if *services.borrow() != current {
                        services.send_replace(current);
                    }
                }
            }
        };
        let close_requests = self.known.close_requests(number);
        let mut readers = HashMap::new();
        let on_report = |report: DaemonReport<'_>| {
            self.on_report(settings.number, &report, &mut readers, stack)
        };
        let stop = async {
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => {}
                // Only a new tor process has neither the client's circuits nor the points that the
                // client knows. `run` starts it.
                () = self.next_disconnect() => {
                    let reason = "the daemon restarts, to shut a removed client out";
                    tracing::info!(daemon = number, "{reason}");
                    let report = DaemonReport::Down { reason };
                    self.on_report(number, &report, &mut HashMap::new(), stack);
                }
            }
        };
        tokio::select! {
            () = daemon::run(&settings, service_updates, close_requests, on_report, stop) => {}
            () = follow_registry => {}
        }
        self.note_guards(number, &[]);
        number
    }

    /// Wait until a revocation closes the circuits of a configured service.
    async fn next_disconnect(&self) {
        let counts = || -> HashMap<String, u64> {
            let services = self.registry.all_configured().into_iter();
            services
                .map(|shared| (shared.onion.clone(), shared.service.clients.disconnects()))
                .collect()
        };
        let mut before = counts();
        loop {
            tokio::time::sleep(REGISTRY_POLL).await;
            let now = counts();
            if now.iter().any(|(onion, count)| count > before.get(onion).unwrap_or(&0)) {
                return;
            }
            before = now;
        }
    }

    /// The services that a daemon should serve now.
    fn services_for(&self, settings: &DaemonSettings) -> Vec<Carried> {
        let mut services = self.registry.configured();
        // The daemon keeps serving a removed service until that service has left the registry.
        for shared in self.registry.all_configured() {
            if !services.iter().any(|listed| listed.first_name() == shared.first_name()) {
                services.push(shared);
            }
        }
        services.iter().map(|shared| service_config(settings, shared)).collect()
    }

    /// Record a daemon's guards, and warn when it newly shares one with another daemon.
    fn note_guards(&self, number: u16, guards: &[String]) {
        if let Some(shared) = self.known.note_guards(number, guards) {
            tracing::warn!(
                "{shared} guards have links from more than one C tor daemon: each sees several \
                 connections from this address, and may refuse their circuits"
            );
        }
    }

    /// Apply a daemon's report to the external instances that represent the daemon in the services.
    /// `readers` has the parser of the daemon's descriptors for each service name.
    fn on_report(
        &self,
        number: u16,
        report: &DaemonReport<'_>,
        readers: &mut HashMap<String, ManagedReader>,
        stack: &TorStack,
    ) {
        let services = self.registry.all();
        let externals =
            services.iter().filter_map(|shared| Some((shared, shared.daemon_external(number)?)));
        match report {
            DaemonReport::Guards { guards } => self.note_guards(number, guards),
            DaemonReport::Down { reason } => {
                self.note_guards(number, &[]);
                externals.for_each(|(shared, external)| {
                    let reason = Some((*reason).to_owned());
                    shared.service.table.set_external_state(
                        &external,
                        ExternalState::Failed,
                        reason,
                    );
                });
            }
            DaemonReport::NoDescriptor { name } => {
                for (shared, external) in
                    externals.filter(|(shared, _)| shared.first_name() == *name)
                {
                    shared.service.table.set_external_points(&external, Vec::new(), None);
                }
            }
            DaemonReport::Descriptor { name, address, text } => {
                let reader = readers.entry((*name).to_owned()).or_default();
                let points = reader.read(address, text, stack);
                for (shared, external) in
                    externals.filter(|(shared, _)| shared.first_name() == *name)
                {
                    match &points {
                        Ok(ManagedPoints { points, congestion_control: offered }) => {
                            shared.service.table.set_external_points(
                                &external,
                                points.clone(),
                                *offered,
                            );
                        }
                        Err(ManagedError::NoDirectory) => {}
                        Err(error) => {
                            let reason = Some(error.to_string());
                            shared.service.table.set_external_state(
                                &external,
                                ExternalState::Failed,
                                reason,
                            );
                        }
                    }
                }
            }
        }
    }
}

/// Build the configuration with which a daemon serves a service. The ports and stream limits come
/// from the proxy of that service.
fn service_config(settings: &DaemonSettings, shared: &ServiceShared) -> Carried {
    let name = shared.first_name();
    let service_settings = &shared.service.settings;
    let socket = CtorConfig::socket(&settings.directory, name);
    let port = |(first, last)| HiddenPort { first, last, socket: socket.clone() };
    let limits = shared.proxy.circuit_limits();
    let service = HiddenService {
        directory: settings.service_dir(name),
        ports: shared.proxy.virtual_ports().into_iter().map(port).collect(),
        intro_points: service_settings.intro_points_per_instance,
        intro_dos: service_settings.intro_dos.map(|dos| (dos.rate_per_second, dos.burst)),
        streams_max: limits.streams_max.map(|streams| (streams, limits.over == OverLimit::Close)),
    };
    Carried { name: name.to_owned(), master: shared.onion.clone(), service }
}
