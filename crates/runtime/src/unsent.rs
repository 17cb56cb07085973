//! Reads and bounds how many written bytes still wait in a socket of the kernel (tcp(7)). Links use
//! the number to measure their rate, and the proxy to see whether the peer has received everything.

#![expect(unsafe_code, reason = "neither nix nor socket2 reads SIOCOUTQ or SIOCOUTQNSD")]

use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::sync::LazyLock;

use socket2::SockRef;

/// The machine's bound on a TCP socket's unsent bytes; by default there is none.
static MACHINE_UNSENT_BYTES_MAX: LazyLock<Option<u32>> = LazyLock::new(|| {
    std::fs::read_to_string("/proc/sys/net/ipv4/tcp_notsent_lowat").ok()?.trim().parse().ok()
});

/// Makes writes to a TCP socket wait while it holds `bytes_max` unsent bytes (`TCP_NOTSENT_LOWAT`),
/// unless the machine's own bound is lower. Bytes in flight do not count, so a distant peer is not
/// slowed. Connections inherit the bound from a listening socket.
///
/// Does nothing to a unix socket, whose send buffer is small and does not grow.
pub fn limit_unsent(socket: &SockRef<'_>, bytes_max: u32) {
    if MACHINE_UNSENT_BYTES_MAX.is_none_or(|machine_max| machine_max > bytes_max) {
        let _ = socket.set_tcp_notsent_lowat(bytes_max);
    }
}

/// Returns the bytes that a reset would destroy in a TCP socket whose sending direction is shut
/// down: those that the peer has not acknowledged. Returns 0 if the connection has ended, and for a
/// unix socket, whose written bytes are already in the peer's queue.
pub fn unacknowledged_bytes(socket: BorrowedFd<'_>) -> usize {
    // The kernel counts the FIN as a byte, and keeps its count when the peer resets.
    let bytes = undelivered_bytes(socket).saturating_sub(1);
    let is_open_tcp = || SockRef::from(&socket).peer_addr().is_ok_and(|peer| !peer.is_unix());
    if bytes > 0 && is_open_tcp() { bytes } else { 0 }
}

/// Returns the bytes that the kernel has not sent yet (`SIOCOUTQNSD`); 0 unless the socket is TCP.
pub fn unsent_bytes(socket: BorrowedFd<'_>) -> usize {
    read_count(socket, libc::SIOCOUTQNSD)
}

/// Returns the bytes that have not reached the peer (`SIOCOUTQ`).
pub(crate) fn undelivered_bytes(socket: BorrowedFd<'_>) -> usize {
    read_count(socket, libc::TIOCOUTQ)
}

/// Makes an ioctl that returns a count of bytes. Returns 0 if the ioctl fails.
fn read_count(socket: BorrowedFd<'_>, request: libc::Ioctl) -> usize {
    let mut bytes: libc::c_int = 0;
    // SAFETY: both requests write one `int` to the pointer, or fail and write nothing.
    unsafe { libc::ioctl(socket.as_raw_fd(), request, std::ptr::from_mut(&mut bytes)) };
    usize::try_from(bytes).unwrap_or(0)
}
