//! Reads and bounds how many written bytes still wait in a socket of the kernel (tcp(7)). Links use
//! the number to measure their rate, and the proxy to see whether the peer has received everything.
//! A link can also bound the rate at which these bytes leave.

#![expect(unsafe_code, reason = "neither nix nor socket2 has SIOCOUTQ or SO_MAX_PACING_RATE")]

use std::io;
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

/// Limits the bytes a second that a TCP socket sends (`SO_MAX_PACING_RATE`); `None` lifts the
/// limit. From the first limit on, TCP paces by itself unless the queueing discipline does.
///
/// # Errors
/// When the file is no socket.
pub fn set_pacing_rate(socket: BorrowedFd<'_>, bytes_per_second: Option<u64>) -> io::Result<()> {
    // The highest value means no limit.
    let rate = bytes_per_second.and_then(|rate| u32::try_from(rate).ok()).unwrap_or(u32::MAX);
    let value = std::ptr::from_ref(&rate).cast();
    let length = size_of_val(&rate) as libc::socklen_t;
    // SAFETY: the kernel reads at most `length` bytes from `value`, which is the size of `rate`.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_MAX_PACING_RATE,
            value,
            length,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the bytes that a reset would destroy, or has destroyed, in a TCP socket whose sending
/// direction is shut down: those that the peer has not acknowledged. Returns 0 for a unix socket,
/// whose written bytes are already in the peer's queue.
pub fn unacknowledged_bytes(socket: BorrowedFd<'_>) -> usize {
    // The kernel counts the FIN as a byte.
    let bytes = undelivered_bytes(socket).saturating_sub(1);
    let is_tcp = || SockRef::from(&socket).local_addr().is_ok_and(|address| !address.is_unix());
    if bytes > 0 && is_tcp() { bytes } else { 0 }
}

/// Returns the bytes that the kernel has not sent yet (`SIOCOUTQNSD`); 0 unless the socket is TCP.
pub fn unsent_bytes(socket: BorrowedFd<'_>) -> usize {
    read_count(socket, libc::SIOCOUTQNSD)
}

/// Returns the bytes that have not reached the peer (`SIOCOUTQ`). For a unix socket, that is the
/// memory of the bytes that the peer has not read.
pub fn undelivered_bytes(socket: BorrowedFd<'_>) -> usize {
    read_count(socket, libc::TIOCOUTQ)
}

/// Makes an ioctl that returns a count of bytes. Returns 0 if the ioctl fails.
fn read_count(socket: BorrowedFd<'_>, request: libc::Ioctl) -> usize {
    let mut bytes: libc::c_int = 0;
    // SAFETY: both requests write one `int` to the pointer, or fail and write nothing.
    unsafe { libc::ioctl(socket.as_raw_fd(), request, std::ptr::from_mut(&mut bytes)) };
    usize::try_from(bytes).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::os::fd::{AsFd as _, AsRawFd as _};
    use std::time::Duration;

    use futures::io::AsyncWriteExt as _;
    use socket2::SockRef;

    use super::{set_pacing_rate, unsent_bytes};
    use crate::ring::Socket;
    use crate::testing::{connection, on_ring};
    use crate::timeout;

    #[test]
    fn a_pacing_rate_is_set_and_lifted() {
        let (socket, _peer) = connection();
        let rate_after = |limit| {
            set_pacing_rate(socket.as_fd(), limit).expect("a TCP socket has the option");
            let mut rate = 0_u64;
            let mut length = size_of_val(&rate) as libc::socklen_t;
            let fd = socket.as_raw_fd();
            let name = libc::SO_MAX_PACING_RATE;
            // SAFETY: the kernel writes at most `length` bytes to `rate`, which has that size.
            let result = unsafe {
                libc::getsockopt(fd, libc::SOL_SOCKET, name, (&raw mut rate).cast(), &mut length)
            };
            assert_eq!(result, 0);
            rate
        };
        let limits = [Some(200_000), None, Some(1), Some(1 << 40)];
        assert_eq!(limits.map(rate_after), [200_000, u64::MAX, 1, u64::MAX]);
    }

    #[test]
    fn the_kernel_takes_at_most_one_send_beyond_the_bound_of_a_slow_socket() {
        const BYTES: usize = 2_000;
        on_ring(|| async {
            let (ours, _peer) = connection();
            SockRef::from(&ours).set_tcp_notsent_lowat(BYTES as u32).expect("TCP has it");
            ours.set_nodelay(true).expect("a TCP socket has the option");
            let mut socket = Socket::adopt(ours.into()).expect("a ring is here");
            socket.set_outgoing_bytes_max(BYTES);
            let mut most = 0;
            loop {
                socket.write_all(&[7; BYTES]).await.expect("the peer stays");
                let sent = std::future::poll_fn(|cx| socket.poll_sent(cx));
                let has_blocked = timeout(Duration::from_millis(200), sent).await.is_err();
                most = most.max(unsent_bytes(socket.as_fd()));
                if has_blocked {
                    break;
                }
            }
            assert!(most <= 2 * BYTES, "{most}");
        });
    }
}
