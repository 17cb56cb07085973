//! Restricts the relay addresses to which links may connect (`[arti.path_rules] reachable_addrs`).
//!
//! arti accepts a relay as a guard if one of its addresses is allowed, but then tries all its
//! addresses. So [`crate::stream`] checks each address before it connects.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::outbound_proxy::OutboundProxy;

/// The relay addresses that this process may connect to.
#[derive(Clone)]
pub struct ReachableAddrs {
    /// Returns whether an address of a relay is allowed.
    pub allows: Arc<dyn Fn(&SocketAddr) -> bool + Send + Sync>,
    /// Whether any IPv6 address is allowed.
    pub has_ipv6: bool,
    /// The `outbound_proxy`, if one is configured.
    pub proxy: Option<OutboundProxy>,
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
        self.proxy.as_ref().is_some_and(|proxy| proxy.address == peer)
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

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use super::ReachableAddrs;

    #[test]
    fn a_mapped_address_counts_as_ipv4() {
        let only_ipv6 =
            ReachableAddrs { allows: Arc::new(SocketAddr::is_ipv6), has_ipv6: true, proxy: None };
        let allows = |text: &str| only_ipv6.check(text.parse().expect("an address")).is_ok();
        assert!(allows("[::1]:443") && !allows("[::ffff:192.0.2.1]:443"));
    }
}
