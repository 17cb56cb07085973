//! The arguments and help text of `rustbalance doctor`.

use std::path::PathBuf;

use clap::Args;

/// The description at the top of `doctor --help`.
pub(super) const LONG: &str = "Look for what would go wrong on this machine: clock, cores, limits, \
    memory locking, directories.\n\nSays what to do about each, and changes nothing.";

/// Arguments of `doctor`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance doctor\n  \
        rustbalance doctor --config rustbalance.toml --rate 500")]
pub(crate) struct DoctorArgs {
    /// Check this configuration's directories, keys and local backends too; root has the package's
    /// by default
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The config.yaml of OnionBalance or GoBalance, as `run --onionbalance` takes it
    #[arg(long, value_name = "CONFIG.yaml")]
    pub onionbalance: Option<PathBuf>,
    /// Print a JSON list of {"grade", "what", "text"} instead of lines
    #[arg(long)]
    pub json: bool,
    /// Say which configuration can carry this rate, in Mbit/s
    #[arg(long, value_name = "MBIT")]
    pub rate: Option<u32>,
}
