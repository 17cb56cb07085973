//! `rustbalance circuit`: ban a client's circuit, prefer it, close it.

use std::process::ExitCode;
use std::time::Duration;

use rustbalance_admin::{Verdict, VerdictRequest, client};
use rustbalance_types::stream::CircuitId;

use crate::args::{CircuitArgs, CircuitSubcommand, Target, VerdictArgs};
use crate::status::show;

/// Run the command.
pub fn run(args: &CircuitArgs) -> ExitCode {
    match &args.command {
        CircuitSubcommand::Ban(VerdictArgs { circuit, seconds, target }) => {
            say(*circuit, Verdict::Banned, *seconds, target, "is banned")
        }
        CircuitSubcommand::Prefer(VerdictArgs { circuit, seconds, target }) => {
            say(*circuit, Verdict::Preferred, *seconds, target, "is preferred")
        }
        CircuitSubcommand::Forget { circuit, target } => {
            say(*circuit, Verdict::Normal, 0, target, "is neither banned nor preferred")
        }
        CircuitSubcommand::Close { circuit, target } => show(
            target,
            |socket| client::close_circuit(socket, *circuit),
            |()| Ok(format!("{circuit} is closed\n")),
        ),
    }
}

fn say(
    circuit: CircuitId,
    verdict: Verdict,
    seconds: u64,
    target: &Target,
    what: &str,
) -> ExitCode {
    let lifetime = Duration::from_secs(seconds);
    let request = VerdictRequest { circuit, verdict, lifetime };
    show(
        target,
        |socket| client::set_verdict(socket, &request),
        |()| {
            Ok(match verdict {
                Verdict::Normal => format!("{circuit} {what}\n"),
                _ => format!("{circuit} {what} for {seconds} s\n"),
            })
        },
    )
}
