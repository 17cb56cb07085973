//! Re-exports that keep the paths of earlier releases under `rustbalance::cli` working. In
//! `A as B`, `A` is the current name and `B` the released one.

pub use rustbalance_cli::{Allocator, main, refuse_huge_pages};

pub mod admin {
    pub use rustbalance_cli::admin::run;
}

pub mod args {
    #[cfg(feature = "top")]
    pub use rustbalance_cli::args::TopArgs;
    pub use rustbalance_cli::args::{
        AdminArgs, AdminSubcommand as AdminCommand, BackendArgs,
        BackendCommandArgs as BackendOrderArgs, BackendSubcommand as BackendCommand, ClusterGrant,
        CompletionsArgs, CtorArgs, CtorSubcommand as CtorCommand, DescriptorArgs,
        DescriptorSubcommand as DescriptorCommand, EXIT_CONFIG, EXIT_FAILED, EXIT_USAGE,
        EventsArgs, GenerateArgs, HydraArgs, HydraSubcommand as HydraCommand, LogArgs, ManArgs,
        OpeningArgs, PublishedBy, RouletteSubcommand as RouletteCommand, RunArgs, StatusArgs,
        SwapArgs, Target, TokenArgs, TuneArgs, TuneSubcommand as TuneCommand, TurboArgs,
        TurboChange, TurboSubcommand as TurboCommand, VerdictArgs, VerifyArgs,
    };
    pub use rustbalance_cli::compat::{
        ReleasedCheckArgs as CheckArgs, ReleasedCircuitArgs as CircuitArgs,
        ReleasedCircuitCommand as CircuitCommand, ReleasedCli as Cli,
        ReleasedCliCommand as CliCommand, ReleasedCliCommand as Command,
        ReleasedClusterArgs as ClusterArgs, ReleasedClusterCommand as ClusterCommand,
        ReleasedDoctorArgs as DoctorArgs, ReleasedImportArgs as ImportArgs,
        ReleasedImportCommand as ImportCommand, ReleasedKeyArgs as KeyArgs,
        ReleasedKeyCommand as KeyCommand, ReleasedVaultArgs as VaultArgs,
        ReleasedVaultCommand as VaultCommand, configuration, parse,
    };
}

pub mod backend {
    pub use rustbalance_cli::backend::run;
}

pub mod check {
    pub use rustbalance_cli::compat::run_check as run;
}

pub mod circuit {
    pub use rustbalance_cli::compat::run_circuit as run;
}

pub mod completions {
    pub use rustbalance_cli::completions::run;
}

pub mod ctor {
    pub use rustbalance_cli::ctor::run;
}

pub mod descriptor {
    pub use rustbalance_cli::descriptor::run;
}

pub mod doctor {
    pub use rustbalance_cli::compat::run_doctor as run;
}

pub mod events {
    pub use rustbalance_cli::events::run;
}

pub mod import {
    pub use rustbalance_cli::compat::run_import as run;
}

pub mod key {
    pub use rustbalance_cli::compat::run_key as run;
}

pub mod log {
    pub use rustbalance_cli::log::run;
}

pub mod man {
    pub use rustbalance_cli::man::run;
}

pub mod run {
    pub use rustbalance_cli::run::run;
}

pub mod status {
    pub use rustbalance_cli::status::run;
}

#[cfg(feature = "top")]
pub mod top {
    pub use rustbalance_cli::top::run;
}

pub mod tune {
    pub use rustbalance_cli::tune::run;
}

pub mod turbo {
    pub use rustbalance_cli::turbo::run;
}
