//! The top-level command line types, frozen as the library's API has released them. They lack the
//! subcommands added since, and convert to and from their current counterparts in [`crate::args`].

use clap::{Command, CommandFactory, Parser};

use super::commands::{
    ReleasedCheckArgs, ReleasedClusterArgs, ReleasedDoctorArgs, ReleasedImportArgs,
    ReleasedKeyArgs, ReleasedVaultArgs,
};
use super::conversion::{Released, implement};
use crate::args::{self, Cli, CliCommand};

/// The command line of `rustbalance`, as released.
#[derive(Clone, Debug)]
pub struct ReleasedCli {
    pub command: ReleasedCliCommand,
}

impl Released for ReleasedCli {
    type Current = Cli;

    const SUBCOMMANDS: &[&str] = ReleasedCliCommand::SUBCOMMANDS;

    fn from_current(current: Cli) -> Option<Self> {
        Some(Self { command: Released::from_current(current.command)? })
    }

    fn into_current(self) -> Cli {
        Cli { command: self.command.into_current() }
    }
}

implement!(Args for ReleasedCli);

impl CommandFactory for ReleasedCli {
    fn command() -> Command {
        Cli::command()
    }

    fn command_for_update() -> Command {
        Cli::command_for_update()
    }
}

impl Parser for ReleasedCli {}

/// The subcommands of `rustbalance`, as released.
#[derive(Clone, Debug)]
pub enum ReleasedCliCommand {
    Run(args::RunArgs),
    Check(ReleasedCheckArgs),
    Doctor(ReleasedDoctorArgs),
    Tune(args::TuneArgs),
    Key(ReleasedKeyArgs),
    Import(ReleasedImportArgs),
    Status(args::StatusArgs),
    Descriptor(args::DescriptorArgs),
    Backend(args::BackendArgs),
    Circuit(args::CircuitArgs),
    Turbo(args::TurboArgs),
    Hydra(args::HydraArgs),
    Vault(ReleasedVaultArgs),
    Cluster(ReleasedClusterArgs),
    #[cfg(feature = "top")]
    Top(args::TopArgs),
    Events(args::EventsArgs),
    Log(args::LogArgs),
    Admin(args::AdminArgs),
    Ctor(args::CtorArgs),
    Completions(args::CompletionsArgs),
    Man(args::ManArgs),
}

impl Released for ReleasedCliCommand {
    type Current = CliCommand;

    const SUBCOMMANDS: &[&str] = &[
        "run",
        "check",
        "doctor",
        "tune",
        "key",
        "import",
        "status",
        "descriptor",
        "backend",
        "circuit",
        "turbo",
        "hydra",
        "vault",
        "cluster",
        #[cfg(feature = "top")]
        "top",
        "events",
        "log",
        "admin",
        "ctor",
        "completions",
        "man",
    ];

    fn from_current(current: CliCommand) -> Option<Self> {
        Some(match current {
            CliCommand::Run(args) => Self::Run(args),
            CliCommand::Check(args) => Self::Check(Released::from_current(args)?),
            CliCommand::Doctor(args) => Self::Doctor(Released::from_current(args)?),
            CliCommand::Tune(args) => Self::Tune(args),
            CliCommand::Key(args) => Self::Key(Released::from_current(args)?),
            CliCommand::Import(args) => Self::Import(Released::from_current(args)?),
            CliCommand::Status(args) => Self::Status(args),
            CliCommand::Descriptor(args) => Self::Descriptor(args),
            CliCommand::Backend(args) => Self::Backend(args),
            CliCommand::Circuit(args) => Self::Circuit(args),
            CliCommand::Turbo(args) => Self::Turbo(args),
            CliCommand::Hydra(args) => Self::Hydra(args),
            CliCommand::Vault(args) => Self::Vault(Released::from_current(args)?),
            CliCommand::Cluster(args) => Self::Cluster(Released::from_current(args)?),
            #[cfg(feature = "top")]
            CliCommand::Top(args) => Self::Top(args),
            CliCommand::Events(args) => Self::Events(args),
            CliCommand::Log(args) => Self::Log(args),
            CliCommand::Admin(args) => Self::Admin(args),
            CliCommand::Ctor(args) => Self::Ctor(args),
            CliCommand::Completions(args) => Self::Completions(args),
            CliCommand::Man(args) => Self::Man(args),
            _ => return None,
        })
    }

    fn into_current(self) -> CliCommand {
        match self {
            Self::Run(args) => CliCommand::Run(args),
            Self::Check(args) => CliCommand::Check(args.into_current()),
            Self::Doctor(args) => CliCommand::Doctor(args.into_current()),
            Self::Tune(args) => CliCommand::Tune(args),
            Self::Key(args) => CliCommand::Key(args.into_current()),
            Self::Import(args) => CliCommand::Import(args.into_current()),
            Self::Status(args) => CliCommand::Status(args),
            Self::Descriptor(args) => CliCommand::Descriptor(args),
            Self::Backend(args) => CliCommand::Backend(args),
            Self::Circuit(args) => CliCommand::Circuit(args),
            Self::Turbo(args) => CliCommand::Turbo(args),
            Self::Hydra(args) => CliCommand::Hydra(args),
            Self::Vault(args) => CliCommand::Vault(args.into_current()),
            Self::Cluster(args) => CliCommand::Cluster(args.into_current()),
            #[cfg(feature = "top")]
            Self::Top(args) => CliCommand::Top(args),
            Self::Events(args) => CliCommand::Events(args),
            Self::Log(args) => CliCommand::Log(args),
            Self::Admin(args) => CliCommand::Admin(args),
            Self::Ctor(args) => CliCommand::Ctor(args),
            Self::Completions(args) => CliCommand::Completions(args),
            Self::Man(args) => CliCommand::Man(args),
        }
    }
}

implement!(Subcommand for ReleasedCliCommand);
