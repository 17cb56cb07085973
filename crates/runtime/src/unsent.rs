//! Reads how many written bytes still wait in a socket of the kernel (tcp(7)). Links use the number
//! to measure their rate, and `Watched` to see whether the peer has received everything.

#![expect(unsafe_code, reason = "neither nix nor socket2 reads SIOCOUTQ or SIOCOUTQNSD")]

use std::os::fd::{AsRawFd as _, BorrowedFd};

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
