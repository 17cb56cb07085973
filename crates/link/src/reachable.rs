//! Restricts the relay addresses to which links may connect (`[arti.path_rules] reachable_addrs`).
//!
//! arti accepts a relay as a guard if one of its addresses is allowed, but then tries all its
//! addresses. So [`crate::stream`] checks each address before it connects. Behind an
//! `outbound_proxy`, it checks the address in the request to the proxy instead.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

/// The relay addresses that this process may connect to.
#[derive(Clone)]
pub struct ReachableAddrs {
    /// Returns whether an address of a relay is allowed.
    pub allows: Arc<dyn Fn(&SocketAddr) -> bool + Send + Sync>,
    /// Whether any IPv6 address is allowed.
    pub has_ipv6: bool,
    /// The address of the `outbound_proxy`, if one is configured.
    pub proxy: Option<SocketAddr>,
}

impl std::fmt::Debug for ReachableAddrs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ReachableAddrs")
    }
}

impl ReachableAddrs {
    /// Whether no relay can be reached unless this machine has a route for IPv4.
    pub fn needs_ipv4_route(&self) -> bool {
        !self.has_ipv6 && self.proxy.is_none()
    }

    /// Whether `peer` is the `outbound_proxy`.
    pub(crate) fn is_proxy(&self, peer: SocketAddr) -> bool {
        self.proxy == Some(peer)
    }

    /// Fails if this address of a relay is not allowed.
    pub(crate) fn check(&self, relay: SocketAddr) -> io::Result<()> {
        // The kernel reaches an IPv4-mapped address over IPv4.
        if (self.allows)(&SocketAddr::new(relay.ip().to_canonical(), relay.port())) {
            return Ok(());
        }
        let problem = "reachable_addrs does not allow the address";
        Err(io::Error::new(io::ErrorKind::PermissionDenied, problem))
    }
}

/// Returns the target address if `message` is a CONNECT request to a SOCKS4, SOCKS5 (RFC 1928) or
/// HTTP proxy, and `None` for the other messages of these handshakes. arti writes each message in
/// one call, so `message` is always complete.
pub(crate) fn requested_address(message: &[u8]) -> Option<SocketAddr> {
    let port = |bytes: &[u8]| bytes.try_into().ok().map(u16::from_be_bytes);
    match message {
        // SOCKS4: version, CONNECT, port, IPv4 address, user name.
        [4, 1, rest @ ..] => {
            let (port_bytes, rest) = rest.split_at_checked(2)?;
            let port = port(port_bytes)?;
            let (address, rest) = rest.split_first_chunk()?;
            if *address != [0, 0, 0, 1] {
                return Some((Ipv4Addr::from(*address), port).into());
            }
            // SOCKS4a: an IPv6 address follows the user's name, as text.
            let host = std::str::from_utf8(rest.split(|byte| *byte == 0).nth(1)?).ok()?;
            Some(SocketAddr::new(host.parse().ok()?, port))
        }
        // SOCKS5: version, CONNECT, reserved, address type (1 is IPv4, 4 is IPv6), address, port.
        [5, 1, 0, 1, rest @ ..] => {
            let (address, rest) = rest.split_first_chunk::<4>()?;
            Some((Ipv4Addr::from(*address), port(rest)?).into())
        }
        [5, 1, 0, 4, rest @ ..] => {
            let (address, rest) = rest.split_first_chunk::<16>()?;
            Some((Ipv6Addr::from(*address), port(rest)?).into())
        }
        _ => {
            let request = std::str::from_utf8(message.strip_prefix(b"CONNECT ")?).ok()?;
            request.split(' ').next()?.parse().ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv6Addr, SocketAddr};
    use std::sync::Arc;

    use super::{ReachableAddrs, requested_address};

    #[test]
    fn the_relay_is_found_in_each_kind_of_request_to_a_proxy() {
        let found = |message: &[u8]| requested_address(message).map(|relay| relay.to_string());
        let ipv6 = [&[5, 1, 0, 4][..], &Ipv6Addr::LOCALHOST.octets(), &[1, 187]].concat();
        let requests: [(&[u8], &str); 6] = [
            (b"\x04\x01\x01\xbb\xc0\x00\x02\x01user\0", "192.0.2.1:443"),
            (b"\x04\x01\x01\xbb\0\0\0\x01user\0::1\0", "[::1]:443"),
            (&[5, 1, 0, 1, 192, 0, 2, 1, 1, 187], "192.0.2.1:443"),
            (&ipv6, "[::1]:443"),
            (b"CONNECT 192.0.2.1:443 HTTP/1.1\r\n\r\n", "192.0.2.1:443"),
            (b"CONNECT [::1]:443 HTTP/1.1\r\n\r\n", "[::1]:443"),
        ];
        for (request, relay) in requests {
            assert_eq!(found(request).as_deref(), Some(relay));
        }
        for other in [&[5, 1, 0][..], &[5, 2, 2, 0], b"\x01\x01u\x01p", &[]] {
            assert_eq!(found(other), None);
        }
    }

    #[test]
    fn a_mapped_address_counts_as_ipv4() {
        let only_ipv6 =
            ReachableAddrs { allows: Arc::new(SocketAddr::is_ipv6), has_ipv6: true, proxy: None };
        let allows = |text: &str| only_ipv6.check(text.parse().expect("an address")).is_ok();
        assert!(allows("[::1]:443") && !allows("[::ffff:192.0.2.1]:443"));
    }
}
