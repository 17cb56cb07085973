//! Keeps the receive buffer of a backend's TCP socket at the size that its download needs: a few
//! times the bytes that the client takes in one round trip to the backend.
//!
//! Linux grows that buffer when a reader takes many bytes at once, and never shrinks it (tcp(7),
//! `tcp_moderate_rcvbuf`). A backend then fills it while the download waits for its client. So the
//! size is locked, and the kernel may grow it only while the buffer holds the download back.

#![expect(unsafe_code, reason = "neither nix nor socket2 has SO_BUF_LOCK")]

use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::time::{Duration, Instant};

use socket2::SockRef;

use crate::limits::{
    BACKEND_RECEIVE_BUFFER_BYTES_MIN, RECEIVE_BUFFER_REVIEW_MS, RECEIVE_BUFFER_ROUND_TRIPS,
};
use crate::tcp_info::tcp_info;
use crate::time;

/// The socket option of Linux 5.15 that locks a buffer at its size, or unlocks it.
const SO_BUF_LOCK: libc::c_int = 72;
/// The bit of that option for the receive buffer.
const SOCK_RCVBUF_LOCK: libc::c_int = 2;

/// Measures the rate of one download, and sizes its socket's receive buffer by it.
#[derive(Debug)]
pub struct ReceiveBuffer {
    reviewed_at: Instant,
    /// The bytes that the client has taken since then.
    taken_bytes: usize,
    /// The least time until the next review. Less than a round trip would not show the rate.
    interval: Duration,
}

/// What a review does with a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BufferChange {
    Grow,
    Keep,
    Shrink { bytes: usize },
}

impl Default for ReceiveBuffer {
    fn default() -> ReceiveBuffer {
        let interval = Duration::from_millis(RECEIVE_BUFFER_REVIEW_MS);
        ReceiveBuffer { reviewed_at: time::cached_now(), taken_bytes: 0, interval }
    }
}

impl ReceiveBuffer {
    /// Records that the client has taken `bytes` that came from `socket`. A short download causes
    /// no system call, and a socket that is not TCP is left as it is.
    #[inline]
    pub fn note_taken(&mut self, socket: BorrowedFd<'_>, bytes: usize) {
        self.taken_bytes += bytes;
        if self.taken_bytes >= BACKEND_RECEIVE_BUFFER_BYTES_MIN {
            self.review(&SockRef::from(&socket));
        }
    }

    fn review(&mut self, socket: &SockRef<'_>) {
        let elapsed = time::cached_now().saturating_duration_since(self.reviewed_at);
        if elapsed < self.interval {
            return;
        }
        let taken_bytes = std::mem::take(self).taken_bytes;
        let round_trip = tcp_info(socket.as_fd()).map(|info| info.round_trip);
        let Some(round_trip) = round_trip.filter(|time| !time.is_zero()) else { return };
        self.interval = self.interval.max(round_trip);
        let buffer_bytes = socket.recv_buffer_size().unwrap_or(0);
        match change_for(buffer_bytes, taken_bytes, elapsed, round_trip) {
            BufferChange::Grow => set_locks(socket, 0),
            BufferChange::Keep => set_locks(socket, SOCK_RCVBUF_LOCK),
            BufferChange::Shrink { bytes } => lock_at(socket, bytes),
        }
    }
}

/// Locks the size of the receive buffer of a `socket` that has just connected.
pub(crate) fn lock(socket: &SockRef<'_>) {
    // A smaller buffer would drop bytes for which the peer has been offered room.
    lock_at(socket, socket.recv_buffer_size().unwrap_or(0).max(BACKEND_RECEIVE_BUFFER_BYTES_MIN));
}

/// Decides on a buffer of `buffer_bytes`, whose client has taken `taken_bytes` within `elapsed`.
fn change_for(
    buffer_bytes: usize,
    taken_bytes: usize,
    elapsed: Duration,
    round_trip: Duration,
) -> BufferChange {
    let share = round_trip.div_duration_f64(elapsed).min(1.0);
    let needed_bytes = (RECEIVE_BUFFER_ROUND_TRIPS * share * taken_bytes as f64) as usize;
    let bytes = needed_bytes.max(BACKEND_RECEIVE_BUFFER_BYTES_MIN);
    if needed_bytes > buffer_bytes {
        BufferChange::Grow
    } else if buffer_bytes > 2 * bytes {
        BufferChange::Shrink { bytes }
    } else {
        BufferChange::Keep
    }
}

fn lock_at(socket: &SockRef<'_>, bytes: usize) {
    // The kernel caps the value at `rmem_max`, and doubles it.
    let _ = socket.set_recv_buffer_size(bytes / 2);
}

fn set_locks(socket: &SockRef<'_>, locks: libc::c_int) {
    let value = std::ptr::from_ref(&locks).cast();
    let length = size_of_val(&locks) as libc::socklen_t;
    // SAFETY: the kernel reads at most `length` bytes from `value`, which is the size of `locks`.
    unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, SO_BUF_LOCK, value, length) };
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::time::Duration;

    use socket2::{Domain, SockRef, Socket, Type};

    use super::BufferChange::{Grow, Keep, Shrink};
    use super::{change_for, lock};
    use crate::limits::BACKEND_RECEIVE_BUFFER_BYTES_MIN;
    use crate::testing::connection;

    fn buffer_bytes(socket: &SockRef<'_>) -> usize {
        socket.recv_buffer_size().expect("a socket has SO_RCVBUF")
    }

    #[test]
    fn a_fast_reader_does_not_grow_a_locked_buffer() {
        const BYTES: usize = 32 << 20;
        let (mut ours, mut theirs) = connection();
        let before = buffer_bytes(&SockRef::from(&ours));
        lock(&SockRef::from(&ours));
        let sender = std::thread::spawn(move || theirs.write_all(&vec![7; BYTES]));
        ours.read_exact(&mut vec![0; BYTES]).expect("all arrives");
        sender.join().expect("the sender does not panic").expect("all is sent");
        let after = buffer_bytes(&SockRef::from(&ours));
        assert!(after <= before.max(BACKEND_RECEIVE_BUFFER_BYTES_MIN), "{after}");
    }

    #[test]
    fn a_small_buffer_is_raised() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("there are descriptors");
        socket.set_recv_buffer_size(8192).expect("a socket has SO_RCVBUF");
        let socket = SockRef::from(&socket);
        lock(&socket);
        assert_eq!(buffer_bytes(&socket), BACKEND_RECEIVE_BUFFER_BYTES_MIN);
    }

    #[test]
    fn the_buffer_follows_the_rate_times_the_round_trip() {
        let least = BACKEND_RECEIVE_BUFFER_BYTES_MIN;
        for (buffer_bytes, bytes_per_second, round_trip_us, change) in [
            (least, 200_000_000, 50, Keep),
            (least, 3_000_000, 6_000, Keep),
            // Half of the buffer is in flight in each round trip.
            (least, 20 * least / 2, 50_000, Grow),
            (3 << 20, 10_000_000, 50_000, Keep),
            (8 << 20, 4_000_000, 62_500, Shrink { bytes: 1_000_000 }),
            (3 << 20, 140_000, 6_000, Shrink { bytes: least }),
        ] {
            let round_trip = Duration::from_micros(round_trip_us);
            let second = Duration::from_secs(1);
            let found = change_for(buffer_bytes, bytes_per_second, second, round_trip);
            assert_eq!(found, change, "{bytes_per_second} B/s, {round_trip:?}");
        }
    }
}
