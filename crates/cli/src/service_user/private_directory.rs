//! Lets the service's user reach a state directory of systemd's `DynamicUser=`.
//!
//! systemd keeps that directory below `/var/lib/private`, which only root may enter, and covers
//! `private` with a tmpfs in the service's mount namespace. A command of root does the same in a
//! namespace of its own before it becomes that user. Other processes see no change.

#![expect(unsafe_code, reason = "mount(2)")]

use std::ffi::{CStr, CString};
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::libc;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::Uid;

use super::path_owners;
use crate::errors::Context as _;

/// Opens the way to `state_dir` for its owner `uid`, if root's `private` closes it.
pub(super) fn open_way(state_dir: &Path, uid: Uid) -> anyhow::Result<()> {
    let Some((private, real)) = find(state_dir, uid) else { return Ok(()) };
    cover(&private, &real).with_context(|| {
        let private = private.display();
        format!("the service's user cannot enter {private}, and no mount namespace can cover it")
    })
}

/// Returns the closed directory, and the path of `state_dir` without links.
fn find(state_dir: &Path, uid: Uid) -> Option<(PathBuf, PathBuf)> {
    let real = state_dir.canonicalize().ok()?;
    let parent = real.parent()?;
    let is_closed = |step: &Path| step.metadata().is_ok_and(|found| found.mode() & 0o011 == 0);
    let private = parent.ancestors().find(|step| step.ends_with("private") && is_closed(step))?;
    // Only root may be able to redirect the mounts, and the user gets only its own directory.
    let is_safe = path_owners(parent).ok()?.is_empty()
        && real.symlink_metadata().is_ok_and(|found| found.uid() == uid.as_raw());
    is_safe.then(|| (private.to_owned(), real.clone()))
}

/// Replaces `private` with a directory that all may enter, and that has only `state_dir` in it.
fn cover(private: &Path, state_dir: &Path) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    // Otherwise the mounts would propagate to the machine's namespace.
    mount(c"none", Path::new("/"), libc::MS_REC | libc::MS_SLAVE, c"")?;
    let directory = File::open(state_dir)?;
    mount(c"tmpfs", private, libc::MS_NOSUID | libc::MS_NODEV, c"mode=755")?;
    std::fs::create_dir_all(state_dir)?;
    for step in state_dir.ancestors().take_while(|step| *step != private) {
        std::fs::set_permissions(step, Permissions::from_mode(0o755))?;
    }
    let source = CString::new(format!("/proc/self/fd/{}", directory.as_raw_fd()))?;
    mount(&source, state_dir, libc::MS_BIND | libc::MS_REC, c"")
}

/// Calls mount(2). The type is tmpfs, unless `flags` ask for an operation that ignores the type.
fn mount(source: &CStr, target: &Path, flags: libc::c_ulong, options: &CStr) -> io::Result<()> {
    let target = CString::new(target.as_os_str().as_bytes())?;
    let options = options.as_ptr().cast();
    // SAFETY: all four pointers are to strings that end in a NUL, and outlive the call.
    let result =
        unsafe { libc::mount(source.as_ptr(), target.as_ptr(), c"tmpfs".as_ptr(), flags, options) };
    Ok(Errno::result(result).map(drop)?)
}
