//! Checks the `[[listen]]` tables of the configuration file. A listener is a socket on which
//! another program brings clients to the backends of a service. Called by `check`.
//!
//! An *entry* is a value of the file with its key and line number. A *place* is only the key and
//! the line number, at which a problem is reported.

use rustbalance_proxy::config::{BackendAddress, ListenConfig};

use super::checker::Checker;
use crate::keys::{RawConfig, RawListen};
use crate::limits::{LISTEN_BACKLOG_MAX, LISTENS_MAX};
use crate::service::ServiceConfig;

/// Checks all listeners. Each must forward to a port of one of `services`.
pub(super) fn check_listens(
    raw: &RawConfig,
    services: &[ServiceConfig],
    checker: &mut Checker<'_>,
) -> Vec<ListenConfig> {
    if let Some(excess) = raw.listens.get(LISTENS_MAX) {
        let fix = format!("keep {LISTENS_MAX} of them");
        checker.problems.push(excess.place.problem("there are too many listeners", fix));
        return Vec::new();
    }
    let mut listens: Vec<ListenConfig> = Vec::new();
    for raw in &raw.listens {
        let Some(listen) = check_listen(raw, services, checker) else { continue };
        if listens.iter().any(|earlier| earlier.address == listen.address) {
            let place = raw.address.as_ref().map_or(raw.place.clone(), |entry| entry.with(()));
            let reason = format!("another [[listen]] has the address {}", listen.address);
            checker.problems.push(place.problem(reason, "give each an address of its own"));
        }
        listens.push(listen);
    }
    listens
}

fn check_listen(
    raw: &RawListen,
    services: &[ServiceConfig],
    checker: &mut Checker<'_>,
) -> Option<ListenConfig> {
    let address = check_address(raw, checker);
    let service = check_service(raw, services, checker);
    let proxy_protocol = raw.proxy_protocol.as_ref().is_some_and(|entry| entry.value);
    let virtual_port = raw.virtual_port.as_ref();
    let virtual_port = virtual_port.map(|entry| checker.number(Some(entry), 1..=u16::MAX, 80));
    let service = service?;
    match (&raw.virtual_port, virtual_port) {
        (Some(entry), Some(port)) if !service.has_port(port) => {
            let reason = format!("the service {:?} has no port {port}", service.settings.name);
            let fix = "write one of its virtual ports, or add a [[service.port]]";
            checker.problems.push(entry.problem(reason, fix));
        }
        (None, _) if !proxy_protocol => {
            let reason = "the listener names no virtual port";
            let fix =
                "write virtual = 80, or proxy_protocol = true if a PROXY header names the port";
            checker.problems.push(raw.place.problem(reason, fix));
        }
        _ => {}
    }
    Some(ListenConfig {
        address: address?,
        service: service.settings.name.clone(),
        virtual_port,
        proxy_protocol,
        backlog: checker.within(raw.backlog(), 1..=LISTEN_BACKLOG_MAX),
    })
}

/// Checks the listener's `address`, which must be an IP address with a port, or a socket file.
fn check_address(raw: &RawListen, checker: &mut Checker<'_>) -> Option<BackendAddress> {
    let Some(entry) = &raw.address else {
        let fix = "write address = \"127.0.0.1:8090\" or \"unix:/run/rustbalance/front.sock\"";
        checker.report_missing(&raw.place, "", "the listener has no address", fix);
        return None;
    };
    let address = checker.address(entry, &[])?;
    let text = &entry.value;
    let problem = match &address {
        BackendAddress::Handler(_) => {
            let reason = format!("\"{text}\": no client connects to a handler");
            entry.problem(reason, "write an IP address and port")
        }
        BackendAddress::UnixAbstract(_) => {
            let reason = format!(
                "\"{text}\": an abstract socket has no owner and no mode, and an upgrade could not \
                 take it over"
            );
            entry.problem(reason, "write unix: with the path of a file")
        }
        BackendAddress::Localhost { port } => {
            let fix = format!("write 127.0.0.1:{port} or [::1]:{port}, or a [[listen]] for each");
            entry.problem(format!("\"{text}\" is two addresses, and a listener has one"), fix)
        }
        BackendAddress::Onion { .. } | BackendAddress::Name { .. } => {
            let reason = format!("\"{text}\" is not an address of this machine");
            entry.problem(reason, "write an IP address and port")
        }
        BackendAddress::Tcp(ip) if !ip.ip().is_loopback() => {
            checker.warnings.push(format!(
                "{}: {ip} may be reached from other machines, past Tor and without its \
                 protection; write a loopback address or unix:PATH",
                entry.key
            ));
            return Some(address);
        }
        BackendAddress::Tcp(_) | BackendAddress::Unix(_) => return Some(address),
    };
    checker.problems.push(problem);
    None
}

/// Finds the service that the listener's key `service` names. The key may be left out if only one
/// service is configured.
fn check_service<'s>(
    raw: &RawListen,
    services: &'s [ServiceConfig],
    checker: &mut Checker<'_>,
) -> Option<&'s ServiceConfig> {
    match (&raw.service, services) {
        (None, [only]) => Some(only),
        (None, _) => {
            let fix = "write service = with the name of one of the services";
            checker.problems.push(raw.place.problem("the listener names no service", fix));
            None
        }
        (Some(entry), _) => {
            let found = services.iter().find(|service| service.settings.name == entry.value);
            if found.is_none() {
                let names: Vec<&str> =
                    services.iter().map(|service| service.settings.name.as_str()).collect();
                let reason = format!("there is no service \"{}\"", entry.value);
                let fix = format!("write one of {}", names.join(", "));
                checker.problems.push(entry.problem(reason, fix));
            }
            found
        }
    }
}
