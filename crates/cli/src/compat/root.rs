//! The top-level command line types, frozen as the library's API has released them. They lack the
//! subcommands added since, and convert to and from their current counterparts in [`crate::args`].

use clap::{Command, CommandFactory, Parser};

use super::circuit::ReleasedCircuitArgs;
use super::commands::{
    ReleasedCheckArgs, ReleasedClusterArgs, ReleasedDoctorArgs, ReleasedImportArgs,
    ReleasedKeyArgs, ReleasedVaultArgs,
};
use super::conversion::{Released, implement, released_parent};
use crate::args::{self, Cli, CliCommand};

released_parent! {
    /// The command line of `rustbalance`, as released.
    ReleasedCli from Cli { command: ReleasedCliCommand }
}

impl CommandFactory for ReleasedCli {
    fn command() -> Command {
        Cli::command()
    }

    fn command_for_update() -> Command {
        Cli::command_for_update()
    }
}

impl Parser for ReleasedCli {}

/// Declares [`ReleasedCliCommand`] and its conversions. Each entry has the form `"subcommand" =>
/// Variant(Arguments)`. An `unchanged` subcommand has the same type of arguments in [`CliCommand`].
/// The arguments of a `converted` one are a [`Released`] type.
macro_rules! released_commands {
    (
        unchanged { $($(#[$cfg:meta])* $name:literal => $unchanged:ident($args:ty),)* }
        converted { $($converted_name:literal => $converted:ident($released:ty),)* }
    ) => {
        /// The subcommands of `rustbalance`, as released.
        #[derive(Clone, Debug)]
        pub enum ReleasedCliCommand {
            $($(#[$cfg])* $unchanged($args),)*
            $($converted($released),)*
        }

        impl Released for ReleasedCliCommand {
            type Current = CliCommand;
            const SUBCOMMANDS: &[&str] = &[$($(#[$cfg])* $name,)* $($converted_name,)*];

            fn from_current(current: CliCommand) -> Option<Self> {
                Some(match current {
                    $($(#[$cfg])* CliCommand::$unchanged(args) => Self::$unchanged(args),)*
                    $(CliCommand::$converted(args) => {
                        Self::$converted(Released::from_current(args)?)
                    })*
                    _ => return None,
                })
            }

            fn into_current(self) -> CliCommand {
                match self {
                    $($(#[$cfg])* Self::$unchanged(args) => CliCommand::$unchanged(args),)*
                    $(Self::$converted(args) => CliCommand::$converted(args.into_current()),)*
                }
            }
        }
    };
}

released_commands! {
    unchanged {
        "run" => Run(args::RunArgs),
        "tune" => Tune(args::TuneArgs),
        "status" => Status(args::StatusArgs),
        "descriptor" => Descriptor(args::DescriptorArgs),
        "backend" => Backend(args::BackendArgs),
        "turbo" => Turbo(args::TurboArgs),
        "hydra" => Hydra(args::HydraArgs),
        #[cfg(feature = "top")]
        "top" => Top(args::TopArgs),
        "events" => Events(args::EventsArgs),
        "log" => Log(args::LogArgs),
        "admin" => Admin(args::AdminArgs),
        "ctor" => Ctor(args::CtorArgs),
        "completions" => Completions(args::CompletionsArgs),
        "man" => Man(args::ManArgs),
    }
    converted {
        "circuit" => Circuit(ReleasedCircuitArgs),
        "check" => Check(ReleasedCheckArgs),
        "doctor" => Doctor(ReleasedDoctorArgs),
        "key" => Key(ReleasedKeyArgs),
        "import" => Import(ReleasedImportArgs),
        "vault" => Vault(ReleasedVaultArgs),
        "cluster" => Cluster(ReleasedClusterArgs),
    }
}

implement!(Subcommand for ReleasedCliCommand);
