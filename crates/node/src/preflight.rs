//! Checks whether a start with a given configuration can succeed. `rustbalance run` makes these
//! checks before it writes anything. The subcommands `check` and `doctor` make them to report the
//! same problems.
//!
//! The checks start nothing, write nothing and keep nothing open. They connect to no listener
//! either, since a connection could activate a systemd socket unit.
//!
//! The checks run in stages, and each stage relies on the earlier stages:
//!
//! 1. the `[arti]` tables, OpenSSL, and the handlers (backends inside an embedding program)
//! 2. the state directory, its permissions and its files
//! 3. the services' keys, and the records of their addresses
//! 4. the files of the C tor daemons
//! 5. whether another process already runs the service
//! 6. the source addresses of links to relays, and the addresses of `[[listen]]` sockets

#[cfg(feature = "admin")]
pub(crate) mod admin_sockets;
#[cfg(not(feature = "admin"))]
#[path = "preflight/no_admin_sockets.rs"]
pub(crate) mod admin_sockets;
pub(crate) mod compare;
pub(crate) mod keys;
mod network;
pub mod state_files;

use std::io;
use std::path::Path;

use crate::keys::vault::source;
use crate::{cluster, daemons};
use rustbalance_config::{CircuitEngine, FullConfig, password_problems, trust_group, workload};
use rustbalance_host::sizing::turbo_options;
use rustbalance_link::stream::check_source;
use rustbalance_proxy::handler::Handlers;
use rustbalance_proxy::listener::ClientListener;
use rustbalance_proxy::passed::{PassedSocket, PassedSockets};
use rustbalance_tor::{ArtiSettings, NativeCircuits, stored_files};
use rustbalance_types::state_dir::StateDir;
use rustbalance_vault::config::Unlock;
use rustbalance_vault::unlock::{Found, KeySource, Unlocker, is_in_memory, opener};
use rustbalance_vault::{Protection, memory};

pub use self::keys::existing_keys;
use self::keys::{CheckedKeys, MayWithhold, check_keys};
pub use self::network::{address_warnings, missing_protocols, proxy_result, route_warning};
use crate::control_socket;
use crate::error::{Cause, Error, ErrorKind};
use crate::preflight::state_files::{FileProblems, is_disk_full};
use crate::services::handlers::missing_handlers;

/// How long a problem lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasts {
    /// The problem lasts until the operator changes something. `run` exits with status 78.
    Always,
    /// The problem is transient, so another start may succeed. `run` exits with status 1.
    ForNow,
    /// Another process already runs the service, and the problem lasts until that process ends. A
    /// second `run` exits with status 78.
    Running,
}

/// A problem that prevents a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartProblem {
    /// The subject of the check, in a word or two.
    pub what: &'static str,
    /// A description of the problem and of its remedy.
    pub text: String,
    /// How long the problem lasts.
    pub lasts: Lasts,
}

/// The settings and keys that the checks have read, for the start to use.
pub(crate) struct CheckedInputs {
    pub(crate) arti: ArtiSettings,
    pub(crate) keys: CheckedKeys,
}

/// The start that the checks are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartKind {
    /// No other process is expected.
    Normal,
    /// An old process runs, and may hold the addresses.
    Upgrade,
    /// No start follows. The process that starts later may have other capabilities and limits than
    /// this one, and sockets from systemd.
    Trial,
}

impl StartKind {
    /// Returns how long a missing permission or resource lasts. In a trial it counts as transient,
    /// because the supervisor may grant it to the real process.
    fn lack_lasts(self) -> Lasts {
        if self == StartKind::Trial { Lasts::ForNow } else { Lasts::Always }
    }
}

/// Returns every problem that would prevent the binary from starting with this configuration.
/// Assumes that the binary is not passed any bound sockets, as by systemd.
pub fn problems(config: &FullConfig) -> Vec<StartProblem> {
    let handlers = Handlers::default();
    let sockets = PassedSockets::default();
    let (found, _) =
        find_problems(config, &handlers, &sockets, StartKind::Trial, &Unlocker::closed());
    let mut problems: Vec<_> = found.0.into_iter().map(|(problem, _)| problem).collect();
    let is_running = problems.iter().any(|problem| problem.lasts == Lasts::Running);
    if is_running {
        // The running process most likely holds the listeners' and the dashboard's addresses, so do
        // not report these addresses as separate problems.
        problems.retain(|problem| ![LISTENER, DASHBOARD].contains(&problem.what));
    }
    problems.extend(unlock_problem(config));
    let error = control_socket::check(config, is_running).err();
    problems.extend(error.map(|error| address_problem(CONTROL_PORT, &error, StartKind::Trial)));
    problems
}

/// Returns the problem of an address that cannot be listened at. The system's error is the source
/// of `error`; an error without one is a mistake in the configuration.
fn address_problem(
    what: &'static str,
    error: &dyn std::error::Error,
    start_kind: StartKind,
) -> StartProblem {
    use io::ErrorKind::{
        InvalidInput, NotADirectory, Other, PermissionDenied, ReadOnlyFilesystem, Unsupported,
    };
    let source = error.source().and_then(|source| source.downcast_ref::<io::Error>());
    let lasts = match source.map(io::Error::kind) {
        Some(PermissionDenied | ReadOnlyFilesystem) => start_kind.lack_lasts(),
        None | Some(InvalidInput | NotADirectory | Other | Unsupported) => Lasts::Always,
        // An address may become free, and another unit may make a directory.
        Some(_) => Lasts::ForNow,
    };
    StartProblem { what, text: error.to_string(), lasts }
}

/// Returns a warning if the other nodes of the cluster could not reach this node now. Skips the
/// check if `problems`, the result of the other checks, shows that the service already runs.
pub fn cluster_warning(config: &FullConfig, problems: &[StartProblem]) -> Option<String> {
    let is_running = problems.iter().any(|problem| problem.lasts == Lasts::Running);
    (!is_running).then(|| cluster::address_problem(&config.cluster)).flatten()
}

/// Returns a warning if `[admin] metrics_token_file` cannot be used. The process starts anyway.
#[cfg(feature = "admin")]
pub fn metrics_token_warning(config: &FullConfig) -> Option<String> {
    admin_sockets::load_metrics_token(config.admin.metrics_token_file.as_ref()?).err()
}

/// Check the file that `[vault] unlock` names for decrypting sealed (encrypted) key files. Returns
/// a problem only if that file is unusable and a service's key needs it.
fn unlock_problem(config: &FullConfig) -> Option<StartProblem> {
    // A closed `Unlocker` decrypts nothing, so it reports every sealed file as `Found::Sealed`.
    // `is_in_memory` marks a placeholder file for credentials that a node keeps in memory only.
    let is_sealed = |source: &KeySource| {
        matches!(Unlocker::closed().load(source), Ok(Found::Sealed(_)))
            && !is_in_memory(source.path())
    };
    // A systemd credential is readable only inside the unit.
    let unlock =
        Some(&config.vault.unlock).filter(|unlock| !matches!(unlock, Unlock::Credential(_)))?;
    let sealed = config.services.iter().map(|service| source(config, service)).find(is_sealed)?;
    let text = opener(unlock, sealed.path()).err()?.to_string();
    Some(StartProblem { what: KEY, text, lasts: Lasts::Always })
}

/// Values of [`StartProblem::what`].
const KEY: &str = "key";
const SOCKET: &str = "admin socket";
const LISTENER: &str = "listener";
const DASHBOARD: &str = "dashboard";
const CONTROL_PORT: &str = "control port";
const STATE_DIR: &str = "state_dir";
const GUARDS: &str = "guards";

/// Check a start that is about to happen. Returns the settings and keys that were read.
pub(crate) fn check(
    config: &FullConfig,
    handlers: &Handlers,
    sockets: &PassedSockets,
    start_kind: StartKind,
    unlocker: &Unlocker,
) -> Result<CheckedInputs, Error> {
    let (mut problems, inputs) = find_problems(config, handlers, sockets, start_kind, unlocker);
    if let Err(error) = control_socket::check(config, start_kind == StartKind::Upgrade) {
        problems.add_address(CONTROL_PORT, error.into(), start_kind);
    }
    match inputs {
        Some(inputs) if problems.0.is_empty() => Ok(inputs),
        _ => Err(problems.into_error()),
    }
}

/// Make the checks that the module's documentation lists. Returns the problems, and the settings
/// and keys that were read.
fn find_problems(
    config: &FullConfig,
    handlers: &Handlers,
    sockets: &PassedSockets,
    start_kind: StartKind,
    unlocker: &Unlocker,
) -> (Problems, Option<CheckedInputs>) {
    trust_group(config);
    let mut problems = Problems::default();
    let arti = problems.add_all("arti", check_arti(config, start_kind));
    problems.add_permanent("arti", password_problems(config));
    problems.add_permanent("openssl", tls_problem());
    problems.add_all("backend", check_handlers(config, handlers));
    problems.add_all("hydra", check_standby(config));
    if config.vault.requires_memory && memory::protection() == Protection::Plain {
        let text = "[vault] memory = \"require\", but this process cannot lock memory: raise \
                    the limit (LimitMEMLOCK= of the unit, `ulimit -l`), or write \"auto\"";
        problems.add(KEY, text.to_owned(), start_kind.lack_lasts());
    }
    let keys = match StateDir::check(&config.state_dir) {
        Ok(()) => {
            if let Some(arti) = &arti {
                problems.add_all(STATE_DIR, check_arti_files(arti, &config.state_dir));
            }
            problems.add_permanent(STATE_DIR, FileProblems::find(config).refusals);
            let add = |found: Vec<StartProblem>| {
                problems.0.extend(found.into_iter().map(|problem| (problem, None)));
            };
            check_start_keys(config, unlocker, start_kind).map_err(add).ok()
        }
        Err(error) => {
            let lasts = if is_disk_full(&error) { Lasts::ForNow } else { Lasts::Always };
            let problem = StartProblem { what: STATE_DIR, text: error.to_string(), lasts };
            problems.0.push((problem, Some(error.into())));
            None
        }
    };
    problems.add_permanent("cluster", cluster::problem(&config.cluster));
    problems.add_permanent("daemons", daemons::check(config));
    // In an upgrade, the old process has the admin socket and the other addresses.
    let needs_free_addresses = start_kind != StartKind::Upgrade;
    if needs_free_addresses {
        if let Some(text) = admin_sockets::running_process_problem(config) {
            problems.add(SOCKET, text, Lasts::Running);
        } else if let Err(text) = admin_sockets::check_socket(config) {
            problems.add(SOCKET, text, Lasts::Always);
        }
    }
    if let Err(error) = check_sources(config) {
        problems.add(GUARDS, error, Lasts::ForNow);
    }
    if needs_free_addresses {
        for listen in &config.listens {
            if let Err(error) = ClientListener::check(listen, sockets) {
                problems.add_address(LISTENER, error.into(), start_kind);
            }
        }
        if let Some(error) = admin_sockets::dashboard_problem(config) {
            problems.add_address(DASHBOARD, error, start_kind);
        }
    }
    let inputs = arti.zip(keys).map(|(arti, keys)| CheckedInputs { arti, keys });
    (problems, inputs)
}

/// Checks the keys, beside those of the process that an upgrade or a trial may find.
fn check_start_keys(
    config: &FullConfig,
    unlocker: &Unlocker,
    start_kind: StartKind,
) -> Result<CheckedKeys, Vec<StartProblem>> {
    let is_normal = start_kind == StartKind::Normal;
    let running = if is_normal { None } else { admin_sockets::running_services(config) };
    let may_withhold = match (start_kind, &running) {
        (StartKind::Trial, running) => MayWithhold::None(running.as_ref()),
        (_, Some(running)) => MayWithhold::AsBefore(running),
        (_, None) => MayWithhold::AllButOne,
    };
    check_keys(config, unlocker, may_withhold)
}

/// Collects the problems that the checks find, each with the error that it was made from, if any.
#[derive(Default)]
struct Problems(Vec<(StartProblem, Option<Cause>)>);

impl Problems {
    fn add(&mut self, what: &'static str, text: String, lasts: Lasts) {
        self.0.push((StartProblem { what, text, lasts }, None));
    }

    /// Add the problem of an address that cannot be listened at.
    fn add_address(&mut self, what: &'static str, error: Cause, start_kind: StartKind) {
        self.0.push((address_problem(what, &*error, start_kind), Some(error)));
    }

    /// Add each error of `checked` as a problem with [`Lasts::Always`]. Returns the value if
    /// `checked` is `Ok`.
    fn add_all<T>(&mut self, what: &'static str, checked: Result<T, Vec<String>>) -> Option<T> {
        checked.map_err(|errors| self.add_permanent(what, errors)).ok()
    }

    fn add_permanent(&mut self, what: &'static str, texts: impl IntoIterator<Item = String>) {
        texts.into_iter().for_each(|text| self.add(what, text, Lasts::Always));
    }

    /// Returns the error for a refused start: the permanent problems if there are any, otherwise
    /// the transient problems.
    fn into_error(mut self) -> Error {
        let is_transient = self.0.iter().all(|(problem, _)| problem.lasts == Lasts::ForNow);
        self.0.retain(|(problem, _)| is_transient || problem.lasts != Lasts::ForNow);
        let texts = self.0.iter().map(|(problem, _)| problem.text.clone()).collect();
        let error = match self.0.into_iter().next() {
            Some((first, cause)) => Error::new(error_kind(&first), texts).with_cause(cause),
            None => Error::config(texts),
        };
        if is_transient { error.transient() } else { error }
    }
}

fn error_kind(problem: &StartProblem) -> ErrorKind {
    match problem.what {
        _ if problem.lasts == Lasts::Running => ErrorKind::AlreadyRunning,
        KEY => ErrorKind::Key,
        STATE_DIR => ErrorKind::StateDir,
        SOCKET | LISTENER | DASHBOARD | CONTROL_PORT | GUARDS => ErrorKind::Address,
        _ => ErrorKind::Config,
    }
}

/// Returns an error message if no link to a relay could be opened with the system's OpenSSL.
fn tls_problem() -> Option<String> {
    let error = rustbalance_link::check_tls().err()?;
    Some(format!("OpenSSL refuses the TLS settings of Tor's links; check openssl.cnf: {error}"))
}

/// Check the `[arti]` table. At a real start each message names the configuration file, as those of
/// other mistakes in it do. The caller of a trial says which file it has checked.
fn check_arti(config: &FullConfig, start_kind: StartKind) -> Result<ArtiSettings, Vec<String>> {
    let is_native = config.turbo.circuits == CircuitEngine::Native;
    let is_single_onion = config.single_onion.is_some();
    let mut tables = config.arti.clone();
    if is_single_onion {
        // Vanguards hide a location, which a single onion service does not keep secret.
        tables.entry("vanguards").or_insert_with(|| toml::toml! { mode = "disabled" }.into());
    }
    let has_weighted_relays = config.turbo.bandwidth_mbit.is_some();
    let native = is_native.then_some(NativeCircuits { is_single_onion, has_weighted_relays });
    ArtiSettings::check(&tables, &config.state_dir, native).map_err(|errors| {
        let file = config.file.iter().filter(|_| start_kind != StartKind::Trial);
        let file: String = file.map(|file| format!("{}: ", file.display())).collect();
        errors.iter().map(|error| format!("{file}{error}")).collect()
    })
}

/// Check the directories above arti's files, and then those files.
pub(crate) fn check_arti_files(arti: &ArtiSettings, state_dir: &Path) -> Result<(), Vec<String>> {
    arti.check_state_dir(state_dir).map_err(|error| vec![error.to_string()])?;
    stored_files::check(arti, state_dir).map_err(|error| vec![error.to_string()])
}

/// Check that at least one instance (a set of introduction points and circuits) would serve.
/// `[hydra] standby` keeps some instances unpublished, as replacements for flooded ones. This
/// cannot be checked when the configuration is parsed, because the number of instances may depend
/// on the machine, the command line or `rustbalance turbo`.
pub(crate) fn check_standby(config: &FullConfig) -> Result<(), Vec<String>> {
    let standby = config.hydra.standby;
    if standby == 0 {
        return Ok(());
    }
    // `configured.1` is the configured number. `setting()` is the number chosen with
    // `rustbalance turbo`, if there is one. Use the larger: `turbo off` must not make the next
    // start fail.
    let instances = turbo_options(&workload(config))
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

/// Check that the source addresses for links to relays belong to this machine. During boot an
/// address may be assigned only later, so a failure can be transient.
///
/// # Errors
/// A sentence that names the first address that cannot be used.
pub(crate) fn check_sources(config: &FullConfig) -> Result<(), String> {
    for source in &config.turbo.source_addresses {
        check_source(*source).map_err(|error| {
            format!("turbo.source_addresses: links cannot go out from {source}: {error}")
        })?;
    }
    Ok(())
}

/// Check that the program provides every handler that the configuration names.
///
/// # Errors
/// One sentence for each missing handler.
pub(crate) fn check_handlers(config: &FullConfig, handlers: &Handlers) -> Result<(), Vec<String>> {
    let services = config.services.iter();
    let missing: Vec<_> =
        services.flat_map(|service| missing_handlers(service, handlers)).collect();
    if missing.is_empty() { Ok(()) } else { Err(missing) }
}

/// Returns a warning for each passed socket that no listener uses. A passed socket is one that the
/// caller or systemd has bound for this process.
pub(crate) fn unused_socket_warnings(sockets: &PassedSockets, config: &FullConfig) -> Vec<String> {
    let warning = |socket: &PassedSocket| {
        format!(
            "no listener uses the socket that was passed for {socket}: write a [[listen]] \
             with this address, or stop the socket unit"
        )
    };
    sockets.unused(&config.listens).map(warning).collect()
}
