//! Whether this kernel, and a sandbox around this process, allow what a [`super::Ring`] needs.
//!
//! The floor is Linux 6.1 (`DEFER_TASKRUN`). Containers often forbid io_uring altogether (`EPERM`),
//! and so does `kernel.io_uring_disabled`. The probe relies on no version number: it makes a ring,
//! receives over a socket pair with it, and drops it.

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
    /// It is forbidden.
    #[error(
        "io_uring is forbidden here (a container's seccomp profile, or kernel.io_uring_disabled)"
    )]
    Forbidden,
    /// The kernel has no io_uring, or not all of what is needed.
    #[error("this kernel's io_uring is missing or too old: Linux 6.1 is needed")]
    TooOld,
    /// Memory or descriptors are short.
    #[error("io_uring does not start: {}", explain(.0))]
    Refused(#[source] io::Error),
    /// There is memory for some of the rings that are needed.
    #[error("only {made} of {wanted} io_uring rings can be made: {}", explain(.source))]
    TooFew {
        /// How many could be made at the same time.
        made: usize,
        /// How many are needed: one for each data core.
        wanted: usize,
        /// Why the next one could not.
        #[source]
        source: io::Error,
    },
    /// It does not do what it should.
    #[error("io_uring fails its self-test: it receives nothing from a socket pair")]
    Broken,
}

impl From<io::Error> for ProbeError {
    fn from(error: io::Error) -> ProbeError {
        match error.raw_os_error() {
            Some(libc::EPERM | libc::EACCES) => ProbeError::Forbidden,
            // Podman's profile answers as a kernel without io_uring does.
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

/// How many rings can be made at the same time, besides those that this user's processes hold; and,
/// if these are fewer than `wanted`, the error of the next one. All are closed afterwards.
pub fn probe_rings(wanted: usize) -> (usize, Option<io::Error>) {
    on_own_thread(|| make_rings(wanted)).unwrap_or_else(|error| (0, Some(error)))
}

/// Some time after a ring has closed, the kernel interrupts the thread that made it: a call with a
/// time limit fails with `EINTR` then. So the caller's thread makes no ring.
fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().name("probe".to_owned()).spawn_scoped(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn make_rings(wanted: usize) -> (usize, Option<io::Error>) {
    let (mut rings, mut tries) = (Vec::new(), limits::RING_TRIES_MAX);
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

/// Why a ring cannot be made, and what helps. Where the kernel counts rings as locked memory, the
/// limit is for all processes of the user, so also for both in an upgrade.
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

/// Try an io_uring.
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
    // A kernel without multishot receive says so in the operation's result.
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
        silent.set_read_timeout(Some(Duration::from_millis(500))).expect("it is a socket");
        let _ = (probe(), probe_rings(1));
        assert_eq!(silent.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    }
}
