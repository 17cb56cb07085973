//! A per-thread pool of byte vectors, for the data that sockets receive and send.
//!
//! The capacities are powers of two. Each core keeps a few spare vectors of each capacity, because
//! a new vector costs an allocation, and the kernel has to clear its pages.

use std::cell::RefCell;

use bytes::Bytes;

use crate::limits;

const SMALLEST_BYTES: usize = 4 * 1024;
/// The number of different capacities in the pool. The largest is `LINK_PIECE_BYTES_MAX`.
const SIZE_CLASSES: usize = (limits::LINK_PIECE_BYTES_MAX / SMALLEST_BYTES).ilog2() as usize + 1;

thread_local! {
    /// One list of spare vectors for each capacity, smallest capacity first.
    static SPARE: RefCell<[Vec<Vec<u8>>; SIZE_CLASSES]> = const {
        RefCell::new([const { Vec::new() }; SIZE_CLASSES])
    };
}

/// A vector that returns to the pool of the core that drops it.
struct Pooled(Vec<u8>);

/// Returns an empty vector with room for `length` bytes.
pub fn take(length: usize) -> Vec<u8> {
    let capacity = length.max(SMALLEST_BYTES).next_power_of_two();
    with_spare(capacity, Vec::pop).flatten().unwrap_or_else(|| Vec::with_capacity(capacity))
}

/// Wraps a vector in reference-counted `Bytes`. The vector returns to the pool when the last
/// reference is dropped.
pub fn share(vector: Vec<u8>) -> Bytes {
    Bytes::from_owner(Pooled(vector))
}

/// Puts a vector into the pool. Frees it instead if the pool needs no more of this capacity.
pub fn recycle(mut vector: Vec<u8>) {
    vector.clear();
    with_spare(vector.capacity(), |spare| {
        let count_max = limits::RING_SPARE_BYTES_MAX / vector.capacity();
        if spare.len() < count_max.min(limits::RING_SPARE_PIECES_MAX) {
            spare.push(vector);
        }
    });
}

/// Frees all vectors in this thread's pool.
pub(super) fn drop_spare() {
    drop(SPARE.try_with(RefCell::take));
}

/// Calls `action` on the list of spare vectors of this capacity. Returns `None` if the pool has no
/// such list, or the thread is exiting.
fn with_spare<T>(capacity: usize, action: impl FnOnce(&mut Vec<Vec<u8>>) -> T) -> Option<T> {
    let index =
        (capacity / SMALLEST_BYTES).checked_ilog2().filter(|_| capacity.is_power_of_two())?;
    SPARE.try_with(|spare| spare.borrow_mut().get_mut(index as usize).map(action)).ok()?
}

impl AsRef<[u8]> for Pooled {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Pooled {
    fn drop(&mut self) {
        recycle(std::mem::take(&mut self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::{drop_spare, recycle, share, take, with_spare};

    #[test]
    fn vectors_return_with_their_last_reader_and_only_so_many_are_kept() {
        let kept = |capacity| with_spare(capacity, |spare| spare.len());
        let first = share(take(5000));
        let second = first.clone();
        drop(first);
        assert_eq!(kept(8192), Some(0));
        drop(second);
        assert_eq!(kept(8192), Some(1));
        assert_eq!((take(8000).capacity(), kept(8192)), (8192, Some(0)));
        for capacity in [0, 100, 5000, 4096, 128 << 10, 512 << 10].repeat(100) {
            recycle(Vec::with_capacity(capacity));
        }
        assert_eq!([4096, 128 << 10, 512 << 10].map(kept), [Some(32), Some(8), None]);
        drop_spare();
        assert_eq!(kept(4096), Some(0));
    }
}
