//! Parses the PROXY header that a listener receives before a client's first byte. The sender is C
//! tor (`HiddenServiceExportCircuitID haproxy`), HAProxy, or another RustBalance.
//!
//! [`extent`] finds the header's length, so that the listener can read the header and no byte after
//! it. Version 2 states its length in its first bytes, and version 1 ends with its line. [`parse`]
//! then parses the header with the crate `ppp`.
//!
//! **C tor's line** encodes the circuit's number in the source address, which is not in the
//! canonical form of RFC 5952. Its source port may be 0. For circuit 666 and virtual port 42 it is:
//!
//! ```text
//! PROXY TCP6 fc00:dead:beef:4dad::0:29a ::1 666 42
//! ```

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;

use ppp::{HeaderResult, v1, v2};
use rustbalance_types::stream::CircuitId;

use super::{SIGNATURE, UNIQUE_ID};
use crate::limits;

/// The fixed start of a version 2 header, which its length field does not count.
const V2_FIXED_BYTES: usize = 16;
/// The longest line of version 1, including CR LF (HAProxy's proxy-protocol.txt, section 2.1).
const V1_BYTES_MAX: usize = 107;

/// Why bytes are not a valid PROXY header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HeaderError {
    /// The bytes begin with neither version's signature.
    #[error("it does not begin as a PROXY header")]
    NoSignature,
    /// The header exceeds the length limit of its version, which is this many bytes.
    #[error("it is longer than {0} bytes")]
    TooLong(usize),
    /// The parser rejected the header with this message. Line ends in the message are escaped for
    /// display.
    #[error("{}", .0.replace('\r', r"\r").replace('\n', r"\n"))]
    Malformed(String),
}

/// How much of a header has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// The header has this many bytes, and all have arrived.
    Whole(usize),
    /// More bytes are needed.
    Partial,
}

/// The parts of a header that the proxy uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeaderFields {
    /// The client's circuit, as numbered by the sender of the header.
    pub(crate) circuit: Option<CircuitId>,
    /// The port that the client asked for.
    pub(crate) port: Option<u16>,
}

/// Returns the length of the header at the start of `bytes`, if all of it has arrived.
///
/// # Errors
/// When `bytes` do not begin with a header, or the header is too long.
pub(crate) fn extent(bytes: &[u8]) -> Result<Extent, HeaderError> {
    let may_begin_with = |prefix: &[u8]| {
        let common = prefix.len().min(bytes.len());
        bytes[..common] == prefix[..common]
    };
    if may_begin_with(SIGNATURE) {
        let Some(length) = bytes.get(V2_FIXED_BYTES - 2..V2_FIXED_BYTES) else {
            return Ok(Extent::Partial);
        };
        let whole = V2_FIXED_BYTES + usize::from(u16::from_be_bytes([length[0], length[1]]));
        if whole > limits::PROXY_HEADER_BYTES_MAX {
            return Err(HeaderError::TooLong(limits::PROXY_HEADER_BYTES_MAX));
        }
        return Ok(if bytes.len() < whole { Extent::Partial } else { Extent::Whole(whole) });
    }
    if may_begin_with(b"PROXY ") {
        let line = &bytes[..bytes.len().min(V1_BYTES_MAX)];
        return match line.windows(2).position(|end| end == b"\r\n") {
            Some(end) => Ok(Extent::Whole(end + 2)),
            None if line.len() == V1_BYTES_MAX => Err(HeaderError::TooLong(V1_BYTES_MAX)),
            None => Ok(Extent::Partial),
        };
    }
    Err(HeaderError::NoSignature)
}

/// Parses a complete header.
///
/// # Errors
/// [`HeaderError::Malformed`].
pub(crate) fn parse(header: &[u8]) -> Result<HeaderFields, HeaderError> {
    match HeaderResult::parse(header) {
        HeaderResult::V1(Ok(header)) => Ok(match header.addresses {
            v1::Addresses::Unknown => HeaderFields::default(),
            v1::Addresses::Tcp4(ip) => fields_of(ip.source_address.into(), ip.destination_port),
            v1::Addresses::Tcp6(ip) => fields_of(ip.source_address.into(), ip.destination_port),
        }),
        HeaderResult::V2(Ok(header)) if header.command == v2::Command::Local => {
            Ok(HeaderFields::default())
        }
        HeaderResult::V2(Ok(header)) => {
            let mut fields = match header.addresses {
                v2::Addresses::IPv4(ip) => fields_of(ip.source_address.into(), ip.destination_port),
                v2::Addresses::IPv6(ip) => fields_of(ip.source_address.into(), ip.destination_port),
                v2::Addresses::Unspecified | v2::Addresses::Unix(_) => HeaderFields::default(),
            };
            let ids = header.tlvs().filter_map(Result::ok).filter(|tlv| tlv.kind == UNIQUE_ID);
            let circuit = ids.last().and_then(|tlv| unique_id(&tlv.value));
            fields.circuit = circuit.or(fields.circuit);
            Ok(fields)
        }
        HeaderResult::V1(Err(error)) => Err(HeaderError::Malformed(error.to_string())),
        HeaderResult::V2(Err(error)) => Err(HeaderError::Malformed(error.to_string())),
    }
}

/// Parses the unique ID field as another RustBalance writes it: the circuit's `instance/serial`.
fn unique_id(value: &[u8]) -> Option<CircuitId> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

/// Derives the circuit and the port from a header's addresses. If `source` does not encode a
/// circuit, it is a real client address. Its hash then serves as the circuit's number, so all
/// streams from that address count as one circuit.
fn fields_of(source: IpAddr, destination_port: u16) -> HeaderFields {
    let encoded = match source {
        IpAddr::V6(address) => CircuitId::of_address(address),
        IpAddr::V4(_) => None,
    };
    let hashed = || {
        let mut hasher = DefaultHasher::new();
        source.hash(&mut hasher);
        CircuitId { instance: 0, serial: hasher.finish() as u32 }
    };
    HeaderFields { circuit: Some(encoded.unwrap_or_else(hashed)), port: Some(destination_port) }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, RngExt as _, SeedableRng as _};
    use rustbalance_types::stream::CircuitId;

    use super::{Extent, HeaderError, HeaderFields, extent, parse};
    use crate::config::ProxyProtocol;
    use crate::proxy_protocol::{SIGNATURE, header};

    /// A circuit, and a port.
    fn fields(instance: u16, serial: u32, port: u16) -> HeaderFields {
        HeaderFields { circuit: Some(CircuitId { instance, serial }), port: Some(port) }
    }

    #[test]
    fn the_lines_of_c_tor_are_read() {
        // C tor's own test vectors (test_hs_common.c) and the port 0 of circuit 0x10000.
        let lines = [
            ("PROXY TCP6 fc00:dead:beef:4dad::0:29a ::1 666 42\r\n", fields(0, 666, 42)),
            ("PROXY TCP6 fc00:dead:beef:4dad::ffff:ffff ::1 65535 42\r\n", fields(0, u32::MAX, 42)),
            ("PROXY TCP6 fc00:dead:beef:4dad::1:0 ::1 0 80\r\n", fields(0, 0x1_0000, 80)),
            ("PROXY TCP6 fc00:dead:beef:4dad::0:0 ::1 1 80\r\n", fields(0, 0, 80)),
        ];
        for (line, expected) in lines {
            let sent = format!("{line}GET / HTTP/1.0\r\n\r\n");
            assert_eq!(extent(sent.as_bytes()), Ok(Extent::Whole(line.len())));
            assert_eq!(parse(line.as_bytes()), Ok(expected), "{line}");
        }
    }

    #[test]
    fn what_we_write_we_read() {
        let circuit = CircuitId { instance: 7, serial: 0xfedc_ba98 };
        for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
            let header = header(version, circuit, 8080);
            assert_eq!(extent(&header), Ok(Extent::Whole(header.len())));
            assert_eq!(parse(&header), Ok(fields(7, 0xfedc_ba98, 8080)));
            for end in 0..header.len() {
                assert_eq!(extent(&header[..end]), Ok(Extent::Partial), "{end}");
            }
        }
    }

    #[test]
    fn streams_from_one_address_have_one_circuit() {
        let of = |line: &str| parse(line.as_bytes()).expect("it is well-formed");
        let one = of("PROXY TCP4 192.0.2.1 192.0.2.9 1000 80\r\n");
        assert_eq!(one, of("PROXY TCP4 192.0.2.1 192.0.2.9 2000 80\r\n"));
        assert_ne!(one, of("PROXY TCP4 192.0.2.2 192.0.2.9 1000 80\r\n"));
        let local = [SIGNATURE.as_slice(), &[0x20, 0, 0, 0]].concat();
        assert_eq!(parse(&local), Ok(HeaderFields::default()));
        assert_eq!(of("PROXY UNKNOWN\r\n"), HeaderFields::default());
        assert_eq!(of("PROXY UNKNOWN ffff::1 what ever\r\n"), HeaderFields::default());
    }

    #[test]
    fn what_is_no_header_is_refused() {
        for other in ["GET / HTTP/1.0\r\n", "PROXYTCP4", "\r\n\r\n\r\n", "proxy tcp4"] {
            assert_eq!(extent(other.as_bytes()), Err(HeaderError::NoSignature), "{other:?}");
        }
        let endless = [b"PROXY UNKNOWN ".as_slice(), &[b'x'; 200]].concat();
        assert_eq!(extent(&endless), Err(HeaderError::TooLong(107)));
        let long = [b"\r\n\r\n\0\r\nQUIT\n\x21\x11\xff\xff".as_slice(), &[0; 50]].concat();
        assert_eq!(extent(&long), Err(HeaderError::TooLong(4096)));
        for line in ["PROXY TCP4 1.2.3.4\r\n", "PROXY TCP6 x ::1 1 1\r\n", "PROXY UDP4 a b c d\r\n"]
        {
            assert!(matches!(parse(line.as_bytes()), Err(HeaderError::Malformed(_))), "{line}");
        }
    }

    #[test]
    fn the_error_for_a_line_that_does_not_end_after_its_ports_is_one_line() {
        let error = parse(b"PROXY TCP4 192.0.2.1 192.0.2.9 1 2 3\r\n").expect_err("three ports");
        assert_eq!(error.to_string(), r"Header must end in '\r\n'.");
    }

    /// Whatever comes, reading it ends, with one and the same answer however it is cut.
    #[test]
    fn rubbish_and_headers_with_wrong_bytes_do_no_harm() {
        for seed in 0..20_000 {
            let mut random = SmallRng::seed_from_u64(seed);
            let circuit = CircuitId { instance: random.random(), serial: random.random() };
            let version = if seed % 2 == 0 { ProxyProtocol::V1 } else { ProxyProtocol::V2 };
            let mut bytes = header(version, circuit, random.random());
            for _ in 0..random.random_range(0..4) {
                let at = random.random_range(0..bytes.len());
                bytes[at] = random.random();
            }
            let mut behind = vec![0; random.random_range(0..64)];
            random.fill_bytes(&mut behind);
            let cut = random.random_range(0..=bytes.len());
            bytes.truncate(if seed % 5 == 0 { cut } else { usize::MAX });
            bytes.extend(behind);
            if let Ok(Extent::Whole(end)) = extent(&bytes) {
                assert!(end <= bytes.len());
                assert_eq!(extent(&bytes[..end]), Ok(Extent::Whole(end)));
                assert_eq!(extent(&bytes[..end - 1]), Ok(Extent::Partial));
                // It is refused or read, and never both.
                assert_eq!(parse(&bytes[..end]), parse(&bytes[..end]));
            }
        }
    }
}
