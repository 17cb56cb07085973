//! Managed C tor daemons: connects their processes (crate `ctor`), their points (`onion`) and their
//! streams (`proxy`).
//!
//! * Each daemon's torrc is generated from the service registry.
//! * A daemon's descriptors are read from its control port. Their introduction points become those
//!   of an external instance of the service.
//! * A daemon passes each stream, with a PROXY line, to a unix socket on which data cores accept.
//!
//! Runs on the control core, for as long as the process holds its state directory. When a daemon
//! ends, its points are dropped at once, and the publisher publishes without them.

mod known_daemons;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustbalance_admin::status::DaemonStatus;
use rustbalance_config::{Config, Ctor};
use rustbalance_ctor::{
    self as ctor, Carried, DaemonReport, DaemonSettings, HiddenPort, HiddenService, daemon,
};
use rustbalance_host::cpus::{Plan, available_topology, cpus_beside};
use rustbalance_onion::status::ExternalState;
use rustbalance_onion::{ExternalInstance, ManagedError, ManagedPoints, ManagedReader};
use rustbalance_proxy::config::{BackendAddress, ListenConfig, OverLimit};
use rustbalance_proxy::listener::CloseCircuit;
use rustbalance_tor::TorStack;
use rustbalance_types::bounded_file::read_text;
use tokio::sync::watch;

use self::known_daemons::KnownDaemons;
use crate::command::RunCommand;
use crate::limits::{self, CONFIG_FILE_BYTES_MAX};
use crate::registry::{ServiceRegistry, ServiceShared, daemon_config};

/// How often each daemon's list of services is compared with the registry.
const FOLLOW_POLL: Duration = Duration::from_secs(1);

/// The options with which daemons are started. The default has no daemons.
#[derive(Clone, Debug, Default)]
pub struct DaemonOptions {
    /// How many daemons run.
    pub instances: u16,
    /// The CPUs to which the daemons are pinned in turn; empty for no pinning.
    pub cpus: Vec<usize>,
    /// The path of tor.
    pub binary: PathBuf,
    /// Lines for every torrc.
    pub extra: String,
}

impl DaemonOptions {
    /// Read the options from a configuration. Daemons prefer CPUs without a thread of `plan`.
    ///
    /// # Errors
    /// One sentence for each file that is missing or unusable.
    pub fn of(config: &Config, plan: &Plan) -> Result<DaemonOptions, Vec<String>> {
        let (binary, extra) = files(config)?;
        let count_max = usize::from(limits::CTOR_INSTANCES_MAX);
        let cpus = cpus_beside(plan, available_topology().order(), count_max);
        Ok(DaemonOptions { instances: config.ctor.instances, cpus, binary, extra })
    }
}

/// Returns the problems of the files that the configured daemons need; empty without daemons.
pub fn check(config: &Config) -> Vec<String> {
    files(config).err().unwrap_or_default()
}

/// The path of tor, and the operator's torrc lines.
fn files(config: &Config) -> Result<(PathBuf, String), Vec<String>> {
    let Ctor { instances, binary, extra_torrc } = &config.ctor;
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
    if let (true, Some(problem)) = (errors.is_empty(), config.proxy_problem(&extra)) {
        errors.push(format!("ctor.extra_torrc: {problem}"));
    }
    found.filter(|_| errors.is_empty()).map(|found| (found, extra)).ok_or(errors)
}

/// Make the daemons' directories, which also hold their listeners' sockets.
///
/// # Errors
/// The I/O error, with the directory's path.
pub fn make_directories(
    state_dir: &Path,
    mut daemons: impl Iterator<Item = u16>,
) -> Result<(), String> {
    use std::os::unix::fs::DirBuilderExt as _;
    daemons.try_for_each(|number| {
        let path = Ctor::daemon_dir(state_dir, number);
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&path);
        made.map_err(|error| format!("cannot make {}: {error}", path.display()))
    })
}

/// The daemons of this process.
pub struct Daemons {
    options: DaemonOptions,
    state_dir: PathBuf,
    known: KnownDaemons,
    registry: Arc<ServiceRegistry>,
    /// The wanted number of daemons.
    wanted: watch::Sender<u16>,
}

impl Daemons {
    /// Create the manager. No daemon runs before [`Self::run`].
    pub fn new(
        options: DaemonOptions,
        state_dir: &Path,
        registry: &Arc<ServiceRegistry>,
    ) -> Daemons {
        let wanted = watch::channel(options.instances).0;
        let state_dir = state_dir.to_owned();
        let registry = Arc::clone(registry);
        Daemons { options, state_dir, known: KnownDaemons::default(), registry, wanted }
    }

    /// Set the wanted number of daemons. Returns `false` if none was configured at the start: tor's
    /// path is unknown then.
    pub fn want(&self, count: u16) -> bool {
        let is_possible = count == 0 || self.options.instances > 0;
        if is_possible {
            self.wanted.send_if_modified(|wanted| std::mem::replace(wanted, count) != count);
        }
        is_possible
    }

    /// Watch the wanted number of daemons.
    pub fn wanted(&self) -> watch::Receiver<u16> {
        self.wanted.subscribe()
    }

    /// The channel through which the set of existing daemons, by number, is changed or watched.
    pub fn all(&self) -> &watch::Sender<BTreeSet<u16>> {
        &self.registry.common().daemons
    }

    /// The numbers of the existing daemons.
    pub fn numbers(&self) -> BTreeSet<u16> {
        self.all().borrow().clone()
    }

    /// The daemon to which the listener at this address belongs.
    pub(crate) fn number_of(&self, address: &BackendAddress) -> Option<u16> {
        let BackendAddress::Unix(path) = address else { return None };
        let numbers = 1..=limits::CTOR_INSTANCES_MAX;
        numbers.into_iter().find(|number| path.parent() == Some(&*self.directory(*number)))
    }

    fn directory(&self, number: u16) -> PathBuf {
        Ctor::daemon_dir(&self.state_dir, number)
    }

    /// The configurations of the daemons' listeners: one for each pair of daemon and service.
    pub fn listens(&self) -> Vec<ListenConfig> {
        let mut names: Vec<String> = Vec::new();
        for service in self.registry.all_configured() {
            if !names.iter().any(|name| name == service.name()) {
                names.push(service.name().to_owned());
            }
        }
        let listen = |number: u16, name: &String| ListenConfig {
            address: BackendAddress::Unix(Ctor::socket(&self.directory(number), name)),
            service: name.clone(),
            // tor's PROXY line has the port.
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
    pub fn listener_of(
        &self,
        service: &ServiceShared,
        external: &ExternalInstance,
    ) -> Option<BackendAddress> {
        let is_its_daemon = |number: &u16| external.config == daemon_config(*number);
        let number = self.numbers().into_iter().find(is_its_daemon)?;
        Some(BackendAddress::Unix(Ctor::socket(&self.directory(number), service.name())))
    }

    /// The status of each daemon: its name, and the guards to which it has links.
    pub fn status(&self) -> Vec<DaemonStatus> {
        let daemon = |number| {
            let name = daemon_config(number).label;
            let guards = self.known.guards(number);
            DaemonStatus { name, guards }
        };
        self.numbers().into_iter().map(daemon).collect()
    }

    /// Run the daemons, as soon as `holds_state_dir` is true. Returns after `stop`, when all
    /// daemons have ended.
    pub async fn run(
        &self,
        stack: &TorStack,
        mut holds_state_dir: watch::Receiver<bool>,
        command: watch::Receiver<RunCommand>,
        stop: watch::Receiver<bool>,
    ) {
        if !*holds_state_dir.borrow() {
            for number in self.numbers() {
                self.on_report(number, &DaemonReport::WITH_PREDECESSOR, &mut HashMap::new(), stack);
            }
        }
        let mut stopped = stop.clone();
        tokio::select! {
            _ = holds_state_dir.wait_for(|holds| *holds) => {}
            _ = stopped.wait_for(|stop| *stop) => return,
        }
        let mut numbers = self.all().subscribe();
        let mut stop = stop;
        let request_end = |end: &watch::Sender<bool>| {
            end.send_replace(true);
        };
        let mut running = FuturesUnordered::new();
        let mut ends = BTreeMap::new();
        loop {
            let current = numbers.borrow_and_update().clone();
            for number in &current {
                // A daemon that is still ending is started again only after its end.
                ends.entry(*number).or_insert_with(|| {
                    let (end, ended) = watch::channel(false);
                    running.push(self.run_one(*number, stack, command.clone(), ended));
                    end
                });
            }
            let unwanted = ends.iter().filter(|(number, _)| !current.contains(number));
            unwanted.for_each(|(_, end)| request_end(end));
            tokio::select! {
                _ = numbers.changed() => {}
                Some(number) = running.next() => drop(ends.remove(&number)),
                // Cannot fail: the caller holds the sender.
                _ = stop.wait_for(|stop| *stop) => break,
            }
        }
        ends.values().for_each(request_end);
        while running.next().await.is_some() {}
    }

    /// Run one daemon; returns its number.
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
        let (carried, carried_updates) = watch::channel(self.carried(&settings));
        let follow = async {
            loop {
                tokio::time::sleep(FOLLOW_POLL).await;
                // A draining process keeps the daemon's services as they are.
                if *command.borrow() == RunCommand::Serve {
                    let current = self.carried(&settings);
                    carried.send_if_modified(|before| {
                        let differs = *before != current;
                        if differs {
                            *before = current;
                        }
                        differs
                    });
                }
            }
        };
        let closings = self.known.closings(number);
        let mut readers = HashMap::new();
        let on_report = |report: DaemonReport<'_>| {
            self.on_report(settings.number, &report, &mut readers, stack)
        };
        let stop = async {
            let _ = stop.wait_for(|stop| *stop).await;
        };
        tokio::select! {
            () = daemon::run(&settings, carried_updates, closings, on_report, stop) => {}
            () = follow => {}
        }
        self.note_guards(number, &[]);
        number
    }

    /// The services that a daemon should serve now.
    fn carried(&self, settings: &DaemonSettings) -> Vec<Carried> {
        let mut services = self.registry.configured();
        // The daemon keeps serving a removed service until that service has left the registry.
        for form in self.registry.all_configured() {
            if !services.iter().any(|listed| listed.name() == form.name()) {
                services.push(form);
            }
        }
        services.iter().map(|form| carried(settings, form)).collect()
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

    /// Apply a daemon's report to its external instances.
    fn on_report(
        &self,
        number: u16,
        report: &DaemonReport<'_>,
        readers: &mut HashMap<String, ManagedReader>,
        stack: &TorStack,
    ) {
        let services = self.registry.all();
        let externals =
            services.iter().filter_map(|form| Some((form, form.daemon_external(number)?)));
        match report {
            DaemonReport::Guards { guards } => self.note_guards(number, guards),
            DaemonReport::Down { reason } => {
                self.note_guards(number, &[]);
                externals.for_each(|(form, external)| {
                    let reason = Some((*reason).to_owned());
                    form.service.set_external_state(&external, ExternalState::Failed, reason);
                });
            }
            DaemonReport::NoDescriptor { name } => {
                for (form, external) in externals.filter(|(form, _)| form.name() == *name) {
                    form.service.set_external_points(&external, Vec::new(), None);
                }
            }
            DaemonReport::Descriptor { name, address, text } => {
                let reader = readers.entry((*name).to_owned()).or_default();
                let points = reader.read(address, text, stack);
                for (form, external) in externals.filter(|(form, _)| form.name() == *name) {
                    match &points {
                        Ok(ManagedPoints { points, congestion_control: offered }) => {
                            form.service.set_external_points(&external, points.clone(), *offered);
                        }
                        Err(ManagedError::NoDirectory) => {}
                        Err(error) => {
                            let reason = Some(error.to_string());
                            form.service.set_external_state(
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

/// Build the configuration with which a daemon serves this service.
fn carried(settings: &DaemonSettings, form: &ServiceShared) -> Carried {
    let name = form.name();
    let service_settings = &form.service.settings;
    let socket = Ctor::socket(&settings.directory, name);
    let port = |(first, last)| HiddenPort { first, last, socket: socket.clone() };
    let limits = form.plane.circuit_limits();
    let service = HiddenService {
        directory: settings.service_dir(name),
        ports: form.plane.virtual_ports().into_iter().map(port).collect(),
        intro_points: service_settings.intro_points_per_instance,
        intro_dos: service_settings.intro_dos.map(|dos| (dos.rate_per_second, dos.burst)),
        streams_max: limits.streams_max.map(|streams| (streams, limits.over == OverLimit::Close)),
    };
    Carried { name: name.to_owned(), master: form.onion.clone(), service }
}
