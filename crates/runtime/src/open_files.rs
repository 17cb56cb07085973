//! Reserves file descriptors for the process itself, so that clients cannot take all that the
//! limit of open files (`RLIMIT_NOFILE`) allows. The admin socket, the links to guards and the Tor
//! directory then go on working.
//!
//! The kernel gives a new file the lowest free number. So nothing is counted: the highest numbers
//! are the reserve, and a client's socket that gets one of them is closed again.
//!
//! The limit belongs to the process, so the state is global. Every core writes it.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit};
use rustbalance_types::clock;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;

use crate::limits::{FILES_RESERVED_DIVISOR, FILES_RESERVED_MAX, FILES_SHORT_SECONDS};

/// The lowest reserved number, by the limit as it was last read.
static FIRST_RESERVED: AtomicU64 = AtomicU64::new(0);
/// How many sockets were refused, and when the last one was.
static REFUSALS: Mutex<(u64, Option<Instant>)> = Mutex::new((0, None));
static WARNINGS: Repeats = Repeats::new();

/// The limit of open files, and its effect on clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenFiles {
    /// The soft limit.
    pub limit: u64,
    /// Clients' sockets that were refused so far.
    pub refused_total: u64,
    /// Whether one was refused lately.
    pub is_refusing: bool,
}

/// Returns the present state. Also makes the reserve follow a limit that was lowered.
pub fn read() -> OpenFiles {
    let (refused_total, refused_at) = *REFUSALS.lock();
    let lately = Duration::from_secs(FILES_SHORT_SECONDS);
    let is_refusing = refused_at.is_some_and(|at| clock::since(at) < lately);
    OpenFiles { limit: read_limit(), refused_total, is_refusing }
}

/// Whether `file` has a number of the reserve. Takes a system call only if it seems so.
pub fn is_reserved(file: BorrowedFd<'_>) -> bool {
    let number = u64::from(file.as_raw_fd().unsigned_abs());
    let is_above = || number >= FIRST_RESERVED.load(Ordering::Relaxed);
    is_above() && {
        read_limit();
        is_above()
    }
}

/// Passes on a socket that was just `opened` for a client, unless it is of the reserve.
///
/// # Errors
/// The error of `opened`, and `EMFILE` for a socket of the reserve.
pub fn for_client<S: AsFd>(opened: io::Result<S>) -> io::Result<S> {
    match opened {
        Ok(socket) if !is_reserved(socket.as_fd()) => return Ok(socket),
        Err(error) if error.raw_os_error() != Some(libc::EMFILE) => return Err(error),
        _ => {}
    }
    let mut refusals = REFUSALS.lock();
    *refusals = (refusals.0 + 1, Some(clock::now()));
    drop(refusals);
    if let Some(more) = WARNINGS.allow() {
        let limit = read_limit();
        tracing::warn!("the limit of {limit} open files is reached: streams are refused{more}");
    }
    Err(io::Error::from_raw_os_error(libc::EMFILE))
}

/// Whether `error` says that the process or the machine has no file descriptor left.
pub fn is_lack(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

fn read_limit() -> u64 {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    let reserved = (limit / FILES_RESERVED_DIVISOR).min(FILES_RESERVED_MAX);
    FIRST_RESERVED.store(limit - reserved, Ordering::Relaxed);
    limit
}
