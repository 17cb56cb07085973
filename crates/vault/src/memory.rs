//! Memory for secret keys: hidden from other processes, core dumps and swap, with guard pages
//! against overruns.
//!
//! ```text
//!   | guard page |  ...  canary  secret | guard page |
//!                 '--- the only page that may be touched
//! ```
//!
//! The middle page comes from memfd_secret(2). The kernel removes such a page from its own address
//! space, so even root cannot read it through `/proc/PID/mem`. If the kernel refuses, the page is
//! locked (mlock(2)) and left out of core dumps. If that is refused too (`RLIMIT_MEMLOCK`), it is
//! only left out of core dumps. [`Protection`] says which case applies. A child process inherits
//! none of the three pages.
//!
//! This module maps the pages itself, because the crate `memsec`, which also offers guard pages,
//! does not report whether locking has succeeded.

#![expect(unsafe_code, reason = "pages of their own for secrets, by system calls on addresses")]

mod boxed;
mod shared_file;

use std::alloc::Layout;
use std::ffi::c_void;
use std::fmt;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::os::fd::{FromRawFd as _, OwnedFd, RawFd};
use std::ptr::NonNull;
use std::sync::OnceLock;

use nix::errno::Errno;
use nix::sys::mman::{
    MapFlags, MmapAdvise, ProtFlags, madvise, mlock, mmap, mmap_anonymous, mprotect, munmap,
};
use nix::unistd::{SysconfVar, ftruncate, sysconf};
pub use rustbalance_status::Protection;
use rustbalance_types::redact::REDACTED;
use zeroize::Zeroize as _;

pub(crate) use self::boxed::{SecretBox, SecretSlice};
pub(crate) use self::shared_file::{Mapping, read_shared, share};

/// Returns the protection that a newly allocated secret, such as a master key, would get now.
pub fn protection() -> Protection {
    SecretMemory::<64>::zeroed().protection()
}

/// `N` secret bytes in pages of their own. `Debug` prints `[redacted]`.
pub(crate) struct SecretMemory<const N: usize> {
    pages: Pages,
}

impl<const N: usize> SecretMemory<N> {
    /// Returns a secret of zeros, to be filled through [`SecretMemory::expose_mut`].
    pub(crate) fn zeroed() -> SecretMemory<N> {
        SecretMemory::at_most(Protection::Secret)
    }

    /// Like [`SecretMemory::zeroed`], with no stronger protection than `strongest`.
    pub(crate) fn at_most(strongest: Protection) -> SecretMemory<N> {
        const { assert!(N + CANARY_BYTES <= PAGE_BYTES_MIN, "it has to fit on a page") };
        let pages = Pages::new(strongest, PAGE_BYTES_MIN);
        let canary = pages.canary(N);
        // SAFETY: `canary` is in the page that may be written, with `CANARY_BYTES` before the
        // secret's N; no other code has a pointer to it yet.
        unsafe { canary.write(*expected_canary()) };
        SecretMemory { pages }
    }

    /// A copy of `bytes`; the caller wipes the original.
    pub(crate) fn copied_from(bytes: &[u8; N]) -> SecretMemory<N> {
        let mut secret = SecretMemory::zeroed();
        secret.expose_mut().copy_from_slice(bytes);
        secret
    }

    /// Returns how the secret is protected.
    pub(crate) fn protection(&self) -> Protection {
        self.pages.protection
    }

    /// Returns the secret bytes.
    pub(crate) fn expose(&self) -> &[u8; N] {
        // SAFETY: the last N bytes of a page that is mapped for as long as `self` lives, and that
        // was zeroed when it was mapped; every alignment is right for bytes. `&self` keeps writers
        // away.
        unsafe { self.pages.last_bytes(N).cast::<[u8; N]>().as_ref() }
    }

    /// Returns the secret bytes for writing.
    pub(crate) fn expose_mut(&mut self) -> &mut [u8; N] {
        // SAFETY: as for `expose`; `&mut self` excludes every other reference.
        unsafe { self.pages.last_bytes(N).cast::<[u8; N]>().as_mut() }
    }
}

impl<const N: usize> Drop for SecretMemory<N> {
    fn drop(&mut self) {
        self.expose_mut().zeroize();
        // SAFETY: written by `at_most`, and the page is still mapped.
        let canary = unsafe { self.pages.canary(N).read() };
        if canary != *expected_canary() {
            // Something has written where it must not: nothing in this process can be trusted.
            tracing::error!("memory before a secret was overwritten; the process ends");
            std::process::abort();
        }
    }
}

impl<const N: usize> fmt::Debug for SecretMemory<N> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(REDACTED)
    }
}

const PAGE_BYTES_MIN: usize = 4096;

/// Size of the canary: known bytes right before a secret, whose change reveals a buffer overrun
/// from lower addresses.
const CANARY_BYTES: usize = 16;

/// The canary's value, random in each process.
fn expected_canary() -> &'static [u8; CANARY_BYTES] {
    static CANARY: OnceLock<[u8; CANARY_BYTES]> = OnceLock::new();
    CANARY.get_or_init(rand::random)
}

/// A mapping of usable pages between two inaccessible guard pages.
struct Pages {
    /// The first guard page.
    start: NonNull<c_void>,
    page_size: usize,
    /// The size of the usable pages together.
    bytes: usize,
    protection: Protection,
}

// SAFETY: the pages belong to this value alone, whichever thread has it.
unsafe impl Send for Pages {}
// SAFETY: a shared reference only reads.
unsafe impl Sync for Pages {}

impl Pages {
    /// Map zeroed pages for `bytes`, with no stronger protection than `strongest`. Ends the
    /// process if there is no memory, as `Box::new` does.
    fn new(strongest: Protection, bytes: usize) -> Pages {
        let page_size = sysconf(SysconfVar::PAGE_SIZE).ok().flatten();
        let page_size =
            page_size.and_then(|size| usize::try_from(size).ok()).unwrap_or(PAGE_BYTES_MIN);
        let bytes = bytes.max(1).next_multiple_of(page_size);
        let secret = (strongest == Protection::Secret).then(|| map_secret(page_size, bytes));
        let (start, protection) = match secret {
            Some(Ok(start)) => (start, Protection::Secret),
            _ => {
                let Ok(start) = map_plain(bytes + 2 * page_size) else {
                    std::alloc::handle_alloc_error(Layout::new::<[u8; PAGE_BYTES_MIN]>())
                };
                (start, Protection::Plain)
            }
        };
        let mut pages = Pages { start, page_size, bytes, protection };
        let middle = pages.middle().cast::<c_void>();
        // SAFETY: the mapping has `bytes` between two pages, and belongs to `pages`.
        unsafe {
            if protection != Protection::Secret
                && strongest != Protection::Plain
                && mlock(middle, bytes).is_ok()
            {
                pages.protection = Protection::Locked;
            }
            // Errors are ignored: the secret is usable even if the kernel refuses these calls.
            let _ = madvise(start, bytes + 2 * page_size, MmapAdvise::MADV_DONTDUMP);
            let _ = madvise(start, bytes + 2 * page_size, MmapAdvise::MADV_DONTFORK);
            let _ = mprotect(start, page_size, ProtFlags::PROT_NONE);
            let _ = mprotect(start.byte_add(page_size + bytes), page_size, ProtFlags::PROT_NONE);
        }
        pages
    }

    /// Returns the address of the first usable page.
    fn middle(&self) -> NonNull<u8> {
        // SAFETY: the mapping has three pages at least.
        unsafe { self.start.byte_add(self.page_size) }.cast()
    }

    /// Returns the address of the last `count` usable bytes, which end at the second guard page.
    fn last_bytes(&self, count: usize) -> NonNull<u8> {
        assert!(count <= self.bytes, "the pages were made for so many bytes");
        // SAFETY: by the assertion this stays inside of the mapping.
        unsafe { self.middle().byte_add(self.bytes - count) }
    }

    /// Returns the address of the canary before a secret of `count` bytes.
    fn canary(&self, count: usize) -> NonNull<[u8; CANARY_BYTES]> {
        self.last_bytes(count + CANARY_BYTES).cast()
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        // SAFETY: mapped by `new` with this length, and nothing borrows from it any more. It fails
        // for a wrong argument only.
        let _ = unsafe { munmap(self.start, self.bytes + 2 * self.page_size) };
    }
}

/// Create a memfd_secret(2) file, which only processes with its file descriptor can read.
fn secret_file() -> Result<OwnedFd, Errno> {
    // SAFETY: memfd_secret(2) takes flags alone, and makes a descriptor.
    let fd = unsafe { libc::syscall(libc::SYS_memfd_secret, libc::O_CLOEXEC) };
    let fd = RawFd::try_from(Errno::result(fd)?).map_err(|_| Errno::EBADF)?;
    // SAFETY: it was just made, and no other code owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Map `length` bytes of a file in memory.
fn map_file(fd: &OwnedFd, length: usize) -> Result<NonNull<c_void>, Errno> {
    let length = NonZeroUsize::new(length).ok_or(Errno::EINVAL)?;
    let protection = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so no memory of ours is touched; the mapping keeps
    // the file after its descriptor is closed.
    unsafe { mmap(None, length, protection, MapFlags::MAP_SHARED, fd, 0) }
}

/// Resize a new file in memory to `length` zero bytes, and map it. The pages in the byte range
/// `used` are allocated immediately.
///
/// Some kernels (seen: Linux 7.3) charge a page of memfd_secret(2) to `RLIMIT_MEMLOCK` at its first
/// use, not at mmap(2). If the limit is reached, a first use by our own code raises SIGBUS. A first
/// use by a system call only fails with EFAULT. So getrandom(2) writes one byte to each page first.
/// `MADV_POPULATE_WRITE` would be the usual way to allocate pages, but it refuses these pages.
fn map_new(fd: &OwnedFd, length: usize, used: Range<usize>) -> Result<NonNull<c_void>, Errno> {
    assert!(used.end <= length, "what is used is part of the file");
    ftruncate(fd, i64::try_from(length).map_err(|_| Errno::EINVAL)?)?;
    let start = map_file(fd, length)?;
    for offset in used.step_by(PAGE_BYTES_MIN) {
        // SAFETY: the byte is in the new mapping, whose address no other code has. It is written
        // here only after the kernel could write it; after munmap(2) nothing is touched.
        unsafe {
            let byte = start.byte_add(offset).cast::<u8>();
            // A raw system call, because the C library's getrandom(3) may write from user space.
            let written = libc::syscall(libc::SYS_getrandom, byte.as_ptr(), 1_usize, 0_usize);
            if let Err(error) = Errno::result(written) {
                munmap(start, length)?;
                return Err(error);
            }
            byte.write(0);
        }
    }
    Ok(start)
}

/// Map `bytes` of memfd_secret(2) memory, plus a page on each side.
fn map_secret(page_size: usize, bytes: usize) -> Result<NonNull<c_void>, Errno> {
    map_new(&secret_file()?, bytes + 2 * page_size, page_size..page_size + bytes)
}

fn map_plain(length: usize) -> Result<NonNull<c_void>, Errno> {
    let length = NonZeroUsize::new(length).ok_or(Errno::EINVAL)?;
    let protection = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so no memory of ours is touched.
    unsafe { mmap_anonymous(None, length, protection, MapFlags::MAP_PRIVATE) }
}

#[cfg(test)]
mod tests;
