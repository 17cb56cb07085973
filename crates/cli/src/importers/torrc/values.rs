//! Parses the numbers and addresses in a torrc's values, in all the notations that tor accepts.
//!
//! Used by the torrc import. It resolves no host name.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use rustbalance_config::address::interface_number;

use super::syntax::SPACE;

/// Parses a decimal number like strtol(3), which allows leading white space and a sign.
pub(super) fn integer(text: &str) -> Option<i32> {
    text.trim_start_matches(SPACE).parse().ok()
}

/// Parses a port number from 1 to 65535.
pub(super) fn port(text: &str) -> Option<u16> {
    u16::try_from(integer(text)?).ok().filter(|port| *port > 0)
}

/// Whether a number, with or without a unit, is 0.
pub(super) fn is_zero(text: &str) -> bool {
    let number = text.trim_end_matches(|character: char| character.is_ascii_alphabetic());
    number.trim_matches(SPACE).parse() == Ok(0.0)
}

/// Parses the IP addresses that tor reads without the resolver: dotted-decimal IPv4, or IPv6 with
/// or without brackets.
pub(super) fn ip_address(text: &str) -> Option<IpAddr> {
    match text.strip_prefix('[').and_then(|text| text.strip_suffix(']')) {
        Some(unbracketed) => ipv6(unbracketed).map(IpAddr::V6),
        None => text.parse().ok().or_else(|| ipv6(text).map(IpAddr::V6)),
    }
}

/// Splits `HOST[:PORT]`, or returns `None` if the port is invalid. Without a port, the port is
/// `default_port`. If the whole of `text` is an IPv6 address, its last group is not read as a port.
pub(super) fn host_and_port(text: &str, default_port: u16) -> Option<(&str, u16)> {
    let text = text.trim_start_matches(SPACE);
    match text.rsplit_once(':') {
        Some((host, port_text)) if ip_address(text).is_none() => Some((host, port(port_text)?)),
        _ => Some((text, default_port)),
    }
}

/// Returns the socket address for `host` and `port`, or `None` if `host` is not a numeric address.
///
/// This accepts more notations than [`ip_address`]: `127.1`, octal and hexadecimal numbers, and an
/// IPv6 zone. tor accepts them too, because it passes such hosts to getaddrinfo(3).
pub(super) fn socket_address(host: &str, port: u16) -> Option<SocketAddr> {
    let unbracketed =
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if let Some((address, zone)) = unbracketed.split_once('%') {
        let zone = zone.parse().ok().or_else(|| interface_number(zone)?.parse().ok())?;
        return Some(SocketAddrV6::new(ipv6(address)?, port, 0, zone).into());
    }
    let address = ip_address(host).or_else(|| inet_aton(host).map(IpAddr::V4))?;
    Some(SocketAddr::new(address, port))
}

/// Parses an IPv6 address. The numbers of a trailing IPv4 part are decimal, even with a leading 0.
fn ipv6(text: &str) -> Option<Ipv6Addr> {
    let Some((groups, dotted)) = text.rsplit_once(':').filter(|(_, end)| end.contains('.')) else {
        return text.parse().ok();
    };
    let numbers = dotted.split('.').map(|number| Some(unsigned(number, 10)?.to_string()));
    format!("{groups}:{}", numbers.collect::<Option<Vec<_>>>()?.join(".")).parse().ok()
}

/// Parses an IPv4 address like inet_aton(3): up to four numbers in C notation, the last of which
/// fills the remaining bytes.
fn inet_aton(text: &str) -> Option<Ipv4Addr> {
    let number = |text: &str| match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(hexadecimal) => unsigned(hexadecimal, 16),
        None => unsigned(text, if text.starts_with('0') { 8 } else { 10 }),
    };
    let numbers = text.splitn(4, '.').map(number).collect::<Option<Vec<_>>>()?;
    let (last, leading) = numbers.split_last()?;
    // Start with the last number, and put each leading number into one of its high bytes. If such a
    // byte is not 0, the last number is too large.
    let mut octets = last.to_be_bytes();
    for (octet, number) in octets.iter_mut().zip(leading) {
        *octet = u8::try_from(*number).ok().filter(|_| *octet == 0)?;
    }
    Some(octets.into())
}

/// Parses a number without a sign.
fn unsigned(text: &str, radix: u32) -> Option<u32> {
    u32::from_str_radix(text, radix).ok().filter(|_| !text.starts_with('+'))
}
