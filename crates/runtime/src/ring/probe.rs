//! Checks whether this kernel, and any sandbox around this process, support io_uring as a data
//! core's [`super::Ring`] uses it.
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
    /// The kernel has refused for another reason, such as a lack of memory or file descriptors.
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

/// Checks that `wanted` more rings can exist at the same time, by creating them and closing them
/// again. Rings that this user's processes already have may count against the same memory limit.
/// Returns how many rings were created, and the error that prevented the next one, if any.
pub fn probe_rings(wanted: usize) -> (usize, Option<io::Error>) {
    on_new_thread(|| make_rings(wanted)).unwrap_or_else(|error| (0, Some(error)))
}

/// Runs `work`, which creates and closes rings, on a new thread. Some time after a ring has closed,
/// the kernel interrupts the thread that created it. If that were the caller's thread, a later
/// system call with a timeout would fail with `EINTR`.
fn on_new_thread<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().name("probe".to_owned()).spawn_scoped(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn make_rings(wanted: usize) -> (usize, Option<io::Error>) {
    let mut rings = Vec::new();
    let mut tries_left = limits::RING_TRIES_MAX;
    while rings.len() < wanted {
        match Ring::new(Io::Uring) {
            Ok(ring) => rings.push(ring),
            // Retry, because the kernel frees the memory of a closed ring only after a delay.
            Err(error) if tries_left > 1 && error.raw_os_error() == Some(libc::ENOMEM) => {
                tries_left -= 1;
                std::thread::sleep(Duration::from_millis(limits::RING_TRY_MS));
            }
            Err(error) => return (rings.len(), Some(error)),
        }
    }
    (rings.len(), None)
}

/// Formats an error from creating a ring. For `ENOMEM`, adds how to raise `RLIMIT_MEMLOCK`: a
/// kernel may count rings as locked memory. That limit covers all processes of the user together.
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

/// Check that io_uring works, by receiving one byte through a new ring.
///
/// # Errors
/// Why io_uring cannot be used.
pub fn probe() -> Result<(), ProbeError> {
    on_new_thread(receive_once)?
}

fn receive_once() -> Result<(), ProbeError> {
    let mut ring = Ring::new(Io::Uring)?;
    let (ours, theirs) = UnixStream::pair()?;
    io::Write::write_all(&mut &theirs, b"?")?;
    let socket = Socket::new(ours.into(), ring.remote_queue());
    ring.carry_out(RemoteOperation::Receive(socket.shared.clone()));
    let mut wakers = Vec::new();
    for _ in 0..10 {
        ring.turn(Some(Duration::from_millis(100)), &mut wakers)?;
        if socket.shared.state.lock().received.len() > 0 {
            return Ok(());
        }
    }
    // A kernel without multishot receive fails the operation, so it is no longer in flight.
    let is_in_flight = ring.slots.iter().any(|operation| matches!(operation, Op::Receive(_)));
    Err(if is_in_flight { ProbeError::Broken } else { ProbeError::TooOld })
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
