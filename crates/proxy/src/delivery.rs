//! Closes a kernel socket so that its peer sees what `ending` has decided.
//!
//! Closing a TCP socket with unread bytes resets the connection (RFC 1122, 4.2.2.13), as do bytes
//! that arrive after the close, and a reset destroys the bytes that the socket has yet to deliver.
//! The kernel has no event for their delivery, so the socket is polled.

use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use rustbalance_runtime::unsent::unacknowledged_bytes;
use rustbalance_runtime::{self as runtime, time};
use socket2::SockRef;

use crate::limits;

/// Why the bytes of a socket did not reach its peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Undelivered {
    /// The peer took none of them in time.
    Stalled,
    /// The connection has ended.
    Reset,
}

/// Makes the connection end with a reset when it is closed. A unix socket has no reset: its peer
/// sees the end of file.
pub(crate) fn reset_on_close(socket: BorrowedFd<'_>) {
    let _ = SockRef::from(&socket).set_linger(Some(Duration::ZERO));
}

/// Undoes [`reset_on_close`].
pub(crate) fn end_on_close(socket: BorrowedFd<'_>) {
    let _ = SockRef::from(&socket).set_linger(None);
}

/// Waits until closing `socket` destroys no bytes. The peer may take none of them for `timeout`.
pub(crate) async fn wait_for_delivery(
    socket: BorrowedFd<'_>,
    timeout: Duration,
) -> Result<(), Undelivered> {
    let mut bytes_left = unacknowledged_bytes(socket);
    let mut deadline = time::cached_now() + timeout;
    let mut pause_ms = limits::DELIVERY_POLL_MS_MIN;
    while bytes_left > 0 {
        if SockRef::from(&socket).peer_addr().is_err() {
            return Err(Undelivered::Reset);
        }
        if time::cached_now() >= deadline {
            return Err(Undelivered::Stalled);
        }
        runtime::sleep(Duration::from_millis(pause_ms)).await;
        pause_ms = (2 * pause_ms).min(limits::DELIVERY_POLL_MS_MAX);
        let before = std::mem::replace(&mut bytes_left, unacknowledged_bytes(socket));
        if bytes_left < before {
            deadline = time::cached_now() + timeout;
        }
    }
    Ok(())
}

/// Empties a unix socket for good. If it were closed with unread bytes, its peer would read
/// `ECONNRESET` in place of the end of file.
pub(crate) fn discard_unread(socket: BorrowedFd<'_>) {
    let socket = SockRef::from(&socket);
    if socket.local_addr().is_ok_and(|address| address.is_unix()) {
        // The peer can write no more, so the loop ends.
        let _ = socket.shutdown(Shutdown::Read);
        let mut room = [MaybeUninit::uninit(); limits::RELAY_BUFFER_BYTES];
        while socket.recv_with_flags(&mut room, libc::MSG_DONTWAIT).is_ok_and(|bytes| bytes > 0) {}
    }
}
