//! Records which I/O driver each data core uses, io_uring or epoll, and logs when a core falls back
//! to epoll. The module `cores` owns the record.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use rustbalance_runtime::{Io, ring};

/// The driver of each core. A core writes its entry when it starts. The entries are read for the
/// status document.
#[derive(Debug)]
pub(crate) struct CoresIo {
    /// For each core: 0 before its start, 1 for io_uring, 2 for epoll.
    cores: Box<[AtomicU8]>,
    /// Whether the warning about a missing ring was logged.
    warned: AtomicBool,
}

impl CoresIo {
    pub(crate) fn new(cores: usize) -> CoresIo {
        CoresIo { cores: (0..cores).map(|_| AtomicU8::new(0)).collect(), warned: false.into() }
    }

    /// Record that `core` uses the driver `io`.
    pub(crate) fn note(&self, core: u16, io: Io) {
        if let Some(slot) = self.cores.get(usize::from(core)) {
            let value = match io {
                Io::Uring => 1,
                Io::Epoll => 2,
            };
            slot.store(value, Ordering::Relaxed);
        }
    }

    /// Log that a core has no io_uring. Only the first call warns, with the cause and the remedy.
    pub(crate) fn log_fallback(&self, core: u16, error: &io::Error) {
        if self.warned.swap(true, Ordering::Relaxed) {
            tracing::debug!(core, "no io_uring: {error}; the core runs on epoll");
        } else {
            let why = ring::explain(error);
            tracing::warn!(
                core,
                "no io_uring: {why}. This core, and any other without a ring, runs on epoll"
            );
        }
    }

    /// The driver of a core; `None` before the core has started.
    pub(crate) fn of(&self, core: u16) -> Option<Io> {
        match self.cores.get(usize::from(core))?.load(Ordering::Relaxed) {
            1 => Some(Io::Uring),
            2 => Some(Io::Epoll),
            _ => None,
        }
    }

    /// The name of the driver that all started cores use, or `mixed`. Before any core has started,
    /// the name of `planned`.
    pub(crate) fn summary(&self, planned: Io) -> String {
        let mut started = (0..).take(self.cores.len()).filter_map(|core| self.of(core));
        let first = started.next().unwrap_or(planned);
        match started.all(|io| io == first) {
            true => first.to_string(),
            false => "mixed".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_runtime::Io;

    use super::CoresIo;

    #[test]
    fn a_summary_names_what_all_run_on() {
        let cores = CoresIo::new(3);
        assert_eq!(cores.summary(Io::Uring), "uring");
        cores.note(1, Io::Epoll);
        assert_eq!(cores.summary(Io::Uring), "epoll", "of those that have begun");
        cores.note(0, Io::Uring);
        assert_eq!(cores.summary(Io::Uring), "mixed");
        assert_eq!(
            [0, 1, 2, 3].map(|core| cores.of(core)),
            [Some(Io::Uring), Some(Io::Epoll), None, None]
        );
        cores.note(1, Io::Uring);
        assert_eq!(cores.summary(Io::Epoll), "uring");
    }
}
