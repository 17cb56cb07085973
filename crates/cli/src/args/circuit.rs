//! The arguments and help text of `rustbalance circuit`.

use clap::{Args, Subcommand};
use rustbalance_admin::limits::{LISTED_CIRCUITS_DEFAULT, LISTED_CIRCUITS_MAX};
use rustbalance_admin::traffic::BAN_TIME;
use rustbalance_types::stream::CircuitId;

use super::target::Target;
use crate::limits;

/// Arguments of `circuit`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance circuit list\n  \
        rustbalance circuit ban 1/666 --for 600\n  \
        rustbalance circuit prefer 1/7\n  \
        rustbalance circuit forget 1/666\n  \
        rustbalance circuit close 1/666\n  \
        rustbalance circuit close fc00:dead:beef:4dad:0:1:0:29a\n\n\
        A backend with proxy_protocol gets the ID in the PROXY header. Circuits that arrive at a \
        [[listen]] belong to a C tor daemon: close them at its control port.")]
pub struct CircuitArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: CircuitSubcommand,
}

/// The subcommands of `circuit`.
#[derive(Clone, Debug, Subcommand)]
pub enum CircuitSubcommand {
    /// Show the circuits with the most streams, and those with the most bytes
    List {
        /// The most circuits to show
        #[arg(long, value_name = "N", default_value_t = LISTED_CIRCUITS_DEFAULT)]
        #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(LISTED_CIRCUITS_MAX)))]
        count: u16,

        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Send a circuit's streams to the lane `banned`, or refuse them if it has no backend
    Ban(VerdictArgs),
    /// Send a circuit's streams to the lane `preferred`
    Prefer(VerdictArgs),
    /// Remove a circuit's ban or preference
    Forget {
        /// INSTANCE/NUMBER, or the circuit's address in a PROXY header
        #[arg(value_name = "ID")]
        circuit: CircuitId,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Close a circuit, with all its streams
    Close {
        /// INSTANCE/NUMBER, or the circuit's address in a PROXY header
        #[arg(value_name = "ID")]
        circuit: CircuitId,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
}

/// Which circuit is meant, and for how long.
#[derive(Clone, Debug, Args)]
pub struct VerdictArgs {
    /// INSTANCE/NUMBER, or the circuit's address in a PROXY header
    #[arg(value_name = "ID")]
    pub circuit: CircuitId,

    /// How long the ban or preference lasts
    #[arg(
        long = "for",
        value_name = "SECONDS",
        default_value_t = BAN_TIME.as_secs(),
        value_parser = clap::value_parser!(u64).range(1..=limits::VERDICT_SECONDS_MAX)
    )]
    pub seconds: u64,

    /// Which running service is meant.
    #[command(flatten)]
    pub target: Target,
}
