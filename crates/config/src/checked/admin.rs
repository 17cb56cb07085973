//! Checks `[admin]`, and builds the dashboard's onion service. Also refuses backends that lead to
//! the admin socket, the dashboard or the control port.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustbalance_onion::config::ServiceSettings;
use rustbalance_proxy::config::{BackendAddress, PortConfig, PortTarget};

use super::checker::{Checker, has_instances};
use crate::address;
use crate::keys::{RawAdmin, RawConfig};
use crate::problem::Problem;
use crate::reader::At;
use crate::service::ServiceConfig;
use crate::settings::{
    ADMIN_SOCKET_DEFAULT, AdminConfig, ControlAddress, ControlConfig, DASHBOARD_SERVICE,
    DASHBOARD_SOCKET,
};

/// Check `[admin]`, and return its settings.
pub(super) fn check_admin(
    raw: &RawAdmin,
    state_dir: &Path,
    checker: &mut Checker<'_>,
) -> AdminConfig {
    if raw.socket.is_none()
        && let Err(error) = address::check_unix_path(&state_dir.join(ADMIN_SOCKET_DEFAULT))
        && !checker.has_problem_at("state_dir")
    {
        let fix = "use a shorter state_dir, or write a path for the socket";
        checker.problems.push(Problem::nowhere("admin.socket", error.reason(), fix));
    }
    for entry in [raw.socket.as_ref(), raw.onionbalance_socket.as_ref()].into_iter().flatten() {
        if entry.value.is_empty() {
            let fix = "write a path or remove the key";
            checker.problems.push(entry.problem("the path is empty", fix));
        }
        if let Err(error) = address::check_unix_path(&state_dir.join(&entry.value)) {
            let fix = "use a shorter path; it is below state_dir unless it begins with a slash";
            checker.problems.push(entry.problem(error.reason(), fix));
        }
    }
    let metrics_token_file = raw.metrics_token_file.as_ref().map(|entry| checker.path(entry));
    let socket = raw.socket().value();
    let onionbalance_socket = raw.onionbalance_socket.as_ref();
    if let Some(entry) = onionbalance_socket.filter(|entry| entry.value == socket) {
        let fix = "give each socket a path of its own";
        checker.problems.push(entry.problem("the admin socket has this path", fix));
    }
    AdminConfig {
        listen: check_listen(&raw.listen().at, checker),
        hosts: raw
            .hosts
            .iter()
            .flat_map(|hosts| &hosts.value)
            .map(|host| check_host(host, checker))
            .collect(),
        onionbalance_socket: onionbalance_socket.map(|entry| PathBuf::from(&entry.value)),
        metrics_token_file,
        onion: raw.onion().value(),
        socket: PathBuf::from(socket),
    }
}

/// Check one entry of `admin.hosts`, and return it in lower case.
fn check_host(entry: &At<String>, checker: &mut Checker<'_>) -> String {
    let name = entry.value.to_ascii_lowercase();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    if name.is_empty() || !name.chars().all(is_allowed) {
        let fix = "write a name without scheme and port, as in \"tor.example.org\"";
        checker.problems.push(entry.problem("this is not a host name", fix));
    } else if name.ends_with(".onion") {
        let reason = "an answer to this name would show that its onion service runs here";
        checker.problems.push(entry.problem(reason, "use [admin] onion = true"));
    }
    name
}

/// Check `admin.listen`, the dashboard's TCP address. Returns `None` if it is empty or invalid.
fn check_listen(entry: &At<String>, checker: &mut Checker<'_>) -> Option<SocketAddr> {
    if entry.value.is_empty() {
        return None;
    }
    let address = checker.socket_address(Some(entry), "127.0.0.1:9180")?;
    if !address.ip().is_loopback() {
        checker.warnings.push(format!(
            "admin.listen: {address} is not a loopback address: plain HTTP exposes the token, and \
             with it the service, to the network; write 127.0.0.1:{} and use an ssh tunnel",
            address.port()
        ));
    }
    Some(address)
}

/// Returns the dashboard's onion service, if `[admin]` has `onion = true`. It has its own key and
/// address.
pub(super) fn dashboard_service(
    raw: &RawConfig,
    admin: &AdminConfig,
    state_dir: &Path,
    services: &[ServiceConfig],
    checker: &mut Checker<'_>,
) -> Option<ServiceConfig> {
    let entry = raw.admin.onion.as_ref().filter(|entry| entry.value)?;
    if admin.listen.is_none() {
        let fix = "write an address for `listen` as well, as in \"127.0.0.1:9180\"";
        checker.problems.push(entry.problem("there is no dashboard", fix));
        return None;
    }
    if let Err(error) = address::check_unix_path(&state_dir.join(DASHBOARD_SOCKET)) {
        checker.problems.push(entry.problem(error.reason(), "use a shorter state_dir"));
    }
    if services.iter().any(|service| service.settings.name == DASHBOARD_SERVICE) {
        let reason = format!("a service has the name \"{DASHBOARD_SERVICE}\" already");
        checker.problems.push(entry.problem(reason, "give that service another name"));
        return None;
    }
    if !has_instances(raw) {
        let reason = "no instance on this machine can carry the dashboard's service";
        checker.problems.push(entry.problem(reason, "set turbo.instances to 1 or more"));
        return None;
    }
    Some(ServiceConfig::new(
        ServiceSettings::new(DASHBOARD_SERVICE),
        vec![dashboard_port(state_dir)],
    ))
}

/// The virtual port of the dashboard's service, whose backend is the dashboard's socket.
pub(super) fn dashboard_port(state_dir: &Path) -> PortConfig {
    let backend = BackendAddress::Unix(state_dir.join(DASHBOARD_SOCKET));
    PortConfig::new(80, PortTarget::backends([backend]))
}

/// Returns a problem if a service's backend is a socket of `[admin]`. The service's clients could
/// then give admin commands, or see the dashboard.
pub(super) fn socket_problem(
    admin: &AdminConfig,
    state_dir: &Path,
    services: &[ServiceConfig],
) -> Option<Problem> {
    let is_own_socket = |address: &BackendAddress| {
        admin_sockets(admin).any(|socket| leads_to_file(address, &state_dir.join(socket)))
    };
    let service = services.iter().find(|service| {
        service.settings.name != DASHBOARD_SERVICE && has_backend(service, is_own_socket)
    })?;
    let reason =
        format!("service \"{}\" leads to a socket of RustBalance itself", service.settings.name);
    Some(Problem::nowhere("backends", reason, "name the application's socket"))
}

/// Returns the paths of the sockets of `[admin]`, which are relative to the state directory.
pub(super) fn admin_sockets(admin: &AdminConfig) -> impl Iterator<Item = &Path> {
    let always = [&admin.socket, Path::new(DASHBOARD_SOCKET)];
    always.into_iter().chain(admin.onionbalance_socket.as_deref())
}

/// Refuses services whose backend is `admin.listen` or the control port. The dashboard must have
/// its own onion address, and only a password would keep visitors from controlling the process.
pub(super) fn check_backends(
    admin: &AdminConfig,
    control: &ControlConfig,
    services: &[ServiceConfig],
    problems: &mut Vec<Problem>,
) {
    let is_dashboard = |address: &_| admin.listen.is_some_and(|at| leads_to_port(address, at));
    let is_control_port = |address: &_| match &control.listen {
        Some(ControlAddress::Tcp(listen)) => leads_to_port(address, *listen),
        Some(ControlAddress::Unix(socket)) => leads_to_file(address, socket),
        None => false,
    };
    for service in services {
        let name = &service.settings.name;
        if has_backend(service, is_dashboard) {
            let reason = format!("service \"{name}\" leads to the dashboard");
            let fix =
                "write `onion = true` below [admin]: the dashboard gets an address of its own";
            problems.push(Problem::nowhere("admin.listen", reason, fix));
        }
        if has_backend(service, is_control_port) {
            let reason = format!("service \"{name}\" leads to the control port");
            let fix = "name the application's address as the backend";
            problems.push(Problem::nowhere("control.listen", reason, fix));
        }
    }
}

/// Whether a connection to `backend` may arrive at a socket that listens at `listen`.
fn leads_to_port(backend: &BackendAddress, listen: SocketAddr) -> bool {
    let own = listen.ip().to_canonical();
    let (port, is_own) = match backend {
        BackendAddress::Tcp(tcp) => {
            let ip = tcp.ip().to_canonical();
            // Linux connects to loopback in place of the unspecified address.
            (tcp.port(), ip == own || (ip.is_unspecified() && own.is_loopback()))
        }
        BackendAddress::Localhost { port } => (*port, own.is_loopback()),
        _ => return false,
    };
    port == listen.port() && (is_own || own.is_unspecified())
}

/// Whether `backend` is the socket file `socket`, also through a link.
fn leads_to_file(backend: &BackendAddress, socket: &Path) -> bool {
    let BackendAddress::Unix(path) = backend else { return false };
    // Before a start, only the socket's directory exists.
    let resolve = |path: &Path| {
        let in_directory = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        path.canonicalize().ok().or_else(in_directory)
    };
    socket == path || resolve(path).is_some_and(|path| Some(path) == resolve(socket))
}

/// Whether `predicate` is true for the address of any backend of `service`.
fn has_backend(
    service: &ServiceConfig,
    predicate: impl Fn(&BackendAddress) -> bool + Copy,
) -> bool {
    service.ports.iter().any(|port| port.target.addresses().any(predicate))
}
