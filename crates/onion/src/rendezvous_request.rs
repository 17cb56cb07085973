//! A client's request for a rendezvous. It is made when the client's introduction is accepted, and
//! is passed to the core that builds the rendezvous circuit.

pub(crate) mod handshake;
pub(crate) mod point;

use std::time::Instant;

use tor_hscrypto::RendCookie;

use self::handshake::ClientHandshake;
use self::point::RendezvousPoint;
use crate::intro_point::replay::TagWrite;

/// A client that waits at a rendezvous point, with everything that is needed to connect to it.
pub(crate) struct RendezvousRequest {
    pub(crate) point: Box<RendezvousPoint>,
    /// The service's half of the client's handshake.
    pub(crate) client: ClientHandshake,
    pub(crate) cookie: RendCookie,
    /// Whether the client has asked for congestion control.
    pub(crate) congestion_control: bool,
    /// The effort of the client's proof of work, if it has paid at least the suggested effort.
    /// Otherwise 0, and also for a client that another node has referred.
    pub(crate) effort: u32,
    /// When the INTRODUCE2 arrived.
    pub(crate) received: Instant,
    /// The rendezvous begins only after the INTRODUCE2 is in the replay log.
    pub(crate) tag_write: TagWrite,
}

impl std::fmt::Debug for RendezvousRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RendezvousRequest([redacted])")
    }
}
