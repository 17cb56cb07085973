//! Writes the PROXY protocol's header, which describes a client to a backend before the client's
//! first byte. The submodule [`read`] parses such headers.
//!
//! A client of an onion service has no IP address, so the header carries an address that stands for
//! the client's circuit. A backend's per-address rules (nginx's `limit_conn`, HAProxy's stick
//! tables) then apply per circuit.
//!
//! That address is `fc00:dead:beef:4dad:0:INSTANCE:HI:LO`, where `HI:LO` are the two halves of the
//! circuit's number. C tor's `HiddenServiceExportCircuitID haproxy` writes
//! `fc00:dead:beef:4dad::HI:LO`; the added `INSTANCE` distinguishes the circuits of several
//! instances. [`tor_line`] writes exactly C tor's format, for scripts that parse the address as
//! text.
//!
//! Formats: HAProxy's `doc/proxy-protocol.txt`, sections 2.1 and 2.2.

pub(crate) mod read;

use std::io::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use ppp::{v1, v2};
use rustbalance_types::circuit_number;
use rustbalance_types::stream::CircuitId;

use crate::config::ProxyProtocol;

/// The first bytes of a version 2 header.
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The version and command byte for a connection on behalf of a client.
const V2_PROXY: u8 = 0x21;
/// The address family byte for TCP over IPv6.
const TCP6: u8 = 0x21;
/// The type of the TLV field that holds the circuit's ID.
const UNIQUE_ID: u8 = 5;
/// The length of two IPv6 addresses and two ports.
const ADDRESSES_BYTES: usize = 36;

/// The header for a stream of this circuit to this port.
pub(crate) fn header(version: ProxyProtocol, circuit: CircuitId, virtual_port: u16) -> Vec<u8> {
    let address = circuit.address();
    let [a, b, c, d, zero, instance, high, low] = address.segments();
    let mut out = Vec::with_capacity(80);
    match version {
        ProxyProtocol::Tor => return tor_line(circuit_number::of(circuit), virtual_port),
        ProxyProtocol::V1 => {
            // Formatted like C tor's address, not by RFC 5952. Writing to a vector does not fail.
            let _ = write!(
                out,
                "PROXY TCP6 {a:x}:{b:x}:{c:x}:{d:x}:{zero:x}:{instance:x}:{high:x}:{low:x} ::1 \
                 {low} {virtual_port}\r\n"
            );
        }
        ProxyProtocol::V2 => {
            let id = circuit.to_string();
            out.extend_from_slice(SIGNATURE);
            out.extend_from_slice(&[V2_PROXY, TCP6]);
            let length = ADDRESSES_BYTES + 3 + id.len();
            out.extend_from_slice(&(length as u16).to_be_bytes());
            out.extend_from_slice(&address.octets());
            out.extend_from_slice(&Ipv6Addr::LOCALHOST.octets());
            out.extend_from_slice(&low.to_be_bytes());
            out.extend_from_slice(&virtual_port.to_be_bytes());
            out.push(UNIQUE_ID);
            out.extend_from_slice(&(id.len() as u16).to_be_bytes());
            out.extend_from_slice(id.as_bytes());
        }
    }
    out
}

/// The version 1 header for a stream of the circuit with this number, exactly as C tor writes it.
fn tor_line(number: u32, virtual_port: u16) -> Vec<u8> {
    let [a, b, c, d, _, _, high, low] = circuit_number::id(number).address().segments();
    let mut out = Vec::with_capacity(80);
    // Writing to a vector does not fail.
    let _ = write!(
        out,
        "PROXY TCP6 {a:x}:{b:x}:{c:x}:{d:x}::{high:x}:{low:x} ::1 {low} {virtual_port}\r\n"
    );
    out
}

/// The header of a health check. It has the `ends` of the check's own connection, so a backend's
/// rules for addresses see the same peer as without a header. `UNKNOWN` and `LOCAL` mean the same,
/// but gunicorn refuses them. A connection without IP addresses is described as one on loopback.
pub(crate) fn health_check_header(
    version: ProxyProtocol,
    ends: Option<(SocketAddr, SocketAddr)>,
) -> Vec<u8> {
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let ends = ends.unwrap_or((loopback, loopback));
    match version {
        ProxyProtocol::V1 | ProxyProtocol::Tor => {
            v1::Addresses::from(ends).to_string().into_bytes()
        }
        ProxyProtocol::V2 => v2::Builder::with_addresses(V2_PROXY, v2::Protocol::Stream, ends)
            .build()
            .expect("two addresses fit into a header"),
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::stream::CircuitId;

    use super::{header, health_check_header, tor_line};
    use crate::config::ProxyProtocol;

    #[test]
    fn version_1_is_c_tors_line_with_the_instance() {
        let line = |instance, serial, port| {
            let header = header(ProxyProtocol::V1, CircuitId { instance, serial }, port);
            String::from_utf8(header).expect("text")
        };
        // C tor writes for circuit 666, port 42: PROXY TCP6 fc00:dead:beef:4dad::0:29a ::1 666 42
        assert_eq!(line(0, 666, 42), "PROXY TCP6 fc00:dead:beef:4dad:0:0:0:29a ::1 666 42\r\n");
        let longest = line(u16::MAX, u32::MAX, 65_535);
        let expected = "PROXY TCP6 fc00:dead:beef:4dad:0:ffff:ffff:ffff ::1 65535 65535\r\n";
        assert_eq!(longest, expected);
        // Section 2.1: 107 bytes at most.
        assert!(longest.len() <= 107);
    }

    #[test]
    fn tors_line_has_both_halves_of_the_number_also_where_one_is_0() {
        assert_eq!(tor_line(666, 42), b"PROXY TCP6 fc00:dead:beef:4dad::0:29a ::1 666 42\r\n");
        assert_eq!(tor_line(0x1_0000, 80), b"PROXY TCP6 fc00:dead:beef:4dad::1:0 ::1 0 80\r\n");
    }

    #[test]
    fn version_2_has_the_addresses_and_the_unique_id() {
        let header = header(ProxyProtocol::V2, CircuitId { instance: 3, serial: 0x0001_029a }, 80);
        assert_eq!(&header[..12], b"\r\n\r\n\0\r\nQUIT\n");
        assert_eq!(&header[12..14], [0x21, 0x21]);
        assert_eq!(usize::from(u16::from_be_bytes([header[14], header[15]])), header.len() - 16);
        let from = [0xfc, 0, 0xde, 0xad, 0xbe, 0xef, 0x4d, 0xad, 0, 0, 0, 3, 0, 1, 2, 0x9a];
        assert_eq!(&header[16..32], from);
        assert_eq!(&header[48..52], [0x02, 0x9a, 0, 80]);
        assert_eq!(&header[52..], [b"\x05\0\x07".as_slice(), b"3/66202"].concat());
    }

    #[test]
    fn a_check_names_the_ends_of_its_own_connection() {
        let ends = Some((([10, 0, 0, 1], 4000).into(), ([10, 0, 0, 2], 80).into()));
        let line = health_check_header(ProxyProtocol::V1, ends);
        assert_eq!(line, b"PROXY TCP4 10.0.0.1 10.0.0.2 4000 80\r\n");
        let binary = health_check_header(ProxyProtocol::V2, None);
        assert_eq!(binary[12..], [0x21, 0x11, 0, 12, 127, 0, 0, 1, 127, 0, 0, 1, 0, 1, 0, 1]);
    }
}
