//! The two kernel interfaces on which a core's socket driver (its *ring*) can run.

/// The kernel interface that drives the sockets of data cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Io {
    /// An io_uring for each core.
    Uring,
    /// An epoll instance for each core; the core's thread makes the system calls itself.
    Epoll,
}

impl std::fmt::Display for Io {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Io::Uring => "uring",
            Io::Epoll => "epoll",
        })
    }
}
