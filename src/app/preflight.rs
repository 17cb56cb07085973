//! The checks before a start: `run` makes them before it writes anything; `check` and `doctor` make
//! them to say what `run` would say. They start, write and keep open nothing, and connect to no
//! socket: a connection could start the service of a socket unit.
//!
//! In stages; each relies on those before it:
//!
//! ```text
//!   arti's tables, handlers -> state directory, its files -> keys, who can change it
//!     -> daemons' files -> who runs already? -> addresses: of links, of listeners
//! ```

use std::collections::HashMap;
use std::path::Path;

use super::desk;
use super::roster::revisions_file;
use super::single_onion::refusal;
use super::sizing::turbo_options;
use super::state_files::FileProblems;
use super::vault::{address_file, source};
use crate::base::state_dir::{StateDir, StateDirError};
use crate::config::{CircuitEngine, Config, Service};
use crate::onion::service::clients::ClientBook;
use crate::plane::config::{BackendAddress, PortConfig, PortTarget};
use crate::plane::front::Front;
use crate::plane::handler::Handlers;
use crate::plane::passed::PassedSockets;
use crate::runtime::link_stream::check_source;
use crate::tor::ArtiSettings;
use crate::vault::authorized_clients::AuthorizedClients;
use crate::vault::config::Unlock;
use crate::vault::unlock::{Found, KeySource, Unlocker, is_in_memory, opener};
use crate::vault::{KeyError, Protection, memory};

/// How long a problem lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasts {
    /// Until the operator changes something: `run` ends with 78.
    Always,
    /// For now: another start may succeed, and `run` ends with 1.
    ForNow,
    /// As long as the service runs, which it does already. For another `run`, as `Always`.
    Running,
}

/// What stands in the way of a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartProblem {
    /// What was looked at, in a word or two.
    pub what: &'static str,
    /// What is wrong, and what to do.
    pub text: String,
    /// For how long.
    pub lasts: Lasts,
}

/// What was found right.
pub(super) struct Ready {
    /// arti's configuration.
    pub(super) arti: ArtiSettings,
    /// The keys that are there, one for each service.
    pub(super) keys: Vec<Option<Found>>,
}

/// The process that runs beside a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Neighbour {
    /// None.
    Absent,
    /// The process that it takes over from.
    Predecessor,
}

/// Everything that would keep the binary from a start with this configuration and without passed
/// sockets.
pub fn problems(config: &Config) -> Vec<StartProblem> {
    let (handlers, sockets) = (Handlers::default(), PassedSockets::default());
    let (mut problems, _) =
        look(config, &handlers, &sockets, Neighbour::Absent, &Unlocker::closed());
    if problems.iter().any(|one| one.lasts == Lasts::Running) {
        // Their addresses are most likely taken by the running service.
        problems.retain(|one| ![LISTENER, DASHBOARD].contains(&one.what));
    }
    problems.extend(unlock_problem(config));
    problems
}

/// Why no other node could reach this one now, unless the service runs, as `found` says.
#[cfg_attr(not(feature = "cli"), expect(dead_code, reason = "for `check` and `doctor`"))]
pub(crate) fn cluster_warning(config: &Config, found: &[StartProblem]) -> Option<String> {
    let runs = found.iter().any(|one| one.lasts == Lasts::Running);
    (!runs).then(|| super::cluster::address_problem(&config.cluster)).flatten()
}

/// Why the file that `[vault] unlock` names cannot be used, where a key is sealed.
fn unlock_problem(config: &Config) -> Option<StartProblem> {
    let is_sealed = |source: &KeySource| {
        matches!(Unlocker::closed().load(source), Ok(Found::Sealed(_)))
            && !is_in_memory(source.path())
    };
    // A credential of systemd is there for the unit alone.
    let unlock = Some(&config.vault.unlock).filter(|it| !matches!(it, Unlock::Credential(_)))?;
    let sealed = config.services.iter().map(|one| source(config, one)).find(is_sealed)?;
    let text = opener(unlock, sealed.path()).err()?.to_string();
    Some(StartProblem { what: KEY, text, lasts: Lasts::Always })
}

/// What the problem of a key is called.
const KEY: &str = "key";
/// What the admin socket's problem is called.
const SOCKET: &str = "admin socket";
/// What a listener's problem is called.
const LISTENER: &str = "listener";
/// What the problem of the dashboard's address is called.
const DASHBOARD: &str = "dashboard";

/// See [`problems`]; also returns what a start needs, where there is no problem.
pub(super) fn look(
    config: &Config,
    handlers: &Handlers,
    sockets: &PassedSockets,
    neighbour: Neighbour,
    unlocker: &Unlocker,
) -> (Vec<StartProblem>, Option<Ready>) {
    let mut found = Problems::default();
    let arti = found.all("arti", check_arti(config));
    found.all("backend", check_handlers(config, handlers));
    found.all("hydra", check_standby(config));
    if config.vault.requires_memory && memory::protection() == Protection::Plain {
        let text = "[vault] memory = \"require\", and the kernel lets us lock no memory: raise \
                    the limit (LimitMEMLOCK= of the unit, `ulimit -l`), or write \"auto\"";
        found.add(KEY, text.to_owned(), Lasts::ForNow);
    }
    let checked = StateDir::check(&config.state_dir);
    let keys = match checked {
        Ok(()) => {
            if let Some(arti) = &arti {
                let changed = arti.check_state_dir(&config.state_dir);
                found.all("state_dir", changed.map_err(|error| vec![error.to_string()]));
            }
            found.all::<()>("state_dir", Err(FileProblems::find(config).refusals));
            existing_keys(config, unlocker).map_err(|errors| found.0.extend(errors)).ok()
        }
        Err(error) => {
            let full = matches!(error, StateDirError::Full { .. });
            let lasts = if full { Lasts::ForNow } else { Lasts::Always };
            found.add("state_dir", error.to_string(), lasts);
            None
        }
    };
    if let Some(text) = super::cluster::problem(&config.cluster) {
        found.add("cluster", text, Lasts::Always);
    }
    found.all::<()>("daemons", Err(super::daemons::check(config)));
    if neighbour == Neighbour::Absent
        && let Some((error, runs)) = desk::socket_problem(config)
    {
        let lasts = if runs { Lasts::Running } else { Lasts::Always };
        found.add(SOCKET, error, lasts);
    }
    if let Err(error) = check_sources(config) {
        found.add("guards", error, Lasts::ForNow);
    }
    let listens = config.listens.iter().filter(|_| neighbour == Neighbour::Absent);
    for error in listens.filter_map(|listen| Front::check(listen, sockets).err()) {
        found.add(LISTENER, error.to_string(), Lasts::ForNow);
    }
    if neighbour == Neighbour::Absent
        && let Some(error) = desk::dashboard_problem(config)
    {
        found.add(DASHBOARD, error, Lasts::ForNow);
    }
    let ready = arti.zip(keys).map(|(arti, keys)| Ready { arti, keys });
    (found.0, ready)
}

/// What is wrong so far.
#[derive(Default)]
struct Problems(Vec<StartProblem>);

impl Problems {
    /// One more.
    fn add(&mut self, what: &'static str, text: String, lasts: Lasts) {
        self.0.push(StartProblem { what, text, lasts });
    }

    /// Problems that last until the operator changes something, unless all is right.
    fn all<T>(&mut self, what: &'static str, checked: Result<T, Vec<String>>) -> Option<T> {
        let errors = match checked {
            Ok(right) => return Some(right),
            Err(errors) => errors,
        };
        errors.into_iter().for_each(|text| self.add(what, text, Lasts::Always));
        None
    }
}

/// The `[arti]` table; everything that is wrong with it, with its file.
fn check_arti(config: &Config) -> Result<ArtiSettings, Vec<String>> {
    let is_native = config.turbo.circuits == CircuitEngine::Native;
    let (is_single_onion, mut tables) = (config.single_onion().is_some(), config.arti.clone());
    if is_single_onion {
        // They hide guards, and so a location.
        tables.entry("vanguards").or_insert_with(|| toml::toml! { mode = "disabled" }.into());
    }
    let settings = ArtiSettings::check(&tables, &config.state_dir);
    let settings = settings.map(|settings| settings.with_single_onion(is_single_onion));
    settings.map(|settings| settings.with_native_circuits(is_native)).map_err(|errors| {
        let file: String = config.file.iter().map(|file| format!("{}: ", file.display())).collect();
        errors.iter().map(|error| format!("{file}{error}")).collect()
    })
}

/// Whether an instance is left to be named beside those that stand by, where the machine, the
/// command line or `rustbalance turbo` decides their number.
pub(super) fn check_standby(config: &Config) -> Result<(), Vec<String>> {
    let standby = config.hydra.standby;
    if standby == 0 {
        return Ok(());
    }
    // Only a choice of more counts: `turbo off` must not keep the next start from succeeding.
    let instances = turbo_options(config)
        .map_or(0, |turbo| turbo.configured.1.count().max(turbo.setting().count()));
    if standby < instances {
        return Ok(());
    }
    Err(vec![format!(
        "hydra.standby: {standby} of the {instances} instances of this machine would stand by: \
         none would serve; write a smaller number, or [turbo] instances = {}",
        standby + 1
    )])
}

/// Whether the addresses that links shall go out from are this machine's. They may come later, as
/// networks do at boot: then another start succeeds.
///
/// # Errors
/// A sentence that names the first that is not.
pub fn check_sources(config: &Config) -> Result<(), String> {
    for source in &config.turbo.source_addresses {
        check_source(*source).map_err(|error| {
            format!("turbo.source_addresses: links cannot go out from {source}: {error}")
        })?;
    }
    Ok(())
}

/// Whether every handler that the configuration names is there.
///
/// # Errors
/// One sentence for each that is not.
pub fn check_handlers(config: &Config, handlers: &Handlers) -> Result<(), Vec<String>> {
    let backends = |port: &PortConfig| match &port.target {
        PortTarget::Backends(backends) => backends.iter().map(|one| one.address.clone()).collect(),
        PortTarget::Hello => Vec::new(),
    };
    let missing: Vec<String> = config
        .services
        .iter()
        .flat_map(|service| service.ports.iter().flat_map(backends).map(move |one| (service, one)))
        .filter_map(|(service, backend)| match backend {
            BackendAddress::Handler(name) if !handlers.has(&name) => Some(format!(
                "service {:?}: there is no handler {name:?}; only a program that embeds \
                 RustBalance has handlers, so write an address",
                service.settings.name
            )),
            _ => None,
        })
        .collect();
    if missing.is_empty() { Ok(()) } else { Err(missing) }
}

/// The keys of the services that exist already, as `unlocker` reads them. A key that the
/// configuration names has to exist; any other is made at the first start. Nothing is written.
///
/// # Errors
/// Each key that cannot be used, that two services share, that is gone from a service which has had
/// one, or that C tor serves to authorized clients only.
pub fn existing_keys(
    config: &Config,
    unlocker: &Unlocker,
) -> Result<Vec<Option<Found>>, Vec<StartProblem>> {
    let mut errors = Vec::new();
    let mut keys = Vec::new();
    let mut owners = HashMap::new();
    for service in &config.services {
        let mut wrong = |lasts: Lasts, text: String| {
            let text = format!("service {:?}: {text}", service.settings.name);
            errors.push(StartProblem { what: KEY, text, lasts });
        };
        let source = source(config, service);
        if let Some(text) = private_service(config, service, source.path()) {
            wrong(Lasts::Always, text);
            continue;
        }
        super::clients::problems(config, service)
            .into_iter()
            .for_each(|it| wrong(Lasts::Always, it));
        match unlocker.load(&source) {
            Ok(found) => {
                if let Found::Keys(keys) = &found
                    && let onion = keys.onion_address().to_string()
                    && let Some(text) = refusal(&config.state_dir, &service.settings, &onion)
                {
                    errors.push(StartProblem { what: "single onion", text, lasts: Lasts::Always });
                    continue;
                }
                let own = match &found {
                    Found::Keys(keys) => Some(keys.onion_address()),
                    Found::Sealed(_) => None,
                };
                if let Some(other) = own.and_then(|own| owners.insert(own, &service.settings.name))
                {
                    let text = format!(
                        "its key is the one of service {other:?}; give each service a key of its \
                         own"
                    );
                    wrong(Lasts::Always, text);
                }
                if service.settings.remotes.iter().any(|remote| Some(remote.address) == own) {
                    let text = "a [[service.remote]] has the address of the service itself; name \
                                the instance's own, from the file `hostname` of its \
                                HiddenServiceDir";
                    wrong(Lasts::Always, text.to_owned());
                }
                keys.push(Some(found));
            }
            Err(KeyError::Missing { .. }) if service.key_path.is_none() => {
                match lost_key(config, service) {
                    Some(text) => wrong(Lasts::Always, text),
                    None => keys.push(None),
                }
            }
            Err(error) if error.is_locked() => wrong(Lasts::ForNow, error.to_string()),
            Err(error) => wrong(Lasts::Always, error.to_string()),
        }
    }
    if errors.is_empty() { Ok(keys) } else { Err(errors) }
}

/// Why a service would become public without its operator's word, if it would.
fn private_service(config: &Config, service: &Service, key: &Path) -> Option<String> {
    if service.is_declared_public || service.settings.clients_directory.is_some() {
        return None;
    }
    if ClientBook::path(&config.state_dir, &service.settings.name).exists() {
        let text = "it had authorized clients, and RustBalance would serve everybody who knows the \
                    address: in [service.clients], write `directory` again, or `public = true`";
        return Some(text.to_owned());
    }
    let clients = AuthorizedClients::beside(key)?;
    Some(format!(
        "{clients}, and RustBalance would serve everybody who knows the address: in \
         [service.clients], name authorized_clients as `directory`, or write `public = true`"
    ))
}

/// Why no key is made for a service without one, if the state directory shows that it had an
/// address.
fn lost_key(config: &Config, service: &Service) -> Option<String> {
    // No key is made for it: another node gives the one that it had.
    if service.has_clusters_key {
        return None;
    }
    let granted = config.clusters_credentials_file(service);
    if granted.exists() {
        return Some(format!(
            "it has no key, but credentials that came from a cluster, and a new key would be \
             another address: write credentials = {granted:?}, or remove that file"
        ));
    }
    let (state_dir, name) = (&config.state_dir, &service.settings.name);
    let traces = [revisions_file(state_dir, name), address_file(state_dir, name)];
    let trace = traces.iter().find(|trace| trace.exists())?;
    Some(format!(
        "its key file {key} is gone, and {trace} shows that it has had an address; put the key \
         back, or name its file with `key`; or make a new key, which is a new onion address: \
         `rustbalance key new {key}`",
        key = config.key_file(service).display(),
        trace = trace.display()
    ))
}
