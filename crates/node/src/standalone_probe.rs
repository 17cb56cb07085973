//! Makes a probe without a running process, for `rustbalance probe`: starts a Tor stack on the
//! calling thread, visits the service, and ends the stack.
//!
//! The stack's guards and directory stay in `probe/` below the state directory, so the next run
//! uses the same guards. The Tor state of a service is never read or written.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_config::FullConfig;
use rustbalance_link::CoreGroup;
use rustbalance_onion::probe::{self, ProbeOptions, ProbeReport, ProbeTarget};
use rustbalance_runtime::{self as runtime, CoreId, Driver};
use rustbalance_tor::{ArtiSettings, GuardPlan, StackError, TorStack};
use rustbalance_types::clock;
use rustbalance_types::secret::SecretBytes;
use rustbalance_types::state_dir::{StateDir, StateDirError};

use crate::error::{Error, ErrorKind};
use crate::limits;

/// The probe's own directory, below the state directory.
const DIRECTORY: &str = "probe";

/// Visits `target` with the `[arti]` tables and the first source address of `config`. Blocks. The
/// caller has installed a TLS provider.
///
/// # Errors
/// [`Error`], if the probe could not begin.
pub fn run(
    config: &FullConfig,
    target: &ProbeTarget,
    client_key: Option<SecretBytes<32>>,
) -> Result<ProbeReport, Error> {
    let directory = config.state_dir.join(DIRECTORY);
    let mut tables = config.arti.clone();
    // Tor's clients use the lite mode; RustBalance's default is meant for a service.
    tables.entry("vanguards").or_insert_with(|| toml::toml! { mode = "lite" }.into());
    let settings = ArtiSettings::check(&tables, &directory, None)
        .map_err(|errors| Error::config(errors.iter().map(ToString::to_string).collect()))?;
    crate::preflight::check_arti_files(&settings, &directory)
        .map_err(|problems| Error::new(ErrorKind::StateDir, problems))?;
    let _locked = lock(&directory, target.time_limit())?;
    let failed = |text| Error::new(ErrorKind::Other, vec![text]).transient();
    let driver =
        Driver::new().map_err(|error| failed(format!("cannot start the probe: {error}")))?;
    let group = CoreGroup::new();
    group.set_sources(config.turbo.source_addresses.clone());
    let report = driver.block_on(visit(group, &settings, target, client_key).boxed_local());
    runtime::blocking::wait_for_disk();
    report.map_err(|error| failed(error.to_string()))
}

/// Takes the probe's directory. Waits up to `wait_max` while another probe has it: a monitor may
/// start the probes of several services at once.
fn lock(directory: &Path, wait_max: Duration) -> Result<StateDir, Error> {
    let deadline = clock::now() + wait_max;
    loop {
        match StateDir::take(directory) {
            Ok(locked) => return Ok(locked),
            Err(StateDirError::InUse { .. }) if clock::now() < deadline => {
                std::thread::sleep(Duration::from_millis(limits::PROBE_LOCK_POLL_MS));
            }
            Err(StateDirError::InUse { path }) => {
                let text = format!(
                    "another probe still uses {}; give each probe its own state directory",
                    path.display()
                );
                return Err(Error::new(ErrorKind::AlreadyRunning, vec![text]).transient());
            }
            Err(error) => return Err(Error::from_cause(ErrorKind::StateDir, error)),
        }
    }
}

async fn visit(
    group: Arc<CoreGroup>,
    settings: &ArtiSettings,
    target: &ProbeTarget,
    client_key: Option<SecretBytes<32>>,
) -> Result<ProbeReport, StackError> {
    let began = clock::now();
    // Only a data core can own links, so the probe's only thread registers as data core 0.
    group.enter(CoreId::data(0));
    let stack = TorStack::new(settings, GuardPlan::new(1, 0), None)?;
    let bootstrapped = bootstrap(&stack, target.time_limit()).boxed_local().await;
    // Store the guards now, so that a probe that is interrupted keeps them.
    stack.store_state();
    if let Err(cause) = bootstrapped {
        return Ok(probe::without_directory(target, began, cause));
    }
    let pool = stack.circuit_pool()?;
    probe::wait_for_directory(&pool, target).await;
    let options = ProbeOptions { client_key, may_compile: true, began };
    let report = probe::run(&pool, target, options).boxed_local().await;
    stack.store_state();
    Ok(report)
}

/// Gets a usable directory within `time_limit`. The error says what is in the way.
async fn bootstrap(stack: &TorStack, time_limit: Duration) -> Result<(), String> {
    let mut obstacle = "no relay has answered".to_owned();
    let result = tokio::select! {
        result = stack.bootstrap() => Some(result),
        () = stack.watch_bootstrap(|step| obstacle = step.trouble.unwrap_or(step.text)) => None,
        () = runtime::sleep(time_limit) => None,
    };
    match result {
        Some(result) => result.map_err(|error| error.to_string()),
        None => Err(format!("no Tor directory within {} s: {obstacle}", time_limit.as_secs())),
    }
}
