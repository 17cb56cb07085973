//! The data cores as a whole: how many there are, which I/O driver each uses, and whether they are
//! up.
//!
//! A data core is a thread that carries clients. When it starts, it gets its driver here, and then
//! reports that it is up. The control core waits until all data cores are up. The status document
//! shows their drivers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use rustbalance_link::CoreGroup;
use rustbalance_runtime::{Driver, Io};
use rustbalance_types::clock;
use tokio::sync::Notify;

use crate::cores_io::CoresIo;
use crate::limits;

/// The shared state of the data cores.
pub struct Cores {
    /// The cores that run now.
    pub group: Arc<CoreGroup>,
    /// When the process started the data cores.
    pub started_at: SystemTime,
    /// How many data cores must be up for the start to complete.
    count: usize,
    /// The I/O driver that each core tries first.
    io: Io,
    /// Whether a core falls back to epoll if it cannot create an io_uring.
    falls_back: bool,
    /// How long an idle data core polls before it sleeps.
    spin: Duration,
    /// The I/O driver of each data core.
    drivers: CoresIo,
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
        let drivers = CoresIo::new(count.max(usize::from(limits::INSTANCES_MAX)));
        let started_at = clock::wall();
        let up_count = AtomicUsize::new(0);
        let core_up = Notify::new();
        Cores { group, started_at, count, io, falls_back, spin, drivers, up_count, core_up }
    }

    /// Create the I/O driver of a data core. If no ring can be created, this core alone falls back
    /// to epoll, unless io_uring was explicitly requested.
    pub fn driver(&self, core: u16) -> io::Result<Driver> {
        let (driver, io) = match Driver::for_data_core(self.io) {
            Ok(driver) => (driver, self.io),
            Err(error) if self.io == Io::Uring && self.falls_back => {
                self.drivers.log_fallback(core, &error);
                (Driver::for_data_core(Io::Epoll)?, Io::Epoll)
            }
            Err(error) => return Err(error),
        };
        self.drivers.note(core, io);
        Ok(driver.spinning(self.spin))
    }

    /// Record that a data core is up: it runs, and has joined [`Self::group`].
    pub fn note_up(&self) {
        self.up_count.fetch_add(1, Ordering::Release);
        self.core_up.notify_one();
    }

    /// Wait until every data core is up. Only the control core may call this.
    pub async fn all_up(&self) {
        while self.up_count.load(Ordering::Acquire) < self.count {
            self.core_up.notified().await;
        }
    }

    /// The I/O driver of a data core; `None` before the core has started.
    pub fn io_of(&self, core: u16) -> Option<Io> {
        self.drivers.of(core)
    }

    /// The name of the driver that all data cores use, or `mixed`.
    pub fn io_summary(&self) -> String {
        self.drivers.summary(self.io)
    }
}
