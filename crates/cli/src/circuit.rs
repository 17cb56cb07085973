//! `rustbalance circuit`: lists the busiest circuits of clients, closes one, or gives it a verdict.
//! The verdict selects the backends for the circuit's streams.

use std::process::ExitCode;
use std::time::Duration;

use rustbalance_admin::status::view::format_seconds;
use rustbalance_admin::traffic::BusyCircuit;
use rustbalance_admin::{Verdict, VerdictRequest, client};
use rustbalance_types::stream::CircuitId;

use crate::args::{CircuitArgs, CircuitSubcommand, Target, VerdictArgs};
use crate::output::{TextTable, bytes, json, or_dash, show, variant_name};

/// Runs `rustbalance circuit`.
pub fn run(args: &CircuitArgs) -> ExitCode {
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
            |()| format!("{circuit} is closed\n"),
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
    let confirmation = match verdict {
        Verdict::Normal => format!("{circuit} is neither banned nor preferred\n"),
        Verdict::Preferred => format!("{circuit} is preferred for {seconds} s\n"),
        Verdict::Banned => format!("{circuit} is banned for {seconds} s\n"),
    };
    show(target, |socket| request.send(socket), |()| confirmation)
}
