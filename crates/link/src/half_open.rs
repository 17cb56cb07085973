//! Remembers the links to guards that have ended here while the guard may still hold them open. An
//! outage of the uplink or a power cut leaves such *half-open* connections (RFC 9293, section
//! 3.5.1).
//!
//! A guard limits the rate of circuits from an address that has two connections to it. If the
//! address exceeds that rate, the guard refuses its circuits for an hour. So the next link to such
//! a guard is opened from the same port, which ends the old connection:
//!
//! 1. The guard's kernel answers our SYN with an ACK of the old connection.
//! 2. Our kernel resets the old connection.
//! 3. The new connection opens.
//!
//! That does not work if the port is taken, or if a proxy holds the connection to the guard. The
//! new link is then a [`SecondLink`], and `rustbalance_tor` limits the rate of its circuits.
//!
//! `LinkStream` and `LinkRecord` call this module. `rustbalance_components` stores the ports, for
//! the start after a power cut. Nothing here does I/O or reads a clock.

use std::net::{IpAddr, SocketAddr};
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use rustbalance_types::sync::Mutex;

use crate::limits;

/// The two ends of a link's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkEnds {
    /// The address of the relay, or of the proxy.
    pub peer: SocketAddr,
    /// Our port.
    pub port: u16,
    /// A hash of our address. It shows whether the address has changed, and is so short that a
    /// stored copy does not reveal the address.
    pub source_hash: u8,
}

/// Marks a new link to a guard that may still count an earlier, half-open link from us.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecondLink {
    /// When the earlier link was last known to work. No circuit has begun on it since.
    pub unused_since: Instant,
    /// By this time the guard has noticed the end of the earlier link.
    pub until: Instant,
}

#[derive(Debug)]
struct HalfOpenLink {
    ends: LinkEnds,
    /// Whether a connection from the same port ends this one at the guard.
    can_reset: bool,
    unused_since: Instant,
    forget_at: Instant,
}

/// The half-open links of a process: at most one for each peer and source address.
#[derive(Debug, Default)]
pub(crate) struct HalfOpenLinks(Mutex<Vec<HalfOpenLink>>);

impl LinkEnds {
    pub(crate) fn new(local: SocketAddr, peer: SocketAddr) -> LinkEnds {
        let hash = |octets: &[u8]| {
            octets.iter().fold(0_u8, |hash, octet| hash.wrapping_mul(31).wrapping_add(*octet))
        };
        let source_hash = match local.ip() {
            IpAddr::V4(address) => hash(&address.octets()),
            IpAddr::V6(address) => hash(&address.octets()),
        };
        LinkEnds { peer, port: local.port(), source_hash }
    }

    fn has_addresses_of(&self, other: &LinkEnds) -> bool {
        self.peer == other.peer && self.source_hash == other.source_hash
    }
}

impl HalfOpenLinks {
    /// Records a link whose end the guard may not have seen. If the list is full, its oldest entry
    /// is dropped.
    pub(crate) fn add(&self, ends: LinkEnds, can_reset: bool, unused_since: Instant, now: Instant) {
        let mut links = self.current(now);
        links.retain(|link| !link.ends.has_addresses_of(&ends));
        if links.len() >= limits::HALF_OPEN_LINKS_MAX {
            links.remove(0);
        }
        let forget_at = now + Duration::from_secs(limits::HALF_OPEN_SECONDS_MAX);
        links.push(HalfOpenLink { ends, can_reset, unused_since, forget_at });
    }

    /// Returns the links that a connection from the same port would end.
    pub(crate) fn to_reset(&self, now: Instant) -> Vec<LinkEnds> {
        self.current(now).iter().filter(|link| link.can_reset).map(|link| link.ends).collect()
    }

    /// Records that a connection has opened. That has reset any half-open connection with the same
    /// ends.
    pub(crate) fn note_connected(&self, ends: LinkEnds, now: Instant) {
        self.current(now).retain(|link| !(link.can_reset && link.ends == ends));
    }

    /// Records that a link has completed its handshake, which proves that packets pass again.
    /// Returns `Some` if the guard may still count an earlier link too.
    pub(crate) fn note_handshake(&self, ends: LinkEnds, now: Instant) -> Option<SecondLink> {
        let mut links = self.current(now);
        let earlier = links.iter_mut().find(|link| link.ends.has_addresses_of(&ends))?;
        let noticed_by = now + Duration::from_secs(limits::HALF_OPEN_NOTICED_SECONDS);
        earlier.forget_at = earlier.forget_at.min(noticed_by);
        Some(SecondLink { unused_since: earlier.unused_since, until: earlier.forget_at })
    }

    /// Forgets the links that have expired, and returns the others.
    fn current(&self, now: Instant) -> MutexGuard<'_, Vec<HalfOpenLink>> {
        let mut links = self.0.lock();
        links.retain(|link| now < link.forget_at);
        links
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{HalfOpenLinks, LinkEnds, SecondLink};
    use crate::limits::{HALF_OPEN_NOTICED_SECONDS, HALF_OPEN_SECONDS_MAX};

    fn ends(source: u8, port: u16) -> LinkEnds {
        LinkEnds::new(([192, 0, 2, source], port).into(), ([198, 51, 100, 1], 443).into())
    }

    #[test]
    fn a_link_from_the_same_port_is_the_only_one_unless_a_proxy_may_hold_the_other() {
        let now = clock::now();
        for can_reset in [true, false] {
            let links = HalfOpenLinks::default();
            links.add(ends(1, 40_000), can_reset, now, now);
            assert_eq!(links.to_reset(now).len(), usize::from(can_reset));
            links.note_connected(ends(1, 40_000), now);
            assert_eq!(links.note_handshake(ends(1, 40_000), now).is_none(), can_reset);
        }
    }

    #[test]
    fn a_link_from_another_port_is_a_second_one_until_the_guard_has_retransmitted() {
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let links = HalfOpenLinks::default();
        links.add(ends(1, 40_000), true, start, at(60));
        links.note_connected(ends(1, 40_001), at(300));
        assert_eq!(links.note_handshake(ends(2, 40_001), at(300)), None, "another address");
        let until = at(300 + HALF_OPEN_NOTICED_SECONDS);
        for opened in [300, 350] {
            let second = links.note_handshake(ends(1, 40_001), at(opened));
            assert_eq!(second, Some(SecondLink { unused_since: start, until }));
        }
        assert_eq!(links.note_handshake(ends(1, 40_002), until), None);
        links.add(ends(1, 40_002), true, start, start);
        assert_eq!(links.to_reset(at(HALF_OPEN_SECONDS_MAX)), []);
    }
}
