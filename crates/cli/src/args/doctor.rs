//! The arguments and help text of `rustbalance doctor`.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, value_parser};

/// `doctor --help` begins with this.
pub(super) const LONG: &str = "Look for what would go wrong on this machine: clock, cores, limits, \
    memory locking, directories.\n\nSays what to do about each, and changes nothing.";

/// Arguments of `doctor`.
#[derive(Debug, Args)]
#[command(arg(rate_flag()))]
pub struct DoctorArgs {
    /// Check this configuration's directories and keys too
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The config.yaml of OnionBalance or GoBalance, as `run --onionbalance` takes it
    #[arg(long, value_name = "CONFIG.yaml")]
    pub onionbalance: Option<PathBuf>,
    /// Print a JSON list of {"grade", "what", "text"} instead of lines
    #[arg(long)]
    pub json: bool,
}

/// `--rate`. It is no field of [`DoctorArgs`], which programs make with a struct literal.
fn rate_flag() -> Arg {
    let flag = Arg::new("rate").long("rate").value_name("MBIT").value_parser(value_parser!(u32));
    flag.help("Say which configuration can carry this rate, in Mbit/s")
}

/// The value of `doctor --rate` in a whole command line.
pub(crate) fn wanted_rate(matches: &ArgMatches) -> Option<u32> {
    matches.subcommand_matches("doctor")?.get_one("rate").copied()
}
