//! Keeps the kernel from growing the receive buffer of a TCP socket whose peer is near.
//!
//! Linux grows that buffer when a reader takes many bytes at once, and never shrinks it (tcp(7),
//! `tcp_moderate_rcvbuf`). A backend then fills it while the download waits for its client. Only a
//! distant peer needs the room, for its bytes in flight.

#![expect(unsafe_code, reason = "neither nix nor socket2 reads TCP_INFO")]

use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use socket2::SockRef;

use crate::limits::{BACKEND_NEAR_MS, BACKEND_RECEIVE_BUFFER_BYTES_MIN};

/// The first fields of `struct tcp_info`.
#[derive(Default)]
#[repr(C)]
struct TcpInfo {
    _before: [u32; 17],
    /// The smoothed round trip in microseconds; 0 without a sample.
    rtt: u32,
}

/// Locks the size of the receive buffer of a `socket` that has just connected, if `peer` is near.
pub(crate) fn lock_if_near(socket: &SockRef<'_>, peer: SocketAddr) {
    let is_near = peer.ip().to_canonical().is_loopback()
        || round_trip(socket).is_some_and(|time| time <= Duration::from_millis(BACKEND_NEAR_MS));
    if !is_near {
        return;
    }
    // A smaller buffer would drop bytes for which the peer has been offered room.
    let bytes = socket.recv_buffer_size().unwrap_or(0).max(BACKEND_RECEIVE_BUFFER_BYTES_MIN);
    // The kernel caps the value at `rmem_max`, and doubles it.
    let _ = socket.set_recv_buffer_size(bytes / 2);
}

/// Returns the round trip that TCP has measured, if it has.
fn round_trip(socket: &SockRef<'_>) -> Option<Duration> {
    let mut info = TcpInfo::default();
    let mut length = size_of::<TcpInfo>() as libc::socklen_t;
    let value = std::ptr::from_mut(&mut info).cast();
    let fd = socket.as_raw_fd();
    // SAFETY: the kernel writes at most `length` bytes to `info`, for which any bytes are valid, or
    // fails and writes nothing.
    unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, value, &raw mut length) };
    (info.rtt > 0).then(|| Duration::from_micros(info.rtt.into()))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::SocketAddr;

    use socket2::{Domain, SockRef, Socket, Type};

    use super::{TcpInfo, lock_if_near, round_trip};
    use crate::limits::BACKEND_RECEIVE_BUFFER_BYTES_MIN;
    use crate::testing::connection;

    const REMOTE: &str = "192.0.2.1:80";

    fn address(text: &str) -> SocketAddr {
        text.parse().expect("the text is a socket address")
    }

    fn buffer_bytes(socket: &SockRef<'_>) -> usize {
        socket.recv_buffer_size().expect("a socket has SO_RCVBUF")
    }

    #[test]
    fn a_fast_download_does_not_grow_the_buffer_for_a_near_peer() {
        const BYTES: usize = 32 << 20;
        for peer in ["127.0.0.1:80", "[::1]:80", "[::ffff:127.0.0.1]:80"] {
            let (mut ours, mut theirs) = connection();
            let before = buffer_bytes(&SockRef::from(&ours));
            lock_if_near(&SockRef::from(&ours), address(peer));
            let sender = std::thread::spawn(move || theirs.write_all(&vec![7; BYTES]));
            ours.read_exact(&mut vec![0; BYTES]).expect("all arrives");
            sender.join().expect("the sender does not panic").expect("all is sent");
            let after = buffer_bytes(&SockRef::from(&ours));
            assert!(after <= before.max(BACKEND_RECEIVE_BUFFER_BYTES_MIN), "{peer}: {after}");
        }
    }

    #[test]
    fn a_small_buffer_is_raised_unless_the_peer_may_be_distant() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("there are descriptors");
        socket.set_recv_buffer_size(8192).expect("a socket has SO_RCVBUF");
        let socket = SockRef::from(&socket);
        lock_if_near(&socket, address(REMOTE));
        assert_eq!(buffer_bytes(&socket), 2 * 8192, "no round trip was measured");
        lock_if_near(&socket, address("127.0.0.1:80"));
        assert_eq!(buffer_bytes(&socket), BACKEND_RECEIVE_BUFFER_BYTES_MIN);
    }

    #[test]
    fn the_handshake_measures_the_round_trip() {
        assert_eq!(
            std::mem::offset_of!(TcpInfo, rtt),
            std::mem::offset_of!(libc::tcp_info, tcpi_rtt)
        );
        let (ours, _theirs) = connection();
        assert!(round_trip(&SockRef::from(&ours)).is_some());
    }
}
