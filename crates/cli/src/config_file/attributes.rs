//! Copies a file's extended attributes (xattr(7)), which hold its ACL and its SELinux label.

#![expect(unsafe_code, reason = "the calls of xattr(7), which nix lacks")]

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;
use nix::libc;

/// Linux's limit for a value, and for the list of a file's names.
const BYTES_MAX: usize = 64 << 10;

/// The attributes that hold a hash of the file, and so fit no other contents.
const HASHES: [&CStr; 2] = [c"security.ima", c"security.evm"];

/// The attribute with the ACL, which a new file may inherit from its directory.
const ACL: &CStr = c"system.posix_acl_access";

/// Gives `to` the attributes of `from`, and no other ACL.
pub(super) fn copy(from: &File, to: &File) -> io::Result<()> {
    if get(to, ACL).is_ok() {
        // SAFETY: the name ends in a NUL.
        Errno::result(unsafe { libc::fremovexattr(to.as_raw_fd(), ACL.as_ptr()) })?;
    }
    for name in names(from)?.iter().filter(|name| !HASHES.contains(&name.as_c_str())) {
        let value = get(from, name)?;
        // A user may lack the right to set a label that the new file has anyway.
        if get(to, name).as_ref() != Ok(&value) {
            set(to, name, &value)?;
        }
    }
    Ok(())
}

fn names(file: &File) -> nix::Result<Vec<CString>> {
    let mut list = vec![0_u8; BYTES_MAX];
    // SAFETY: the kernel writes at most `BYTES_MAX` bytes, the length of `list`.
    let length = unsafe { libc::flistxattr(file.as_raw_fd(), list.as_mut_ptr().cast(), BYTES_MAX) };
    let length = match Errno::result(length) {
        Err(Errno::EOPNOTSUPP) => 0,
        length => length?.unsigned_abs(),
    };
    let names = list[..length].split_inclusive(|byte| *byte == 0);
    Ok(names.filter_map(|name| CString::from_vec_with_nul(name.to_vec()).ok()).collect())
}

pub(super) fn get(file: &File, name: &CStr) -> nix::Result<Vec<u8>> {
    let mut value = vec![0_u8; BYTES_MAX];
    let buffer = value.as_mut_ptr().cast();
    // SAFETY: the name ends in a NUL, and the kernel writes at most the length of `value`.
    let length = unsafe { libc::fgetxattr(file.as_raw_fd(), name.as_ptr(), buffer, BYTES_MAX) };
    value.truncate(Errno::result(length)?.unsigned_abs());
    Ok(value)
}

pub(super) fn set(file: &File, name: &CStr, value: &[u8]) -> nix::Result<()> {
    let bytes = value.as_ptr().cast();
    // SAFETY: the name ends in a NUL, and the kernel reads only the bytes of `value`.
    let result = unsafe { libc::fsetxattr(file.as_raw_fd(), name.as_ptr(), bytes, value.len(), 0) };
    Errno::result(result).map(drop)
}
