//! The system's allocator, which counts what a thread allocates inside [`counted`].

#![expect(unsafe_code, reason = "a global allocator that counts")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// What was counted on a thread.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Count {
    /// Allocations; a reallocation is one too.
    pub allocations: usize,
    /// Bytes that were allocated, less those that were freed.
    pub bytes: isize,
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    static IS_COUNTING: Cell<bool> = const { Cell::new(false) };
    static COUNT: Cell<Count> = const { Cell::new(Count { allocations: 0, bytes: 0 }) };
}

/// Does `work`, and counts its allocations.
pub(crate) fn counted<T>(work: impl FnOnce() -> T) -> T {
    let was_counting = IS_COUNTING.replace(true);
    let result = work();
    IS_COUNTING.set(was_counting);
    result
}

/// The count of this thread so far.
pub(crate) fn count() -> Count {
    COUNT.get()
}

fn note(allocations: usize, bytes: isize) {
    if IS_COUNTING.get() {
        let old = COUNT.get();
        COUNT.set(Count { allocations: old.allocations + allocations, bytes: old.bytes + bytes });
    }
}

// SAFETY: every block comes from `System` and returns to it. `note` neither allocates nor unwinds:
// its thread-locals are constant and have no destructor.
unsafe impl GlobalAlloc for Counting {
    // SAFETY: the caller's contract is that of `System::alloc`.
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        note(1, layout.size().cast_signed());
        // SAFETY: the caller guarantees a size above zero.
        unsafe { System.alloc(layout) }
    }

    // SAFETY: the caller's contract is that of `System::dealloc`.
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        note(0, -layout.size().cast_signed());
        // SAFETY: the caller has the block from `alloc`, and so from `System`, with this layout.
        unsafe { System.dealloc(block, layout) }
    }
}
