//! The arguments and help text of `rustbalance speed`.

use clap::Args;

/// The description at the top of `speed --help`.
pub(super) const LONG: &str = "Measure the circuit engine on this machine's cores.\n\n\
    Sends data through circuits in memory on 1, 2, 4 ... all usable CPUs, for about eight seconds \
    in all. Needs no configuration and no network. TLS, the kernel, backends and relays are left \
    out, so a service is slower than these figures.";

/// Arguments of `speed`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  rustbalance speed")]
pub(crate) struct SpeedArgs {
    /// Print a JSON object instead of a table
    #[arg(long)]
    pub(crate) json: bool,
}
