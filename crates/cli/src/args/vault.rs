//! The arguments and help text of `rustbalance vault`.
//!
//! A *sealed* key is encrypted on disk; it is *open* while its decrypted form is in memory, and
//! *locked* otherwise. *Credentials* are derived from a master key, and suffice to publish for some
//! time periods.

use clap::{Args, Subcommand};

use super::target::Target;

/// Arguments of `vault`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance vault status\n  \
        rustbalance vault seal          encrypt the key files, and keep serving\n  \
        rustbalance vault lock          wipe the keys from memory, and keep serving\n  \
        rustbalance vault unlock        asks for the passphrase\n  \
        rustbalance vault wipe --yes    remove the sealed files as well\n\n\
        Only keys and credentials that are sealed can be locked. While they are locked, the \
        service keeps serving clients and publishing the descriptors of current time periods. A \
        new time period, which begins once a day, waits until the keys are open.")]
pub(crate) struct VaultArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: VaultSubcommand,
}

/// The subcommands of `vault`.
#[derive(Debug, Subcommand)]
pub(crate) enum VaultSubcommand {
    /// Show the state of each service's keys, and when they expire
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Encrypt the key files of the running service with a passphrase; the keys stay open
    Seal {
        /// Read the passphrase from this file descriptor; else it is asked for twice
        #[arg(long, value_name = "N")]
        passphrase_fd: Option<std::os::fd::RawFd>,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Wipe sealed keys from memory
    Lock {
        /// Also wipe the credentials of the current time periods: publishing stops
        #[arg(long)]
        all: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,

        /// On all nodes of the cluster; a node that is not reached obeys when it is back
        #[arg(long)]
        cluster: bool,
    },
    /// Open sealed keys, as [vault] unlock says or with a passphrase; in a cluster, on all nodes
    Unlock {
        /// Read the passphrase from this file descriptor; else it is asked for
        #[arg(long, value_name = "N")]
        passphrase_fd: Option<std::os::fd::RawFd>,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Lock everything, and remove the sealed files from this machine
    Wipe {
        /// Yes, remove them
        #[arg(long, required = true)]
        yes: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,

        /// On all nodes of the cluster; a node that is not reached obeys when it is back
        #[arg(long)]
        cluster: bool,
    },
}
