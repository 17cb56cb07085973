//! `rustbalance circuit`: lists the busiest circuits of clients, closes one, or gives it a verdict.
//! The verdict selects the backends for the circuit's streams.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use rustbalance_admin::limits::{LISTED_CIRCUITS_DEFAULT, LISTED_CIRCUITS_MAX};
use rustbalance_admin::traffic::{BAN_TIME, BusyCircuit};
use rustbalance_admin::{Verdict, VerdictRequest, client};
use rustbalance_status::view::format_seconds;
use rustbalance_types::stream::CircuitId;

use crate::args::Target;
use crate::limits;
use crate::output::{TextTable, bytes, json, or_dash, show, variant_name};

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
        [[listen]] belong to another program, so `close` only ends their streams.")]
pub(crate) struct CircuitArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: CircuitSubcommand,
}

/// The subcommands of `circuit`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum CircuitSubcommand {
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
    /// End a circuit's streams; refuse its new ones, or send them to the lane `banned`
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
pub(crate) struct VerdictArgs {
    /// INSTANCE/NUMBER, or the circuit's address in a PROXY header
    #[arg(value_name = "ID")]
    pub(crate) circuit: CircuitId,

    /// How long the ban or preference lasts
    #[arg(
        long = "for",
        value_name = "SECONDS",
        default_value_t = BAN_TIME.as_secs(),
        value_parser = clap::value_parser!(u64).range(1..=limits::VERDICT_SECONDS_MAX)
    )]
    pub(crate) seconds: u64,

    /// Which running service is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Runs `rustbalance circuit`.
pub(crate) fn run(args: &CircuitArgs) -> ExitCode {
    match &args.command {
        CircuitSubcommand::List { count, json: as_json, target } => show(
            target,
            |socket| client::busiest_circuits(socket, *count),
            |circuits| if *as_json { json(circuits) } else { circuit_table(circuits) },
        ),
        CircuitSubcommand::Ban(VerdictArgs { circuit, seconds, target }) => {
            send_verdict(*circuit, Verdict::Banned, *seconds, target)
        }
        CircuitSubcommand::Prefer(VerdictArgs { circuit, seconds, target }) => {
            send_verdict(*circuit, Verdict::Preferred, *seconds, target)
        }
        CircuitSubcommand::Forget { circuit, target } => {
            send_verdict(*circuit, Verdict::Normal, 0, target)
        }
        CircuitSubcommand::Close { circuit, target } => show(
            target,
            |socket| client::close_circuit(socket, *circuit),
            |listed| format!("{listed} is closed\n"),
        ),
    }
}

fn circuit_table(circuits: &[BusyCircuit]) -> String {
    TextTable::new(circuits)
        .column("circuit", |listed| &listed.circuit)
        .column("service", |listed| &listed.service)
        .column("streams", |listed| listed.streams)
        .column("bytes", |listed| bytes(listed.bytes))
        .column("age", |listed| or_dash(listed.age_s.map(format_seconds)))
        .column("verdict", |listed| variant_name(listed.verdict))
        .render()
}

/// Sets the circuit's verdict for `seconds`, and prints a confirmation.
fn send_verdict(circuit: CircuitId, verdict: Verdict, seconds: u64, target: &Target) -> ExitCode {
    let lifetime = Duration::from_secs(seconds);
    let request = VerdictRequest { circuit, verdict, lifetime };
    let confirmation = |listed: &CircuitId| match verdict {
        Verdict::Normal => format!("{listed} is neither banned nor preferred\n"),
        Verdict::Preferred => format!("{listed} is preferred for {seconds} s\n"),
        Verdict::Banned => format!("{listed} is banned for {seconds} s\n"),
    };
    show(target, |socket| request.send(socket), confirmation)
}
