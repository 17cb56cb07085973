//! Parses backend and listener addresses, and explains why a text is not a valid address.
//!
//! In an [`AddressError`], the field `right` is the corrected address that the message suggests.

mod error;
pub mod quoted;

use std::ffi::OsString;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use rustbalance_proxy::config::BackendAddress;
use rustbalance_tor::config::onion_address_problem;

pub use self::error::AddressError;
use crate::limits::UNIX_SOCKET_PATH_BYTES_MAX;

/// The name of the loopback addresses (RFC 6761, section 6.3), which is never looked up.
const LOCALHOST: &str = "localhost";

/// The port in the examples of error messages.
const EXAMPLE_PORT: &str = "8080";

/// Parse a backend address: `IP:port`, `[v6]:port`, `localhost:port`, `unix:/path`, `unix:"/path"`
/// as in a torrc, `unix:@abstract` or `<56 characters>.onion:port`. `handler:NAME` is a backend
/// inside a program that embeds RustBalance. A relative path starts at `base`. `allowed` lists, in
/// lower case, the host names that may be looked up.
///
/// # Errors
/// [`AddressError`]; other host names are refused.
pub fn parse_backend(
    text: &str,
    base: &Path,
    allowed: &[String],
) -> Result<BackendAddress, AddressError> {
    let text = text.trim();
    if text.is_empty() {
        return Err(AddressError::Empty);
    }
    if let Some(path) = text.strip_prefix("unix:") {
        return parse_unix(path, base);
    }
    if let Some(name) = text.strip_prefix("handler:") {
        return match name {
            "" => Err(AddressError::Empty),
            name if name.contains(char::is_control) => Err(AddressError::UnixNul),
            name => Ok(BackendAddress::Handler(name.to_owned())),
        };
    }
    if let Some((scheme, rest)) = text.split_once("://") {
        return Err(url_error(scheme, rest));
    }
    match text.parse::<SocketAddr>() {
        Ok(address) if address.port() == 0 => {
            let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
            let right = format!("{host}:{EXAMPLE_PORT}");
            Err(AddressError::Port { port: "0".to_owned(), right })
        }
        // A link-local address needs a zone: the index of an interface (RFC 4291, section 2.5.6).
        Ok(SocketAddr::V6(v6)) if v6.ip().is_unicast_link_local() && v6.scope_id() == 0 => {
            Err(AddressError::Zone { right: format!("[{}%2]:{}", v6.ip(), v6.port()) })
        }
        Ok(address) => Ok(BackendAddress::Tcp(address)),
        Err(_) => parse_host_and_port(text, allowed).unwrap_or_else(|| Err(explain(text))),
    }
}

/// Check that `text` has nothing but an onion address, as the address of a remote instance must.
/// Returns the text trimmed and in lower case.
///
/// # Errors
/// [`AddressError::MoreThanOnion`] if the onion address is part of a URL, or has a port. A text
/// that is not an onion address at all is not an error here.
pub fn onion_alone(text: &str) -> Result<String, AddressError> {
    let text = text.trim().to_ascii_lowercase();
    let rest = text.split_once("://").map_or(text.as_str(), |(_, rest)| rest);
    let host = rest.split(['/', ':']).next().unwrap_or(rest);
    if is_onion(host) && host != text {
        Err(AddressError::MoreThanOnion { onion: host.to_owned() })
    } else {
        Ok(text)
    }
}

/// Parse an onion address, localhost or an allowed name, each with a port. Returns `None` for
/// anything else.
fn parse_host_and_port(
    text: &str,
    allowed: &[String],
) -> Option<Result<BackendAddress, AddressError>> {
    let (host, port_text) = text.rsplit_once(':').unwrap_or((text, ""));
    let host = host.to_ascii_lowercase();
    let is_onion = is_onion(&host);
    if !is_onion && host != LOCALHOST && !allowed.contains(&host) {
        return None;
    }
    if is_onion && let Some(reason) = onion_address_problem(&host) {
        return Some(Err(AddressError::Onion { reason }));
    }
    let Some(port) = port_number(port_text) else {
        let right = format!("{host}:80");
        return Some(Err(match port_text {
            "" => AddressError::NoPort { with_port: right },
            port => AddressError::Port { port: port.to_owned(), right },
        }));
    };
    Some(Ok(match host.as_str() {
        _ if is_onion => BackendAddress::Onion { host, port },
        LOCALHOST => BackendAddress::Localhost { port },
        _ => BackendAddress::Name { host, port },
    }))
}

/// Parse a port number, which must not be 0.
pub(crate) fn port_number(text: &str) -> Option<u16> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|port| is_digits && *port > 0)
}

/// Whether a host name ends in `.onion`.
pub(crate) fn is_onion(host: &str) -> bool {
    host.to_ascii_lowercase().ends_with(".onion")
}

/// Parse the text after `unix:`. It is a socket's path, or an `@` and an abstract name (unix(7)). A
/// quoted text is always a path.
fn parse_unix(text: &str, base: &Path) -> Result<BackendAddress, AddressError> {
    if let Some(name) = text.strip_prefix('@') {
        check_unix_path(Path::new(name))?;
        return match name {
            "" => Err(AddressError::Empty),
            name => Ok(BackendAddress::UnixAbstract(name.to_owned())),
        };
    }
    let path = match text.as_bytes().first() {
        Some(b'"') => quoted::unquote(text).map_err(|wrong| AddressError::Quotes { wrong })?,
        Some(b'\'') => return Err(AddressError::Quotes { wrong: quoted::QuotesError::Single }),
        _ => text.as_bytes().to_vec(),
    };
    if path.is_empty() {
        return Err(AddressError::Empty);
    }
    let path = base.join(OsString::from_vec(path));
    check_unix_path(&path)?;
    Ok(BackendAddress::Unix(path))
}

/// Refuse a path that is too long for a socket address, or that has a control character, which
/// would break a line of a generated file.
pub(crate) fn check_unix_path(path: &Path) -> Result<(), AddressError> {
    let bytes = path.as_os_str().len();
    if bytes > UNIX_SOCKET_PATH_BYTES_MAX {
        return Err(AddressError::UnixTooLong { bytes, bytes_max: UNIX_SOCKET_PATH_BYTES_MAX });
    }
    if path.to_string_lossy().contains(char::is_control) {
        Err(AddressError::UnixNul)
    } else {
        Ok(())
    }
}

/// Returns the error for a text that is a URL. It suggests the URL's host and port as the address,
/// if they are valid.
fn url_error(scheme: &str, rest: &str) -> AddressError {
    let tls = ["https", "wss"].iter().any(|secure| scheme.eq_ignore_ascii_case(secure));
    let host = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
    let port = if tls { 443 } else { 80 };
    let parse = |text: &str| parse_backend(text, Path::new("/"), &[]).ok();
    let address = parse(host).or_else(|| parse(&format!("{host}:{port}")));
    let address = address.filter(|address| !matches!(address, BackendAddress::Unix(_)));
    let example = || format!("127.0.0.1:{EXAMPLE_PORT}");
    AddressError::Url { address: address.map_or_else(example, |address| address.to_string()), tls }
}

/// Returns the error that best explains why `text` does not parse as a socket address.
fn explain(text: &str) -> AddressError {
    if text.starts_with(['/', '.']) {
        return AddressError::PathAlone { path: text.to_owned() };
    }
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number(text) {
        return AddressError::PortAlone { port: text.to_owned() };
    }
    if let Some(rest) = text.strip_prefix('[') {
        return match rest.split_once(']') {
            Some((host, after)) => explain_brackets(host, after),
            None if rest.parse::<SocketAddr>().is_ok() => {
                AddressError::NoBrackets { right: rest.to_owned() }
            }
            None => explain(rest),
        };
    }
    if text.contains('%') && text.contains(':') {
        return explain_brackets(text, "");
    }
    let (host, port) = text.rsplit_once(':').unwrap_or((text, ""));
    if let Ok(address) = text.parse::<Ipv6Addr>() {
        // The whole text is an IPv6 address, but its last group may be meant as a port.
        return if host.parse::<Ipv6Addr>().is_ok() && port_number(port).is_some() {
            AddressError::Brackets { right: format!("[{host}]:{port}") }
        } else {
            AddressError::NoPort { with_port: format!("[{address}]:{EXAMPLE_PORT}") }
        };
    }
    match host.parse::<IpAddr>() {
        Ok(IpAddr::V6(_)) => explain_brackets(host, port),
        Ok(IpAddr::V4(host)) => port_problem(&host.to_string(), port),
        Err(_) if host.is_empty() && is_number(port) => {
            AddressError::PortAlone { port: port.to_owned() }
        }
        Err(_) if host == "*" => {
            let port = if port_number(port).is_some() { port } else { EXAMPLE_PORT };
            AddressError::Every { right: format!("127.0.0.1:{port}") }
        }
        Err(_) if is_host_name(host) => AddressError::HostName,
        Err(_) => AddressError::NoForm,
    }
}

/// Returns the error for an invalid address with brackets. `host` is the text inside the brackets,
/// and `after` is the text that follows them.
fn explain_brackets(host: &str, after: &str) -> AddressError {
    let port = after.strip_prefix(':').unwrap_or(after);
    let port_or_example = if port_number(port).is_some() { port } else { EXAMPLE_PORT };
    if let Some((address, zone)) = host.split_once('%')
        && let Ok(address) = address.parse::<Ipv6Addr>()
    {
        // Without brackets, the port is still attached to the zone.
        let (zone, port) = zone.split_once(':').unwrap_or((zone, port_or_example));
        let number = interface_number(zone).unwrap_or_else(|| "2".to_owned());
        return AddressError::Zone { right: format!("[{address}%{number}]:{port}") };
    }
    match host.parse::<IpAddr>() {
        Ok(IpAddr::V4(host)) => {
            AddressError::NoBrackets { right: format!("{host}:{port_or_example}") }
        }
        Ok(IpAddr::V6(host)) if port_number(port).is_some() => {
            AddressError::Brackets { right: format!("[{host}]:{port}") }
        }
        Ok(IpAddr::V6(host)) => port_problem(&format!("[{host}]"), port),
        Err(_) => AddressError::NoForm,
    }
}

/// The error for a valid host with a missing or invalid port.
fn port_problem(host: &str, port: &str) -> AddressError {
    let right = format!("{host}:{EXAMPLE_PORT}");
    match port {
        "" => AddressError::NoPort { with_port: right },
        port => AddressError::Port { port: port.to_owned(), right },
    }
}

/// Whether this can be a host name: letters, digits, hyphens, underscores and dots. The last label
/// must have a letter, which rules out a mistyped IPv4 address.
fn is_host_name(host: &str) -> bool {
    let is_allowed = |c: char| c.is_alphanumeric() || c == '-' || c == '.' || c == '_';
    let last = host.rsplit('.').next().unwrap_or(host);
    host.chars().all(is_allowed) && last.chars().any(char::is_alphabetic)
}

/// The index of a network interface of this machine, as text.
pub fn interface_number(name: &str) -> Option<String> {
    let is_plain_name =
        !name.is_empty() && name != "." && name != ".." && !name.contains(['/', '\0']);
    let file = Path::new("/sys/class/net").join(name).join("ifindex");
    let text = is_plain_name.then(|| std::fs::read_to_string(file).ok()).flatten()?;
    Some(text.trim().to_owned()).filter(|text| port_number(text).is_some())
}

/// As [`parse_backend`], for a command-line argument. A relative path starts at the working
/// directory.
///
/// # Errors
/// As [`parse_backend`].
pub fn parse_backend_argument(text: &str) -> Result<BackendAddress, AddressError> {
    let base = std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/"));
    parse_backend(text, &base, &[])
}

#[cfg(test)]
mod tests;
