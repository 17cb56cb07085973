//! The arguments and help text of `rustbalance speed`.

use clap::{Arg, ArgAction, Command};

/// The command; it is in clap's matches alone.
pub(super) fn command() -> Command {
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue);
    Command::new("speed")
        .about("Measure the circuit engine on this machine's cores")
        .long_about(
            "Measure the circuit engine on this machine's cores.\n\nSends data through circuits in \
             memory on 1, 2, 4 ... all usable CPUs, for about four seconds in all. Needs no \
             configuration and no network. TLS, the kernel, backends and relays are left out, so \
             a service is slower than these figures.",
        )
        .arg(json.help("Print a JSON object instead of a table"))
}
