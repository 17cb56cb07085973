//! The arguments and help text of `rustbalance top`.

use clap::Args;

use super::target::Target;
use crate::limits;

/// The description at the top of `top --help`.
pub(super) const LONG: &str = "Watch instances, backends and links live, with rates computed from \
    two polls.\n\nPress ? for the keys. A backend can be drained and put back from here.";

/// Arguments of `top`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance top\n  \
        rustbalance top --config rustbalance.toml --every 5\n  \
        rustbalance top --once | mail -s 'how it is' root\n\n\
        Keys: q ends, ? shows all keys, Tab goes to the next table, s sorts by the next column, S \
        reverses the order, / filters, d drains the selected backend, r gives it streams again. \
        Both ask first.\n\n\
        While the service restarts, top waits for it. Colours are left out where NO_COLOR is set \
        or the terminal has none.")]
pub struct TopArgs {
    /// Print one screen as text, with every row, and exit
    #[arg(long)]
    pub once: bool,

    /// The refresh interval
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 1,
        value_parser = clap::value_parser!(u64).range(1..=limits::TOP_SECONDS_MAX)
    )]
    pub every: u64,

    /// Which running service is meant.
    #[command(flatten)]
    pub target: Target,
}
