//! Checks the table `[control]` of the configuration file: the address and the authentication of
//! the Tor control port that RustBalance offers. Called by `check`.
//!
//! An `At<T>` is one *entry* of the file: a value with its key and line number.

use std::path::Path;

use rustbalance_proxy::config::BackendAddress;

use super::checker::Checker;
use crate::full::{ControlAddress, ControlKeys};
use crate::keys::RawControl;
use crate::reader::At;
use crate::settings::{Admin, DASHBOARD_SOCKET};

/// Checks `[control]`. A control port needs a cookie file or a password, and must not have an
/// address that `[admin]` uses.
pub(super) fn check_control(
    raw: &RawControl,
    admin: &Admin,
    state_dir: &Path,
    checker: &mut Checker<'_>,
) -> ControlKeys {
    let cookie_file = raw.cookie_file.as_ref().map(|entry| checker.path(entry));
    let password = raw.hashed_password.as_ref().and_then(|entry| {
        // "That command" is `tor --hash-password`, which the parse error names.
        let fix = "write what that command prints, and not the password";
        let report = |error| checker.problems.push(entry.problem(format!("{error}"), fix));
        entry.value.parse().map_err(report).ok()
    });
    let entry = raw.listen().at;
    let listen = check_address(&entry, checker);
    if listen.is_some() && raw.cookie_file.is_none() && raw.hashed_password.is_none() {
        let fix = "write cookie_file or hashed_password as well";
        checker.problems.push(entry.problem("the control port has no login", fix));
    }
    let admin_sockets = [&admin.socket, Path::new(DASHBOARD_SOCKET)].into_iter();
    let mut admin_sockets = admin_sockets.chain(admin.onionbalance_socket.as_deref());
    let is_used_by_admin = match &listen {
        Some(ControlAddress::Tcp(address)) => admin.listen == Some(*address),
        Some(ControlAddress::Unix(path)) => admin_sockets.any(|used| state_dir.join(used) == *path),
        None => false,
    };
    if is_used_by_admin {
        let fix = "give the control port an address of its own";
        checker.problems.push(entry.problem("[admin] has this address", fix));
    }
    let socks_address = raw.socks_address.as_ref().and_then(|entry| {
        let problem = || entry.problem("this is no IP:PORT", "write \"127.0.0.1:9050\"");
        entry.value.parse().map_err(|_| checker.problems.push(problem())).ok()
    });
    ControlKeys { listen, cookie_file, password, socks_address }
}

/// Checks `listen`. Returns `None` if the address is invalid, or is empty (no control port).
fn check_address(entry: &At<String>, checker: &mut Checker<'_>) -> Option<ControlAddress> {
    if entry.value.is_empty() {
        return None;
    }
    match checker.address(entry, &[])? {
        BackendAddress::Tcp(address) if address.ip().is_loopback() => {
            Some(ControlAddress::Tcp(address))
        }
        BackendAddress::Unix(path) => Some(ControlAddress::Unix(path)),
        _ => {
            let reason = "the protocol carries passwords and keys in the clear, so the port needs \
                          a loopback IP address or a socket file";
            let fix = "write \"127.0.0.1:9051\" or \"unix:/run/rustbalance/control\"";
            checker.problems.push(entry.problem(reason, fix));
            None
        }
    }
}
