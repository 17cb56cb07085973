//! Converts the torrc options that say how tor connects to relays: through which proxy, and from
//! which source address. They become `[arti.channel] outbound_proxy` and
//! `[turbo] source_addresses`. Called by `process`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::report::{TorrcLine, TorrcReport};
use super::values;

/// The torrc option for the source address of all outgoing connections.
pub(super) const SOURCE: &str = "OutboundBindAddress";

/// The torrc option for the source address of links to relays. It overrides [`SOURCE`], separately
/// for IPv4 and IPv6.
pub(super) const SOURCE_OF_LINKS: &str = "OutboundBindAddressOR";

/// A proxy's URL scheme, such as `http`, and its address.
pub(super) struct TorrcProxy(&'static str, SocketAddr);

/// Parses the proxy address in `line`, and reports an address that RustBalance cannot use.
pub(super) fn proxy(
    line: &TorrcLine,
    scheme: &'static str,
    default_port: u16,
    report: &mut TorrcReport,
) -> Option<TorrcProxy> {
    let address = values::host_and_port(&line.value, default_port).and_then(|(host, port)| {
        // The only accepted host name is `localhost`. It becomes 127.0.0.1, since tor prefers IPv4.
        let localhost = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let is_localhost = host.eq_ignore_ascii_case("localhost");
        values::socket_address(host, port).or(is_localhost.then_some(localhost))
    });
    let problem = match address {
        None => "RustBalance looks up no name of a proxy; write its IP address and its port",
        Some(SocketAddr::V6(address)) if address.scope_id() != 0 => {
            "RustBalance reaches no proxy at an address with a zone; write another address"
        }
        // arti would refuse this URL. Its parser drops a port that is the scheme's default, and
        // then finds the port missing.
        Some(address) if (scheme, address.port()) == ("http", 80) => {
            "RustBalance reaches no HTTP proxy on port 80; give the proxy another port"
        }
        Some(address) => return Some(TorrcProxy(scheme, address)),
    };
    report.refuse(line, problem);
    None
}

/// Returns the TOML tables for the proxy and the source address. `sources` has the torrc lines of
/// [`SOURCE_OF_LINKS`], then those of [`SOURCE`]. For each of these lines, a TOML comment that says
/// what became of it is appended to `comments`.
pub(super) fn tables(
    proxy: Option<TorrcProxy>,
    sources: [&[&TorrcLine]; 2],
    comments: &mut String,
    report: &mut TorrcReport,
) -> String {
    let mut candidates = Vec::new();
    for lines in sources {
        candidates.extend(parse_addresses(lines, report));
    }
    // With a proxy, the source address must have the proxy's IP version. Without one, an IPv4
    // address is preferred, because RustBalance can bind its links only to IPv4 addresses.
    let is_usable = |address: &IpAddr| {
        proxy.as_ref().is_none_or(|TorrcProxy(_, proxy)| proxy.is_ipv4() == address.is_ipv4())
    };
    let usable = candidates.iter().filter(|(address, _)| is_usable(address));
    let source = usable.min_by_key(|(address, _)| address.is_ipv6());
    for &line in sources.iter().copied().flatten() {
        let is_source = source.is_some_and(|(_, source)| std::ptr::eq(*source, line));
        let outcome = if is_source {
            "[turbo] source_addresses"
        } else {
            "nothing: no link is bound to this address"
        };
        comments.push_str(&line.comment(outcome));
    }
    let mut tables = String::new();
    match source {
        Some((IpAddr::V6(_), line)) => {
            report.refuse_protection(line, "RustBalance binds its links to no IPv6 address");
        }
        Some((IpAddr::V4(address), line)) if address.is_multicast() || address.is_broadcast() => {
            report.refuse(line, "no link can go out from this address; write one of this machine");
        }
        Some((address, _)) => tables = format!("\n[turbo]\nsource_addresses = [\"{address}\"]\n"),
        None => {}
    }
    if let Some(TorrcProxy(scheme, address)) = proxy {
        tables.push_str(&format!("\n[arti.channel]\noutbound_proxy = \"{scheme}://{address}\"\n"));
    }
    tables
}

/// Parses the lines of one source address option, and returns each address with its line. Skips
/// `0.0.0.0` and `[::]`, which tor treats as not set.
fn parse_addresses<'lines>(
    lines: &[&'lines TorrcLine],
    report: &mut TorrcReport,
) -> Vec<(IpAddr, &'lines TorrcLine)> {
    let mut parsed: Vec<(IpAddr, _)> = Vec::new();
    for &line in lines {
        match values::ip_address(&line.value) {
            None => report.refuse(line, "write an IP address, as in 192.0.2.1 or [2001:db8::1]"),
            Some(address) if parsed.iter().any(|(ip, _)| ip.is_ipv4() == address.is_ipv4()) => {
                report.refuse(line, "tor takes one address of IPv4 and one of IPv6; keep one");
            }
            Some(address) if address.is_unspecified() => {}
            Some(address) => parsed.push((address, line)),
        }
    }
    parsed
}
