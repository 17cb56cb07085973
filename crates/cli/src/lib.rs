//! The `rustbalance` command line. Only the binary's `main` calls it.
//!
//! | modules | job |
//! |---|---|
//! | [`args`] | arguments and help texts |
//! | [`run`], `process`, `signals`, `systemd` | run `rustbalance_node` as a daemon |
//! | `passed` | file descriptors inherited from systemd, or from another RustBalance process |
//! | `logging`, `log_*`, `journal`, `event_log` | the log |
//! | `configuration`, `onionbalance` | load the configuration that the arguments name |
//! | `importers` | convert the configurations of other programs, such as a torrc |
//! | `generate` | writes the files of C tor, OnionBalance and HAProxy, for `ctor generate` |
//! | `local_backends` | try the backends on this machine, for `check` and `doctor` |
//! | `output` | error messages, tables and other output that subcommands share |
//! | `target`, `procfs` | find the running process that a command addresses |
//! | `package` | finds the package's configuration and state directories |
//! | `service_user` | makes root the service's user before it works in the state directory |
//! | [`status`], [`turbo`], `top` and others | one subcommand each; most call the admin socket |
//!
//! The exit codes are 0 (success), 1 (failure), 64 (wrong command line) and 78 (wrong
//! configuration). The last two come from `sysexits.h`.

pub mod admin;
mod admission;
mod allocator;
pub mod args;
pub mod backend;
mod check;
pub mod circuit;
mod client;
mod cluster;
pub mod completions;
mod configuration;
pub mod ctor;
pub mod descriptor;
mod doctor;
mod errors;
mod event_log;
pub mod events;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod generate;
mod hydra;
mod import;
mod importers;
mod journal;
mod key;
pub mod limits;
mod local_backends;
pub mod log;
mod log_repeats;
mod log_writer;
mod logging;
pub mod man;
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
pub mod run;
mod secret_output;
mod service;
mod service_user;
mod signals;
mod speed;
pub mod status;
mod systemd;
mod target;
#[cfg(feature = "top")]
pub mod top;
pub mod tune;
pub mod turbo;
mod upgrade;
mod vault;

use std::io::Write as _;
use std::process::ExitCode;

pub use rustbalance_runtime::memory::refuse_huge_pages;

pub use self::allocator::Allocator;
use self::args::CliCommand;

/// Parses the command line and runs its subcommand.
pub fn main() -> ExitCode {
    let blocked_signals = signals::block();
    let cli = match args::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(code) => return ExitCode::from(code),
    };
    if let Err(error) = process::no_core_dumps() {
        // Standard error may be closed; the exit code reports the failure as well.
        let _ = writeln!(std::io::stderr(), "rustbalance: cannot switch core dumps off: {error}");
        return ExitCode::FAILURE;
    }
    // Only `run` keeps the signals blocked. For other commands, dropping the value unblocks them.
    let blocked_signals = matches!(cli.command, CliCommand::Run(_)).then_some(blocked_signals);
    match cli.command {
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
        CliCommand::Completions(args) => completions::run(&args),
        CliCommand::Man(args) => man::run(&args),
        CliCommand::Client(args) => client::run(args),
        CliCommand::Service(args) => service::run(args),
        CliCommand::Speed(args) => speed::run(&args),
        CliCommand::Reload(args) => reload::run(&args),
        CliCommand::Upgrade(args) => upgrade::run(&args),
        CliCommand::Probe(args) => probe::run(&args),
    }
}
