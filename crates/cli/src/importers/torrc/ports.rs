//! Converts a torrc's lines `HiddenServicePort VIRTPORT [TARGET]` to `[[service.port]]` tables.
//!
//! The torrc import uses it for each service. It resolves no host name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rustbalance_config::address::{AddressError, parse_backend};
use rustbalance_config::shown::quoted;
use rustbalance_proxy::config::BackendAddress;

use super::report::{TorrcLine, TorrcReport};
use super::values;
use crate::importers::escape::{is_printable_text, printable};
use crate::limits::{
    BACKEND_WEIGHT_MAX, BACKENDS_PER_PORT_MAX, HOST_NAME_CHARS_MAX, PORTS_PER_SERVICE_MAX,
};

/// The ports of one service: for each virtual port, its targets in the order of the file.
#[derive(Default)]
pub(super) struct TorrcPorts(BTreeMap<u16, Vec<TorrcTarget>>);

/// The target of a virtual port.
struct TorrcTarget {
    /// The parsed address.
    address: BackendAddress,
    /// The address as it is written to the configuration.
    text: String,
    /// The number of lines with this target. It acts as a weight, because tor picks one of a port's
    /// lines at random for each stream.
    weight: u16,
}

/// Why a `HiddenServicePort` line cannot be converted.
#[derive(Debug, thiserror::Error)]
enum TorrcPortError {
    /// The syntax is wrong.
    #[error(
        "write a port from 1 to 65535, then nothing, a port, ADDRESS, ADDRESS:PORT or unix:PATH"
    )]
    Syntax,
    /// The path of a unix socket is relative.
    #[error("the socket's path is relative to where tor was started; write an absolute path")]
    Relative,
    /// The target is not a valid backend address.
    #[error("{}; {}", printable(&.0.reason()), printable(&.0.fix()))]
    Address(AddressError),
    /// A limit is exceeded. The fields are the limit and the name of what it counts.
    #[error("there are more than {0} {1}; keep {0} of them")]
    TooMany(usize, &'static str),
}

impl TorrcPorts {
    /// Adds the target of a `HiddenServicePort` line, or records in `report` why it cannot.
    ///
    /// Returns a description of the port and its backend, for a comment in the generated file.
    pub(super) fn add(&mut self, line: &TorrcLine, report: &mut TorrcReport) -> String {
        self.try_add(&line.value).unwrap_or_else(|error| {
            report.refuse(line, error);
            String::new()
        })
    }

    /// Appends a `[[service.port]]` table for each virtual port to `out`.
    pub(super) fn write(&self, has_proxy_protocol: bool, out: &mut String) {
        for (port, targets) in &self.0 {
            let backend = |target: &TorrcTarget| match target.weight {
                1 => quoted(&target.text),
                weight => format!("{{ address = {}, weight = {weight} }}", quoted(&target.text)),
            };
            let backends = targets.iter().map(backend).collect::<Vec<_>>().join(", ");
            out.push_str(&format!("\n[[service.port]]\nvirtual = {port}\n"));
            out.push_str(&format!("backends = [{backends}]\n"));
            let names = targets.iter().filter_map(|target| match &target.address {
                BackendAddress::Name { host, .. } => Some(quoted(host)),
                _ => None,
            });
            let names = Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ");
            if !names.is_empty() {
                out.push_str(&format!("allow_hostnames = [{names}]\n"));
            }
            if has_proxy_protocol {
                out.push_str("proxy_protocol = \"tor\"\n");
            }
        }
    }

    /// Parses the value of a line and adds its target. Returns the description for the comment.
    fn try_add(&mut self, value: &str) -> Result<String, TorrcPortError> {
        let value = value.trim_ascii();
        let (port, target) = value.split_once([' ', '\t']).unwrap_or((value, ""));
        let port = port_number(port)?;
        let target = parse_target(target.trim_ascii(), port)?;
        let dns_note = match target.address {
            BackendAddress::Name { .. } => "; its name is looked up past Tor, as tor does",
            _ => "",
        };
        let description =
            format!("virtual = {port}, backend {}{dns_note}", printable(&target.text));
        if self.0.len() == PORTS_PER_SERVICE_MAX && !self.0.contains_key(&port) {
            return Err(TorrcPortError::TooMany(PORTS_PER_SERVICE_MAX, "ports in the service"));
        }
        let targets = self.0.entry(port).or_default();
        let is_full = targets.len() == BACKENDS_PER_PORT_MAX;
        match targets.iter_mut().find(|existing| existing.address == target.address) {
            Some(same) if same.weight < BACKEND_WEIGHT_MAX => same.weight += 1,
            Some(_) => {
                return Err(TorrcPortError::TooMany(BACKEND_WEIGHT_MAX.into(), "such lines"));
            }
            None if is_full => {
                return Err(TorrcPortError::TooMany(BACKENDS_PER_PORT_MAX, "targets of the port"));
            }
            None => targets.push(target),
        }
        Ok(description)
    }
}

/// Parses a port number from 1 to 65535.
fn port_number(text: &str) -> Result<u16, TorrcPortError> {
    values::port(text).ok_or(TorrcPortError::Syntax)
}

/// Parses the `TARGET` of a line. Its port defaults to `virtual_port`.
fn parse_target(written: &str, virtual_port: u16) -> Result<TorrcTarget, TorrcPortError> {
    // Refuse text with unprintable characters or invalid UTF-8.
    if !is_printable_text(written) {
        return Err(TorrcPortError::Syntax);
    }
    let to_target = |text: String, allowed_hostnames: &[String]| {
        let address = parse_backend(&text, Path::new(""), allowed_hostnames);
        Ok(TorrcTarget { address: address.map_err(TorrcPortError::Address)?, text, weight: 1 })
    };
    if let Some(path) = written.strip_prefix("unix:") {
        if !path.starts_with('"') && path.contains(' ') {
            return Err(TorrcPortError::Syntax);
        }
        // tor has no abstract sockets. It reads `unix:@name` as a relative path, so that form is
        // refused too.
        let target = to_target(written.to_owned(), &[])?;
        let is_absolute = matches!(&target.address, BackendAddress::Unix(path) if path.has_root());
        return if is_absolute { Ok(target) } else { Err(TorrcPortError::Relative) };
    }
    if !written.contains([':', '.']) {
        let port = if written.is_empty() { virtual_port } else { port_number(written)? };
        return to_target(format!("127.0.0.1:{port}"), &[]);
    }
    let (host, port) = values::host_and_port(written, virtual_port)
        .filter(|_| !written.contains(' '))
        .ok_or(TorrcPortError::Syntax)?;
    if let Some(address) = values::socket_address(host, port) {
        return to_target(address.to_string(), &[]);
    }
    let host = host.to_ascii_lowercase();
    let is_host_name = host.len() <= HOST_NAME_CHARS_MAX
        && !host.starts_with(['-', '.'])
        && host.contains(|c: char| c.is_ascii_alphabetic())
        && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if !is_host_name {
        return Err(TorrcPortError::Syntax);
    }
    let target = to_target(format!("{host}:{port}"), &[host])?;
    match target.address {
        BackendAddress::Name { .. } | BackendAddress::Localhost { .. } => Ok(target),
        // tor reads `handler:80` and onion addresses as host names. RustBalance would read them as
        // other kinds of backend, so they are refused.
        _ => Err(TorrcPortError::Syntax),
    }
}
