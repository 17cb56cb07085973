//! Generates `haproxy.cfg` for `rustbalance ctor generate`. HAProxy accepts the streams of the C
//! tor daemons on unix sockets, and passes them to the backends. Each `[[service.port]]` of the
//! RustBalance configuration becomes one `listen` section.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustbalance_config::ServiceConfig;
use rustbalance_proxy::config::{
    BackendAddress, BackendConfig, Balance, CheckConfig, CheckRequest, PortConfig, PortTarget,
    ProxyProtocol, Verdict,
};

use super::ClassicSetup;
use super::layout::Layout;
use super::text::MADE_BY;

/// The timeout that stands for "never". HAProxy warns about a disabled timeout. So this value is
/// used instead, which is close to HAProxy's maximum of 2^31 ms.
const NEVER: &str = "24d";

/// Why HAProxy cannot serve a port. The field `port` has the form `SERVICE-NUMBER`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HaproxyError {
    /// The port has the built-in test page (`hello = true`), which only RustBalance can serve.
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
        /// The kind of backend, as words for the message: "an onion service", for example.
        place: &'static str,
    },
    /// A path that HAProxy would misread, however it is quoted.
    #[error("HAProxy cannot use a socket whose path has {character:?}; choose another than {path}")]
    SocketPath {
        /// The socket, or the directory of the sockets.
        path: PathBuf,
        /// The first character that HAProxy would misread.
        character: char,
    },
    /// Every backend is reserved for preferred or banned circuits (its `lane`), and HAProxy does
    /// not classify circuits.
    #[error("{port}: there is no backend without a lane; give one")]
    NoBackend {
        /// The port.
        port: String,
    },
}

/// Returns the text of `haproxy.cfg`, or an error for each port that HAProxy cannot serve. Some
/// settings have no equivalent in HAProxy, and can safely be left out. For each of those, a warning
/// is added to `warnings`.
pub(super) fn text(
    setup: &ClassicSetup<'_>,
    warnings: &mut Vec<String>,
) -> Result<String, Vec<HaproxyError>> {
    let mut text = String::from(MADE_BY);
    text.push_str(&global_section(setup));
    text.push_str("defaults\n  mode tcp\n");
    let mut problems = Vec::new();
    // `bind` takes a list of addresses, with commas between them.
    problems.extend(check_path(&setup.layout.socket_dir(), "$,").err());
    for service in setup.services {
        for port in &service.ports {
            let name = format!("{}-{}", service.settings.name, port.virtual_first);
            match usable_backends(&name, port, warnings) {
                Ok(backends) => write_listen(&mut text, &name, setup, service, port, &backends),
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

/// Returns the `global` section. It is empty, except for what systemd and Debian's package need.
fn global_section(setup: &ClassicSetup<'_>) -> String {
    if !setup.layout.debian {
        return String::from("global\n\n");
    }
    let mut text = String::from(
        "global\n  log /dev/log local0\n  user haproxy\n  group haproxy\n  daemon\n  \
         stats socket /run/haproxy/admin.sock mode 660 level admin\n",
    );
    let mut ports = setup.services.iter().flat_map(|service| &service.ports);
    let is_socket_file = |address: &BackendAddress| matches!(address, BackendAddress::Unix(_));
    // Inside a chroot, HAProxy could not reach a backend's socket file.
    if !ports.any(|port| port.target.addresses().any(is_socket_file)) {
        text.push_str("  chroot /var/lib/haproxy\n");
    }
    text.push('\n');
    text
}

/// Returns the port's backends for normal circuits, or an error if HAProxy cannot reach one. A
/// backend whose `lane` reserves it for preferred or banned circuits is left out with a warning.
fn usable_backends(
    name: &str,
    port: &PortConfig,
    warnings: &mut Vec<String>,
) -> Result<Vec<BackendConfig>, HaproxyError> {
    let PortTarget::Backends(backends) = &port.target else {
        return Err(HaproxyError::Hello { port: name.to_owned() });
    };
    let (normal, reserved): (Vec<BackendConfig>, Vec<BackendConfig>) =
        backends.iter().cloned().partition(|backend| backend.lane == Verdict::Normal);
    if !reserved.is_empty() {
        warnings.push(format!("{name}: backends with a lane are left out: HAProxy has none"));
    }
    for backend in &normal {
        let place = match &backend.address {
            BackendAddress::Handler(_) => "inside of the program that embeds RustBalance",
            // HAProxy would look the onion address up in the DNS.
            BackendAddress::Onion { .. } => "an onion service",
            // HAProxy's `abns@` pads the name with zeros, and so names a different socket. The
            // unpadded `abnsz@` needs HAProxy 3.1.
            BackendAddress::UnixAbstract(_) => "an abstract socket",
            BackendAddress::Unix(path) => {
                check_path(path, "$")?;
                continue;
            }
            BackendAddress::Name { host, .. } => {
                warnings.push(format!(
                    "{name}: HAProxy accepts any address for {host}, even one from a search \
                     domain; to rule that out, write the backend's address"
                ));
                continue;
            }
            _ => continue,
        };
        let backend = backend.address.clone();
        return Err(HaproxyError::OutOfReach { port: name.to_owned(), backend, place });
    }
    if normal.is_empty() {
        return Err(HaproxyError::NoBackend { port: name.to_owned() });
    }
    Ok(normal)
}

/// Refuses a path with a control character, or with one of `special`. HAProxy expands variables in
/// an address after it has removed the quotes, and has no escape for the `$`.
fn check_path(path: &Path, special: &str) -> Result<(), HaproxyError> {
    match path.to_string_lossy().chars().find(|c| c.is_control() || special.contains(*c)) {
        Some(character) => Err(HaproxyError::SocketPath { path: path.to_owned(), character }),
        None => Ok(()),
    }
}

/// Appends the `listen` section of one port to `text`.
fn write_listen(
    text: &mut String,
    name: &str,
    setup: &ClassicSetup<'_>,
    service: &ServiceConfig,
    port: &PortConfig,
    backends: &[BackendConfig],
) {
    let _ = writeln!(text, "\nlisten {name}");
    for number in 1..=setup.daemon_cpus.len() {
        let socket = setup.layout.socket(number, &service.settings.name, port.virtual_first);
        let owner = if setup.layout.debian {
            format!(" user _tor-{}", Layout::daemon_name(number))
        } else {
            String::new()
        };
        let _ = writeln!(text, "  bind {} mode 600{owner} accept-proxy", unix_address(&socket));
    }
    let balance = match port.balance {
        Balance::RoundRobin => "roundrobin",
        Balance::LeastConnections => "leastconn",
        Balance::RandomTwo => "random(2)",
        // tor encodes the circuit's ID as the source address in the PROXY protocol header.
        Balance::Circuit => "source",
    };
    let idle = port.idle_timeout.map_or_else(|| NEVER.to_owned(), milliseconds);
    let connect = milliseconds(port.connect_timeout);
    let queue = milliseconds(port.queue_timeout);
    let fin = milliseconds(port.half_close_timeout);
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
        let _ = writeln!(text, "  {}", server_line(index + 1, backend, port));
    }
}

/// Appends the health check options of a `listen` section to `text`.
fn write_check(text: &mut String, check: &CheckConfig) {
    let _ = writeln!(text, "  timeout check {}", milliseconds(check.timeout));
    if let CheckRequest::Http { path, host } = &check.request {
        let path = quoted(path);
        // A header's value is a log format, in which `%` begins a variable.
        let host = quoted(&host.replace('%', "%%"));
        let _ = write!(
            text,
            "  option httpchk\n  \
             http-check send meth GET uri {path} ver HTTP/1.1 hdr Host {host}\n  \
             http-check expect rstatus ^[23]\n"
        );
    }
}

/// Returns the `server` line for a backend.
fn server_line(number: usize, backend: &BackendConfig, port: &PortConfig) -> String {
    let address = match &backend.address {
        BackendAddress::Unix(path) => unix_address(path),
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
        Some(ProxyProtocol::V1 | ProxyProtocol::Tor) => line.push_str(" send-proxy"),
        Some(ProxyProtocol::V2) => line.push_str(" send-proxy-v2"),
        None => {}
    }
    if let Some(check) = port.check.as_ref().filter(|_| !backend.skips_check) {
        let interval = milliseconds(check.interval);
        let _ = write!(line, " check inter {interval} rise {} fall {}", check.rise, check.fall);
        if !port.slow_start.is_zero() {
            let _ = write!(line, " slowstart {}", milliseconds(port.slow_start));
        }
    }
    line
}

/// Formats a duration for HAProxy.
fn milliseconds(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

/// Formats the address of a unix socket for HAProxy.
fn unix_address(path: &Path) -> String {
    quoted(&format!("unix@{}", path.display()))
}

/// Quotes `word` if necessary, so that HAProxy reads it as one word (section 2.2 of its manual).
fn quoted(word: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "/@._-:+=?&".contains(c);
    if !word.is_empty() && word.chars().all(is_safe) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', "'\\''"))
    }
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
