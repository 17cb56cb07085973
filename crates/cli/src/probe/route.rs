//! Decides whether a probe uses the links of a running process, or opens its own links to Tor. Own
//! links on a service's machine would expose that machine to further guards. So a probe never falls
//! back on them when the process does not answer.
//!
//! | the command line names | the probe uses |
//! |---|---|
//! | `--standalone` | its own links |
//! | `--socket`, or a configuration that a service runs or has run | that process's links |
//! | another file that has its own `state_dir` or no service | its own links |
//! | nothing, and root asks while the package's service runs | that process's links |
//! | anything else | its own links, unless this machine has a service |

use std::path::{Path, PathBuf};

use rustbalance_config::place::{SYSTEM_STATE_DIR, default_state_dir};
use rustbalance_config::{FullConfig, from_backends, trust_group};
use rustbalance_types::{bounded_file, socket_file};

use crate::args::Target;
use crate::probe::ProbeArgs;
use crate::procfs::ProcessId;
use crate::target::{TargetError, is_same_file, load_config, locate};
use crate::{limits, package};

/// Appended to a file that has only the probe's settings, to make it a valid configuration. This
/// service is never started.
const PLACEHOLDER_SERVICE: &str = "\n[[service]]\n[[service.port]]\nvirtual = 80\nhello = true\n";

/// The links that a probe uses.
pub(super) enum ProbeRoute {
    /// The links of the process with this admin socket.
    Process(PathBuf),
    /// The probe's own links, by these settings, and with its guards below their `state_dir`.
    Standalone(Box<FullConfig>),
    /// The machine has a service, and the command line does not say what to use.
    Undecided,
}

/// Returns the route that the command line and the services of this machine allow.
pub(super) fn choose(args: &ProbeArgs) -> Result<ProbeRoute, TargetError> {
    if let Some(socket) = &args.process.socket {
        return Ok(ProbeRoute::Process(socket.clone()));
    }
    let standalone = |mut config: FullConfig| {
        config.state_dir = args.state_dir.clone().unwrap_or(config.state_dir);
        ProbeRoute::Standalone(Box::new(config))
    };
    let probe_file = load_probe_file(&args.process)?;
    let has_no_service = probe_file.is_some();
    let named = match probe_file {
        Some(config) => Some(config),
        None => load_config(&args.process)?,
    };
    let Some(config) = named else {
        if !args.standalone && machine_has_service() {
            return Ok(package::socket().map_or(ProbeRoute::Undecided, ProbeRoute::Process));
        }
        return Ok(standalone(from_backends(&[], true)));
    };
    if args.standalone {
        return Ok(standalone(config));
    }
    let config =
        locate(config).map_err(|error| error.with_advice("name the process with --socket"))?;
    // The default state directory depends on the user. So a configuration with that directory may
    // belong to a service that another user runs, in another directory.
    let may_run_elsewhere = !has_no_service && config.state_dir == default_state_dir();
    if belongs_to_service(&config) || (may_run_elsewhere && machine_has_service()) {
        return Ok(ProbeRoute::Process(config.admin_socket()));
    }
    Ok(standalone(config))
}

/// Loads `--config` if it has no key but `state_dir`, `trusted_group` and `[arti]`.
fn load_probe_file(target: &Target) -> Result<Option<FullConfig>, TargetError> {
    let (Some(file), None) = (&target.config, &target.onionbalance) else { return Ok(None) };
    // The loader of a service's configuration reports a file that cannot be read or parsed.
    let text = bounded_file::read_regular_text(file, limits::CONFIG_FILE_BYTES_MAX as u64);
    let Ok(text) = text else { return Ok(None) };
    let is_probe_file = text.parse::<toml::Table>().is_ok_and(|table| {
        table.keys().all(|key| ["state_dir", "trusted_group", "arti"].contains(&&**key))
    });
    if !is_probe_file {
        return Ok(None);
    }
    let loaded = FullConfig::from_text(&format!("{text}{PLACEHOLDER_SERVICE}"), file);
    Ok(Some(loaded.inspect(trust_group).map_err(TargetError::of_configuration)?))
}

/// Whether a service runs with `config`, or has run with it. Any user can start a process that
/// looks like the service. That does no harm here: it can only keep the probe from opening its own
/// links.
fn belongs_to_service(config: &FullConfig) -> bool {
    let is_our_file =
        |running: &PathBuf| config.file.as_ref().is_some_and(|file| is_same_file(running, file));
    // A process that was given `--state-dir` uses neither the file's directory nor its socket.
    let runs_file = |process: ProcessId| {
        let Some(args) = process.run_args() else { return false };
        args.config.iter().chain(args.onionbalance.iter().flatten()).any(is_our_file)
    };
    may_have_served(&config.state_dir)
        || !matches!(socket_file::is_socket(&config.admin_socket()), Ok(None))
        || ProcessId::all().any(runs_file)
}

/// Whether any `rustbalance run` is running, or has used a default state directory.
fn machine_has_service() -> bool {
    may_have_served(&default_state_dir())
        || may_have_served(Path::new(SYSTEM_STATE_DIR))
        || ProcessId::all().any(|process| process.run_args().is_some())
}

/// Whether a service has used this state directory. Also true if this user cannot look into it.
fn may_have_served(state_dir: &Path) -> bool {
    state_dir.join("format").try_exists().unwrap_or(true)
}
