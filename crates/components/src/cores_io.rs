//! What each data core runs on: an io_uring, or epoll where one could not be made.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use rustbalance_runtime::{Io, ring};

/// Written by each core when it starts, read by status.
#[derive(Debug)]
pub(crate) struct CoresIo {
    /// For each core: 0 before its start, 1 for io_uring, 2 for epoll.
    cores: Box<[AtomicU8]>,
    /// Whether the warning about a missing ring was logged.
    said: AtomicBool,
}

impl CoresIo {
    pub(crate) fn new(cores: usize) -> CoresIo {
        CoresIo { cores: (0..cores).map(|_| AtomicU8::new(0)).collect(), said: false.into() }
    }

    pub(crate) fn note(&self, core: u16, io: Io) {
        if let Some(place) = self.cores.get(usize::from(core)) {
            let value = match io {
                Io::Uring => 1,
                Io::Epoll => 2,
            };
            place.store(value, Ordering::Relaxed);
        }
    }

    /// Log that a core has no ring: for the first core as a warning, with the cause and the remedy.
    pub(crate) fn say_once(&self, core: u16, error: &io::Error) {
        if self.said.swap(true, Ordering::Relaxed) {
            tracing::debug!(core, "no io_uring: {error}; the core runs on epoll");
        } else {
            let why = ring::explain(error);
            tracing::warn!(
                core,
                "no io_uring: {why}. This core, and any other without a ring, runs on epoll"
            );
        }
    }

    /// What a core runs on, once it has begun.
    pub(crate) fn of(&self, core: u16) -> Option<Io> {
        match self.cores.get(usize::from(core))?.load(Ordering::Relaxed) {
            1 => Some(Io::Uring),
            2 => Some(Io::Epoll),
            _ => None,
        }
    }

    /// What all run on, in a word; `planned` before one has begun.
    pub(crate) fn summary(&self, planned: Io) -> String {
        let mut begun = (0..).take(self.cores.len()).filter_map(|core| self.of(core));
        let first = begun.next().unwrap_or(planned);
        match begun.all(|other| other == first) {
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
