//! The arguments and help text of `rustbalance events`.

use clap::Args;

use super::target::Target;
use crate::limits;

/// Arguments of `events`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance events\n  \
        rustbalance events --last 20 --follow\n  \
        rustbalance events --json | jq 'select(.level != \"info\")'\n\n\
        The running service keeps the last 1,000 lines of its log from the level info up, without \
        onion addresses, relays and clients. JSON is one object a line: number, at, level, \
        service, text. With --follow it goes on until it is interrupted, also over a restart or an \
        upgrade of the service: the numbers then start again.")]
pub struct EventsArgs {
    /// Keep printing new events
    #[arg(long, short)]
    pub follow: bool,

    /// Print only this many of the past events
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u64).range(0..=limits::EVENTS_MAX as u64)
    )]
    pub last: Option<u64>,

    /// Print JSON, an object a line
    #[arg(long)]
    pub json: bool,

    /// Which running service is meant.
    #[command(flatten)]
    pub target: Target,
}
