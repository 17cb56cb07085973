//! The data cores as a whole: how many there are, which I/O driver each uses, and whether they are
//! up.
//!
//! When a data core starts, it gets its driver here, and then reports that it is up. The control
//! core waits until all data cores are up. The status document shows their drivers.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use rustbalance_link::CoreGroup;
use rustbalance_runtime::{Driver, Io, ring};
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tokio::sync::Notify;

/// The shared state of the data cores.
pub struct Cores {
    /// The cores that run now.
    pub group: Arc<CoreGroup>,
    /// When the process started the data cores.
    pub(crate) started_at: SystemTime,
    /// How many data cores must be up for the start to complete.
    count: usize,
    /// The I/O driver that each core tries first.
    io: Io,
    /// Whether a core falls back to epoll if it cannot create an io_uring.
    falls_back: bool,
    /// How long an idle data core polls before it sleeps.
    spin: Duration,
    /// The I/O driver of each data core.
    drivers: CoreDrivers,
    /// Whether the warning about a missing ring was logged.
    has_warned: AtomicBool,
    /// How many data cores have come up.
    up_count: AtomicUsize,
    /// Notified each time that `up_count` grows.
    core_up: Notify,
}

impl Cores {
    /// Create the state for `count` data cores, before any of them runs. The cores use `io`, or
    /// epoll if they get no ring and `falls_back` is set. An idle core polls for `spin` before it
    /// sleeps.
    pub fn new(
        group: Arc<CoreGroup>,
        count: usize,
        io: Io,
        falls_back: bool,
        spin: Duration,
    ) -> Cores {
        Cores {
            group,
            started_at: clock::wall(),
            count,
            io,
            falls_back,
            spin,
            drivers: CoreDrivers::default(),
            has_warned: AtomicBool::new(false),
            up_count: AtomicUsize::new(0),
            core_up: Notify::new(),
        }
    }

    /// Create the I/O driver of a data core. If no ring can be created, this core alone falls back
    /// to epoll, unless io_uring was explicitly requested.
    pub(crate) fn driver(&self, core: u16) -> io::Result<Driver> {
        let (driver, io) = match Driver::for_data_core(self.io) {
            Ok(driver) => (driver, self.io),
            Err(error) if self.io == Io::Uring && self.falls_back => {
                self.log_fallback(core, &error);
                (Driver::for_data_core(Io::Epoll)?, Io::Epoll)
            }
            Err(error) => return Err(error),
        };
        self.drivers.note(core, io);
        Ok(driver.spinning(self.spin))
    }

    /// Record that a data core is up: it runs, and has joined [`Self::group`].
    pub(crate) fn note_up(&self) {
        self.up_count.fetch_add(1, Ordering::Release);
        self.core_up.notify_one();
    }

    /// Wait until every data core is up. Only the control core may call this.
    pub(crate) async fn all_up(&self) {
        while self.up_count.load(Ordering::Acquire) < self.count {
            self.core_up.notified().await;
        }
    }

    /// The I/O driver of a data core; `None` before the core has started.
    pub(crate) fn io_of(&self, core: u16) -> Option<Io> {
        self.drivers.of(core)
    }

    /// The name of the driver that all data cores use, or `mixed`.
    pub(crate) fn io_summary(&self) -> String {
        self.drivers.summary(self.io)
    }

    /// Log that a core has no io_uring. Only the first call warns, with the cause and the remedy.
    fn log_fallback(&self, core: u16, error: &io::Error) {
        if self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::debug!(core, "no io_uring: {error}; the core runs on epoll");
        } else {
            let why = ring::explain(error);
            tracing::warn!(
                core,
                "no io_uring: {why}. This core, and any other without a ring, runs on epoll"
            );
        }
    }
}

/// The I/O driver of each data core that has started, by the core's number.
#[derive(Default)]
struct CoreDrivers(Mutex<BTreeMap<u16, Io>>);

impl CoreDrivers {
    fn note(&self, core: u16, io: Io) {
        self.0.lock().insert(core, io);
    }

    fn of(&self, core: u16) -> Option<Io> {
        self.0.lock().get(&core).copied()
    }

    /// The name of the driver that all started cores use, or `mixed`. Before any core has started,
    /// the name of `planned`.
    fn summary(&self, planned: Io) -> String {
        let drivers = self.0.lock();
        let first = drivers.values().next().copied().unwrap_or(planned);
        if drivers.values().all(|io| *io == first) { first.to_string() } else { "mixed".to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_runtime::Io;

    use super::CoreDrivers;

    #[test]
    fn a_summary_names_what_all_run_on() {
        let cores = CoreDrivers::default();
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
