//! The arguments and help text of `rustbalance man`.

use std::path::PathBuf;

use clap::Args;

/// Arguments of `man`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance man /usr/local/share/man/man1\n  \
        man rustbalance-turbo\n\n\
        One page for the program and one for each command, with exit codes, files and environment. \
        Existing pages are overwritten.")]
pub struct ManArgs {
    /// An existing directory
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
}
