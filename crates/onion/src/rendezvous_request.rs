//! The request that an accepted introduction hands to the core that builds the rendezvous circuit.

pub(crate) mod handshake;
pub(crate) mod point;

use std::time::Instant;

use tor_hscrypto::RendCookie;

use self::handshake::ClientHandshake;
use self::point::RendezvousPoint;

/// A client that waits at a rendezvous point. The core that decrypted the INTRODUCE2 makes it; the
/// core it is handed to serves it.
pub struct RendezvousRequest {
    pub(crate) point: Box<RendezvousPoint>,
    /// The service's half of the client's handshake.
    pub(crate) client: ClientHandshake,
    pub(crate) cookie: RendCookie,
    pub(crate) congestion_control: bool,
    /// When the INTRODUCE2 arrived.
    pub(crate) received: Instant,
}

impl std::fmt::Debug for RendezvousRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RendezvousRequest([redacted])")
    }
}
