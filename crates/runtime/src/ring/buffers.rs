//! The memory that the kernel receives into: two pools of io_uring *provided buffers*, shared by
//! all sockets of a core. `receive.rs` uses the long buffers for single receives, and the short
//! ones for multishot receives.
//!
//! 1. We *provide* a buffer: we write an entry for it into the pool's buffer ring.
//! 2. When a socket has data, the kernel fills the next provided buffer, and names that buffer in
//!    the completion.
//! 3. We copy the bytes to the socket's own queue at once, and provide the buffer again.
//!
//! So a socket that is not read holds no buffer, and cannot starve another socket. The copy costs a
//! few hundredths of a nanosecond a byte. `receive.rs` limits the bytes in a socket's own queue.

use std::io;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::Submitter;
use io_uring::types::BufRingEntry;

use super::bytes::ByteQueue;

/// The size of one pool of buffers.
#[derive(Clone, Copy, Debug)]
pub(super) struct PoolSize {
    pub(super) count: u16,
    pub(super) bytes: usize,
}

/// The buffer group ID under which the long buffers are registered with the kernel.
pub(super) const LONG_GROUP_ID: u16 = 0;

/// The buffer group ID of the short buffers.
pub(super) const SHORT_GROUP_ID: u16 = 1;

#[derive(Debug)]
pub(super) struct BufferPools {
    /// For single receives.
    pub(super) long: Buffers,
    /// For multishot receives. These buffers are short because such a receive can fill many of them
    /// before a cancellation takes effect.
    pub(super) short: Buffers,
}

impl BufferPools {
    /// Allocates both pools. They are not registered with the kernel yet.
    ///
    /// # Errors
    /// Out of memory.
    pub(super) fn new(long: PoolSize, short: PoolSize) -> io::Result<BufferPools> {
        let long = Buffers::new(LONG_GROUP_ID, long)?;
        let short = Buffers::new(SHORT_GROUP_ID, short)?;
        Ok(BufferPools { long, short })
    }

    /// Register both pools with the kernel, and provide all their buffers.
    ///
    /// # Errors
    /// The error of `io_uring_register(2)`.
    pub(super) fn register(&mut self, submitter: &Submitter<'_>) -> io::Result<()> {
        self.long.register(submitter)?;
        self.short.register(submitter)
    }

    /// Make the buffers that were provided since the last call visible to the kernel.
    pub(super) fn publish(&self) {
        self.long.publish();
        self.short.publish();
    }

    /// Never free the memory: the kernel may still write there.
    pub(super) fn leak(&mut self) {
        self.long.is_leaked = true;
        self.short.is_leaked = true;
    }
}

/// One pool: the entries of its buffer ring and its buffers, in one allocation. The allocation is
/// page-aligned, as the kernel requires.
#[derive(Debug)]
pub(super) struct Buffers {
    /// The buffer group ID.
    group: u16,
    /// `count` entries, then as many buffers.
    memory: NonNull<u8>,
    /// The number of buffers: a power of two, as the kernel requires.
    count: u16,
    /// The size of each buffer.
    bytes: usize,
    layout: std::alloc::Layout,
    /// The tail of the buffer ring: the number of entries written so far, modulo 2^16.
    tail: u16,
    /// Whether the memory is never freed.
    is_leaked: bool,
}

impl Buffers {
    /// Allocates `count` buffers of `bytes` each. They are not registered with the kernel yet.
    ///
    /// # Errors
    /// Out of memory.
    fn new(group: u16, PoolSize { count, bytes }: PoolSize) -> io::Result<Buffers> {
        const PAGE: usize = 4096;
        assert!(count.is_power_of_two(), "as the kernel asks");
        let total_bytes = usize::from(count) * (size_of::<BufRingEntry>() + bytes);
        let layout =
            std::alloc::Layout::from_size_align(total_bytes, PAGE).map_err(io::Error::other)?;
        // SAFETY: the layout has a size above zero.
        let memory = unsafe { std::alloc::alloc_zeroed(layout) };
        let memory = NonNull::new(memory).ok_or(io::ErrorKind::OutOfMemory)?;
        Ok(Buffers { group, memory, count, bytes, layout, tail: 0, is_leaked: false })
    }

    /// Register the pool with the kernel, and provide all its buffers.
    ///
    /// # Errors
    /// The error of `io_uring_register(2)`.
    fn register(&mut self, submitter: &Submitter<'_>) -> io::Result<()> {
        let address = self.memory.as_ptr() as u64;
        // SAFETY: the memory is page-aligned, holds that many entries, and lives until `Ring` has
        // unregistered it by closing its descriptor (the order of its fields' drop).
        unsafe { submitter.register_buf_ring_with_flags(address, self.count, self.group, 0)? };
        for number in 0..self.count {
            self.provide(number);
        }
        self.publish();
        Ok(())
    }

    /// Returns the address of buffer `number`.
    fn start(&self, number: u16) -> *mut u8 {
        assert!(number < self.count, "the kernel names buffers that it was given");
        let entries = usize::from(self.count) * size_of::<BufRingEntry>();
        let offset = entries + usize::from(number) * self.bytes;
        // SAFETY: `number` is below `count`, so the offset lies within the allocation.
        unsafe { self.memory.as_ptr().add(offset) }
    }

    /// Write an entry for buffer `number`; the kernel sees it after [`BufferPools::publish`].
    fn provide(&mut self, number: u16) {
        let index = usize::from(self.tail & (self.count - 1));
        let start = self.start(number) as u64;
        // SAFETY: `index` is below `count`, the entries are at the start of the allocation, and the
        // kernel reads an entry only once the tail is past it.
        let entry = unsafe { &mut *self.memory.as_ptr().cast::<BufRingEntry>().add(index) };
        entry.set_addr(start);
        entry.set_len(self.bytes as u32);
        entry.set_bid(number);
        self.tail = self.tail.wrapping_add(1);
    }

    fn publish(&self) {
        // SAFETY: the pointer is to the first entry of a ring that lives; the field that the tail
        // overlays is 16 bits wide and aligned, and only written here, by the one thread that owns
        // the ring, while the kernel reads it.
        let tail = unsafe {
            let tail = BufRingEntry::tail(self.memory.as_ptr().cast::<BufRingEntry>());
            &*tail.cast::<AtomicU16>()
        };
        tail.store(self.tail, Ordering::Release);
    }

    pub(super) fn count(&self) -> u16 {
        self.count
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns buffer `number`, to receive into. Only for epoll, where the pool is not registered
    /// with the kernel.
    pub(super) fn buffer_mut(&mut self, number: u16) -> &mut [u8] {
        assert!(number < self.count, "there are no others");
        // SAFETY: within the allocation, zeroed when it was made; this thread alone uses it, for
        // the poller that calls this registers nothing.
        unsafe { std::slice::from_raw_parts_mut(self.start(number), self.bytes) }
    }

    /// Append what was received into buffer `number` to `bytes`, and provide the buffer again. The
    /// kernel sees the buffer after [`BufferPools::publish`].
    pub(super) fn take(&mut self, number: u16, length: usize, bytes: &mut ByteQueue) {
        assert!(length <= self.bytes, "as the kernel was told");
        // SAFETY: a completion has named the buffer, so the kernel has written `length` bytes there
        // and will not touch it again before it is provided again.
        let received = unsafe { std::slice::from_raw_parts(self.start(number), length) };
        bytes.append(received);
        self.provide(number);
    }
}

impl Drop for Buffers {
    fn drop(&mut self) {
        if self.is_leaked {
            return;
        }
        // SAFETY: allocated with this layout; nothing is in flight any more, or `Ring` would have
        // called `leak`.
        unsafe { std::alloc::dealloc(self.memory.as_ptr(), self.layout) };
    }
}
