//! The checks before a start: `run` makes them before it writes anything; `check` and `doctor` make
//! them to say what `run` would say. They start, write and keep open nothing, and connect to no
//! socket: a connection could start the service of a socket unit.
//!
//! In stages; each relies on those before it:
//!
//! ```text
//!   arti's tables, handlers -> state directory, its files -> keys, who can change it
//!     -> daemons' files -> a running process -> addresses: of links, of listeners
//! ```

use std::collections::HashMap;
use std::path::Path;

use rustbalance_components::keys::vault::{address_file, source};
use rustbalance_components::registry::revisions_file;
use rustbalance_components::single_onion::refusal;
use rustbalance_components::{clients, cluster, daemons};
use rustbalance_config::{CircuitEngine, Config, FullConfig, Service};
use rustbalance_host::sizing::turbo_options;
use rustbalance_onion::service::clients::ClientBook;
use rustbalance_proxy::handler::Handlers;
use rustbalance_proxy::listener::ClientListener;
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_runtime::link_stream::check_source;
use rustbalance_tor::ArtiSettings;
use rustbalance_types::state_dir::{StateDir, StateDirError};
use rustbalance_vault::authorized_clients::AuthorizedClients;
use rustbalance_vault::config::Unlock;
use rustbalance_vault::unlock::{Found, KeySource, Unlocker, is_in_memory, opener};
use rustbalance_vault::{KeyError, Protection, memory};

use crate::handlers::missing_handlers;
use crate::state_files::FileProblems;
use crate::{admin_handler, control_socket};

/// How long a problem lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasts {
    /// Until the operator changes something: `run` ends with 78.
    Always,
    /// Transient: another start may succeed, and `run` ends with 1.
    ForNow,
    /// While the service, which already runs, keeps running. A second `run` ends as for `Always`.
    Running,
}

/// What stands in the way of a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartProblem {
    /// What was checked, in a word or two.
    pub what: &'static str,
    /// What is wrong, and what to do.
    pub text: String,
    /// For how long.
    pub lasts: Lasts,
}

/// What the checks have read, for the start to use.
pub(crate) struct Ready {
    pub(crate) arti: ArtiSettings,
    /// The keys that are there, one for each service.
    pub(crate) keys: Vec<Option<Found>>,
}

/// Whether a start has an old process beside it, as in an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Neighbour {
    /// None.
    Absent,
    Predecessor,
}

/// As [`problems`], without those of the control port, whose keys a `Config` cannot carry.
pub fn problems_without_control_port(config: &Config) -> Vec<StartProblem> {
    let (handlers, sockets) = (Handlers::default(), PassedSockets::default());
    let (mut problems, _) =
        check(&config.clone().into(), &handlers, &sockets, Neighbour::Absent, &Unlocker::closed());
    if problems.iter().any(|one| one.lasts == Lasts::Running) {
        // Their addresses are most likely taken by the running service.
        problems.retain(|one| ![LISTENER, DASHBOARD].contains(&one.what));
    }
    problems.extend(unlock_problem(config));
    problems
}

/// Everything that would keep the binary from a start with this configuration and without passed
/// sockets.
pub fn problems(config: &FullConfig) -> Vec<StartProblem> {
    let mut found = problems_without_control_port(config);
    let runs = found.iter().any(|problem| problem.lasts == Lasts::Running);
    let neighbour = if runs { Neighbour::Predecessor } else { Neighbour::Absent };
    found.extend(control_problem(config, neighbour));
    found
}

/// Why the control port cannot be opened.
pub(crate) fn control_problem(config: &FullConfig, neighbour: Neighbour) -> Option<StartProblem> {
    let error = control_socket::check(config, neighbour == Neighbour::Predecessor).err()?;
    Some(StartProblem { what: "control port", text: error.to_string(), lasts: Lasts::ForNow })
}

/// Why other nodes could not reach this one now. `None` if `found` shows that the service runs.
pub fn cluster_warning(config: &Config, found: &[StartProblem]) -> Option<String> {
    let runs = found.iter().any(|one| one.lasts == Lasts::Running);
    (!runs).then(|| cluster::address_problem(&config.cluster)).flatten()
}

/// Why the file that `[vault] unlock` names cannot be used, where a key is sealed.
fn unlock_problem(config: &Config) -> Option<StartProblem> {
    let is_sealed = |source: &KeySource| {
        matches!(Unlocker::closed().load(source), Ok(Found::Sealed(_)))
            && !is_in_memory(source.path())
    };
    // A systemd credential is readable only inside the unit.
    let unlock = Some(&config.vault.unlock).filter(|it| !matches!(it, Unlock::Credential(_)))?;
    let sealed = config.services.iter().map(|one| source(config, one)).find(is_sealed)?;
    let text = opener(unlock, sealed.path()).err()?.to_string();
    Some(StartProblem { what: KEY, text, lasts: Lasts::Always })
}

/// Values of [`StartProblem::what`].
const KEY: &str = "key";
const SOCKET: &str = "admin socket";
const LISTENER: &str = "listener";
const DASHBOARD: &str = "dashboard";

/// Make all checks. Returns the problems, and what the checks have read.
pub(crate) fn check(
    config: &FullConfig,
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
        let text = "[vault] memory = \"require\", but this process cannot lock memory: raise \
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
    if let Some(text) = cluster::problem(&config.cluster) {
        found.add("cluster", text, Lasts::Always);
    }
    found.all::<()>("daemons", Err(daemons::check(config)));
    if neighbour == Neighbour::Absent
        && let Some((error, runs)) = admin_handler::socket_problem(config)
    {
        let lasts = if runs { Lasts::Running } else { Lasts::Always };
        found.add(SOCKET, error, lasts);
    }
    if let Err(error) = check_sources(config) {
        found.add("guards", error, Lasts::ForNow);
    }
    let listens = config.listens.iter().filter(|_| neighbour == Neighbour::Absent);
    for error in listens.filter_map(|listen| ClientListener::check(listen, sockets).err()) {
        found.add(LISTENER, error.to_string(), Lasts::ForNow);
    }
    if neighbour == Neighbour::Absent
        && let Some(error) = admin_handler::dashboard_problem(config)
    {
        found.add(DASHBOARD, error, Lasts::ForNow);
    }
    let ready = arti.zip(keys).map(|(arti, keys)| Ready { arti, keys });
    (found.0, ready)
}

#[derive(Default)]
struct Problems(Vec<StartProblem>);

impl Problems {
    fn add(&mut self, what: &'static str, text: String, lasts: Lasts) {
        self.0.push(StartProblem { what, text, lasts });
    }

    /// Add each error as a lasting problem; returns the value if there is none.
    fn all<T>(&mut self, what: &'static str, checked: Result<T, Vec<String>>) -> Option<T> {
        let errors = match checked {
            Ok(value) => return Some(value),
            Err(errors) => errors,
        };
        errors.into_iter().for_each(|text| self.add(what, text, Lasts::Always));
        None
    }
}

/// The `[arti]` table; everything that is wrong with it, with its file.
fn check_arti(config: &FullConfig) -> Result<ArtiSettings, Vec<String>> {
    let is_native = config.turbo.circuits == CircuitEngine::Native;
    let (is_single_onion, mut tables) = (config.single_onion().is_some(), config.arti.clone());
    if is_single_onion {
        // Vanguards hide a location, which a single onion service does not keep secret.
        tables.entry("vanguards").or_insert_with(|| toml::toml! { mode = "disabled" }.into());
    }
    let settings = ArtiSettings::check(&tables, &config.state_dir);
    let settings = settings.map(|settings| settings.with_single_onion(is_single_onion));
    settings.map(|settings| settings.with_native_circuits(is_native)).map_err(|errors| {
        let file: String = config.file.iter().map(|file| format!("{}: ", file.display())).collect();
        errors.iter().map(|error| format!("{file}{error}")).collect()
    })
}

/// Check that an instance is left to publish besides the standbys, where the machine, the command
/// line or `rustbalance turbo` decides the number of instances.
pub(crate) fn check_standby(config: &Config) -> Result<(), Vec<String>> {
    let standby = config.hydra.standby;
    if standby == 0 {
        return Ok(());
    }
    // Only a larger choice counts: `turbo off` must not make the next start fail.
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

/// Check that the links' source addresses belong to this machine. At boot they may appear later,
/// and another start then succeeds.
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
    let services = config.services.iter();
    let missing: Vec<_> =
        services.flat_map(|service| missing_handlers(service, handlers)).collect();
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
        clients::problems(config, service).into_iter().for_each(|it| wrong(Lasts::Always, it));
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

/// The refusal for a private service that would become public without the operator's consent.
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

/// The refusal to make a new key for a service that, by the state directory, once had an address.
fn lost_key(config: &Config, service: &Service) -> Option<String> {
    // No key is made for this service: another node sends the one that it had.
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
