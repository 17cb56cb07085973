//! Hands out TCP ports for programs that bind them a moment later.
//!
//! A port that the kernel has chosen is of no use for that: once it is closed, any connection of
//! any process may get it as its source port. So these ports lie below the kernel's range. A UDP
//! socket with the same number reserves a port against the other processes that call this module.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

use anyhow::{Context as _, Result};
use rand::RngExt as _;

/// The ports that are handed out. The relays' ORPorts at `[::1]` follow them.
const PORTS: Range<u16> = 10_000..20_000;
/// The most ports that a process keeps reserved. The oldest reservation ends first.
const RESERVED_MAX: usize = 64;

/// Returns a port that is free on 127.0.0.1, and that no other caller gets meanwhile.
///
/// # Errors
/// When no such port is left.
pub fn free_port() -> Result<u16> {
    static RESERVED: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    let reserve = |port: u16| {
        let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        Some((port, reservation))
    };
    let first = rand::rng().random_range(PORTS);
    let mut ports = (first..PORTS.end).chain(PORTS.start..first);
    let (port, reservation) = ports.find_map(reserve).context("no free port")?;
    let mut reserved = RESERVED.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    if reserved.len() == RESERVED_MAX {
        reserved.pop_front();
    }
    reserved.push_back(reservation);
    Ok(port)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{PORTS, RESERVED_MAX, UdpSocket, free_port};

    #[test]
    fn a_port_is_reserved_and_below_the_source_ports_of_connections() {
        let ports = BTreeSet::from_iter((0..RESERVED_MAX).map(|_| free_port().expect("a port")));
        assert_eq!(ports.len(), RESERVED_MAX);
        for port in ports {
            assert!(PORTS.contains(&port) && UdpSocket::bind(("127.0.0.1", port)).is_err());
        }
    }
}
