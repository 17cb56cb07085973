//! Managed C tor daemons: connects their processes (crate `ctor`), their points (`onion`) and their
//! streams (`proxy`).
//!
//! ```text
//!   registry --> torrc --> tor 1..N --control port--> descriptors --> external instances
//!                           '--unix socket, PROXY line--> listener --> data cores
//! ```
//!
//! Runs on the control core, for as long as the process holds its state directory. The points of a
//! daemon that ended leave the list at once, and the publisher publishes without them.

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

/// What daemons are started with; none by default.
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
    /// What a configuration says, beside the threads of `plan`.
    ///
    /// # Errors
    /// One sentence for each file that is missing or unusable.
    pub fn of(config: &Config, plan: &Plan) -> Result<DaemonOptions, Vec<String>> {
        let (binary, extra) = files(config)?;
        let most = usize::from(limits::CTOR_INSTANCES_MAX);
        let cpus = cpus_beside(plan, available_topology().order(), most);
        Ok(DaemonOptions { instances: config.ctor.instances, cpus, binary, extra })
    }
}

/// What is wrong with the files that a configuration's daemons need; nothing without daemons.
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
/// What the system says, of which directory.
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
    /// None of them runs yet.
    pub fn new(
        options: DaemonOptions,
        state_dir: &Path,
        registry: &Arc<ServiceRegistry>,
    ) -> Daemons {
        let wanted = watch::channel(options.instances).0;
        let (state_dir, registry) = (state_dir.to_owned(), Arc::clone(registry));
        Daemons { options, state_dir, known: KnownDaemons::default(), registry, wanted }
    }

    /// Set the wanted number of daemons. Returns `false` if none was configured at the start: tor's
    /// path is unknown then.
    pub fn want(&self, count: u16) -> bool {
        let can = count == 0 || self.options.instances > 0;
        if can {
            self.wanted.send_if_modified(|wanted| std::mem::replace(wanted, count) != count);
        }
        can
    }

    /// Watch the wanted number of daemons.
    pub fn wanted(&self) -> watch::Receiver<u16> {
        self.wanted.subscribe()
    }

    /// The numbers of the existing daemons, to change or watch.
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

    /// The listeners for daemons: one for each of them and service.
    pub fn listens(&self) -> Vec<ListenConfig> {
        let mut names: Vec<String> = Vec::new();
        for one in self.registry.all_configured() {
            if !names.iter().any(|name| name == one.name()) {
                names.push(one.name().to_owned());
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

    /// The listener of the daemon that is this external instance of a service.
    pub fn listener_of(
        &self,
        service: &ServiceShared,
        external: &ExternalInstance,
    ) -> Option<BackendAddress> {
        let is = |number: &u16| external.config == daemon_config(*number);
        let number = self.numbers().into_iter().find(is)?;
        Some(BackendAddress::Unix(Ctor::socket(&self.directory(number), service.name())))
    }

    /// The daemons' links to guards.
    pub fn status(&self) -> Vec<DaemonStatus> {
        let daemon = |number| {
            let (name, guards) = (daemon_config(number).label, self.known.guards(number));
            DaemonStatus { name, guards }
        };
        self.numbers().into_iter().map(daemon).collect()
    }

    /// Run the daemons, once `owner` says that this process holds the state directory. Returns
    /// after `stop`, when all daemons have ended.
    pub async fn run(
        &self,
        stack: &TorStack,
        mut owner: watch::Receiver<bool>,
        command: watch::Receiver<RunCommand>,
        stop: watch::Receiver<bool>,
    ) {
        if !*owner.borrow() {
            for number in self.numbers() {
                self.on_report(number, &DaemonReport::WITH_PREDECESSOR, &mut HashMap::new(), stack);
            }
        }
        let mut stopped = stop.clone();
        tokio::select! {
            _ = owner.wait_for(|owner| *owner) => {}
            _ = stopped.wait_for(|stop| *stop) => return,
        }
        let (mut all, mut stop) = (self.all().subscribe(), stop);
        let end_it = |end: &watch::Sender<bool>| {
            end.send_replace(true);
        };
        let (mut running, mut ends) = (FuturesUnordered::new(), BTreeMap::new());
        loop {
            let there = all.borrow_and_update().clone();
            for number in &there {
                // A daemon that is still ending is started again only after its end.
                ends.entry(*number).or_insert_with(|| {
                    let (end, ended) = watch::channel(false);
                    running.push(self.run_one(*number, stack, command.clone(), ended));
                    end
                });
            }
            let gone = ends.iter().filter(|(number, _)| !there.contains(number));
            gone.for_each(|(_, end)| end_it(end));
            tokio::select! {
                _ = all.changed() => {}
                Some(number) = running.next() => drop(ends.remove(&number)),
                // Cannot fail: the caller holds the sender.
                _ = stop.wait_for(|stop| *stop) => break,
            }
        }
        ends.values().for_each(end_it);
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
        let (carried, seen) = watch::channel(self.carried(&settings));
        let follow = async {
            loop {
                tokio::time::sleep(FOLLOW_POLL).await;
                // A draining process keeps the daemon's services as they are.
                if *command.borrow() == RunCommand::Serve {
                    let now = self.carried(&settings);
                    carried.send_if_modified(|before| {
                        let differs = *before != now;
                        if differs {
                            *before = now;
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
            () = daemon::run(&settings, seen, closings, on_report, stop) => {}
            () = follow => {}
        }
        self.note_guards(number, &[]);
        number
    }

    /// The services that a daemon shall carry now.
    fn carried(&self, settings: &DaemonSettings) -> Vec<Carried> {
        let mut services = self.registry.configured();
        // Services that go are carried until they are gone.
        for one in self.registry.all_configured() {
            if !services.iter().any(|other| other.name() == one.name()) {
                services.push(one);
            }
        }
        services.iter().map(|one| carried(settings, one)).collect()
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
        let externals = services.iter().filter_map(|one| Some((one, one.daemon_external(number)?)));
        match report {
            DaemonReport::Guards { guards } => self.note_guards(number, guards),
            DaemonReport::Down { reason } => {
                self.note_guards(number, &[]);
                externals.for_each(|(one, external)| {
                    let reason = Some((*reason).to_owned());
                    one.service.set_external_state(&external, ExternalState::Failed, reason);
                });
            }
            DaemonReport::NoDescriptor { name } => {
                for (one, external) in externals.filter(|(one, _)| one.name() == *name) {
                    one.service.set_external_points(&external, Vec::new(), None);
                }
            }
            DaemonReport::Descriptor { name, address, text } => {
                let reader = readers.entry((*name).to_owned()).or_default();
                let points = reader.read(address, text, stack);
                for (one, external) in externals.filter(|(one, _)| one.name() == *name) {
                    match &points {
                        Ok(ManagedPoints { points, congestion_control: offered }) => {
                            one.service.set_external_points(&external, points.clone(), *offered);
                        }
                        Err(ManagedError::NoDirectory) => {}
                        Err(error) => {
                            let reason = Some(error.to_string());
                            one.service.set_external_state(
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

/// A service as a daemon carries it.
fn carried(settings: &DaemonSettings, one: &ServiceShared) -> Carried {
    let (name, known) = (one.name(), &one.service.settings);
    let socket = Ctor::socket(&settings.directory, name);
    let port = |(first, last)| HiddenPort { first, last, socket: socket.clone() };
    let limits = one.plane.circuit_limits();
    let service = HiddenService {
        directory: settings.service_dir(name),
        ports: one.plane.virtual_ports().into_iter().map(port).collect(),
        intro_points: known.intro_points_per_instance,
        intro_dos: known.intro_dos.map(|dos| (dos.rate_per_second, dos.burst)),
        streams_max: limits.streams_max.map(|streams| (streams, limits.over == OverLimit::Close)),
    };
    Carried { name: name.to_owned(), master: one.onion.clone(), service }
}
