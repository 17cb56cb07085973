//! Reads what the kernel knows of a TCP connection (`TCP_INFO`, tcp(7)).

#![expect(unsafe_code, reason = "neither nix nor socket2 has TCP_INFO")]

use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::Duration;

/// The state of a TCP connection. The counts begin with the connection, and wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TcpInfo {
    /// The smoothed round trip; zero without a sample.
    pub round_trip: Duration,
    /// The shortest round trip of the last five minutes.
    pub shortest_round_trip: Duration,
    /// How long bytes have waited because the peer's receive window was closed.
    pub window_limited: Duration,
    /// The bytes that the kernel has taken and not sent yet.
    pub unsent_bytes: u32,
    /// Segments with data that were sent, retransmissions included.
    pub segments_sent: u32,
    /// Segments that were sent again.
    pub retransmitted: u32,
    /// Segments with data that were received.
    pub segments_received: u32,
    /// Segments that arrived while an earlier one was missing.
    pub out_of_order: u32,
}

/// Returns the state of `socket`, or `None` if it is not a TCP socket.
pub fn tcp_info(socket: BorrowedFd<'_>) -> Option<TcpInfo> {
    // SAFETY: the struct has only integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    let value = std::ptr::from_mut(&mut info).cast();
    let fd = socket.as_raw_fd();
    // SAFETY: the kernel writes at most `length` bytes to `info`, for which any bytes are valid, or
    // fails and writes nothing.
    let result =
        unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, value, &raw mut length) };
    (result == 0).then(|| TcpInfo {
        round_trip: Duration::from_micros(info.tcpi_rtt.into()),
        shortest_round_trip: Duration::from_micros(info.tcpi_min_rtt.into()),
        window_limited: Duration::from_micros(info.tcpi_rwnd_limited),
        unsent_bytes: info.tcpi_notsent_bytes,
        segments_sent: info.tcpi_data_segs_out,
        retransmitted: info.tcpi_total_retrans,
        segments_received: info.tcpi_data_segs_in,
        out_of_order: info.tcpi_rcv_ooopack,
    })
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::os::fd::AsFd as _;
    use std::os::unix::net::UnixStream;

    use super::tcp_info;
    use crate::testing::connection;

    #[test]
    fn the_handshake_measures_the_round_trip_and_each_direction_has_its_count() {
        let (mut ours, mut theirs) = connection();
        ours.write_all(b"a").expect("the peer stays");
        theirs.read_exact(&mut [0]).expect("it arrives");
        let [ours, theirs] = [ours, theirs].map(|end| tcp_info(end.as_fd()).expect("it is TCP"));
        assert!(!ours.round_trip.is_zero());
        assert_eq!((ours.segments_sent, ours.segments_received), (1, 0));
        assert_eq!((theirs.segments_sent, theirs.segments_received), (0, 1));
        let (unix, _peer) = UnixStream::pair().expect("there are descriptors");
        assert_eq!(tcp_info(unix.as_fd()), None);
    }
}
