//! The arguments and help text of `rustbalance import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// The description at the top of `import --help`.
pub(super) const LONG: &str = "Convert another program's configuration and print the result, with \
    comments on the differences; start and write nothing.\n\n\
    Warnings go to stderr. Exits with 0, or with 78 and one line on stderr for each thing that \
    cannot be read: file, line, key, reason and what to do.";

/// Arguments of `import`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    rustbalance import torrc /etc/tor/torrc > rustbalance.toml\n  \
    rustbalance import onionbalance /etc/onionbalance/config.yaml > rustbalance.toml\n  \
    rustbalance import gobalance /etc/gobalance/config.yaml > rustbalance.toml\n  \
    rustbalance import rustbalance-v0 /etc/rustbalance > rustbalance.toml\n  \
    rustbalance check --config rustbalance.toml")]
pub(crate) struct ImportArgs {
    /// The program whose configuration is converted.
    #[command(subcommand)]
    pub command: ImportSubcommand,
}

/// The program whose configuration is converted.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportSubcommand {
    /// config.yaml of OnionBalance
    Onionbalance {
        /// The file
        #[arg(value_name = "CONFIG.yaml")]
        file: PathBuf,
    },
    /// config.yaml of GoBalance, whose descriptors leak keys that are in tor's format
    Gobalance {
        /// The file
        #[arg(value_name = "CONFIG.yaml")]
        file: PathBuf,
    },
    /// config.toml of the first RustBalance
    #[command(name = "rustbalance-v0")]
    RustbalanceV0 {
        /// The file, or the directory in which it is
        #[arg(value_name = "CONFIG")]
        file: PathBuf,
    },
    /// The onion services in a torrc of C tor, or its control port if it has none
    ///
    /// A comment says what became of each HiddenService line. An option that protects the services
    /// and cannot be carried over is an error. Run this as a user who may read each
    /// HiddenServiceDir; relative paths start at the working directory, as with tor.
    Torrc {
        /// The file
        #[arg(value_name = "TORRC")]
        file: PathBuf,
        /// Leave this option of the torrc out, and give up what it protects; may be given several
        /// times
        #[arg(long, value_name = "OPTION", value_delimiter = ',')]
        without: Vec<String>,
    },
}
