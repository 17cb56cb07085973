//! The argument types of `check`, `doctor`, `key`, `import`, `vault` and `cluster`, frozen as the
//! library's API has released them. These commands have since gained flags or subcommands, so
//! each type here converts to and from its current counterpart in [`crate::args`].
//!
//! `implement!` implements clap's traits through that counterpart. `released_subcommands!` declares
//! a frozen enum of subcommands; its `with { .. }` gives the defaults of fields added since.
//! `released_parent!` declares a frozen struct that holds only such an enum.

use std::os::fd::RawFd;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use super::conversion::{Released, implement, released_parent, released_subcommands};
use crate::args::{
    CheckArgs, ClusterArgs, ClusterGrant, ClusterSubcommand, DoctorArgs, ImportArgs,
    ImportSubcommand, InitArgs, JoinArgs, KeyArgs, KeySubcommand, OpeningArgs, PublishedBy,
    RouletteSubcommand, Target, VaultArgs, VaultSubcommand,
};

/// Arguments of `check`, without `--state-dir`.
#[derive(Clone, Debug)]
pub struct ReleasedCheckArgs {
    pub config: Option<PathBuf>,
    pub onionbalance: Option<PathBuf>,
    pub explain: bool,
}

impl Released for ReleasedCheckArgs {
    type Current = CheckArgs;

    fn from_current(current: CheckArgs) -> Option<Self> {
        let CheckArgs { config, onionbalance, explain, .. } = current;
        Some(Self { config, onionbalance, explain })
    }

    fn into_current(self) -> CheckArgs {
        let Self { config, onionbalance, explain } = self;
        CheckArgs { config, onionbalance, explain, state_dir: None }
    }
}

implement!(Args for ReleasedCheckArgs);

/// Arguments of `doctor`, without `--rate`.
#[derive(Clone, Debug)]
pub struct ReleasedDoctorArgs {
    pub config: Option<PathBuf>,
    pub onionbalance: Option<PathBuf>,
    pub json: bool,
}

impl Released for ReleasedDoctorArgs {
    type Current = DoctorArgs;

    fn from_current(current: DoctorArgs) -> Option<Self> {
        let DoctorArgs { config, onionbalance, json, .. } = current;
        Some(Self { config, onionbalance, json })
    }

    fn into_current(self) -> DoctorArgs {
        let Self { config, onionbalance, json } = self;
        DoctorArgs { config, onionbalance, json, rate: None }
    }
}

implement!(Args for ReleasedDoctorArgs);

/// Arguments of `key`.
#[derive(Clone, Debug)]
pub struct ReleasedKeyArgs {
    pub opening: OpeningArgs,
    pub command: ReleasedKeyCommand,
}

impl Released for ReleasedKeyArgs {
    type Current = KeyArgs;

    const SUBCOMMANDS: &[&str] = ReleasedKeyCommand::SUBCOMMANDS;

    fn from_current(current: KeyArgs) -> Option<Self> {
        Some(Self { opening: current.opening, command: Released::from_current(current.command)? })
    }

    fn into_current(self) -> KeyArgs {
        KeyArgs { opening: self.opening, trusted_group: None, command: self.command.into_current() }
    }
}

implement!(Args for ReleasedKeyArgs);

released_subcommands!(ReleasedKeyCommand from KeySubcommand {
    "new" => New { file: PathBuf },
    "import" => Import { source: PathBuf, file: PathBuf, published_by: Option<PublishedBy> },
    "derive" => Derive {
        key: PathBuf,
        file: PathBuf,
        periods: u32,
        from: Option<SystemTime>,
        period_minutes: u32,
        offset_minutes: u32,
        recipient: Vec<String>,
    },
    "seal" => Seal { source: PathBuf, file: PathBuf, recipient: Vec<String> },
    "unseal" => Unseal { file: PathBuf, out: PathBuf },
    "show" => Show { file: PathBuf, published_by: Option<PublishedBy> },
});

released_parent! {
    /// Arguments of `import`.
    ReleasedImportArgs from ImportArgs { command: ReleasedImportCommand }
}

released_subcommands!(ReleasedImportCommand from ImportSubcommand {
    "onionbalance" => Onionbalance { file: PathBuf },
    "gobalance" => Gobalance { file: PathBuf },
    "rustbalance-v0" => RustbalanceV0 { file: PathBuf },
});

released_parent! {
    /// Arguments of `vault`.
    ReleasedVaultArgs from VaultArgs { command: ReleasedVaultCommand }
}

released_subcommands!(ReleasedVaultCommand from VaultSubcommand {
    "status" => Status { json: bool, target: Target },
    "lock" => Lock { all: bool, target: Target } with { cluster: false },
    "unlock" => Unlock { passphrase_fd: Option<RawFd>, target: Target },
    "wipe" => Wipe { yes: bool, target: Target } with { cluster: false },
});

released_parent! {
    /// Arguments of `cluster`.
    ReleasedClusterArgs from ClusterArgs { command: ReleasedClusterCommand }
}

released_subcommands!(ReleasedClusterCommand from ClusterSubcommand {
    "init" => Init { refound: bool, target: Target } with { setup: InitArgs::default() },
    "identity" => Identity { target: Target },
    "ticket" => Ticket {
        holder: Option<String>,
        ttl: Duration,
        grant: ClusterGrant,
        target: Target,
    },
    "join" => Join { ticket: Option<String>, ticket_fd: Option<RawFd>, target: Target }
        with { setup: JoinArgs::default() },
    "leave" => Leave { target: Target },
    "evict" => Evict { node: String, target: Target },
    "swap" => Swap { node: String, target: Target },
    "roulette" => Roulette { command: RouletteSubcommand, target: Target },
    "status" => Status { json: bool, target: Target },
});
