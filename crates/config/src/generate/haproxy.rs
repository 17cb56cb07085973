//! `haproxy.cfg` for a generated stack: the `[[service.port]]`s in HAProxy's words.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use rustbalance_proxy::config::{
    BackendAddress, BackendConfig, Balance, CheckConfig, CheckRequest, PortConfig, PortTarget,
    ProxyProtocol, Verdict,
};

use super::Stack;
use super::layout::Layout;
use super::text::{self, MADE_BY};
use crate::Service;

/// HAProxy's timers end at 2^31 ms; it has no word for "never" that it does not warn of.
const NEVER: &str = "24d";

/// Why HAProxy cannot serve a port, which is named by its service and number.
#[derive(Debug, thiserror::Error)]
pub enum HaproxyError {
    /// Only RustBalance can serve it.
    #[error("{port}: the built-in page is RustBalance's own; give backends for HAProxy to serve")]
    Hello {
        /// The port.
        port: String,
    },
    /// A backend that HAProxy cannot reach.
    #[error("{port}: {backend} is {place}, which HAProxy cannot reach; give addresses")]
    OutOfReach {
        /// The port.
        port: String,
        /// The backend.
        backend: BackendAddress,
        /// Where it is.
        place: &'static str,
    },
    /// Every backend has a lane, and HAProxy has no lanes.
    #[error("{port}: there is no backend without a lane; give one")]
    NoBackend {
        /// The port.
        port: String,
    },
}

/// The whole file. What HAProxy cannot do is refused, or a warning where safety does not need it.
pub(super) fn text(
    stack: &Stack<'_>,
    warnings: &mut Vec<String>,
) -> Result<String, Vec<HaproxyError>> {
    let mut text = String::from(MADE_BY);
    text.push_str(&global(stack));
    text.push_str("defaults\n  mode tcp\n");
    let mut problems = Vec::new();
    for service in stack.services {
        for port in &service.ports {
            let name = format!("{}-{}", service.settings.name, port.virtual_first);
            match backends(&name, port, warnings) {
                Ok(backends) => section(&mut text, &name, stack, service, port, &backends),
                Err(problem) => problems.push(problem),
            }
        }
        if service.circuit_limits.streams.is_some() || service.circuit_limits.bytes.is_some() {
            warnings.push(format!(
                "service \"{}\": rates of a circuit are not limited, as HAProxy in its TCP mode \
                 cannot tell daemons' circuits apart",
                service.settings.name
            ));
        }
    }
    if problems.is_empty() { Ok(text) } else { Err(problems) }
}

/// The `global` section; systemd and Debian's package need more in it.
fn global(stack: &Stack<'_>) -> String {
    if !stack.layout.debian {
        return String::from("global\n\n");
    }
    let mut text = String::from(
        "global\n  log /dev/log local0\n  user haproxy\n  group haproxy\n  daemon\n  \
         stats socket /run/haproxy/admin.sock mode 660 level admin\n",
    );
    let ports = || stack.services.iter().flat_map(|service| &service.ports);
    let unix = ports().any(|port| match &port.target {
        PortTarget::Backends(backends) => {
            backends.iter().any(|backend| matches!(backend.address, BackendAddress::Unix(_)))
        }
        PortTarget::Hello => false,
    });
    // In a chroot HAProxy would find no backend's socket.
    if !unix {
        text.push_str("  chroot /var/lib/haproxy\n");
    }
    text.push('\n');
    text
}

/// The backends of a port that HAProxy can have.
fn backends(
    name: &str,
    port: &PortConfig,
    warnings: &mut Vec<String>,
) -> Result<Vec<BackendConfig>, HaproxyError> {
    let PortTarget::Backends(backends) = &port.target else {
        return Err(HaproxyError::Hello { port: name.to_owned() });
    };
    let (normal, lanes): (Vec<BackendConfig>, Vec<BackendConfig>) =
        backends.iter().cloned().partition(|backend| backend.lane == Verdict::Normal);
    if !lanes.is_empty() {
        warnings.push(format!("{name}: backends with a lane are left out: HAProxy has none"));
    }
    let out_of_reach = normal.iter().find_map(|one| match &one.address {
        BackendAddress::Handler(_) => Some((one, "inside of the program that embeds RustBalance")),
        // It would look the address up by DNS.
        BackendAddress::Onion { .. } => Some((one, "an onion service")),
        // Its `abns@` pads the name, which makes it another; `abnsz@` is of version 3.1.
        BackendAddress::UnixAbstract(_) => Some((one, "an abstract socket")),
        _ => None,
    });
    match out_of_reach {
        Some((backend, place)) => {
            let backend = backend.address.clone();
            Err(HaproxyError::OutOfReach { port: name.to_owned(), backend, place })
        }
        None if normal.is_empty() => Err(HaproxyError::NoBackend { port: name.to_owned() }),
        None => Ok(normal),
    }
}

/// One `listen` section.
fn section(
    text: &mut String,
    name: &str,
    stack: &Stack<'_>,
    service: &Service,
    port: &PortConfig,
    backends: &[BackendConfig],
) {
    let _ = writeln!(text, "\nlisten {name}");
    for number in 1..=stack.cpus.len() {
        let socket = stack.layout.socket(number, &service.settings.name, port.virtual_first);
        let owner = match stack.layout.debian {
            true => format!(" user _tor-{}", Layout::daemon(number)),
            false => String::new(),
        };
        let _ = writeln!(text, "  bind {} mode 600{owner} accept-proxy", unix(&socket));
    }
    let balance = match port.balance {
        Balance::RoundRobin => "roundrobin",
        Balance::LeastConnections => "leastconn",
        Balance::RandomTwo => "random(2)",
        // The address in the PROXY line is the circuit.
        Balance::Circuit => "source",
    };
    let idle = port.idle_timeout.map_or_else(|| NEVER.to_owned(), milliseconds);
    let (connect, queue, fin) = (
        milliseconds(port.connect_timeout),
        milliseconds(port.queue_timeout),
        milliseconds(port.half_close_timeout),
    );
    let _ = write!(
        text,
        "  balance {balance}\n  option redispatch\n  retries 3\n  timeout connect {connect}\n  \
         timeout queue {queue}\n  timeout client {idle}\n  timeout server {idle}\n  \
         timeout client-fin {fin}\n  timeout server-fin {fin}\n"
    );
    if let Some(check) = &port.check {
        write_check(text, check);
    }
    for (index, backend) in backends.iter().enumerate() {
        let _ = writeln!(text, "  {}", server(index + 1, backend, port));
    }
}

/// How the servers of a section are checked.
fn write_check(text: &mut String, check: &CheckConfig) {
    let _ = writeln!(text, "  timeout check {}", milliseconds(check.timeout));
    if let CheckRequest::Http { path, host } = &check.request {
        let (path, host) = (quoted(path), quoted(host));
        let _ = write!(
            text,
            "  option httpchk\n  \
             http-check send meth GET uri {path} ver HTTP/1.1 hdr Host {host}\n  \
             http-check expect rstatus ^[23]\n"
        );
    }
}

/// A `server` line.
fn server(number: usize, backend: &BackendConfig, port: &PortConfig) -> String {
    let address = match &backend.address {
        BackendAddress::Unix(path) => unix(path),
        other => other.to_string(),
    };
    let mut line = format!("server backend{number} {address} weight {}", backend.weight);
    if let Some(connections) = backend.connections_max {
        let _ = write!(line, " maxconn {connections} maxqueue {}", port.queue_max);
    }
    if backend.backup {
        line.push_str(" backup");
    }
    match port.proxy_protocol {
        Some(ProxyProtocol::V1) => line.push_str(" send-proxy"),
        Some(ProxyProtocol::V2) => line.push_str(" send-proxy-v2"),
        None => {}
    }
    if let Some(check) = &port.check {
        let interval = milliseconds(check.interval);
        let _ = write!(line, " check inter {interval} rise {} fall {}", check.rise, check.fall);
        if !port.slow_start.is_zero() {
            let _ = write!(line, " slowstart {}", milliseconds(port.slow_start));
        }
    }
    line
}

/// A duration as HAProxy reads it.
fn milliseconds(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

/// A unix socket as HAProxy reads it.
fn unix(path: &Path) -> String {
    quoted(&format!("unix@{}", path.display()))
}

/// A word as HAProxy reads it (section 2.2 of its manual).
fn quoted(word: &str) -> String {
    text::quoted(word, "/@._-:+=?&")
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn words_with_something_in_them_are_quoted() {
        assert_eq!(quoted("unix@/run/a.sock"), "unix@/run/a.sock");
        assert_eq!(quoted("/a b#$c\"d'e"), "'/a b#$c\"d'\\''e'");
        assert_eq!(quoted(""), "''");
    }
}
