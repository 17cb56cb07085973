//! Tells public IP addresses from those of a machine or a private network.

use std::net::IpAddr;

/// Whether `address` is not public, by the rules of C tor's `tor_addr_is_internal`.
pub fn is_internal(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            // "This network" (RFC 1122), and the shared address space of RFC 6598.
            let is_special = matches!(ip.octets(), [0, ..] | [100, 64..=127, ..]);
            is_special || ip.is_private() || ip.is_loopback() || ip.is_link_local()
        }
        IpAddr::V6(ip) => {
            // Link-local and site-local: fe80::/10 and fec0::/10.
            let is_scoped = ip.segments()[0] & 0xff80 == 0xfe80;
            is_scoped || ip.is_unique_local() || ip.is_loopback() || ip.is_unspecified()
        }
    }
}
