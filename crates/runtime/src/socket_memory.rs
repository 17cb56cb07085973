//! Measures the kernel's memory in the buffers of this process's sockets, for the memory budget.
//! That memory is not among a process's resident pages, but cgroups version 2 charge it.
//!
//! The kernel keeps no sum for a process: `/proc/net/sockstat` and a cgroup's `memory.stat` include
//! other programs, such as a backend, and our systemd unit forbids netlink. So each file descriptor
//! is asked (`SO_MEMINFO`), which costs the data cores nothing. While the sum is too small to
//! matter, a sample of the descriptors stands for all.

#![expect(unsafe_code, reason = "neither nix nor socket2 reads SO_MEMINFO")]

use std::os::fd::RawFd;

use crate::{limits, memory};

/// `SO_MEMINFO` of `asm-generic/socket.h`, which older versions of the crate `libc` lack.
const SO_MEMINFO: libc::c_int = 55;

/// The state that one measurement leaves for the next.
#[derive(Debug, Default)]
pub struct SocketMemory {
    /// The number of samples so far. Each sample begins at another descriptor.
    samples: u32,
    /// The last result.
    bytes: u64,
}

/// The first fields of the answer to `SO_MEMINFO` (`SK_MEMINFO_*`, sock_diag(7)).
#[derive(Default)]
#[repr(C)]
struct MemoryInfo {
    /// The memory of received data.
    rmem_alloc: u32,
    _rcvbuf: u32,
    /// The memory of sent data that a network device, or a unix socket's peer, still holds.
    wmem_alloc: u32,
    _sndbuf: u32,
    _fwd_alloc: u32,
    /// The memory of TCP's data that is not sent or not acknowledged yet.
    wmem_queued: u32,
}

impl SocketMemory {
    /// Returns the bytes in the buffers of all sockets of this process. A result below `exact_from`
    /// may be an estimate; any other is a count of every socket.
    pub fn measure(&mut self, exact_from: u64) -> u64 {
        self.measure_with(exact_from, memory::descriptor_table_size().unwrap_or(0), buffered_bytes)
    }

    /// Measures the descriptors below `table_size`, of which `read` returns the bytes.
    fn measure_with(
        &mut self,
        exact_from: u64,
        table_size: u32,
        read: impl Fn(RawFd) -> u64,
    ) -> u64 {
        let sum = |first: u32, step: u32| -> u64 {
            (first..table_size).step_by(step as usize).map(|fd| read(fd.cast_signed())).sum()
        };
        // Odd, because the sockets of a listener's clients alternate with those of their backends.
        let step = table_size.div_ceil(limits::SOCKET_SAMPLE_MAX) | 1;
        // A sample can miss a few large sockets, so only a count ends the counting.
        if step > 1 && self.bytes < exact_from {
            self.samples = self.samples.wrapping_add(1);
            self.bytes = sum(self.samples % step, step) * u64::from(step);
            if self.bytes < exact_from {
                return self.bytes;
            }
        }
        self.bytes = sum(0, 1);
        self.bytes
    }
}

/// Returns the memory in the buffers of the socket `fd`; 0 if `fd` is closed or no socket.
fn buffered_bytes(fd: RawFd) -> u64 {
    let mut info = MemoryInfo::default();
    let mut length = size_of::<MemoryInfo>() as libc::socklen_t;
    let value = std::ptr::from_mut(&mut info).cast();
    // SAFETY: the kernel writes at most `length` bytes to `info`, for which any bytes are valid, or
    // fails and writes nothing. The call changes no socket, so `fd` may have any owner, or none.
    unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, SO_MEMINFO, value, &raw mut length) };
    // A TCP segment that a device holds counts in both fields.
    u64::from(info.rmem_alloc) + u64::from(info.wmem_alloc.max(info.wmem_queued))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::io::{Read as _, Write};
    use std::os::fd::{AsRawFd as _, RawFd};
    use std::os::unix::net::UnixStream;

    use super::{SocketMemory, buffered_bytes};
    use crate::limits::SOCKET_SAMPLE_MAX;
    use crate::testing::connection;

    /// The table of a process with 32,000 streams.
    const TABLE_SIZE: u32 = 65_536;

    /// Writes until the non-blocking socket is full, and returns how many bytes it took.
    fn fill(mut socket: impl Write) -> u64 {
        std::iter::from_fn(|| socket.write(&[7; 65_536]).ok()).take(1024).sum::<usize>() as u64
    }

    #[test]
    fn unsent_and_unread_bytes_count_until_they_are_read() {
        let (sender, mut receiver) = connection();
        assert_eq!(buffered_bytes(receiver.as_raw_fd()), 0);
        sender.set_nonblocking(true).expect("it is open");
        let written = fill(&sender);
        receiver.peek(&mut [0]).expect("bytes arrive");
        // The sender first: bytes that move meanwhile are then counted twice, and not missed.
        let [unsent, unread] = [&sender, &receiver].map(|end| buffered_bytes(end.as_raw_fd()));
        assert!(unsent > 0 && unread > 0, "{unsent} and {unread}");
        assert!((written..2 * written).contains(&(unsent + unread)), "{unsent} and {unread}");
        assert!(SocketMemory::default().measure(0) >= written / 2);
        receiver.read_exact(&mut vec![0; written as usize]).expect("all arrives");
        assert_eq!(buffered_bytes(receiver.as_raw_fd()), 0);
    }

    #[test]
    fn a_unix_socket_counts_for_its_sender_and_a_file_not_at_all() {
        let (sender, receiver) = UnixStream::pair().expect("there are descriptors");
        sender.set_nonblocking(true).expect("it is open");
        let written = fill(&sender);
        assert!(buffered_bytes(sender.as_raw_fd()) >= written);
        let file = tempfile::tempfile().expect("a temporary file");
        assert_eq!([receiver.as_raw_fd(), file.as_raw_fd(), -1].map(buffered_bytes), [0; 3]);
    }

    #[test]
    fn far_from_the_limit_a_sample_stands_for_all_sockets() {
        let reads = Cell::new(0);
        let every_other = |fd: RawFd| {
            reads.set(reads.get() + 1);
            if fd % 2 == 0 { 1000 } else { 0 }
        };
        let estimate = SocketMemory::default().measure_with(u64::MAX, TABLE_SIZE, every_other);
        assert!(reads.get() <= SOCKET_SAMPLE_MAX, "{reads:?}");
        assert!(estimate.abs_diff(32_768_000) < 327_680, "{estimate}");
    }

    #[test]
    fn one_large_socket_is_found_and_stays_counted_and_is_never_multiplied() {
        let one = |fd: RawFd| if fd == 40_000 { 5000 } else { 0 };
        for exact_from in [4000, 6000] {
            let mut memory = SocketMemory::default();
            let measure = |_| memory.measure_with(exact_from, TABLE_SIZE, one);
            let results: Vec<u64> = (0..=TABLE_SIZE / SOCKET_SAMPLE_MAX).map(measure).collect();
            assert_eq!(results.iter().max(), Some(&5000));
            assert_eq!(results.is_sorted(), exact_from < 5000, "{results:?}");
        }
    }
}
