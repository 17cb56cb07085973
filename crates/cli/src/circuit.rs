//! `rustbalance circuit`: tells the running process to close a client's circuit, or to give it a
//! *verdict*: banned, preferred or normal. The verdict selects the backends for the circuit's
//! streams.

use std::process::ExitCode;
use std::time::Duration;

use rustbalance_admin::{Verdict, VerdictRequest, client};
use rustbalance_types::stream::CircuitId;

use crate::args::{CircuitArgs, CircuitSubcommand, Target, VerdictArgs};
use crate::output::show;

/// Runs `rustbalance circuit`.
pub fn run(args: &CircuitArgs) -> ExitCode {
    match &args.command {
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

/// Sets the circuit's verdict for `seconds`, and prints a confirmation.
fn send_verdict(circuit: CircuitId, verdict: Verdict, seconds: u64, target: &Target) -> ExitCode {
    let lifetime = Duration::from_secs(seconds);
    let request = VerdictRequest { circuit, verdict, lifetime };
    let confirmation = match verdict {
        Verdict::Normal => format!("{circuit} is neither banned nor preferred\n"),
        Verdict::Preferred => format!("{circuit} is preferred for {seconds} s\n"),
        Verdict::Banned => format!("{circuit} is banned for {seconds} s\n"),
    };
    show(target, |socket| client::set_verdict(socket, &request), |()| confirmation)
}
