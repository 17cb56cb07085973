//! Checks `[control]`.

use std::path::Path;

use rustbalance_proxy::config::BackendAddress;

use super::checker::Checker;
use crate::full::{ControlAddress, ControlKeys};
use crate::keys::RawControl;
use crate::reader::At;
use crate::settings::{Admin, DASHBOARD_SOCKET};

pub(super) fn check_control(
    raw: &RawControl,
    admin: &Admin,
    state_dir: &Path,
    checker: &mut Checker<'_>,
) -> ControlKeys {
    let cookie_file = raw.cookie_file.as_ref().map(|typed| checker.path(typed));
    let password = raw.hashed_password.as_ref().and_then(|typed| {
        let fix = "write what that command prints, and not the password";
        let report = |error| checker.problems.push(typed.problem(format!("{error}"), fix));
        typed.value.parse().map_err(report).ok()
    });
    let typed = raw.listen().at;
    let listen = check_address(&typed, checker);
    if listen.is_some() && raw.cookie_file.is_none() && raw.hashed_password.is_none() {
        let fix = "write cookie_file or hashed_password as well";
        checker.problems.push(typed.problem("the control port has no login", fix));
    }
    let sockets = [&admin.socket, Path::new(DASHBOARD_SOCKET)].into_iter();
    let mut sockets = sockets.chain(admin.onionbalance_socket.as_deref());
    let is_used_by_admin = match &listen {
        Some(ControlAddress::Tcp(address)) => admin.listen == Some(*address),
        Some(ControlAddress::Unix(path)) => sockets.any(|taken| state_dir.join(taken) == *path),
        None => false,
    };
    if is_used_by_admin {
        let fix = "give the control port an address of its own";
        checker.problems.push(typed.problem("[admin] has this address", fix));
    }
    ControlKeys { listen, cookie_file, password }
}

fn check_address(typed: &At<String>, checker: &mut Checker<'_>) -> Option<ControlAddress> {
    if typed.value.is_empty() {
        return None;
    }
    match checker.address(typed, &[])? {
        BackendAddress::Tcp(address) if address.ip().is_loopback() => {
            Some(ControlAddress::Tcp(address))
        }
        BackendAddress::Unix(path) => Some(ControlAddress::Unix(path)),
        _ => {
            let reason = "the protocol carries passwords and keys in the clear, so the port needs \
                          a loopback IP address or a socket file";
            let fix = "write \"127.0.0.1:9051\" or \"unix:/run/rustbalance/control\"";
            checker.problems.push(typed.problem(reason, fix));
            None
        }
    }
}
