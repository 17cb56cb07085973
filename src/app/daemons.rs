//! Managed C tor daemons: here their processes (`ctor`), their points (`onion`) and their streams
//! (`plane`) meet.
//!
//! ```text
//!   roster --which services--> torrc --> tor 1..N --control port--> descriptors --> guests of each
//!                                         |                                         service
//!                                         '--unix socket, PROXY line--> listener --> data cores
//! ```
//!
//! Runs on the control core, for as long as the process holds its state directory. The points of a
//! daemon that ended leave the list at once, and the publisher publishes without them.

mod told;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

use self::told::KnownDaemons;
use super::order::Order;
use super::roster::{Roster, ServiceShared, daemon_config};
use crate::admin::status::DaemonStatus;
use crate::base::bounded_file::read_text;
use crate::config::{Config, Ctor};
use crate::ctor::{self, Carried, DaemonReport, DaemonSettings, HiddenPort, HiddenService, daemon};
use crate::limits;
use crate::limits::CONFIG_FILE_BYTES_MAX;
use crate::onion::status::GuestState;
use crate::onion::{Guest, ManagedError, ManagedPoints, ManagedReader};
use crate::plane::config::{BackendAddress, ListenConfig, OverLimit};
use crate::plane::front::CloseCircuit;
use crate::runtime::pinning::{self, Plan};
use crate::tor::TorStack;

/// How often the control core looks for changes of the services, for the daemons.
const FOLLOW_LOOK: Duration = Duration::from_secs(1);

/// What daemons are started with; none by default.
#[derive(Clone, Debug, Default)]
pub struct DaemonOptions {
    /// How many.
    pub instances: u16,
    /// The CPUs on which they run, from the first one's on, and in turn; empty: on any.
    pub cpus: Vec<usize>,
    /// tor.
    pub binary: PathBuf,
    /// Lines for every torrc.
    pub extra: String,
}

impl DaemonOptions {
    /// What a configuration says, beside the threads of `plan`.
    ///
    /// # Errors
    /// What is not there, one sentence each.
    pub fn of(config: &Config, plan: &Plan) -> Result<DaemonOptions, Vec<String>> {
        let (binary, extra) = files(config)?;
        let most = usize::from(limits::CTOR_INSTANCES_MAX);
        let cpus = pinning::cpus_beside(plan, pinning::available_topology().order(), most);
        Ok(DaemonOptions { instances: config.ctor.instances, cpus, binary, extra })
    }
}

/// What is wrong with the files that a configuration's daemons need; nothing without daemons.
pub fn check(config: &Config) -> Vec<String> {
    files(config).err().unwrap_or_default()
}

/// tor, and the operator's lines.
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

/// Make the daemons' directories, in which listeners are.
///
/// # Errors
/// What the system says, of which directory.
pub(super) fn make_directories(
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
pub(super) struct Daemons {
    /// What they are started with.
    options: DaemonOptions,
    /// Where state lies.
    state_dir: PathBuf,
    /// What is known of them, and the way to them.
    told: KnownDaemons,
    /// The services that they carry.
    roster: Arc<Roster>,
    /// How many there shall be.
    wanted: watch::Sender<u16>,
}

impl Daemons {
    /// None of them runs yet.
    pub(super) fn new(options: DaemonOptions, state_dir: &Path, roster: &Arc<Roster>) -> Daemons {
        let wanted = watch::channel(options.instances).0;
        let (state_dir, roster) = (state_dir.to_owned(), Arc::clone(roster));
        Daemons { options, state_dir, told: KnownDaemons::default(), roster, wanted }
    }

    /// Have so many from now on. Where none was configured at the start, tor's path is not known.
    ///
    /// Returns whether that is possible.
    pub(super) fn want(&self, count: u16) -> bool {
        let can = count == 0 || self.options.instances > 0;
        if can {
            self.wanted.send_if_modified(|wanted| std::mem::replace(wanted, count) != count);
        }
        can
    }

    /// How many there shall be.
    pub(super) fn wanted(&self) -> watch::Receiver<u16> {
        self.wanted.subscribe()
    }

    /// Those that are there.
    pub(super) fn all(&self) -> &watch::Sender<BTreeSet<u16>> {
        &self.roster.common().daemons
    }

    /// The numbers of those that are there.
    pub(super) fn numbers(&self) -> BTreeSet<u16> {
        self.all().borrow().clone()
    }

    /// The daemon to which the listener at this address belongs.
    pub(super) fn number_of(&self, address: &BackendAddress) -> Option<u16> {
        let BackendAddress::Unix(path) = address else { return None };
        let numbers = 1..=limits::CTOR_INSTANCES_MAX;
        numbers.into_iter().find(|number| path.parent() == Some(&*self.directory(*number)))
    }

    /// The directory of daemon `number`.
    fn directory(&self, number: u16) -> PathBuf {
        Ctor::daemon_dir(&self.state_dir, number)
    }

    /// The listeners for daemons: one for each of them and service.
    pub(super) fn listens(&self) -> Vec<ListenConfig> {
        let mut names: Vec<String> = Vec::new();
        for one in self.roster.all() {
            if !names.iter().any(|name| name == one.name()) {
                names.push(one.name().to_owned());
            }
        }
        let listen = |number: u16, name: &String| ListenConfig {
            address: BackendAddress::Unix(Ctor::socket(&self.directory(number), name)),
            service: name.clone(),
            // tor's line says it.
            virtual_port: None,
            proxy_protocol: true,
            backlog: limits::LISTEN_BACKLOG_DEFAULT,
        };
        let daemons = self.numbers().into_iter();
        daemons.flat_map(|number| names.iter().map(move |name| listen(number, name))).collect()
    }

    /// Has circuits of the daemon closed that leads to the listener at this address.
    pub(super) fn closer(&self, address: &BackendAddress) -> Option<Arc<CloseCircuit>> {
        Some(self.told.closer(self.number_of(address)?))
    }

    /// The listener of the daemon that is this guest of a service.
    pub(super) fn listener_of(
        &self,
        service: &ServiceShared,
        guest: &Guest,
    ) -> Option<BackendAddress> {
        let is = |number: &u16| guest.config == daemon_config(*number);
        let number = self.numbers().into_iter().find(is)?;
        Some(BackendAddress::Unix(Ctor::socket(&self.directory(number), service.name())))
    }

    /// The daemons' links to guards.
    pub(super) fn status(&self) -> Vec<DaemonStatus> {
        let daemon = |number| {
            let (name, guards) = (daemon_config(number).label, self.told.guards(number));
            DaemonStatus { name, guards }
        };
        self.numbers().into_iter().map(daemon).collect()
    }

    /// Run the daemons until `stop` says so, and come back when all have ended; without daemons,
    /// then as well. They begin once the state directory is ours, as `owner` says.
    pub(super) async fn run(
        &self,
        stack: &TorStack,
        mut owner: watch::Receiver<bool>,
        order: watch::Receiver<Order>,
        stop: watch::Receiver<bool>,
    ) {
        if !*owner.borrow() {
            for number in self.numbers() {
                self.hear(number, &DaemonReport::WITH_PREDECESSOR, &mut HashMap::new(), stack);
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
                // One that ends is started again when it has ended.
                ends.entry(*number).or_insert_with(|| {
                    let (end, ended) = watch::channel(false);
                    running.push(self.run_one(*number, stack, order.clone(), ended));
                    end
                });
            }
            let gone = ends.iter().filter(|(number, _)| !there.contains(number));
            gone.for_each(|(_, end)| end_it(end));
            tokio::select! {
                _ = all.changed() => {}
                Some(number) = running.next() => drop(ends.remove(&number)),
                // The sender is ours.
                _ = stop.wait_for(|stop| *stop) => break,
            }
        }
        ends.values().for_each(end_it);
        while running.next().await.is_some() {}
    }

    /// Run one of them; returns its number.
    async fn run_one(
        &self,
        number: u16,
        stack: &TorStack,
        order: watch::Receiver<Order>,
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
                tokio::time::sleep(FOLLOW_LOOK).await;
                // When the process ends, clients are served on with what there is.
                if *order.borrow() == Order::Serve {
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
        let closings = self.told.closings(number);
        let mut readers = HashMap::new();
        let hear =
            |heard: DaemonReport<'_>| self.hear(settings.number, &heard, &mut readers, stack);
        let stop = async {
            let _ = stop.wait_for(|stop| *stop).await;
        };
        tokio::select! {
            () = daemon::run(&settings, seen, closings, hear, stop) => {}
            () = follow => {}
        }
        self.note_guards(number, &[]);
        number
    }

    /// The services that a daemon shall carry now.
    fn carried(&self, settings: &DaemonSettings) -> Vec<Carried> {
        let mut services = self.roster.served();
        // Services that go are carried until they are gone.
        for one in self.roster.all() {
            if !services.iter().any(|other| other.name() == one.name()) {
                services.push(one);
            }
        }
        services.iter().map(|one| carried(settings, one)).collect()
    }

    /// A daemon has links to these guards. Says so once, when it meets another daemon at one.
    fn note_guards(&self, number: u16, guards: &[String]) {
        if let Some(shared) = self.told.note_guards(number, guards) {
            tracing::warn!(
                "{shared} guards have links from more than one C tor daemon: each sees several \
                 connections from this address, and may refuse their circuits"
            );
        }
    }

    /// Do what follows from what is heard of a daemon.
    fn hear(
        &self,
        number: u16,
        heard: &DaemonReport<'_>,
        readers: &mut HashMap<String, ManagedReader>,
        stack: &TorStack,
    ) {
        let services = self.roster.all();
        let guests = services.iter().filter_map(|one| Some((one, one.daemon_guest(number)?)));
        match heard {
            DaemonReport::Guards { guards } => self.note_guards(number, guards),
            DaemonReport::Down { reason } => {
                self.note_guards(number, &[]);
                guests.for_each(|(one, guest)| {
                    let reason = Some((*reason).to_owned());
                    one.service.set_guest_state(&guest, GuestState::Failed, reason);
                });
            }
            DaemonReport::NoDescriptor { name } => {
                for (one, guest) in guests.filter(|(one, _)| one.name() == *name) {
                    one.service.set_guest_points(&guest, Vec::new(), None);
                }
            }
            DaemonReport::Descriptor { name, address, text } => {
                let reader = readers.entry((*name).to_owned()).or_default();
                let points = reader.read(address, text, stack);
                for (one, guest) in guests.filter(|(one, _)| one.name() == *name) {
                    match &points {
                        Ok(ManagedPoints { points, congestion_control: offered }) => {
                            one.service.set_guest_points(&guest, points.clone(), *offered);
                        }
                        Err(ManagedError::NoDirectory) => {}
                        Err(error) => {
                            let reason = Some(error.to_string());
                            one.service.set_guest_state(&guest, GuestState::Failed, reason);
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
