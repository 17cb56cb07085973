//! The `rustbalance` command line. Only the binary's `main` calls it.
//!
//! | modules | job |
//! |---|---|
//! | [`args`] | arguments and help texts |
//! | [`run`], `process`, `signals`, `systemd`, `passed` | the process around `rustbalance_node` |
//! | `logging`, `log_*`, `journal`, `event_log` | the log |
//! | `target`, `procfs` | find the running process that a command means |
//! | [`status`], [`turbo`], `top` and others | one subcommand each; most call the admin socket |
//!
//! Exit codes: 0, 1 (failed), 64 (wrong command line), 78 (wrong configuration), as in
//! `sysexits.h`.

pub mod admin;
mod allocator;
pub mod args;
pub mod backend;
pub mod check;
pub mod circuit;
mod client;
mod cluster;
pub mod completions;
pub mod ctor;
pub mod descriptor;
pub mod doctor;
mod event_log;
pub mod events;
mod hydra;
pub mod import;
mod journal;
pub mod key;
pub mod limits;
pub mod log;
mod log_book;
mod log_repeats;
mod log_targets;
mod log_writer;
mod logging;
pub mod man;
mod onionbalance;
mod passed;
mod passphrase;
mod process;
mod procfs;
pub mod run;
mod service;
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

/// Read the command line and do what it says.
pub fn main() -> ExitCode {
    let held = signals::hold();
    let matches = match args::matches(std::env::args_os()) {
        Ok(matches) => matches,
        Err(code) => return ExitCode::from(code),
    };
    if let Err(error) = process::no_core_dumps() {
        // Standard error may be closed; the exit code reports the failure as well.
        let _ = writeln!(std::io::stderr(), "rustbalance: cannot switch core dumps off: {error}");
        return ExitCode::FAILURE;
    }
    // Only `run` keeps the signals blocked; they end any other command.
    let held = (matches.subcommand_name() == Some("run")).then_some(held);
    if let Some((command, target)) = args::cluster_vault_command(&matches) {
        return vault::run_for_cluster(&command, &target);
    }
    if let Some(command) = args::client_command(&matches) {
        return client::run(command);
    }
    if let Some(command) = args::service_command(&matches) {
        return service::run(command);
    }
    if let Some(matches) = matches.subcommand_matches("speed") {
        return speed::run(matches.get_flag("json"));
    }
    if let Some(args) = args::upgrade_command(&matches) {
        return upgrade::run(&args);
    }
    if let Some((file, without)) = args::torrc_import(&matches) {
        return import::run_for_torrc(&file, &without);
    }
    if let Some(args) = args::csr_command(&matches) {
        return key::run_for_csr(&args);
    }
    let cli = match args::command(&matches) {
        Ok(cli) => cli,
        Err(code) => return ExitCode::from(code),
    };
    match cli.command {
        CliCommand::Run(args) => run::run(&args, held),
        CliCommand::Check(args) => check::run_in(&args, args::state_dir(&matches)),
        CliCommand::Doctor(args) => doctor::run_for(&args, args::wanted_rate(&matches)),
        CliCommand::Key(args) => key::run(&args),
        CliCommand::Import(args) => import::run(&args),
        CliCommand::Status(args) => status::run(&args),
        CliCommand::Descriptor(args) => descriptor::run(&args),
        CliCommand::Backend(args) => backend::run(&args),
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
    }
}
