//! The binary's global allocator: a thin wrapper around mimalloc.
//!
//! A thread that carries clients allocates about twenty times for each cell, and mimalloc's
//! per-thread heaps take no lock.
//!
//! The `mimalloc` crate is not used, because it always calls the `mi_*_aligned` functions. Those
//! have a fast path only for sizes that are a power of two. For other sizes they take a block of a
//! larger size class and align within it. This wrapper calls the plain functions, such as
//! `mi_malloc`, whenever they align well enough. They align to at most [`DEFAULT_ALIGNMENT`], which
//! suffices for all but a handful of our types.
//!
//! mimalloc keeps a freed block's pages for some seconds. The pages of a huge block go back to
//! the kernel at once, or two runs of scrypt in a row would hold twice 256 MiB.
//!
//! A block that shrinks by less than half stays where it is. `age` shrinks the buffer of a key that
//! it has decrypted, and a move would leave that key in freed memory.

#![expect(unsafe_code, reason = "the calls of mimalloc")]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long};
use std::ptr::NonNull;
use std::time::Duration;

use libmimalloc_sys::{
    mi_free, mi_malloc, mi_malloc_aligned, mi_realloc, mi_realloc_aligned, mi_zalloc,
    mi_zalloc_aligned,
};
use nix::sys::mman::{MmapAdvise, madvise};

/// mimalloc's `MI_MAX_ALIGN_SIZE`. `mi_malloc` gives this alignment to every block of at least this
/// size. A smaller block is aligned to the largest power of two that is not above its size.
const DEFAULT_ALIGNMENT: usize = 16;

/// A block of this size is huge. No buffer for clients is as large.
const HUGE_BYTES: usize = 32 << 20;

/// A multiple of every page size of x86-64 and aarch64.
const PAGE_BYTES_MAX: usize = 64 << 10;

const _: () = assert!(2 * PAGE_BYTES_MAX <= HUGE_BYTES);

/// mimalloc's `mi_option_allow_thp`, which `libmimalloc-sys` 0.1 does not export.
const OPTION_ALLOW_THP: c_int = 43;

/// The pause of [`purge_regularly`].
const PURGE_INTERVAL: Duration = Duration::from_secs(2);

/// The global allocator, which forwards to mimalloc.
#[derive(Debug)]
pub struct Allocator;

// SAFETY: the signatures are those of mimalloc.h, and any thread may call these at any time.
unsafe extern "C" {
    /// Releases free memory that mimalloc has cached for the calling thread; with `force`, all of
    /// that memory.
    safe fn mi_collect(force: bool);

    /// Sets an option, unless the environment has set it.
    safe fn mi_option_set_default(option: c_int, value: c_long);
}

/// Lets mimalloc return free ranges of any size to the kernel. By default it keeps those under
/// 2 MiB, so as not to split huge pages, of which this process has none.
pub(crate) fn purge_small_ranges() {
    mi_option_set_default(OPTION_ALLOW_THP, 1);
}

/// Returns to the kernel the pages that have been free for some seconds, and never ends. mimalloc
/// looks for them only after many allocations, so a quiet process would keep its peak.
pub(crate) async fn purge_regularly() {
    loop {
        tokio::time::sleep(PURGE_INTERVAL).await;
        mi_collect(false);
    }
}

/// Returns to the kernel the free memory that mimalloc has cached for the calling thread. Each core
/// calls this while memory is short.
pub(crate) fn trim() {
    mi_collect(true);
}

/// Whether mimalloc's plain functions give every block of `size` bytes at least this `alignment`.
fn is_aligned_by_default(size: usize, alignment: usize) -> bool {
    alignment <= DEFAULT_ALIGNMENT && alignment <= size
}

/// Returns the whole pages of a huge block to the kernel.
///
/// # Safety
/// `block` is allocated with `size` bytes, at least [`HUGE_BYTES`], which no code reads again.
#[cold]
// SAFETY: the caller guarantees the conditions above.
unsafe fn discard_pages(block: *mut u8, size: usize) {
    let skipped = block.addr().wrapping_neg() % PAGE_BYTES_MAX;
    let length = (size - skipped) / PAGE_BYTES_MAX * PAGE_BYTES_MAX;
    if let Some(start) = NonNull::new(block.wrapping_add(skipped).cast()) {
        // SAFETY: the range lies within the block, whose contents are not needed. The pages stay
        // mapped. If the call fails, as for locked pages, mimalloc returns them later.
        let _ = unsafe { madvise(start, length, MmapAdvise::MADV_DONTNEED) };
    }
}

// SAFETY: mimalloc returns null, or a block that is unused, at least as large as requested, and
// valid until it is freed. Its functions accept a block no matter which of them allocated it. It
// never unwinds. The alignment is requested explicitly unless `is_aligned_by_default` is true.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    // SAFETY: by the trait's contract, the caller asks for at least a byte.
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let size = layout.size();
        let alignment = layout.align();
        // SAFETY: both functions accept any size, and a layout's alignment is a power of two.
        let block = unsafe {
            if is_aligned_by_default(size, alignment) {
                mi_malloc(size)
            } else {
                mi_malloc_aligned(size, alignment)
            }
        };
        block.cast()
    }

    #[inline]
    // SAFETY: by the trait's contract, the caller asks for at least a byte.
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let size = layout.size();
        let alignment = layout.align();
        // SAFETY: both functions accept any size, and a layout's alignment is a power of two.
        let block = unsafe {
            if is_aligned_by_default(size, alignment) {
                mi_zalloc(size)
            } else {
                mi_zalloc_aligned(size, alignment)
            }
        };
        block.cast()
    }

    #[inline]
    // SAFETY: by the trait's contract, the block is one of ours, and no code uses it any more.
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if layout.size() >= HUGE_BYTES {
            // SAFETY: the block is huge, and the caller guarantees its size and that it is unused.
            unsafe { discard_pages(block, layout.size()) };
        }
        // SAFETY: the caller guarantees that the block is one of ours and no longer in use.
        unsafe { mi_free(block.cast()) }
    }

    #[inline]
    // SAFETY: by the trait's contract, the block is one of ours, with this layout, and the size is
    // not zero.
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if layout.size() < HUGE_BYTES && (layout.size() / 2..=layout.size()).contains(&size) {
            return block;
        }
        let alignment = layout.align();
        // SAFETY: the caller guarantees the conditions above. The new block is aligned as `alloc`
        // would align it.
        let block = unsafe {
            if is_aligned_by_default(size, alignment) {
                mi_realloc(block.cast(), size)
            } else {
                mi_realloc_aligned(block.cast(), size, alignment)
            }
        };
        block.cast()
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// In the environment of a process that runs only one test.
    const ALONE: &str = "RUSTBALANCE_TEST_ALONE";

    /// Allocates 200 MB in blocks of `size`, frees every `step`th, and checks that over half of
    /// their bytes have left the process after `purge`. Other tests allocate as well, so the
    /// calling `test` runs again in a process of its own.
    fn assert_is_given_back(test: &str, size: usize, step: usize, purge: fn()) {
        if std::env::var_os(ALONE).is_none() {
            let mut alone = Command::new(std::env::current_exe().expect("this program"));
            let name = format!("allocator::tests::{test}");
            let output = alone.args(["--exact", &name]).env(ALONE, "1").output();
            let output = output.expect("it can be started");
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(output.status.success() && said.contains("1 passed"), "{said}");
            return;
        }
        purge_small_ranges();
        let held = || rustbalance_runtime::memory::held_bytes().expect("the kernel says it");
        let layout = Layout::from_size_align(size, 8).expect("it is one");
        let count = 200_000 * 1024 / size;
        // SAFETY: the size is not zero; a block is written within its size, and not freed twice.
        let used = unsafe {
            let blocks: Vec<_> = (0..count).map(|_| Allocator.alloc(layout)).collect();
            blocks.iter().for_each(|block| block.write_bytes(0x55, size));
            let used = held();
            blocks.into_iter().step_by(step).for_each(|block| Allocator.dealloc(block, layout));
            used
        };
        purge();
        let kept = held();
        let allocated = (count * size) as u64;
        let freed = allocated / step as u64;
        assert!(used > allocated && kept < allocated - freed / 2, "{used} bytes, then {kept}");
    }

    #[test]
    fn what_was_freed_is_given_back() {
        assert_is_given_back("what_was_freed_is_given_back", 1024, 1, trim);
    }

    #[test]
    fn a_quiet_process_gives_back_gaps_of_a_megabyte() {
        assert_is_given_back("a_quiet_process_gives_back_gaps_of_a_megabyte", 1 << 20, 2, || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            runtime.expect("it needs nothing").block_on(async {
                // It polls the loop before the deadline, so a late wake-up purges too.
                tokio::time::timeout(5 * PURGE_INTERVAL, purge_regularly()).await.ok();
            });
        });
    }

    #[test]
    fn a_key_that_loses_its_tag_does_not_move() {
        let key = Layout::new::<[u8; 96]>();
        let with_tag = Layout::new::<[u8; 96 + 16]>();
        // SAFETY: no size is zero, and the block is freed once, with its last layout.
        unsafe {
            let block = Allocator.alloc(with_tag);
            let shrunk = Allocator.realloc(block, with_tag, key.size());
            assert_eq!(shrunk, block);
            Allocator.dealloc(shrunk, key);
        }
    }

    /// Blocks of every size up to 1100 and every alignment up to 64, many of each alive at once:
    /// aligned as asked, zeroed where asked, and with their bytes after they have grown.
    #[test]
    fn blocks_are_aligned_zeroed_and_keep_their_bytes() {
        for alignment in [1, 2, 4, 8, 16, 32, 64] {
            let mut blocks = Vec::new();
            for size in 1..=1100_usize {
                let layout = Layout::from_size_align(size, alignment).expect("it is one");
                // SAFETY: the size is not zero; the block is as large as its layout says, and
                // initialized before it is read.
                unsafe {
                    let zeroed = Allocator.alloc_zeroed(layout);
                    let block = Allocator.alloc(layout);
                    assert!(!zeroed.is_null() && !block.is_null());
                    assert_eq!((zeroed.addr() % alignment, block.addr() % alignment), (0, 0));
                    assert!(std::slice::from_raw_parts(zeroed, size).iter().all(|byte| *byte == 0));
                    zeroed.write_bytes(0x55, size);
                    block.write_bytes(0xaa, size);
                    let grown = Allocator.realloc(block, layout, size * 3);
                    assert_eq!(grown.addr() % alignment, 0);
                    let kept = std::slice::from_raw_parts(grown, size);
                    assert!(kept.iter().all(|byte| *byte == 0xaa));
                    blocks.push((zeroed, layout));
                    let tripled = Layout::from_size_align(size * 3, alignment).expect("it is one");
                    blocks.push((grown, tripled));
                }
            }
            for (block, layout) in blocks {
                // SAFETY: it was allocated with this layout above, and is freed once.
                unsafe { Allocator.dealloc(block, layout) };
            }
        }
    }
}
