//! Prints an imported OnionBalance configuration as commented TOML, for the operator to edit.

use std::fmt::Write as _;

use rustbalance_config::shown::{quoted, quoted_path};

use super::{InProcess, LocalPorts, OnionBalance, OnionBalanceService};

/// The comment at the top of the output.
const HEAD: &str = "\
# Made from OnionBalance's configuration by `rustbalance import onionbalance`. What is different:
#
# * No tor beside it and no control port: RustBalance is its own Tor client. The instances stay as
#   they are (HiddenServiceOnionBalanceInstance 1, and ob_config with the address of the service).
# * OnionBalance looks for new introduction points every 10 minutes; RustBalance looks more often
#   where they change, and publishes a change at once.
# * OnionBalance takes 2 points of each instance and does not count them together, though C tor
#   clients refuse a descriptor with more than 20. RustBalance never publishes more than
#   intro_points_max.
";

/// The `[turbo]` table that is printed if there are no in-process instances.
const NO_INSTANCES: &str = "
[turbo]
# OnionBalance carries no clients itself, and neither does this. With \"auto\" for instances, and a
# [[service.port]] with backends in each service, this machine serves clients beside the others.
instances = 0
";

impl OnionBalance {
    /// Returns the equivalent RustBalance configuration as TOML, with absolute paths.
    /// `in_process` adds instances in RustBalance's own process. Without it, only the instances of
    /// OnionBalance's file serve clients.
    pub(crate) fn to_toml(&self, in_process: Option<&InProcess>) -> String {
        let mut out = HEAD.to_owned();
        self.write(in_process, &mut out).expect("writing to a String cannot fail");
        out
    }

    /// Writes the tables that follow [`HEAD`].
    fn write(&self, in_process: Option<&InProcess>, out: &mut String) -> std::fmt::Result {
        for service in &self.services {
            write_service(service, in_process.map(|local| &local.target), out)?;
        }
        match in_process {
            None => out.push_str(NO_INSTANCES),
            Some(InProcess { instances: None, .. }) => {
                writeln!(out, "\n[turbo]\ninstances = \"auto\"")?;
            }
            Some(InProcess { instances: Some(number), .. }) => {
                writeln!(out, "\n[turbo]\ninstances = {number}")?;
            }
        }
        if let Some(socket) = &self.status_socket {
            writeln!(out, "\n[admin]")?;
            writeln!(out, "# status-socket-location: status as OnionBalance tells it, for what")?;
            writeln!(out, "# watches it today. `rustbalance status --json` tells more.")?;
            writeln!(out, "onionbalance_socket = {}", quoted_path(socket))?;
        }
        Ok(())
    }
}

/// Writes one `[[service]]`, with a `[[service.remote]]` for each of its instances. `target` says
/// what serves the clients of in-process instances. Without it, the service gets no port.
fn write_service(
    service: &OnionBalanceService,
    target: Option<&LocalPorts>,
    out: &mut String,
) -> std::fmt::Result {
    writeln!(out, "\n[[service]]")?;
    writeln!(out, "name = {}  # in log, status and file names", quoted(&service.name))?;
    writeln!(out, "key = {}", quoted_path(&service.key))?;
    match target {
        Some(LocalPorts::Hello) => {
            writeln!(out, "\n[[service.port]]\nvirtual = 80\nhello = true")?;
        }
        Some(LocalPorts::Backends(backends)) => {
            let backends: Vec<String> =
                backends.iter().map(|backend| quoted(&backend.to_string())).collect();
            writeln!(out, "\n[[service.port]]\nvirtual = 80")?;
            writeln!(out, "backends = [{}]", backends.join(", "))?;
        }
        None => {}
    }
    for instance in &service.instances {
        writeln!(out, "\n[[service.remote]]")?;
        writeln!(out, "address = {}", quoted(&instance.address.to_string()))?;
        writeln!(out, "name = {}", quoted(&instance.name))?;
    }
    Ok(())
}
