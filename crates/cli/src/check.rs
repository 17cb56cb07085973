//! `rustbalance check`: validates a configuration. Reads the file and the keys, and makes the
//! checks that `run` makes before it starts ([`preflight`]); writes and starts nothing. If the
//! configuration is right, it also tries the [`local_backends`].

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use rustbalance_config::{ConfigError, FullConfig, Overrides, explain, with_overrides, workload};
use rustbalance_host::sizing::chosen_instances;
use rustbalance_node::preflight::state_files::FileProblems;
use rustbalance_node::preflight::{self, Lasts, StartProblem, existing_keys};
use rustbalance_node::resources::capacity;
use rustbalance_types::shell;
use rustbalance_vault::unlock::{Found, Unlocker};

use crate::args::{EXIT_CONFIG, EXIT_FAILED, EXIT_USAGE};
use crate::importers::escape::printable_path;
use crate::importers::torrc;
use crate::output::{Stderr, Stdout};
use crate::package::{self, PACKAGE_FILE};
use crate::{configuration, local_backends};

/// The description at the top of `check --help`.
pub(crate) const LONG: &str = "Check a configuration and the keys it names; start and write \
    nothing.\n\n\
    Exits with 0, or with 78 and one line on stderr for each mistake: file, line, key, reason and \
    what to do. Connects once to each backend on loopback or a unix socket, and warns if that \
    fails.";

/// Arguments of `check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance check\n  \
        rustbalance check --config rustbalance.toml\n  \
        rustbalance check --config rustbalance.toml --explain > effective.toml\n  \
        rustbalance check --onionbalance config.yaml")]
pub(crate) struct CheckArgs {
    /// The configuration file; by default the package's
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// The config.yaml of OnionBalance or GoBalance, as `run --onionbalance` takes it
    #[arg(long, value_name = "CONFIG.yaml")]
    pub(crate) onionbalance: Option<PathBuf>,

    /// Print the effective configuration, defaults filled in, as TOML
    #[arg(long)]
    pub(crate) explain: bool,

    /// The directory for keys, sockets and Tor's state, as `run --state-dir` takes it
    #[arg(long, value_name = "DIR")]
    pub(crate) state_dir: Option<PathBuf>,
}

/// Runs `rustbalance check`.
///
/// Exits with 0, or with 78 for a permanent problem. A temporary problem, such as a listener's
/// address that is in use, is a warning: the running service, or systemd on its behalf, may have
/// bound the address.
pub(crate) fn run(args: &CheckArgs) -> ExitCode {
    let mut err = Stderr;
    // If a write fails, the exit code alone reports the error.
    let code = check(args, &mut Stdout, &mut err).unwrap_or(EXIT_FAILED);
    ExitCode::from(code)
}

/// Runs the checks, prints their results, and returns the exit code.
fn check(args: &CheckArgs, out: &mut impl Write, err: &mut impl Write) -> std::io::Result<u8> {
    let named = args.onionbalance.as_deref().or(args.config.as_deref());
    let Some(path) = named.or(package::file()) else {
        writeln!(err, "rustbalance: there is no {PACKAGE_FILE}; give --config <FILE>")?;
        return Ok(EXIT_USAGE);
    };
    let config = match load(args, path) {
        Ok(config) => config,
        Err(error) => return print_error(&error, args.config.as_deref(), err),
    };
    let file = path.display();
    let user_warning = match configuration::enter_service_user(&config) {
        Ok(warning) => warning,
        Err(error) => return writeln!(err, "rustbalance: {error}").map(|()| EXIT_FAILED),
    };
    let start_problems = preflight::problems(&config);
    let mut problems: Vec<String> = crate::logging::check(&config.log).err().into_iter().collect();
    let mut warnings = config.warnings.clone();
    warnings.extend(user_warning);
    warnings.extend(preflight::route_warning(&config));
    warnings.extend(preflight::address_warnings(&config));
    warnings.extend(preflight::metrics_token_warning(&config));
    warnings.extend(file_warnings(&config, &start_problems));
    warnings.extend(preflight::cluster_warning(&config, &start_problems));
    for StartProblem { text, lasts, .. } in start_problems {
        match lasts {
            Lasts::Always => problems.push(text),
            Lasts::ForNow => warnings.push(format!("`run` would fail now: {text}")),
            // A service that is already running is not a configuration error.
            Lasts::Running => {}
        }
    }
    if problems.is_empty() {
        warnings.extend(local_backends::try_each(&config).into_iter().filter_map(Result::err));
    }
    for warning in warnings.iter().chain(&capacity::warnings(&config)) {
        writeln!(err, "{file}: warning: {warning}")?;
    }
    for problem in &problems {
        writeln!(err, "{file}: {problem}")?;
    }
    if !problems.is_empty() {
        return Ok(EXIT_CONFIG);
    }
    // `preflight::problems` has already read the keys without an error. A closed `Unlocker`
    // decrypts no key file.
    let keys = existing_keys(&config, &Unlocker::closed()).unwrap_or_default();
    if args.explain {
        write!(out, "{}", explain::explain(&config))?;
        writeln!(out, "\n# What keeps other users from the keys:")?;
        for (service, key) in config.services.iter().zip(&keys) {
            let name = &service.settings.name;
            match key.as_ref().and_then(Found::file_protection) {
                Some(protection) => writeln!(out, "# service {name:?}: {protection}")?,
                None => writeln!(out, "# service {name:?}: there is no key yet")?,
            }
        }
    } else {
        writeln!(out, "{file}: the configuration is right")?;
    }
    print_notes(&config, &keys, out)?;
    Ok(0)
}

/// Fails if `run` would refuse `config` for a lasting reason.
pub(crate) fn would_start(config: &FullConfig) -> anyhow::Result<()> {
    let mut problems = preflight::problems(config).into_iter();
    match problems.find(|problem| problem.lasts == Lasts::Always) {
        Some(problem) => anyhow::bail!("RustBalance would not start: {}", problem.text),
        None => Ok(()),
    }
}

/// Prints what a start with this configuration would do, where that may surprise the operator.
fn print_notes(
    config: &FullConfig,
    keys: &[Option<Found>],
    out: &mut impl Write,
) -> std::io::Result<()> {
    for (service, key) in config.services.iter().zip(keys) {
        if key.is_none() && !service.has_clusters_key {
            let name = &service.settings.name;
            writeln!(out, "# service {name:?} would get a new key, and so a new onion address")?;
        }
    }
    if let Some(mbit) = config.turbo.bandwidth_mbit {
        let plan = capacity::configured_plan(config);
        writeln!(out, "# bandwidth_mbit = {mbit}, stacks = {}: {}", plan.stacks, plan.price())?;
    }
    if let Some(instances) = chosen_instances(&workload(config)) {
        writeln!(
            out,
            "# `rustbalance turbo` has set the number of instances to {instances}, which holds in \
             place of [turbo] until `rustbalance turbo reset`"
        )?;
    }
    Ok(())
}

/// Loads the files that `args` names, or else `default_file`.
fn load(args: &CheckArgs, default_file: &Path) -> Result<FullConfig, ConfigError> {
    let named = configuration::from_files(args.config.as_deref(), args.onionbalance.as_deref());
    let config = named.unwrap_or_else(|| FullConfig::load(default_file))?;
    if args.state_dir.is_none() {
        return package::as_its_unit(config);
    }
    with_overrides(config, &Overrides { state_dir: args.state_dir.clone(), instances: None })
}

/// Prints the error, and returns the exit code. If `file` looks like a torrc, also prints the
/// command that converts it.
fn print_error(
    error: &ConfigError,
    file: Option<&Path>,
    err: &mut impl Write,
) -> std::io::Result<u8> {
    writeln!(err, "{error}")?;
    if let Some(file) = file.filter(|file| torrc::is_torrc(file)) {
        let import = format!("rustbalance import torrc {}", shell::word(file));
        let file = printable_path(file);
        writeln!(err, "{file}: this looks like a torrc; convert it with `{import}`")?;
    }
    Ok(EXIT_CONFIG)
}

/// Returns warnings about problems with files that do not keep `rustbalance run` from starting.
/// Returns no warnings if the state directory itself has a problem.
fn file_warnings(config: &FullConfig, start_problems: &[StartProblem]) -> Vec<String> {
    if start_problems.iter().any(|problem| problem.what == "state_dir") {
        Vec::new()
    } else {
        FileProblems::find(config).warnings
    }
}

#[cfg(test)]
mod tests;
