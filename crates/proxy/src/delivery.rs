//! Keeps a backend's connection open until the request of a client that has left has arrived.
//!
//! The backend's answer is no longer read then. Closing a TCP socket with unread bytes resets the
//! connection (RFC 1122, 4.2.2.13), as do bytes that arrive after the close, and a reset destroys
//! the bytes that the socket has yet to deliver. The kernel has no event for their delivery, so
//! the socket is polled.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use rustbalance_runtime::unsent::unacknowledged_bytes;
use rustbalance_runtime::{self as runtime, time};

use crate::limits;

/// Waits until closing `backend`, whose sending direction is shut down, destroys no bytes. Returns
/// `false` if the backend takes none of them for `timeout`.
pub(crate) async fn wait_for_delivery(backend: BorrowedFd<'_>, timeout: Duration) -> bool {
    let mut bytes_left = unacknowledged_bytes(backend);
    let mut deadline = time::cached_now() + timeout;
    let mut pause_ms = limits::DELIVERY_POLL_MS_MIN;
    while bytes_left > 0 {
        if time::cached_now() >= deadline {
            return false;
        }
        runtime::sleep(Duration::from_millis(pause_ms)).await;
        pause_ms = (2 * pause_ms).min(limits::DELIVERY_POLL_MS_MAX);
        let before = std::mem::replace(&mut bytes_left, unacknowledged_bytes(backend));
        if bytes_left < before {
            deadline = time::cached_now() + timeout;
        }
    }
    true
}
