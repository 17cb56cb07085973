//! Reads how many bytes wait in a TCP socket of the kernel. A link's rate is measured only while
//! some do.

#![expect(unsafe_code, reason = "neither nix nor socket2 reads SIOCOUTQNSD")]

use std::os::fd::{AsRawFd as _, BorrowedFd};

/// Returns the bytes that the kernel has not sent yet (`SIOCOUTQNSD`); 0 for other sockets than
/// TCP.
pub(crate) fn unsent_bytes(socket: BorrowedFd<'_>) -> usize {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the request writes one `int` to the pointer, or fails and writes nothing.
    unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCOUTQNSD, std::ptr::from_mut(&mut bytes)) };
    usize::try_from(bytes).unwrap_or(0)
}
