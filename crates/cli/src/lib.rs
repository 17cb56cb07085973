//! The `rustbalance` command line. Only the binary's `main` calls it.
//!
//! | modules | job |
//! |---|---|
//! | [`args`] | exit codes, and the arguments that several subcommands read |
//! | [`run`], `process`, `signals`, `systemd` | run `rustbalance_node` as a daemon |
//! | `passed` | file descriptors inherited from systemd, or from another RustBalance process |
//! | `logging`, `log_*`, `journal`, `event_log` | the log |
//! | `configuration`, `onionbalance` | load the configuration that the arguments name |
//! | `config_file` | changes a configuration file, for `import` and `cluster` |
//! | `importers` | convert the configurations of other programs, such as a torrc |
//! | `generate` | writes the files of C tor, OnionBalance and HAProxy, for `ctor generate` |
//! | `local_backends` | try the backends on this machine, for `check` and `doctor` |
//! | `output` | error messages, tables and other output that subcommands share |
//! | `target`, `procfs` | find the running process that a command addresses |
//! | `package` | finds the package's configuration and state directories |
//! | `service_user` | makes root the service's user before it works in the state directory |
//! | `status`, `turbo`, `top` and others | one subcommand each, with its arguments and its help |
//!
//! The exit codes are 0 (success), 1 (failure), 64 (wrong command line) and 78 (wrong
//! configuration). The last two come from `sysexits.h`.

/// Replaces the standard macro in this crate, so that no message bypasses [`output::Stderr`].
macro_rules! eprint {
    ($($argument:tt)+) => { $crate::output::write_stderr(format_args!($($argument)+)) };
}

/// As `eprint!`, with a final newline.
macro_rules! eprintln {
    ($($argument:tt)+) => { eprint!("{}\n", format_args!($($argument)+)) };
}

mod admin;
mod admission;
mod allocator;
mod args;
mod backend;
mod backup;
mod check;
mod circuit;
mod client;
mod cluster;
mod completions;
mod config_file;
mod configuration;
mod ctor;
mod descriptor;
mod doctor;
mod errors;
mod event_log;
mod events;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod generate;
mod hydra;
mod import;
mod importers;
mod journal;
mod key;
mod limits;
mod local_backends;
mod log;
mod log_repeats;
mod log_writer;
mod logging;
mod man;
mod onionbalance;
mod output;
mod package;
mod passed;
mod passphrase;
mod paste;
mod probe;
mod process;
mod procfs;
mod reload;
mod run;
mod secret_output;
mod service;
mod service_user;
mod signals;
mod speed;
mod status;
mod systemd;
mod target;
#[cfg(feature = "top")]
mod top;
mod tune;
mod turbo;
mod upgrade;
mod vault;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
pub use rustbalance_runtime::memory::refuse_huge_pages;

pub use self::allocator::Allocator;
use self::args::{EXIT_FAILED, EXIT_USAGE};
use self::key::argument;

/// One onion address on every core of a machine.
#[derive(Debug, Parser)]
#[command(
    name = "rustbalance",
    version,
    about = "One onion address on every core of a machine",
    long_about = "RustBalance puts a server behind one onion address that several Tor instances \
                  carry, all in this process and one on each core.",
    after_help = "Examples:\n  \
        rustbalance run --backend 127.0.0.1:8080     a web server as an onion service, now\n  \
        rustbalance run --hello                      without a server: a built-in page\n  \
        rustbalance check --config rustbalance.toml  is the configuration right?\n  \
        rustbalance run --config rustbalance.toml    run it\n  \
        rustbalance status                           what it does\n  \
        rustbalance top                              the same, live\n\n\
        Exit codes: 0 done, 1 failed, 64 wrong command line, 78 wrong configuration.",
    arg_required_else_help = true,
    disable_help_subcommand = true
)]
struct Cli {
    #[command(subcommand)]
    command: CliCommand,
}

/// The subcommands. Each needs a place in [`GROUPS`].
#[derive(Debug, Subcommand)]
enum CliCommand {
    /// Run the onion service until SIGTERM
    #[command(long_about = args::RUN_LONG)]
    Run(args::RunArgs),
    /// Check a configuration and its keys; start and write nothing
    #[command(long_about = check::LONG)]
    Check(check::CheckArgs),
    /// Check this machine for problems
    #[command(long_about = doctor::LONG)]
    Doctor(doctor::DoctorArgs),
    /// Tune this machine: plan, apply, verify, roll back
    #[command(long_about = tune::LONG)]
    Tune(tune::TuneArgs),
    /// Make, import or show a master key
    Key(key::KeyArgs),
    /// Convert a torrc, or another program's configuration
    #[command(long_about = import::LONG)]
    Import(import::ImportArgs),
    /// Show the status of the running service
    Status(status::StatusArgs),
    /// Show the published descriptors, and what the HSDirs hold
    Descriptor(descriptor::DescriptorArgs),
    /// List, drain, disable or enable backends
    Backend(backend::BackendArgs),
    /// List the busiest circuits of clients; ban, prefer or close one
    Circuit(circuit::CircuitArgs),
    /// Admit fewer new clients for some time, when the application is under attack
    Admission(admission::AdmissionArgs),
    /// Turn Turbo on or off, or set the number of instances
    Turbo(turbo::TurboArgs),
    /// Replace a flooded instance with a standby
    Hydra(hydra::HydraArgs),
    /// Seal, lock, unlock or wipe keys
    Vault(vault::VaultArgs),
    /// Serve one address with several machines: create, join or leave a cluster
    #[command(long_about = cluster::args::LONG)]
    Cluster(cluster::args::ClusterArgs),
    /// Watch instances, backends and links live
    #[cfg(feature = "top")]
    #[command(long_about = top::LONG)]
    Top(top::TopArgs),
    /// Show the newest lines of the log
    Events(events::EventsArgs),
    /// Show or change the log's level
    Log(log::LogArgs),
    /// Print the token for the dashboard and the API
    Admin(admin::AdminArgs),
    /// Write the classic stack: C tor daemons, OnionBalance, HAProxy
    Ctor(ctor::CtorArgs),
    /// Print the completions of a shell
    Completions(completions::CompletionsArgs),
    /// Write the manual pages
    Man(man::ManArgs),
    /// Authorize clients of a private service, remove them, list them
    Client(client::ClientArgs),
    /// Add a service to the running process, remove it, list them
    Service(service::ServiceArgs),
    /// Measure the circuit engine on this machine's cores
    #[command(long_about = speed::LONG)]
    Speed(speed::SpeedArgs),
    /// Apply a changed configuration to the running service
    #[command(long_about = reload::LONG)]
    Reload(reload::ReloadArgs),
    /// Replace the running process with the installed program, without a gap
    #[command(long_about = upgrade::LONG)]
    Upgrade(upgrade::UpgradeArgs),
    /// Visit an onion service as a client, and show each step
    #[command(long_about = probe::LONG)]
    Probe(probe::ProbeArgs),
    /// Save the configuration, the keys and the state in one archive
    #[command(long_about = backup::LONG)]
    Backup(backup::BackupArgs),
    /// Put the files of a backup back
    #[command(long_about = backup::restore::LONG)]
    Restore(backup::restore::RestoreArgs),
}

/// The headings of `rustbalance --help` with their commands, the daily ones first.
const GROUPS: &[(&str, &[&str])] = &[
    ("Daily", &["status", "top", "events", "check", "reload", "backend", "upgrade"]),
    ("Set up", &["run", "doctor", "key", "import", "tune", "admin", "backup", "restore"]),
    ("Find a fault", &["probe", "descriptor", "log"]),
    ("Defend", &["circuit", "admission", "hydra", "vault", "client"]),
    ("Grow", &["turbo", "cluster", "service", "speed"]),
    ("Generate files", &["ctor", "completions", "man"]),
];

/// Returns the definition of the command line, with all its help.
pub fn command() -> clap::Command {
    args::help::complete(Cli::command(), GROUPS)
}

/// Parses the command line and runs its subcommand.
pub fn main() -> ExitCode {
    let blocked_signals = signals::block();
    allocator::purge_small_ranges();
    output::redact_panics();
    let parse = |found| Ok((Cli::from_arg_matches(&found)?, argument::is_among_paths(&found)));
    let cli = match command().try_get_matches().and_then(parse) {
        Ok((cli, false)) => cli,
        Ok((_, true)) => return output::fail(EXIT_FAILED, argument::REFUSAL),
        Err(error) if argument::is_quoted_by(&error) => {
            return output::fail(EXIT_USAGE, argument::REFUSAL);
        }
        Err(error) if error.use_stderr() && output::StandardStream::Error.is_log() => {
            eprint!("{error}");
            return ExitCode::from(exit_code(&error));
        }
        Err(error) => {
            // If the output is closed, the exit code alone reports the error.
            let _ = error.print();
            return ExitCode::from(exit_code(&error));
        }
    };
    if let Err(error) = process::no_core_dumps() {
        eprintln!("rustbalance: cannot switch core dumps off: {error}");
        return ExitCode::FAILURE;
    }
    // Only `run` keeps the signals blocked. For other commands, dropping the value unblocks them.
    let blocked_signals = matches!(cli.command, CliCommand::Run(_)).then_some(blocked_signals);
    let code = match cli.command {
        CliCommand::Run(args) => run::run(&args, blocked_signals),
        CliCommand::Check(args) => check::run(&args),
        CliCommand::Doctor(args) => doctor::run(&args),
        CliCommand::Key(args) => key::run(&args),
        CliCommand::Import(args) => import::run(&args),
        CliCommand::Status(args) => status::run(&args),
        CliCommand::Descriptor(args) => descriptor::run(&args),
        CliCommand::Backend(args) => backend::run(&args),
        CliCommand::Admission(args) => admission::run(args),
        CliCommand::Circuit(args) => circuit::run(&args),
        CliCommand::Turbo(args) => turbo::run(&args),
        CliCommand::Hydra(args) => hydra::run(&args),
        CliCommand::Vault(args) => vault::run(&args),
        CliCommand::Cluster(args) => cluster::run(&args),
        CliCommand::Tune(args) => tune::run(&args),
        #[cfg(feature = "top")]
        CliCommand::Top(args) => top::run(&args),
        CliCommand::Events(args) => events::run(&args),
        CliCommand::Log(args) => log::run(&args),
        CliCommand::Admin(args) => admin::run(&args),
        CliCommand::Ctor(args) => ctor::run(&args),
        CliCommand::Completions(args) => completions::run(&args, Cli::command()),
        CliCommand::Man(args) => man::run(&args, command()),
        CliCommand::Client(args) => client::run(args),
        CliCommand::Service(args) => service::run(args),
        CliCommand::Speed(args) => speed::run(&args),
        CliCommand::Reload(args) => reload::run(&args),
        CliCommand::Upgrade(args) => upgrade::run(&args),
        CliCommand::Probe(args) => probe::run(&args),
        CliCommand::Backup(args) => backup::run(&args),
        CliCommand::Restore(args) => backup::restore::run(&args),
    };
    output::report_lost_output(code)
}

/// Returns 0 for `--help` and `--version`, which clap reports as errors.
fn exit_code(error: &clap::Error) -> u8 {
    use clap::error::ErrorKind::{DisplayHelp, DisplayVersion};
    match error.kind() {
        DisplayHelp | DisplayVersion => 0,
        _ => EXIT_USAGE,
    }
}

#[cfg(test)]
mod tests;
