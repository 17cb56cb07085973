//! A file in memory that carries secrets to a child of this process. `Unlocker` uses it to export
//! decrypted keys.
//!
//! The file comes from memfd_secret(2). If the kernel refuses, it is an ordinary memfd_create(2)
//! file, whose pages can be swapped unless some process has them mapped and locked. So the parent
//! keeps a locked [`Mapping`] until the child has read them.

use std::ffi::c_void;
use std::io;
use std::os::fd::OwnedFd;
use std::ptr::NonNull;

use nix::errno::Errno;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::mman::{MmapAdvise, madvise, mlock, munmap};
use nix::sys::stat::fstat;

use super::{SecretSlice, map_file, map_new, secret_file};
use crate::limits::SHARED_BYTES_MAX;

/// A whole file, mapped by this value alone. If its pages were locked (mlock(2)), they stay out of
/// swap until the value is dropped.
pub(crate) struct Mapping {
    start: NonNull<c_void>,
    length: usize,
}

// SAFETY: the mapping belongs to this value alone, whichever thread has it.
unsafe impl Send for Mapping {}

impl Mapping {
    /// Resize a new file to `length` zero bytes, and map it.
    fn resize_and_map(file: &OwnedFd, length: usize) -> Result<Mapping, Errno> {
        Ok(Mapping { start: map_new(file, length, 0..length)?, length })
    }

    fn fill(&mut self, bytes: &[u8]) {
        assert_eq!(bytes.len(), self.length, "the file was made for these bytes");
        // SAFETY: by the assertion the mapping has as many bytes; no other code has its address.
        unsafe {
            self.start
                .cast()
                .copy_from_nonoverlapping(NonNull::from(bytes).cast::<u8>(), self.length)
        };
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: mapped with this length, and nothing borrows from it.
        let _ = unsafe { munmap(self.start, self.length) };
    }
}

/// Create a file in memory with `bytes`. Returns its descriptor and, for a memfd_create(2) file,
/// the mapping that keeps it out of swap.
///
/// # Errors
/// The error of the system call that has failed.
pub(crate) fn share(bytes: &[u8]) -> io::Result<(OwnedFd, Option<Mapping>)> {
    let secret = secret_file().and_then(|file| {
        Mapping::resize_and_map(&file, bytes.len())?.fill(bytes);
        Ok((file, None))
    });
    Ok(secret.or_else(|_| share_in_plain_memfd(bytes))?)
}

/// Like [`share`], but with memfd_create(2). Logs a warning if the pages cannot be locked.
pub(super) fn share_in_plain_memfd(bytes: &[u8]) -> Result<(OwnedFd, Option<Mapping>), Errno> {
    let file = memfd_create("keys", MFdFlags::MFD_CLOEXEC)?;
    let mut mapping = Mapping::resize_and_map(&file, bytes.len())?;
    // SAFETY: the range is that of the mapping, and none of the calls changes its contents.
    let locked = unsafe {
        let _ = madvise(mapping.start, mapping.length, MmapAdvise::MADV_DONTDUMP);
        let _ = madvise(mapping.start, mapping.length, MmapAdvise::MADV_DONTFORK);
        mlock(mapping.start, mapping.length)
    };
    if let Err(error) = locked {
        tracing::warn!(
            "the keys go to the new process in memory that can be swapped ({error}); raise the \
             limit of locked memory (LimitMEMLOCK=)"
        );
    }
    mapping.fill(bytes);
    Ok((file, locked.is_ok().then_some(mapping)))
}

/// Read a file that [`share`] has created. A file larger than [`SHARED_BYTES_MAX`] is refused.
///
/// # Errors
/// The error of the system call that has failed.
pub(crate) fn read_shared(file: &OwnedFd) -> io::Result<SecretSlice> {
    let length = usize::try_from(fstat(file)?.st_size).map_err(io::Error::other)?;
    if length > SHARED_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mapping = Mapping { start: map_file(file, length)?, length };
    let mut bytes = SecretSlice::zeroed(length);
    // SAFETY: the file is as long as the mapping, whose address no other code has; the process that
    // made the file has filled it before.
    unsafe {
        NonNull::from(&mut bytes[..])
            .cast()
            .copy_from_nonoverlapping(mapping.start.cast::<u8>(), length);
    }
    Ok(bytes)
}
