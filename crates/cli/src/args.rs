//! The arguments of the command line, and their help texts.
//!
//! Each subcommand has one file in `args/`. `main` calls the parser here first, so a wrong command
//! line exits with 64 ([`EXIT_USAGE`]) before anything else is done.

mod admin;
mod admission;
mod backend;
mod check;
mod circuit;
mod client;
mod cluster;
mod completions;
mod ctor;
mod descriptor;
mod doctor;
mod events;
mod help;
mod hydra;
mod import;
mod key;
mod log;
mod man;
mod probe;
mod reload;
mod run;
mod service;
mod speed;
mod status;
mod target;
#[cfg(feature = "top")]
mod top;
mod tune;
mod turbo;
mod upgrade;
mod vault;

use std::ffi::OsString;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

pub use self::admin::{AdminArgs, AdminSubcommand, TokenArgs};
pub(crate) use self::admission::{AdmissionArgs, AdmissionSubcommand};
pub use self::backend::{BackendArgs, BackendCommandArgs, BackendSubcommand};
pub(crate) use self::check::CheckArgs;
pub use self::circuit::{CircuitArgs, CircuitSubcommand, VerdictArgs};
pub(crate) use self::client::{ClientArgs, ClientSubcommand, ClientTarget};
#[cfg(feature = "cluster")]
pub(crate) use self::cluster::NodeArgs;
pub(crate) use self::cluster::{ClusterArgs, ClusterSubcommand, InitArgs, JoinArgs};
pub use self::cluster::{Grant as ClusterGrant, RouletteSubcommand};
pub use self::completions::CompletionsArgs;
pub use self::ctor::{CtorArgs, CtorSubcommand, GenerateArgs};
pub use self::descriptor::{DescriptorArgs, DescriptorSubcommand, VerifyArgs};
pub(crate) use self::doctor::DoctorArgs;
pub use self::events::EventsArgs;
pub use self::hydra::{HydraArgs, HydraSubcommand, SwapArgs};
pub(crate) use self::import::{ImportArgs, ImportSubcommand};
pub(crate) use self::key::{KeyArgs, KeySubcommand};
pub use self::key::{OpeningArgs, PublishedBy};
pub use self::log::LogArgs;
pub use self::man::ManArgs;
pub(crate) use self::probe::ProbeArgs;
pub(crate) use self::reload::ReloadArgs;
pub use self::run::RunArgs;
pub(crate) use self::service::{AddServiceArgs, ServiceArgs, ServiceSubcommand};
pub(crate) use self::speed::SpeedArgs;
pub use self::status::StatusArgs;
pub use self::target::Target;
#[cfg(feature = "top")]
pub use self::top::TopArgs;
pub use self::tune::{TuneArgs, TuneSubcommand};
pub use self::turbo::{TurboArgs, TurboChange, TurboSubcommand};
pub(crate) use self::upgrade::UpgradeArgs;
pub(crate) use self::vault::{VaultArgs, VaultSubcommand};

/// Exit code: the command failed.
pub const EXIT_FAILED: u8 = 1;

/// Exit code: the command line is wrong (`EX_USAGE` of sysexits.h).
pub const EXIT_USAGE: u8 = 64;

/// Exit code: the configuration is wrong (`EX_CONFIG` of sysexits.h).
pub const EXIT_CONFIG: u8 = 78;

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
pub(crate) struct Cli {
    #[command(subcommand)]
    pub command: CliCommand,
}

/// The subcommands. Each needs a place in `help::GROUPS`.
#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Run the onion service until SIGTERM
    #[command(long_about = run::LONG)]
    Run(RunArgs),
    /// Check a configuration and its keys; start and write nothing
    #[command(long_about = check::LONG)]
    Check(CheckArgs),
    /// Check this machine for problems
    #[command(long_about = doctor::LONG)]
    Doctor(DoctorArgs),
    /// Tune this machine: plan, apply, verify, roll back
    #[command(long_about = tune::LONG)]
    Tune(TuneArgs),
    /// Make, import or show a master key
    Key(KeyArgs),
    /// Convert a torrc, or another program's configuration
    #[command(long_about = import::LONG)]
    Import(ImportArgs),
    /// Show the status of the running service
    Status(StatusArgs),
    /// Show the published descriptors, and what the HSDirs hold
    Descriptor(DescriptorArgs),
    /// List, drain, disable or enable backends
    Backend(BackendArgs),
    /// List the busiest circuits of clients; ban, prefer or close one
    Circuit(CircuitArgs),
    /// Admit fewer new clients for some time, when the application is under attack
    Admission(AdmissionArgs),
    /// Turn Turbo on or off, or set the number of instances
    Turbo(TurboArgs),
    /// Replace a flooded instance with a standby
    Hydra(HydraArgs),
    /// Seal, lock, unlock or wipe keys
    Vault(VaultArgs),
    /// Serve one address with several machines: create, join or leave a cluster
    #[command(long_about = cluster::LONG)]
    Cluster(ClusterArgs),
    /// Watch instances, backends and links live
    #[cfg(feature = "top")]
    #[command(long_about = top::LONG)]
    Top(TopArgs),
    /// Show the newest lines of the log
    Events(EventsArgs),
    /// Show or change the log's level
    Log(LogArgs),
    /// Print the token for the dashboard and the API
    Admin(AdminArgs),
    /// Write the classic stack: C tor daemons, OnionBalance, HAProxy
    Ctor(CtorArgs),
    /// Print the completions of a shell
    Completions(CompletionsArgs),
    /// Write the manual pages
    Man(ManArgs),
    /// Authorize clients of a private service, remove them, list them
    Client(ClientArgs),
    /// Add a service to the running process, remove it, list them
    Service(ServiceArgs),
    /// Measure the circuit engine on this machine's cores
    #[command(long_about = speed::LONG)]
    Speed(SpeedArgs),
    /// Apply a changed configuration to the running service
    #[command(long_about = reload::LONG)]
    Reload(ReloadArgs),
    /// Replace the running process with the installed program, without a gap
    #[command(long_about = upgrade::LONG)]
    Upgrade(UpgradeArgs),
    /// Visit an onion service as a client, and show each step
    #[command(long_about = probe::LONG)]
    Probe(ProbeArgs),
}

/// Returns the definition of the command line, with all its help.
pub fn command() -> clap::Command {
    help::complete(Cli::command())
}

/// Parses the command line. The first of the `arguments` is the program's name.
///
/// # Errors
/// Prints the help, the version or the usage error, and returns the exit code: 0 for `--help` and
/// `--version`, [`EXIT_USAGE`] for a wrong command line.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Cli, u8> {
    let matches = command().try_get_matches_from(arguments);
    matches.and_then(|matches| Cli::from_arg_matches(&matches)).map_err(print_error)
}

/// Prints clap's help or error, and returns the exit code.
pub(crate) fn print_error(error: clap::Error) -> u8 {
    // If the output is closed, the exit code alone reports the error.
    let _ = error.print();
    exit_code(&error)
}

fn exit_code(error: &clap::Error) -> u8 {
    use clap::error::ErrorKind::{DisplayHelp, DisplayVersion};
    match error.kind() {
        DisplayHelp | DisplayVersion => 0,
        _ => EXIT_USAGE,
    }
}

#[cfg(test)]
mod tests;
