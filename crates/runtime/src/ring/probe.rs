//! Checks whether this kernel, and any sandbox around this process, support a [`super::Ring`].
//!
//! The minimum is Linux 6.1 (`DEFER_TASKRUN`). Containers often forbid io_uring altogether
//! (`EPERM`), and so does `kernel.io_uring_disabled`. The probe relies on no version number: it
//! creates a ring, receives over a socket pair, and drops the ring.

use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

use super::op::Op;
use super::socket::Socket;
use super::{RemoteOperation, Ring};
use crate::{Io, limits};

/// Why io_uring is not used.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// A sandbox or a sysctl forbids io_uring.
    #[error(
        "io_uring is forbidden here (a container's seccomp profile, or kernel.io_uring_disabled)"
    )]
    Forbidden,
    /// The kernel has no io_uring, or lacks a needed feature.
    #[error("this kernel's io_uring is missing or too old: Linux 6.1 is needed")]
    TooOld,
    /// Memory or descriptors are short.
    #[error("io_uring does not start: {}", explain(.0))]
    Refused(#[source] io::Error),
    /// Memory suffices for only some of the needed rings.
    #[error("only {made} of {wanted} io_uring rings can be made: {}", explain(.source))]
    TooFew {
        /// How many rings could be created at the same time.
        made: usize,
        /// How many rings are needed: one for each data core.
        wanted: usize,
        /// Why the next ring could not be created.
        #[source]
        source: io::Error,
    },
    /// io_uring fails the self-test.
    #[error("io_uring fails its self-test: it receives nothing from a socket pair")]
    Broken,
}

impl From<io::Error> for ProbeError {
    fn from(error: io::Error) -> ProbeError {
        match error.raw_os_error() {
            Some(libc::EPERM | libc::EACCES) => ProbeError::Forbidden,
            // Podman's seccomp profile returns `ENOSYS`, like a kernel without io_uring.
            Some(libc::ENOSYS) if has_seccomp_filter() => ProbeError::Forbidden,
            Some(libc::ENOSYS | libc::EINVAL | libc::EOPNOTSUPP) => ProbeError::TooOld,
            _ => ProbeError::Refused(error),
        }
    }
}

fn has_seccomp_filter() -> bool {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "2"]))
}

/// Tries to create `wanted` rings at once, in addition to the rings of this user's processes, and
/// closes them again. Returns how many were created, and the error that stopped it, if any.
pub fn probe_rings(wanted: usize) -> (usize, Option<io::Error>) {
    on_own_thread(|| make_rings(wanted)).unwrap_or_else(|error| (0, Some(error)))
}

/// Runs `work` on a new thread. Some time after a ring has closed, the kernel interrupts the thread
/// that created it, so a system call with a timeout on that thread would fail with `EINTR`.
fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().name("probe".to_owned()).spawn_scoped(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn make_rings(wanted: usize) -> (usize, Option<io::Error>) {
    let mut rings = Vec::new();
    let mut tries = limits::RING_TRIES_MAX;
    while rings.len() < wanted {
        match Ring::new(Io::Uring) {
            Ok(ring) => rings.push(ring),
            // The kernel frees the memory of an earlier ring some time after it was closed.
            Err(error) if tries > 1 && error.raw_os_error() == Some(libc::ENOMEM) => {
                tries -= 1;
                std::thread::sleep(Duration::from_millis(limits::RING_TRY_MS));
            }
            Err(error) => return (rings.len(), Some(error)),
        }
    }
    (rings.len(), None)
}

/// Explains why a ring cannot be created, and the remedy. If the kernel counts rings as locked
/// memory, the limit covers all processes of the user, including both processes of an upgrade.
pub fn explain(error: &io::Error) -> String {
    if error.raw_os_error() != Some(libc::ENOMEM) {
        return error.to_string();
    }
    let limit = match getrlimit(Resource::RLIMIT_MEMLOCK) {
        Ok((soft, _)) if soft != RLIM_INFINITY => format!("{} kB", soft / 1024),
        _ => "not set".to_owned(),
    };
    format!(
        "{error}: the limit of locked memory is {limit} for all processes of this user; raise it \
         (systemd: LimitMEMLOCK=64M, a shell: ulimit -l, a container: --ulimit memlock)"
    )
}

/// Check that an io_uring works.
///
/// # Errors
/// Why io_uring cannot be used.
pub fn probe() -> Result<(), ProbeError> {
    on_own_thread(receive_once)?
}

fn receive_once() -> Result<(), ProbeError> {
    let mut ring = Ring::new(Io::Uring)?;
    let (ours, theirs) = UnixStream::pair()?;
    io::Write::write_all(&mut &theirs, b"?")?;
    let socket = Socket::new(ours.into(), ring.remote_queue());
    ring.run_remote(RemoteOperation::Receive(socket.shared()));
    let mut wake = Vec::new();
    for _ in 0..10 {
        ring.turn(Some(Duration::from_millis(100)), &mut wake)?;
        if socket.has_received() {
            return Ok(());
        }
    }
    // A kernel without multishot receive fails the operation, which is then no longer in a slot.
    let receiving = ring.slots.iter().any(|operation| matches!(operation, Op::Receive(_)));
    Err(if receiving { ProbeError::Broken } else { ProbeError::TooOld })
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _};

    use super::{Duration, UnixStream, probe, probe_rings};

    #[test]
    fn a_probe_interrupts_no_later_call_of_its_thread() {
        let (mut silent, _peer) = UnixStream::pair().expect("descriptors are left");
        silent.set_read_timeout(Some(Duration::from_millis(500))).expect("the socket is open");
        let _ = (probe(), probe_rings(1));
        assert_eq!(silent.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    }
}
