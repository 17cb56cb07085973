//! Encodes and decodes an [`OfferedLink`]: the message with which one process (the *exporter*)
//! offers an open link to another (the *importer*). [`crate::handover`] sends and receives it.
//!
//! ```text
//!   stack: 2 | is_direct | is_guard | relay: 32 | age in ms: 8
//!     | peer | certificate | cells | padding | overloaded services
//! ```
//!
//! Sizes are in bytes, and each flag has one byte. The last five fields each have a four-byte
//! length prefix. `peer` is written as text.

use std::net::SocketAddr;
use std::time::Duration;

use rustbalance_circuit::ServiceKey;
use tor_bytes::Reader;

use crate::first_hop::RelayIdentity;

/// The description of an open link. The importer replays the recorded handshake to arti, so that
/// arti verifies and adopts the link.
pub(crate) struct OfferedLink {
    /// The number of the Tor stack (one set of arti's managers) that uses the link.
    pub(crate) stack: u16,
    /// Whether the link was opened for one-hop circuits, in single onion mode.
    pub(crate) is_direct: bool,
    /// Whether the exporter uses the relay as a guard.
    pub(crate) is_guard: bool,
    pub(crate) relay: RelayIdentity,
    /// The time since the handshake.
    pub(crate) age: Duration,
    /// The relay's address.
    pub(crate) peer: SocketAddr,
    /// The relay's TLS certificate.
    pub(crate) certificate: Vec<u8>,
    /// The cells that the relay sent in the handshake.
    pub(crate) cells: Vec<u8>,
    /// The exporter's setting for padding.
    pub(crate) padding: Vec<u8>,
    /// The services that are overloaded on the link.
    pub(crate) overloaded: Vec<ServiceKey>,
}

impl OfferedLink {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.stack.to_be_bytes().to_vec();
        bytes.extend([u8::from(self.is_direct), u8::from(self.is_guard)]);
        bytes.extend(self.relay);
        bytes.extend((self.age.as_millis() as u64).to_be_bytes());
        let peer = self.peer.to_string();
        let overloaded = Vec::from_iter(self.overloaded.iter().flat_map(|service| service.0));
        for field in [peer.as_bytes(), &self.certificate, &self.cells, &self.padding, &overloaded] {
            bytes.extend((field.len() as u32).to_be_bytes());
            bytes.extend(field);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<OfferedLink> {
        let mut bytes = Reader::from_slice(bytes);
        Some(OfferedLink {
            stack: bytes.take_u16().ok()?,
            is_direct: bytes.take_u8().ok()? == 1,
            is_guard: bytes.take_u8().ok()? == 1,
            relay: bytes.extract().ok()?,
            age: Duration::from_millis(bytes.take_u64().ok()?),
            peer: str::from_utf8(take_prefixed(&mut bytes)?).ok()?.parse().ok()?,
            certificate: take_prefixed(&mut bytes)?.to_vec(),
            cells: take_prefixed(&mut bytes)?.to_vec(),
            padding: take_prefixed(&mut bytes)?.to_vec(),
            overloaded: service_keys(take_prefixed(&mut bytes)?),
        })
    }
}

/// Reads a field that has a four-byte length prefix.
fn take_prefixed<'a>(bytes: &mut Reader<'a>) -> Option<&'a [u8]> {
    let length = bytes.take_u32().ok()?;
    bytes.take(length as usize).ok()
}

fn service_keys(bytes: &[u8]) -> Vec<ServiceKey> {
    bytes.as_chunks().0.iter().copied().map(ServiceKey).collect()
}
